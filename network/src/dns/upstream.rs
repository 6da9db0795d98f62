//! Forwards external names to the servers in `/etc/resolv.conf`, one after another, with a random source port and query
//! ID. Unresponsive servers are tried last. Identical concurrent queries are sent only once.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::serialize::binary::BinDecodable as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::timeout;

use super::answer::Answer;
use super::cache::{Cache, Question};
use super::turns::Turns;
use super::wire::{Asked, UDP_MAX};

const PORT: u16 = 53;

/// Total timeout of a forwarded query. It is shorter than clients' timeouts, so that they get SERVFAIL before they
/// retry.
const PATIENCE: Duration = Duration::from_millis(1900);

/// Maximum number of upstream servers, as in libc resolvers.
const SERVERS_MAX: usize = 3;

/// For this long after a failure, a server is tried after the others.
const AWAY: Duration = Duration::from_secs(10);

/// Forwards queries to upstream servers and caches the responses.
pub struct Upstream {
    own: IpAddr,
    state: Mutex<State>,
    turns: Turns,
}

#[derive(Default)]
struct State {
    servers: Vec<Server>,
    cache: Cache,
    /// Queries in flight, each with a channel for its response.
    under_way: HashMap<Question, Heard>,
}

/// Receives the response to a query that another task is sending.
type Heard = watch::Receiver<Option<Answer>>;

/// The result of looking a query up in the cache and among the queries in flight.
enum Begun<'a> {
    /// The response is cached.
    Answered(Answer),
    /// Another task is already sending this query.
    UnderWay(Heard),
    /// This task must send the query.
    Ours(Asking<'a>),
}

/// Registers a query as in flight until dropped, so that other tasks can wait for its response.
struct Asking<'a> {
    upstream: &'a Upstream,
    question: Question,
    tell: watch::Sender<Option<Answer>>,
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.upstream.state().under_way.remove(&self.question);
    }
}

#[derive(Clone, Debug)]
struct Server {
    address: SocketAddr,
    /// When the server last failed. `None` if its last query succeeded.
    away: Option<Instant>,
}

