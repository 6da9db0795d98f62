//! Forwards external names to the servers in `/etc/resolv.conf`, one after another, with a random source port and query
//! ID. Unresponsive servers are tried last. Identical concurrent queries are sent only once.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::serialize::binary::BinDecodable as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use super::answer::Answer;
use super::cache::{Cache, Question};
use super::slots::QuerySlots;
use super::wire::{DnsRequest, UDP_MAX};

const PORT: u16 = 53;

/// Total timeout of a forwarded query. It is shorter than clients' timeouts, so that they get SERVFAIL before they
/// retry.
const QUERY_TIMEOUT: Duration = Duration::from_millis(4500);

/// The servers are asked one after the other within this time.
const TURNS: Duration = Duration::from_millis(1900);

/// Maximum number of upstream servers, as in libc resolvers.
const SERVERS_MAX: usize = 3;

/// For this long after a failure, a server is tried after the others.
const FAILURE_PENALTY: Duration = Duration::from_secs(10);

/// A server is down once it has failed for this long without one response: longer than a single query takes.
const DOWN_AFTER: Duration = Duration::from_secs(5);

/// A server that has not been asked for this long is no longer known to be down.
const DOWN_MAX: Duration = Duration::from_secs(120);

/// Forwards queries to upstream servers and caches the responses.
pub struct Upstream {
    own: IpAddr,
    state: Mutex<State>,
    slots: QuerySlots,
}

#[derive(Default)]
struct State {
    servers: Vec<Server>,
    cache: Cache,
    /// Queries in flight, each with a channel for its response.
    in_flight: HashMap<Question, ResponseReceiver>,
}

/// Receives the response to a query that another task is sending.
type ResponseReceiver = watch::Receiver<Option<Answer>>;

/// The result of looking a query up in the cache and among the queries in flight.
enum QueryState<'a> {
    /// The response is cached.
    Cached(Answer),
    /// Another task is already sending this query.
    InFlight(ResponseReceiver),
    /// This task must send the query.
    Ours(InFlightQuery<'a>),
}

/// Registers a query as in flight until dropped, so that other tasks can wait for its response.
struct InFlightQuery<'a> {
    upstream: &'a Upstream,
    question: Question,
    sender: watch::Sender<Option<Answer>>,
}

impl Drop for InFlightQuery<'_> {
    fn drop(&mut self) {
        self.upstream.state().in_flight.remove(&self.question);
    }
}

#[derive(Clone, Debug)]
struct Server {
    address: SocketAddr,
    /// When the server last failed. `None` if its last query succeeded.
    failed_at: Option<Instant>,
    /// The first of its failures in a row.
    failing_since: Option<Instant>,
}

impl Server {
    fn is_down(&self, now: Instant) -> bool {
        let failures = self.failing_since.zip(self.failed_at);
        failures.is_some_and(|(first, last)| first + DOWN_AFTER <= last && now < last + DOWN_MAX)
    }
}

