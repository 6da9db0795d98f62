//! The check that the ports of the API and the gateway are free, or held by Skiff itself. Never changes the machine.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use skiff_commands::output::error::CliError;
use skiff_util::layout::Role;

use super::checks::Check;
use super::checks::Outcome::{Failed, Passed, Unknown};
use super::firewall::Port;
use super::plan::{Machine, Service};
use crate::args::{AgentArgs, ServerArgs};

const NAME: &str = "port";
const GATEWAY_FLAGS: &str = "--gateway=IP:PORT,IP:PORT or `install server --no-gateway`";
/// The state of a listening socket in `/proc/net/tcp`.
const TCP_LISTEN: &str = "0A";

/// An address that a service listens on.
pub(super) struct Listener {
    /// The flags that change it.
    flag: &'static str,
    address: SocketAddr,
    /// Whether the port is also served on all IPv6 addresses.
    adds_ipv6: bool,
}

pub(super) fn listeners(service: &Service) -> Result<Vec<Listener>, CliError> {
    let mut all = Vec::new();
    let mut add = |flag, address, adds_ipv6| {
        all.push(Listener { flag, address, adds_ipv6 });
    };
    let gateway = match service.role {
        Role::Server => {
            let args: ServerArgs = service.args().map_err(CliError::Usage)?;
            add("--listen", args.listen(), args.listen_v6().is_some());
            args.gateway
        }
        Role::Agent => {
            let args: AgentArgs = service.args().map_err(CliError::Usage)?;
            args.gateway
        }
    };
    if let Some(listen) = gateway.gateway {
        for address in [listen.http].into_iter().chain(listen.https) {
            add(GATEWAY_FLAGS, address, listen.adds_ipv6);
        }
    }
    if let Some(address) = gateway.gateway_admin {
        add("--gateway-admin", address, false);
    }
    Ok(all)
}

impl Listener {
    /// The port as the firewall must admit it.
    pub(super) fn port(&self) -> Port {
        let ipv6 = self.adds_ipv6.then_some(Ipv6Addr::UNSPECIFIED.into());
        let mut addresses: Vec<IpAddr> = [self.address.ip()].into_iter().chain(ipv6).collect();
        // A socket on `[::]` also gets IPv4.
        if self.address.ip() == Ipv6Addr::UNSPECIFIED {
            addresses.push([0; 4].into());
        }
        Port { number: self.address.port(), protocol: "tcp", addresses, remark: "" }
    }

    pub(super) fn check(&self, machine: &Machine) -> Check {
        let Self { flag, address, .. } = self;
        let number = address.port();
        let error = match TcpListener::bind(address) {
            Ok(_) => return Passed.of(NAME, format!("{number} is free")),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::PermissionDenied {
            return Unknown.of(NAME, format!("only root can check port {number}"));
        }
        if error.kind() != ErrorKind::AddrInUse {
            let why = format!("cannot listen on {address}: {error}; use {flag}");
            return Failed.of(NAME, why);
        }
        let holder = format!("the program that `ss -ltnp sport = :{number}` shows");
        let processes: Vec<u32> = processes_for(machine, number).collect();
        if processes.is_empty() {
            let why = format!("port {number} is in use; stop {holder}, or use {flag}");
            Failed.of(NAME, why)
        } else if processes.iter().any(|pid| listens_on(*pid, number)) {
            Passed.of(NAME, format!("{number} is used by Skiff"))
        } else {
            // A service that keeps failing has no process, but systemd may keep its socket.
            let why = format!("port {number} is in use; check that {holder} is Skiff or systemd");
            Unknown.of(NAME, why)
        }
    }
}

/// The Skiff processes that are running or starting, and whose settings name a port. 0 stands for one between restarts.
fn processes_for(machine: &Machine, number: u16) -> impl Iterator<Item = u32> {
    Role::ALL.into_iter().filter_map(move |role| {
        let existing = machine.of(role);
        let settings = existing.settings()?;
        let all = listeners(&Service { role, settings }).ok()?;
        all.iter().find(|own| own.address.port() == number)?;
        let of_service = (!existing.unit.is_stopped()).then_some(existing.unit.pid);
        existing.running.as_ref().map(|process| process.pid).or(of_service)
    })
}

/// Whether a process is seen to have a listening TCP socket on a port.
fn listens_on(pid: u32, number: u16) -> bool {
    let port = format!(":{number:04X}");
    let socket = |line: &str| match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [_, local, _, TCP_LISTEN, _, _, _, _, _, inode, ..] if local.ends_with(&port) => {
            Some(PathBuf::from(format!("socket:[{inode}]")))
        }
        _ => None,
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(fs::read_to_string);
    let lines = tables.iter().flatten().flat_map(|table| table.lines());
    let sockets: Vec<PathBuf> = lines.filter_map(socket).collect();
    let mut descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    descriptors.any(|entry| fs::read_link(entry.path()).is_ok_and(|to| sockets.contains(&to)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_belongs_only_to_the_process_that_has_its_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let number = listener.local_addr().unwrap().port();
        assert!(listens_on(std::process::id(), number));
        assert!(!listens_on(std::os::unix::process::parent_id(), number));
        assert!(!listens_on(0, number));
    }
}
