//! Lists the TCP sockets of a pod's network namespace, through the kernel's socket diagnostics. Never reads their data.

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use rustix::net::netlink::SOCK_DIAG;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::namespace::Namespace;
use crate::netlink::{
    DONE, DUMP, IPV4, NLMSG_ERROR, REQUEST, Socket, acknowledged, attribute, message, messages,
    u32_at,
};

/// The message types `SOCK_DIAG_BY_FAMILY` and `SOCK_DESTROY`.
const BY_FAMILY: u16 = 20;
const DESTROY: u16 = 21;
const IPV6: u8 = 10;
const TCP: u8 = 6;
/// The sizes of `inet_diag_sockid` and `inet_diag_msg`.
pub(crate) const ID_BYTES: usize = 48;
const MESSAGE_BYTES: usize = 72;
/// The attribute `INET_DIAG_INFO`, and the flag that asks for it.
const INFO: u16 = 2;
const WITH_INFO: u8 = 1 << (INFO - 1);
/// The kernel's states.
const ESTABLISHED: u8 = 1;
const SYN_SENT: u8 = 2;
const LISTEN: u8 = 10;

/// The socket diagnostics of one network namespace.
pub struct Sockets(Socket);

/// What a socket is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It accepts connections.
    Listening,
    /// Its peer has not answered its handshake.
    Connecting,
    /// It is established, but no process has accepted it.
    Queued,
    /// It has got nothing since it sent data or connected, this long ago.
    Waiting(Duration),
    /// Its peer was the last to send, this long ago.
    Answered(Duration),
}

/// An open TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    /// Its own port.
    pub port: u16,
    /// Its peer. An IPv4 address is never mapped to IPv6.
    pub peer: SocketAddr,
    /// What it is doing.
    pub status: Status,
}

impl Sockets {
    /// Opens those of the namespace of this file.
    ///
    /// # Errors
    /// The namespace cannot be entered.
    pub async fn open(file: File) -> io::Result<Self> {
        Ok(Self::with_namespace(file).await?.1)
    }

    pub(crate) async fn with_namespace(file: File) -> io::Result<(Namespace, Self)> {
        let enter = move || {
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))?;
            Socket::open(Some(SOCK_DIAG), 0).map(Self)
        };
        Namespace::open(enter).await
    }

    /// The sockets that listen, connect or are established.
    ///
    /// # Errors
    /// A netlink request fails.
    pub async fn connections(&mut self) -> io::Result<Vec<Connection>> {
        self.list((1 << ESTABLISHED) | (1 << SYN_SENT) | (1 << LISTEN), connection).await
    }

    /// Parses the `inet_diag_msg` of each socket whose state is in the bit mask `states`.
    pub(crate) async fn list<T>(
        &mut self,
        states: u32,
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut found = Vec::new();
        // An IPv6 socket also carries IPv4.
        'families: for family in [IPV4, IPV6] {
            let all = request(family, states, &[0; ID_BYTES]);
            self.0.send(&message(BY_FAMILY, REQUEST | DUMP, &all))?;
            loop {
                for received in messages(self.0.receive().await?) {
                    match received.kind {
                        DONE => continue 'families,
                        NLMSG_ERROR => acknowledged(received.body)?,
                        _ => found.extend(parse(received.body)),
                    }
                }
            }
        }
        Ok(found)
    }

    /// Resets a connection.
    pub(crate) fn destroy(&self, family: u8, id: &[u8; ID_BYTES]) -> io::Result<()> {
        self.0.send(&message(DESTROY, REQUEST, &request(family, u32::MAX, id)))
    }
}

/// Encodes `inet_diag_req_v2`.
fn request(family: u8, states: u32, id: &[u8; ID_BYTES]) -> Vec<u8> {
    [&[family, TCP, WITH_INFO, 0][..], &states.to_ne_bytes(), id].concat()
}

fn connection(body: &[u8]) -> Option<Connection> {
    const PORT: usize = 4;
    const PEER_PORT: usize = 6;
    const PEER: usize = 24;
    const INODE: usize = 68;
    let port = |at: usize| Some(u16::from_be_bytes(*body.get(at..)?.first_chunk()?));
    let address = body.get(PEER..)?;
    let ip = match *body.first()? {
        IPV4 => IpAddr::from(*address.first_chunk::<4>()?),
        _ => IpAddr::from(*address.first_chunk::<16>()?).to_canonical(),
    };
    let status = match *body.get(1)? {
        LISTEN => Status::Listening,
        SYN_SENT => Status::Connecting,
        _ if u32_at(body, INODE)? == 0 => Status::Queued,
        _ => exchange(attribute(body.get(MESSAGE_BYTES..)?, INFO)?)?,
    };
    Some(Connection { port: port(PORT)?, peer: SocketAddr::new(ip, port(PEER_PORT)?), status })
}

/// Reads from `tcp_info` which side has sent last.
fn exchange(info: &[u8]) -> Option<Status> {
    const LAST_DATA_SENT: usize = 44;
    const LAST_DATA_RECEIVED: usize = 52;
    const LAST_ACK_RECEIVED: usize = 56;
    const DATA_SEGMENTS_IN: usize = 152;
    let age = |at| u32_at(info, at).map(|millis| Duration::from_millis(millis.into()));
    let sent = age(LAST_DATA_SENT)?;
    let received = age(LAST_DATA_RECEIVED)?;
    // An answer and the next request may share a tick of the kernel's clock. A later bare acknowledgement is for a request.
    let has_sent_last = sent < received || (sent == received && age(LAST_ACK_RECEIVED)? < received);
    Some(if has_sent_last || u32_at(info, DATA_SEGMENTS_IN)? == 0 {
        Status::Waiting(sent)
    } else {
        Status::Answered(received)
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Waits until the socket with this port, and the peer with that, has an expected status.
    async fn expect(ports: (u16, u16), is_expected: fn(Status) -> bool) {
        let mut sockets = Sockets(Socket::open(Some(SOCK_DIAG), 0).unwrap());
        let mut status = None;
        for _ in 0..500 {
            let all = sockets.connections().await.unwrap();
            status = all.iter().find(|of| (of.port, of.peer.port()) == ports).map(|of| of.status);
            if status.is_some_and(is_expected) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("{ports:?}: {status:?}");
    }

    #[tokio::test]
    async fn a_client_waits_from_its_request_until_the_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).unwrap();
        let ports = (client.local_addr().unwrap().port(), address.port());
        expect((ports.1, 0), |status| status == Status::Listening).await;
        expect((ports.1, ports.0), |status| status == Status::Queued).await;
        let (mut server, _) = listener.accept().unwrap();
        // As with a database, quick exchanges precede the slow one.
        for _ in 0..20 {
            client.write_all(b"?").unwrap();
            server.read_exact(&mut [0]).unwrap();
            server.write_all(b"!").unwrap();
            client.read_exact(&mut [0]).unwrap();
        }
        expect(ports, |status| matches!(status, Status::Answered(age) if age.as_millis() > 100))
            .await;
        client.write_all(b"?").unwrap();
        server.read_exact(&mut [0]).unwrap();
        server.write_all(b"!").unwrap();
        client.read_exact(&mut [0]).unwrap();
        client.write_all(b"?").unwrap();
        expect(ports, |status| matches!(status, Status::Waiting(age) if age.as_millis() > 100))
            .await;
    }
}
