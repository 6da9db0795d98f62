//! The neighbour on the public link, who must reach only what was published. Any connection or reply counts as open.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use super::checks::{Check, require};
use super::lab::{Lab, OUTSIDE};
use crate::netns;

/// SSH, the gateway and the API.
const PUBLISHED: [u16; 4] = [22, 80, 443, 6443];
/// The host port of `worker`, which a policy closes.
const HOST_PORT: u16 = 8080;
/// The kernel accepts a connection to an open port in far less, also on a busy machine.
const REPLY_MAX: Duration = Duration::from_secs(1);
const CLUSTER_DNS: Ipv4Addr = Ipv4Addr::new(10, 43, 0, 10);
/// A query for the address of `kubernetes.default.svc.cluster.local`.
const QUERY: &[u8] =
    b"id\x01\0\0\x01\0\0\0\0\0\0\x0akubernetes\x07default\x03svc\x07cluster\x05local\0\0\x01\0\x01";

/// Something that the neighbour tries.
#[derive(Clone, Copy, Debug)]
enum Probe {
    Connect(SocketAddr),
    /// The relay of IPv6 host ports accepts a connection before it applies the policy, so only a reply counts.
    Request(SocketAddr),
    Resolve(Ipv4Addr),
}

impl Probe {
    fn gets_through(self) -> bool {
        match self {
            Self::Connect(address) => TcpStream::connect_timeout(&address, REPLY_MAX).is_ok(),
            Self::Request(address) => TcpStream::connect_timeout(&address, REPLY_MAX)
                .and_then(|mut stream| {
                    stream.set_read_timeout(Some(REPLY_MAX))?;
                    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
                    stream.read_exact(&mut [0])
                })
                .is_ok(),
            Self::Resolve(server) => UdpSocket::bind("0.0.0.0:0")
                .and_then(|socket| {
                    socket.set_read_timeout(Some(REPLY_MAX))?;
                    socket.send_to(QUERY, (server, 53))?;
                    socket.recv(&mut [0; 512])
                })
                .is_ok(),
        }
    }
}

/// The addresses inside the cluster that the neighbour tries.
#[derive(Clone, Copy)]
pub(super) struct Inside {
    pub pod: Ipv4Addr,
    pub service: Ipv4Addr,
}

impl Lab {
    /// Gives the neighbour routes to the pods and the Services through a machine.
    pub(super) fn route_neighbour(&self, machine: usize) {
        let gateway = self.hosts().public_address(machine);
        let line = format!("ip route replace 10.42.0.0/15 via {gateway}");
        let _nothing = self.hosts().run_on(OUTSIDE, &line);
    }

    /// Whether the neighbour reaches neither a host port, nor a pod, a Service or a DNS server.
    pub(super) fn is_closed(&self, inside: Inside) -> Check {
        let [first, second, third, _] = inside.pod.octets();
        let mut probes = vec![
            Probe::Connect((inside.pod, 80).into()),
            Probe::Connect((inside.service, 80).into()),
            Probe::Resolve(CLUSTER_DNS),
            Probe::Resolve(Ipv4Addr::new(first, second, third, 1)),
        ];
        for machine in self.numbers() {
            probes.extend(self.connections(machine, HOST_PORT));
        }
        self.none_gets_through(&probes)
    }

    /// Whether the neighbour can connect to none of the machines' listening ports but the published ones.
    pub(super) fn has_no_other_ports(&self) -> Check {
        let script = "ss -Hltn | awk '{sub(/.*:/, \"\", $4); print $4}' | sort -u";
        let mut probes = Vec::new();
        for machine in self.numbers() {
            let listening = self.shell(machine, script).result()?;
            let ports = listening.lines().flat_map(str::parse::<u16>);
            let others = ports.filter(|port| !PUBLISHED.contains(port));
            probes.extend(others.flat_map(|port| self.connections(machine, port)));
        }
        self.none_gets_through(&probes)
    }

    fn connections(&self, machine: usize, port: u16) -> [Probe; 2] {
        self.public_addresses(machine).map(|host| {
            let host: IpAddr = host.parse().expect("an address");
            match (host, port) {
                (IpAddr::V6(_), HOST_PORT) => Probe::Request((host, port).into()),
                (_, _) => Probe::Connect((host, port).into()),
            }
        })
    }

    fn none_gets_through(&self, probes: &[Probe]) -> Check {
        let all_at_once = || {
            thread::scope(|scope| {
                let start = |probe: &Probe| {
                    let probe = *probe;
                    scope.spawn(move || probe.gets_through().then_some(probe))
                };
                let started: Vec<_> = probes.iter().map(start).collect();
                let ended = started.into_iter().map(|handle| handle.join().expect("no panic"));
                ended.flatten().collect::<Vec<_>>()
            })
        };
        let open = netns::inside(&self.hosts().namespace_file(OUTSIDE), all_at_once);
        require(open.is_empty(), || format!("the neighbour gets through with {open:?}"))
    }
}
