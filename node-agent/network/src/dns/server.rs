//! Serves DNS over UDP and TCP. Cluster names are answered immediately. Forwarded queries wait in separate tasks, so
//! they do not delay other clients.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{RData, Record, RecordType};
use skiff_conn_limit::{ConnectionLimiter, Limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use super::Settings;
use super::answer::{Answer, Decision, answer};
use super::clients::Clients;
use super::labels::{self, ParsedName};
use super::records::Records;
use super::upstream::Upstream;
use super::wire::{DnsRequest, InvalidPacket, Transport, read};

/// Maximum TCP connections; each holds a socket and at most two packets. At the limit, the client with the most
/// connections loses its longest-idle one.
const CONNECTIONS_MAX: usize = 128;

/// A TCP connection is closed if the client sends no query, or reads no response, for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Size of the UDP receive buffer. Real queries are far smaller.
const DATAGRAM_MAX: usize = 4096;

/// Delay after a socket error, so that a persistent error does not cause a busy loop.
const ERROR_DELAY: Duration = Duration::from_millis(20);

/// The DNS server's records and request handling.
pub struct Resolver {
    settings: Settings,
    records: RwLock<Records>,
    clients: Clients,
    /// Forwards queries to the upstream servers.
    pub upstream: Upstream,
}

/// The result of handling a query locally.
enum LocalResult {
    /// The encoded response, or `None` if no response is sent.
    Ready(Option<Vec<u8>>),
    /// The query must be forwarded. Holds the request, the upstream query and the CNAME records found so far.
    Upstream(Box<DnsRequest>, Query, Answer),
}

impl Resolver {
    /// Creates a resolver without records or upstream servers.
    #[must_use]
    pub fn new(settings: Settings, clients: Clients) -> Self {
        Self {
            upstream: Upstream::new(settings.address),
            settings,
            records: RwLock::default(),
            clients,
        }
    }

    /// Updates the records under the write lock.
    pub fn update_records(&self, change: impl FnOnce(&mut Records)) {
        change(&mut self.records.write().unwrap_or_else(PoisonError::into_inner));
    }

    /// Whether a full snapshot has been received.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let records = self.records.read();
        records.unwrap_or_else(PoisonError::into_inner).complete
    }

    fn begin(&self, from: IpAddr, bytes: &[u8], transport: Transport) -> LocalResult {
        let request = match read(bytes, transport) {
            Ok(request) => request,
            Err(InvalidPacket::Ignore) => return LocalResult::Ready(None),
            Err(InvalidPacket::Refuse(bytes)) => return LocalResult::Ready(Some(bytes)),
        };
        // Rotate the records by a random offset. With a counter, a client that always queries both A and AAAA would
        // get only even offsets for one of the two types.
        let rotation = usize::from(rand::random::<u16>());
        let decision = {
            let records = self.records.read().unwrap_or_else(PoisonError::into_inner);
            let client = || self.clients.get(from);
            answer(&records, &self.settings, &request.query, client, rotation)
        };
        match decision {
            Decision::Answer(mut answer) => {
                answer.additionals.extend(self.upstream_status(&request.query));
                LocalResult::Ready(encode(&request, answer, true))
            }
            Decision::Forward => {
                let query = request.query.clone();
                let partial = Answer::code(ResponseCode::NoError);
                LocalResult::Upstream(Box::new(request), query, partial)
            }
            Decision::Continue(partial, name) => {
                let mut query = request.query.clone();
                query.set_name(name);
                LocalResult::Upstream(Box::new(request), query, partial)
            }
        }
    }

    /// The record that tells the agent's check, which asks for the version, that no upstream server responds.
    fn upstream_status(&self, query: &Query) -> Option<Record> {
        let is_check = query.query_type() == RecordType::TXT
            && labels::read(query.name(), &self.settings) == ParsedName::Version;
        (is_check && self.upstream.is_down(Instant::now())).then(|| {
            let text = RData::TXT(TXT::new(vec!["no upstream server responds".into()]));
            Record::from_rdata(query.name().clone(), 0, text)
        })
    }

    async fn finish(
        &self,
        from: IpAddr,
        request: &DnsRequest,
        query: &Query,
        mut partial: Answer,
    ) -> Option<Vec<u8>> {
        match self.upstream.resolve(from, query, request).await {
            Some(mut received) => {
                partial.answers.append(&mut received.answers);
                partial = Answer { answers: partial.answers, ..received };
            }
            None => partial.code = ResponseCode::ServFail,
        }
        encode(request, partial, false)
    }

    /// Serves UDP queries until the future is dropped.
    pub async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>) {
        let mut bytes = [0; DATAGRAM_MAX];
        loop {
            let (count, from) = match socket.recv_from(&mut bytes).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "cannot receive a DNS query");
                    tokio::time::sleep(ERROR_DELAY).await;
                    continue;
                }
            };
            let packet = bytes.get(..count).unwrap_or_default();
            match self.begin(from.ip(), packet, Transport::Udp) {
                LocalResult::Ready(bytes) => send(&socket, bytes, from).await,
                LocalResult::Upstream(request, query, partial) => {
                    let (me, socket) = (Arc::clone(&self), Arc::clone(&socket));
                    // The per-client query limit bounds these tasks: queries beyond it fail immediately.
                    tokio::spawn(async move {
                        let bytes = me.finish(from.ip(), &request, &query, partial).await;
                        send(&socket, bytes, from).await;
                    });
                }
            }
        }
    }

    /// Serves TCP connections until the future is dropped.
    pub async fn serve_tcp(self: Arc<Self>, listener: Arc<TcpListener>) {
        let limiter =
            ConnectionLimiter::new(Limits { unauthenticated: CONNECTIONS_MAX, authenticated: 0 });
        loop {
            let (stream, from, slot) = limiter.accept(&listener).await;
            let me = Arc::clone(&self);
            tokio::spawn(async move {
                let ended = tokio::select! {
                    ended = me.serve_connection(stream, from.ip()) => ended,
                    () = slot.evicted() => Ok(()),
                };
                if let Err(error) = ended {
                    tracing::debug!(%error, "DNS connection failed");
                }
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, from: IpAddr) -> io::Result<()> {
        loop {
            let mut packet = Vec::new();
            let received = timeout(IDLE_MAX, async {
                let length = stream.read_u16().await?;
                packet.resize(length.into(), 0);
                stream.read_exact(&mut packet).await
            });
            match received.await {
                Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                Ok(read) => read?,
                Err(_) => return Ok(()),
            };
            let bytes = match self.begin(from, &packet, Transport::Tcp) {
                LocalResult::Ready(bytes) => bytes,
                LocalResult::Upstream(request, query, partial) => {
                    self.finish(from, &request, &query, partial).await
                }
            };
            let Some(bytes) = bytes else { return Ok(()) };
            let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
            let mut framed = length.to_be_bytes().to_vec();
            framed.extend(bytes);
            timeout(IDLE_MAX, stream.write_all(&framed)).await??;
        }
    }
}

/// Encodes a response, or SERVFAIL if the answer cannot be encoded.
fn encode(request: &DnsRequest, answer: Answer, authoritative: bool) -> Option<Vec<u8>> {
    let encoded = request.reply(answer, authoritative).or_else(|error| {
        tracing::debug!(%error, "cannot encode a DNS response");
        request.reply(Answer::code(ResponseCode::ServFail), false)
    });
    encoded.ok()
}

async fn send(socket: &UdpSocket, response: Option<Vec<u8>>, to: std::net::SocketAddr) {
    if let Some(bytes) = response
        && let Err(error) = socket.send_to(&bytes, to).await
    {
        tracing::debug!(%error, "cannot send a DNS response");
    }
}
