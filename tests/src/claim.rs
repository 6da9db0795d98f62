//! Reserves resources that concurrent tests must not share: subnets, address ranges and ports.
//!
//! A reservation is a socket in the abstract namespace (unix(7)). The kernel gives each name to one process, and
//! releases it when that process exits for any reason.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::process::Command;

use crate::skiff::run;

/// Reserves and returns the first candidate that no process, including this one, has reserved. The reservation lasts
/// until the process exits.
///
/// # Panics
/// If all candidates are taken.
pub(crate) fn first<T: std::fmt::Display>(
    kind: &str,
    candidates: impl IntoIterator<Item = T>,
) -> T {
    let claim = |candidate: &T| {
        let name = SocketAddr::from_abstract_name(format!("skiff-tests/{kind}/{candidate}"));
        let socket = name.and_then(|name| UnixListener::bind_addr(&name));
        socket.map(std::mem::forget).is_ok()
    };
    let found = candidates.into_iter().find(claim);
    found.unwrap_or_else(|| panic!("no {kind} is free"))
}

/// Reserves the third octet of the subnets 10.96.x.0/24 to 10.98.x.0/24. A test that was killed has released its
/// reservation, but its link and route may still exist.
pub(crate) fn subnet() -> u16 {
    let routes = run(Command::new("ip").args(["-4", "route"])).out;
    let is_routed =
        |third: &u16| (96..=98).any(|net| routes.contains(&format!("10.{net}.{third}.")));
    first("subnet", rotated(0..250).filter(|third| !is_routed(third)))
}

/// All numbers of a range, starting at an offset derived from the pid, so that a test does not reuse what the previous
/// test just released.
pub(crate) fn rotated(range: std::ops::Range<u16>) -> impl Iterator<Item = u16> {
    let (count, start) = (range.len(), std::process::id() as usize);
    range.cycle().skip(start % count).take(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_allocated_twice() {
        let kind = format!("number of {}", std::process::id());
        let mut given = [(); 3].map(|()| first(&kind, rotated(5..8)));
        given.sort_unstable();
        assert_eq!(given, [5, 6, 7]);
    }
}