/// Why an upstream server gave no usable response.
#[derive(Debug, thiserror::Error)]
enum UpstreamError {
    #[error("the DNS query timed out")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("cannot send the DNS query or receive its response")]
    Socket(#[from] io::Error),
    #[error("cannot encode the query or decode the response")]
    Wire(#[from] hickory_proto::ProtoError),
}

impl Upstream {
    /// Creates a forwarder without upstream servers. `own` is the address of this DNS server.
    #[must_use]
    pub fn new(own: IpAddr) -> Self {
        Self { own, state: Mutex::default(), slots: QuerySlots::default() }
    }

    /// Sets the upstream servers. This server's own address is excluded, because it would cause a forwarding loop.
    pub fn set_servers(&self, servers: &[IpAddr]) {
        let wanted = servers.iter().filter(|server| **server != self.own);
        self.set_server_addresses(wanted.map(|server| SocketAddr::new(*server, PORT)));
    }

    /// Sets the upstream servers with explicit ports.
    pub(super) fn set_server_addresses(&self, servers: impl Iterator<Item = SocketAddr>) {
        let mut state = self.state();
        let known = std::mem::take(&mut state.servers);
        let servers = servers.take(SERVERS_MAX).map(|address| {
            let same = known.iter().find(|server| server.address == address);
            same.cloned().unwrap_or(Server { address, failed_at: None, failing_since: None })
        });
        state.servers = servers.collect();
    }

    /// Resolves a query from the cache or upstream. Returns `None` if no server responds in time or the client exceeds
    /// its limit.
    pub async fn resolve(
        &self,
        from: IpAddr,
        query: &Query,
        request: &DnsRequest,
    ) -> Option<Answer> {
        let question = Question::new(query, request.dnssec(), request.checking_disabled());
        if let Some(answer) = self.state().cache.get(&question, Instant::now()) {
            return Some(answer);
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let Some(open) = self.slots.open(from) else {
            tracing::debug!(%from, "DNS query refused: the client has too many pending queries");
            return None;
        };
        // If an identical query is in flight, wait for its response. That query already holds a concurrency slot, so
        // this client is never delayed by another client's limit.
        let existing = self.state().in_flight.get(&question).cloned();
        if let Some(response) = existing {
            return wait_for_response(response).await;
        }
        let Some(slot) = self.slots.wait(&open, deadline).await else {
            tracing::debug!(%from, "DNS query refused: too many upstream queries are in flight");
            return None;
        };
        let own_query = match self.begin(question) {
            QueryState::Cached(answer) => return Some(answer),
            QueryState::InFlight(response) => {
                drop(slot);
                return wait_for_response(response).await;
            }
            QueryState::Ours(own_query) => own_query,
        };
        let answer = self.query_servers(query, request, deadline).await?;
        let (question, now) = (own_query.question.clone(), Instant::now());
        self.state().cache.put(question, &answer, now);
        own_query.sender.send_replace(Some(answer.clone()));
        Some(answer)
    }

    fn begin(&self, question: Question) -> QueryState<'_> {
        let mut state = self.state();
        if let Some(answer) = state.cache.get(&question, Instant::now()) {
            return QueryState::Cached(answer);
        }
        if let Some(response) = state.in_flight.get(&question) {
            return QueryState::InFlight(response.clone());
        }
        let (sender, response) = watch::channel(None);
        state.in_flight.insert(question.clone(), response);
        QueryState::Ours(InFlightQuery { upstream: self, question, sender })
    }

    async fn query_servers(
        &self,
        query: &Query,
        request: &DnsRequest,
        deadline: Instant,
    ) -> Option<Answer> {
        let servers = self.servers_in_order();
        let turn = TURNS / u32::try_from(servers.len().max(1)).unwrap_or(1);
        let mut servers = servers.into_iter();
        let mut pending = FuturesUnordered::new();
        let mut fallback = None;
        while Instant::now() < deadline {
            // Earlier queries stay open, because a slow server may be the only one that responds.
            let asked = servers.next();
            pending.extend(
                asked.map(|server| async move { (server, exchange(server, query, request).await) }),
            );
            let left = deadline.saturating_duration_since(Instant::now());
            match timeout(turn.min(left), pending.next()).await {
                Ok(Some((server, Ok(answer)))) => {
                    self.record_result(server, None);
                    if matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain) {
                        return Some(answer);
                    }
                    // Try the next server, but keep this error response as the fallback.
                    fallback = Some(answer);
                }
                Ok(Some((server, Err(error)))) => self.record_result(server, Some(&error)),
                Ok(None) => break,
                Err(late) => match asked {
                    Some(server) => self.record_result(server, Some(&late.into())),
                    None if fallback.is_some() => break,
                    None => {}
                },
            }
        }
        fallback
    }

    /// The servers in the order to try them: responsive ones first. A single server is listed twice, because a datagram
    /// may be lost.
    fn servers_in_order(&self) -> Vec<SocketAddr> {
        let now = Instant::now();
        let mut servers = self.state().servers.clone();
        let failed_recently = |server: &Server| {
            let since = server.failed_at;
            since.is_some_and(|since| now.saturating_duration_since(since) < FAILURE_PENALTY)
        };
        servers.sort_by_key(failed_recently);
        let mut addresses: Vec<SocketAddr> = servers.iter().map(|server| server.address).collect();
        if let [only] = addresses[..] {
            addresses.push(only);
        }
        addresses
    }

    /// Records whether a server responded, and logs when that changes.
    fn record_result(&self, address: SocketAddr, error: Option<&UpstreamError>) {
        let mut state = self.state();
        let Some(server) = state.servers.iter_mut().find(|server| server.address == address) else {
            return;
        };
        match (error, server.failed_at) {
            (Some(error), None) => {
                tracing::warn!(server = %address.ip(), %error, "upstream DNS server is not responding");
            }
            (None, Some(_)) => {
                tracing::info!(server = %address.ip(), "upstream DNS server is responding again");
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        let now = Instant::now();
        let is_continued = server.failed_at.is_some_and(|last| now < last + DOWN_MAX);
        let first = if is_continued { server.failing_since } else { None };
        server.failed_at = error.map(|_| now);
        server.failing_since = error.map(|_| first.unwrap_or(now));
    }

    /// Whether there are upstream servers, and recent queries show that none responds.
    pub fn is_down(&self, now: Instant) -> bool {
        let servers = &self.state().servers;
        !servers.is_empty() && servers.iter().all(|server| server.is_down(now))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for the response to another task's query. Returns `None` if that query fails.
async fn wait_for_response(mut answer: ResponseReceiver) -> Option<Answer> {
    let response = answer.wait_for(Option::is_some).await;
    response.ok()?.clone()
}

/// Queries one server over UDP, and again over TCP if the response is truncated.
async fn exchange(
    server: SocketAddr,
    query: &Query,
    request: &DnsRequest,
) -> Result<Answer, UpstreamError> {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.checking_disabled = request.checking_disabled();
    message.add_query(query.clone());
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_MAX).set_dnssec_ok(request.dnssec());
    message.set_edns(edns);
    let mut response = by_udp(server, &message).await?;
    if response.metadata.truncation {
        // If TCP fails, return the truncated response with its TC flag set.
        response = by_tcp(server, &message).await.unwrap_or(response);
    }
    Ok(Answer {
        code: response.metadata.response_code,
        truncated: response.metadata.truncation,
        answers: response.answers,
        authorities: response.authorities,
        additionals: response.additionals,
    })
}

async fn by_udp(server: SocketAddr, message: &Message) -> Result<Message, UpstreamError> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(&message.to_vec()?).await?;
    let mut bytes = [0; UDP_MAX as usize];
    loop {
        let count = socket.recv(&mut bytes).await?;
        // Ignore packets that do not match the query: they may be spoofed.
        let response = bytes.get(..count).map(Message::from_bytes);
        if let Some(Ok(response)) = response
            && answers(&response, message)
        {
            return Ok(response);
        }
    }
}

async fn by_tcp(server: SocketAddr, message: &Message) -> Result<Message, UpstreamError> {
    let mut stream = TcpStream::connect(server).await?;
    let bytes = message.to_vec()?;
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&bytes).await?;
    let length = stream.read_u16().await?;
    let mut bytes = vec![0; length.into()];
    stream.read_exact(&mut bytes).await?;
    let unreadable = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let response = Message::from_bytes(&bytes).map_err(unreadable)?;
    if answers(&response, message) {
        return Ok(response);
    }
    let mismatch = "the DNS response does not match the query";
    Err(io::Error::new(io::ErrorKind::InvalidData, mismatch).into())
}

/// Whether a message is the response to a query: same ID and same question.
fn answers(response: &Message, request: &Message) -> bool {
    response.metadata.id == request.metadata.id
        && response.metadata.message_type == MessageType::Response
        && response.queries == request.queries
}
