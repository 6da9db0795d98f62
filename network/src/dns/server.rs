//! Serves DNS over UDP and TCP. Cluster names are answered immediately. Forwarded queries wait in separate tasks, so
//! they do not delay other clients.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::Name;
use skiff_door::{Door, Limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use super::Settings;
use super::answer::{Answer, Decision, answer};
use super::records::Records;
use super::upstream::Upstream;
use super::wire::{Asked, Transport, Unread, read};

/// Maximum TCP connections; each holds a socket and at most two packets. At the limit, the client with the most
/// connections loses its longest-idle one.
const CONNECTIONS_MAX: usize = 128;

/// A TCP connection is closed if the client sends no query, or reads no response, for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Size of the UDP receive buffer. Real queries are far smaller.
const DATAGRAM_MAX: usize = 4096;

/// Delay after a socket error, so that a persistent error does not cause a busy loop.
const PAUSE: Duration = Duration::from_millis(20);

/// The DNS server's records and request handling.
pub struct Resolver {
    settings: Settings,
    records: RwLock<Records>,
    /// Forwards queries to the upstream servers.
    pub upstream: Upstream,
}

/// The result of handling a query locally.
enum Begun {
    Ready(Vec<u8>),
    /// The query must be forwarded. Holds the request, the upstream query and the CNAME records found so far.
    Upstream(Box<Asked>, Query, Answer),
    Nothing,
}

impl Resolver {
    /// Creates a resolver without records or upstream servers.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            upstream: Upstream::new(settings.address),
            settings,
            records: RwLock::default(),
        }
    }

    /// Updates the records under the write lock.
    pub fn learn(&self, change: impl FnOnce(&mut Records)) {
        change(&mut self.records.write().unwrap_or_else(PoisonError::into_inner));
    }

    /// Whether a full snapshot has been received.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let records = self.records.read();
        records.unwrap_or_else(PoisonError::into_inner).complete
    }

    fn begin(&self, bytes: &[u8], transport: Transport) -> Begun {
        let asked = match read(bytes, transport) {
            Ok(asked) => asked,
            Err(Unread::Ignore) => return Begun::Nothing,
            Err(Unread::Refuse(bytes)) => return Begun::Ready(bytes),
        };
        // Rotate randomly. With a counter, a client that always queries both A and AAAA would get only even offsets
        // for one of them.
        let turn = usize::from(rand::random::<u16>());
        let decision = {
            let records = self.records.read().unwrap_or_else(PoisonError::into_inner);
            answer(&records, &self.settings, &asked.query, turn)
        };
        match decision {
            Decision::Answer(answer) => ready(&asked, answer, true),
            Decision::Forward => {
                let query = asked.query.clone();
                let begun = Answer::code(ResponseCode::NoError);
                Begun::Upstream(Box::new(asked), query, begun)
            }
            Decision::Continue(begun, name) => {
                let query = renamed(&asked.query, name);
                Begun::Upstream(Box::new(asked), query, begun)
            }
        }
    }

    async fn finish(
        &self,
        from: IpAddr,
        (asked, query, mut begun): (&Asked, &Query, Answer),
    ) -> Option<Vec<u8>> {
        match self.upstream.resolve(from, query, asked).await {
            Some(mut heard) => {
                begun.truncated = heard.truncated;
                begun.answers.append(&mut heard.answers);
                begun.code = heard.code;
                begun.authorities = heard.authorities;
                begun.additionals = heard.additionals;
            }
            None => begun.code = ResponseCode::ServFail,
        }
        match ready(asked, begun, false) {
            Begun::Ready(bytes) => Some(bytes),
            Begun::Nothing | Begun::Upstream(..) => None,
        }
    }

    /// Serves UDP queries until the future is dropped.
    pub async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>) {
        let mut bytes = [0; DATAGRAM_MAX];
        loop {
            let (count, from) = match socket.recv_from(&mut bytes).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "cannot receive a DNS query");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            let packet = bytes.get(..count).unwrap_or_default();
            match self.begin(packet, Transport::Udp) {
                Begun::Ready(bytes) => send(&socket, &bytes, from).await,
                Begun::Upstream(asked, query, begun) => {
                    let (me, socket) = (Arc::clone(&self), Arc::clone(&socket));
                    // The per-client query limit bounds these tasks: queries beyond it fail immediately.
                    tokio::spawn(async move {
                        let begun = (&*asked, &query, begun);
                        if let Some(bytes) = me.finish(from.ip(), begun).await {
                            send(&socket, &bytes, from).await;
                        }
                    });
                }
                Begun::Nothing => {}
            }
        }
    }

    /// Serves TCP connections until the future is dropped.
    pub async fn serve_tcp(self: Arc<Self>, listener: Arc<TcpListener>) {
        let door = Door::new(Limits {
            strangers: CONNECTIONS_MAX,
            known: 0,
        });
        loop {
            let (stream, from, place) = door.accept(&listener).await;
            let me = Arc::clone(&self);
            tokio::spawn(async move {
                let ended = tokio::select! {
                    ended = me.converse(stream, from.ip()) => ended,
                    () = place.dismissed() => Ok(()),
                };
                if let Err(error) = ended {
                    tracing::debug!(%error, "DNS connection failed");
                }
            });
        }
    }

    async fn converse(&self, mut stream: TcpStream, from: IpAddr) -> io::Result<()> {
        loop {
            let mut packet = Vec::new();
            let heard = timeout(IDLE_MAX, async {
                let length = stream.read_u16().await?;
                packet.resize(length.into(), 0);
                stream.read_exact(&mut packet).await
            });
            match heard.await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                Ok(read) => read?,
                Err(_) => return Ok(()),
            };
            let bytes = match self.begin(&packet, Transport::Tcp) {
                Begun::Ready(bytes) => Some(bytes),
                Begun::Upstream(asked, query, begun) => {
                    self.finish(from, (&asked, &query, begun)).await
                }
                Begun::Nothing => return Ok(()),
            };
            let Some(bytes) = bytes else { return Ok(()) };
            let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
            let mut framed = length.to_be_bytes().to_vec();
            framed.extend(bytes);
            timeout(IDLE_MAX, stream.write_all(&framed)).await??;
        }
    }
}

fn renamed(query: &Query, name: Name) -> Query {
    let mut renamed = query.clone();
    renamed.set_name(name);
    renamed
}

fn ready(asked: &Asked, answer: Answer, authoritative: bool) -> Begun {
    match asked.reply(answer, authoritative) {
        Ok(bytes) => Begun::Ready(bytes),
        Err(error) => {
            tracing::debug!(%error, "cannot encode a DNS response");
            let failed = Answer::code(ResponseCode::ServFail);
            asked
                .reply(failed, false)
                .map_or(Begun::Nothing, Begun::Ready)
        }
    }
}

async fn send(socket: &UdpSocket, bytes: &[u8], to: std::net::SocketAddr) {
    if let Err(error) = socket.send_to(bytes, to).await {
        tracing::debug!(%error, "cannot send a DNS response");
    }
}
