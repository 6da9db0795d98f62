//! Decides which clients the relay of host ports may serve. Pure.

use super::{Direction, OwnPod, Peer, Policies, Ports, Rule};
use crate::host_ports::{Clients, Forward, PortMapping};

impl Policies {
    /// The host ports of this node's pods.
    pub(in crate::rules) fn host_ports(&self) -> impl Iterator<Item = (&OwnPod, &PortMapping)> {
        self.own.values().flat_map(|pod| pod.host_ports.iter().map(move |port| (&**pod, port)))
    }

    /// The sockets of the relay.
    #[must_use]
    pub fn forwards(&self) -> Vec<Forward> {
        let mut all = Vec::new();
        for (pod, port) in self.host_ports() {
            all.extend(port.sockets().into_iter().map(|from| Forward {
                protocol: port.protocol,
                from,
                to: (pod.address, port.container_port).into(),
                clients: self.clients(pod, port),
            }));
        }
        all
    }

    /// The ranges that may reach a port; `None` if all may. Pods do not use the relay, so selectors allow nobody.
    fn clients(&self, pod: &OwnPod, port: &PortMapping) -> Option<Vec<Clients>> {
        let policies = self.in_force(&pod.key.namespace, &pod.labels, Direction::In);
        if policies.is_empty() {
            return None;
        }
        let mut clients = Vec::new();
        let rules = policies.into_iter().flat_map(|(_, rules)| rules);
        for rule in rules.filter(|rule| covers(rule, pod, port)) {
            for peer in rule.peers.clone()? {
                match peer {
                    Peer::Block { range, except } => clients.push(Clients { range, except }),
                    Peer::Pods { .. } | Peer::Nodes => {}
                }
            }
        }
        Some(clients)
    }
}

fn covers(rule: &Rule, pod: &OwnPod, port: &PortMapping) -> bool {
    let number = port.container_port;
    let matches = |ports: &Ports| match ports {
        Ports::All(protocol) => *protocol == port.protocol,
        Ports::Range(protocol, first, last) => {
            *protocol == port.protocol && (*first..=*last).contains(&number)
        }
        Ports::Named(protocol, name) => {
            *protocol == port.protocol && pod.ports.contains(&(name.clone(), *protocol, number))
        }
    };
    rule.ports.is_empty() || rule.ports.iter().any(matches)
}
