//! Enables hairpin mode on every port of the pod bridge, so that a pod can reach itself through a service. After DNAT
//! the packet must leave by the port it arrived on, which a bridge allows only in hairpin mode.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::netlink::{
    ACKNOWLEDGE, DUMP, Message, NLMSG_ERROR, REQUEST, Socket, acknowledged, attribute, message,
    messages, put, u32_at,
};

/// The netlink multicast group for link changes (`RTMGRP_LINK`).
const LINKS: u32 = 1;
/// Link message types: `RTM_NEWLINK`, `RTM_DELLINK`, `RTM_GETLINK` and `RTM_SETLINK`.
const NEW: u16 = 16;
const DELETED: u16 = 17;
const GET: u16 = 18;
const SET: u16 = 19;
/// Attributes of a link (`IFLA_*`) and of a bridge port (`IFLA_BRPORT_MODE`).
const NAME: u16 = 3;
const MASTER: u16 = 10;
const PORT: u16 = 12;
const HAIRPIN: u16 = 4;
/// Address families: `AF_BRIDGE` for bridge port messages, `AF_UNSPEC` for general link messages.
const BRIDGING: u8 = 7;
const GENERAL: u8 = 0;
/// Size of the `ifinfomsg` header before the attributes. Only its family and interface index are used.
const LINK: usize = 16;

/// Delay before retrying after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// Enables hairpin mode on existing and new ports of the bridge until the future is dropped.
pub(super) async fn enable_hairpin(bridge: Arc<str>) {
    let mut failing = false;
    while let Err(error) = listen(&bridge, &mut failing).await {
        if !std::mem::replace(&mut failing, true) {
            tracing::warn!(%error, %bridge, "cannot enable hairpin mode on the bridge's ports; will retry");
        }
        sleep(RETRY).await;
    }
}

async fn listen(bridge: &str, failing: &mut bool) -> io::Result<()> {
    let mut socket = Socket::open(None, LINKS)?;
    socket.send(&message(GET, REQUEST | DUMP, &[0; LINK]))?;
    *failing = false;
    let mut ports = Ports::new(bridge);
    loop {
        let mut new = Vec::new();
        for message in messages(socket.receive().await?) {
            match message.kind {
                NLMSG_ERROR => ignore_removed_port(acknowledged(message.body))?,
                _ => new.extend(ports.take(message)),
            }
        }
        for port in new {
            socket.send(&hairpin(port))?;
        }
    }
}

/// Ignores the errors that occur if a port is removed before the request arrives.
fn ignore_removed_port(result: io::Result<()>) -> io::Result<()> {
    let gone = [rustix::io::Errno::NODEV, rustix::io::Errno::OPNOTSUPP].map(|no| no.raw_os_error());
    match result {
        Err(error) if error.raw_os_error().is_some_and(|no| gone.contains(&no)) => Ok(()),
        other => other,
    }
}

/// The netlink request that enables hairpin mode on a port.
fn hairpin(port: u32) -> Vec<u8> {
    let mut body = vec![BRIDGING, 0, 0, 0];
    body.extend(port.to_ne_bytes());
    body.resize(LINK, 0);
    let mut of_port = Vec::new();
    put(&mut of_port, HAIRPIN, false, &[1]);
    put(&mut body, PORT, true, &of_port);
    message(SET, REQUEST | ACKNOWLEDGE, &body)
}

/// Tracks which links are ports of the pod bridge.
struct Ports {
    name: Vec<u8>,
    bridge: Option<u32>,
    /// For each link that is a bridge port, the index of its bridge.
    masters: BTreeMap<u32, u32>,
    /// Ports for which hairpin mode has been requested.
    configured: BTreeSet<u32>,
}

impl Ports {
    fn new(bridge: &str) -> Self {
        Self {
            name: bridge.as_bytes().to_vec(),
            bridge: None,
            masters: BTreeMap::new(),
            configured: BTreeSet::new(),
        }
    }

    /// Processes a link message and returns the new ports that need hairpin mode.
    fn take(&mut self, message: Message<'_>) -> Vec<u32> {
        let known = matches!(message.kind, NEW | DELETED) && message.family() == Some(GENERAL);
        if !known {
            return Vec::new();
        }
        let Some(link) = u32_at(message.body, 4) else {
            return Vec::new();
        };
        let all = message.attributes(LINK);
        let name = attribute(all, NAME).map(|name| name.strip_suffix(&[0]).unwrap_or(name));
        let master = attribute(all, MASTER).and_then(|master| u32_at(master, 0));
        let gone = message.kind == DELETED;
        if name == Some(&self.name) {
            self.bridge = (!gone).then_some(link);
        }
        match master.filter(|_| !gone) {
            Some(master) => self.masters.insert(link, master),
            None => self.masters.remove(&link),
        };
        let ours = |(_, master): &(&u32, &u32)| Some(**master) == self.bridge;
        let now: BTreeSet<u32> = self.masters.iter().filter(ours).map(|(link, _)| *link).collect();
        let new = now.difference(&self.configured).copied().collect();
        self.configured = now;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::{DELETED, GENERAL, LINK, MASTER, NAME, NEW, Ports, message, put};
    use crate::netlink::messages;

    fn link(kind: u16, number: u32, name: &str, master: Option<u32>) -> Vec<u8> {
        let mut body = vec![GENERAL, 0, 0, 0];
        body.extend(number.to_ne_bytes());
        body.resize(LINK, 0);
        put(&mut body, NAME, false, format!("{name}\0").as_bytes());
        if let Some(master) = master {
            put(&mut body, MASTER, false, &master.to_ne_bytes());
        }
        message(kind, 0, &body)
    }

    #[test]
    fn hairpin_mode_is_set_once_for_each_bridge_port() {
        let cases = [
            ("a port before its bridge is known", link(NEW, 5, "veth5", Some(2)), vec![]),
            ("then the bridge", link(NEW, 2, "pods", None), vec![5]),
            ("the same port again", link(NEW, 5, "veth5", Some(2)), vec![]),
            ("a port of another bridge", link(NEW, 6, "veth6", Some(3)), vec![]),
            ("it moves here", link(NEW, 6, "veth6", Some(2)), vec![6]),
            ("a port leaves", link(NEW, 5, "veth5", None), vec![]),
            ("and returns", link(NEW, 5, "veth5", Some(2)), vec![5]),
            ("a port is gone", link(DELETED, 5, "veth5", Some(2)), vec![]),
            ("its number is used again", link(NEW, 5, "veth9", Some(2)), vec![5]),
            ("the bridge is gone", link(DELETED, 2, "pods", None), vec![]),
            ("a message that was cut off", link(NEW, 7, "veth7", Some(2))[..18].to_vec(), vec![]),
        ];
        let mut ports = Ports::new("pods");
        for (case, bytes, expected) in cases {
            let configured: Vec<u32> =
                messages(&bytes).flat_map(|message| ports.take(message)).collect();
            assert_eq!(configured, expected, "{case}");
        }
    }
}
