//! The part of `skiff node remove --server-role` that concerns the host's server: finds it, and decides whether the
//! host still runs. Pure.

use serde_json::Value;
use skiff_objects::{AnyObject as _, Node};
use skiff_util::dial::host_of;

use crate::json;

/// The member of the cluster status that runs on the host `name`: the server with that name, or else the only one at
/// the node's address.
pub(super) fn find<'a>(status: &'a Value, name: &str, node: Option<&Node>) -> Option<&'a Value> {
    let members = json::items(status, "/members");
    let named = members.iter().find(|member| json::text(member, "/name") == name);
    named.or_else(|| {
        let addresses = node?.status().addresses();
        let mut there = members.iter().filter(|member| {
            let host = host_of(json::text(member, "/address"));
            addresses.iter().any(|at| at.address() == host)
        });
        there.next().filter(|_| there.next().is_none())
    })
}

/// What shows that the host still runs, if anything does.
pub(super) fn sign_of_life(server: Option<&Value>, node: Option<&Node>) -> Option<&'static str> {
    let ready = node.and_then(|node| node.condition("Ready"));
    if server.is_some_and(|server| json::flag(server, "/active")) {
        Some("its server is running")
    } else if ready.is_some_and(|ready| ready.status() == "True") {
        Some("its node is Ready")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hosts_server_is_found_by_name_or_by_an_unambiguous_address() {
        let status = json!({"members": [
            {"name": "a", "address": "10.0.0.1:6443"},
            {"name": "b", "address": "10.0.0.2:6443"},
            {"name": "c", "address": "10.0.0.2:7443"},
        ]});
        let cases = [
            ("the name comes first", "b", Some("10.0.0.1"), Some("b")),
            ("no node", "c", None, Some("c")),
            ("by address", "x", Some("10.0.0.1"), Some("a")),
            ("two at the address", "x", Some("10.0.0.2"), None),
            ("neither", "x", None, None),
        ];
        for (case, name, ip, expected) in cases {
            let node = ip.map(|ip| Node(json!({"status": {"addresses": [{"address": ip}]}})));
            let found = find(&status, name, node.as_ref());
            let found = found.map(|member| json::text(member, "/name"));
            assert_eq!(found, expected, "{case}");
        }
    }
}