/// Why an upstream server gave no usable response.
#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error("timed out")]
    Late(#[from] tokio::time::error::Elapsed),
    #[error("socket error")]
    Socket(#[from] io::Error),
    #[error("cannot encode the query or decode the response")]
    Wire(#[from] hickory_proto::ProtoError),
}

impl Upstream {
    /// Creates a forwarder without upstream servers. `own` is the address of this DNS server.
    #[must_use]
    pub fn new(own: IpAddr) -> Self {
        Self {
            own,
            state: Mutex::default(),
            turns: Turns::default(),
        }
    }

    /// Sets the upstream servers. This server's own address is excluded, because it would cause a forwarding loop.
    pub fn ask(&self, servers: &[IpAddr]) {
        let wanted = servers.iter().filter(|server| **server != self.own);
        self.ask_at(wanted.map(|server| SocketAddr::new(*server, PORT)));
    }

    /// Sets the upstream servers with explicit ports.
    pub(super) fn ask_at(&self, servers: impl Iterator<Item = SocketAddr>) {
        let mut state = self.state();
        let known = std::mem::take(&mut state.servers);
        let servers = servers.take(SERVERS_MAX).map(|address| {
            let same = known.iter().find(|server| server.address == address);
            same.cloned().unwrap_or(Server {
                address,
                away: None,
            })
        });
        state.servers = servers.collect();
    }

    /// Resolves a query from the cache or upstream. Returns `None` if no server responds in time or the client exceeds
    /// its limit.
    pub async fn resolve(&self, from: IpAddr, query: &Query, asked: &Asked) -> Option<Answer> {
        let question = Question::new(query, asked.dnssec(), asked.unchecked());
        if let Some(answer) = self.state().cache.get(&question, Instant::now()) {
            return Some(answer);
        }
        let deadline = Instant::now() + PATIENCE;
        let Some(open) = self.turns.open(from) else {
            tracing::debug!(%from, "query refused: the client has too many pending queries");
            return None;
        };
        // A query counts as in flight only once it has a slot, so joining it never waits for another client's slot.
        let asked_already = self.state().under_way.get(&question).cloned();
        if let Some(heard) = asked_already {
            return hear(heard).await;
        }
        let Some(turn) = self.turns.wait(&open, deadline).await else {
            tracing::debug!(%from, "query refused: too many upstream queries are in flight");
            return None;
        };
        let asking = match self.begin(question) {
            Begun::Answered(answer) => return Some(answer),
            Begun::UnderWay(heard) => {
                drop(turn);
                return hear(heard).await;
            }
            Begun::Ours(asking) => asking,
        };
        let answer = self.ask_all(query, asked, deadline).await?;
        let (question, now) = (asking.question.clone(), Instant::now());
        self.state().cache.put(question, &answer, now);
        asking.tell.send_replace(Some(answer.clone()));
        Some(answer)
    }

    fn begin(&self, question: Question) -> Begun<'_> {
        let mut state = self.state();
        if let Some(answer) = state.cache.get(&question, Instant::now()) {
            return Begun::Answered(answer);
        }
        if let Some(heard) = state.under_way.get(&question) {
            return Begun::UnderWay(heard.clone());
        }
        let (tell, heard) = watch::channel(None);
        state.under_way.insert(question.clone(), heard);
        Begun::Ours(Asking {
            upstream: self,
            question,
            tell,
        })
    }

    async fn ask_all(&self, query: &Query, asked: &Asked, deadline: Instant) -> Option<Answer> {
        let servers = self.in_turn();
        let mut said = None;
        for (at, server) in servers.iter().enumerate() {
            let left = deadline.saturating_duration_since(Instant::now());
            let turns = u32::try_from(servers.len() - at).unwrap_or(1);
            let heard = match timeout(left / turns, exchange(*server, query, asked)).await {
                Ok(heard) => heard,
                Err(late) => Err(late.into()),
            };
            match heard {
                Ok(answer) => {
                    self.note(*server, None);
                    if matches!(answer.code, ResponseCode::NoError | ResponseCode::NXDomain) {
                        return Some(answer);
                    }
                    // Try the next server, but keep this error response as the fallback.
                    said = Some(answer);
                }
                Err(error) => self.note(*server, Some(&error)),
            }
        }
        said
    }

    /// The servers in the order to try them: responsive ones first. A single server is listed twice, because a datagram
    /// may be lost.
    fn in_turn(&self) -> Vec<SocketAddr> {
        let now = Instant::now();
        let mut servers = self.state().servers.clone();
        let is_away = |server: &Server| {
            let since = server.away;
            since.is_some_and(|since| now.saturating_duration_since(since) < AWAY)
        };
        servers.sort_by_key(is_away);
        let mut addresses: Vec<SocketAddr> = servers.iter().map(|server| server.address).collect();
        if let [only] = addresses[..] {
            addresses.push(only);
        }
        addresses
    }

    /// Records whether a server responded, and logs when that changes.
    fn note(&self, address: SocketAddr, error: Option<&NoAnswer>) {
        let mut state = self.state();
        let mut all = state.servers.iter_mut();
        let Some(server) = all.find(|server| server.address == address) else {
            return;
        };
        match (error, server.away) {
            (Some(error), None) => {
                tracing::warn!(server = %address.ip(), %error, "upstream DNS server is not responding");
                server.away = Some(Instant::now());
            }
            (Some(_), Some(_)) => server.away = Some(Instant::now()),
            (None, Some(_)) => {
                tracing::info!(server = %address.ip(), "upstream DNS server is responding again");
                server.away = None;
            }
            (None, None) => {}
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits for the response to another task's query. Returns `None` if that query fails.
async fn hear(mut answer: Heard) -> Option<Answer> {
    let heard = answer.wait_for(Option::is_some).await;
    heard.ok()?.clone()
}

/// Queries one server over UDP, and again over TCP if the response is truncated.
async fn exchange(server: SocketAddr, query: &Query, asked: &Asked) -> Result<Answer, NoAnswer> {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.checking_disabled = asked.unchecked();
    message.add_query(query.clone());
    let mut edns = Edns::new();
    edns.set_max_payload(UDP_MAX).set_dnssec_ok(asked.dnssec());
    message.set_edns(edns);
    let heard = by_udp(server, &message).await?;
    if !heard.metadata.truncation {
        return Ok(taken(heard));
    }
    // If TCP fails, return the truncated response with its TC flag set.
    Ok(taken(by_tcp(server, &message).await.unwrap_or(heard)))
}

fn taken(message: Message) -> Answer {
    Answer {
        code: message.metadata.response_code,
        truncated: message.metadata.truncation,
        answers: message.answers,
        authorities: message.authorities,
        additionals: message.additionals,
    }
}

async fn by_udp(server: SocketAddr, message: &Message) -> Result<Message, NoAnswer> {
    let any: IpAddr = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(&message.to_vec()?).await?;
    let mut bytes = [0; UDP_MAX as usize];
    loop {
        let count = socket.recv(&mut bytes).await?;
        // Ignore packets that do not match the query: they may be spoofed.
        let heard = bytes.get(..count).map(Message::from_bytes);
        if let Some(Ok(heard)) = heard
            && answers(&heard, message)
        {
            return Ok(heard);
        }
    }
}

async fn by_tcp(server: SocketAddr, message: &Message) -> Result<Message, NoAnswer> {
    let mut stream = TcpStream::connect(server).await?;
    let bytes = message.to_vec()?;
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(&bytes).await?;
    let length = stream.read_u16().await?;
    let mut bytes = vec![0; length.into()];
    stream.read_exact(&mut bytes).await?;
    let unreadable = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let heard = Message::from_bytes(&bytes).map_err(unreadable)?;
    if answers(&heard, message) {
        return Ok(heard);
    }
    let other = io::Error::new(
        io::ErrorKind::InvalidData,
        "the DNS response does not match the query",
    );
    Err(other.into())
}

/// Whether a message is the response to a query: same ID and same question.
fn answers(heard: &Message, asked: &Message) -> bool {
    heard.metadata.id == asked.metadata.id
        && heard.metadata.message_type == MessageType::Response
        && heard.queries == asked.queries
}
