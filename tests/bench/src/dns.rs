//! Measures the latency of a node's DNS server for cluster names. Each client thread sends one query at a time, as a
//! pod's resolver library does.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use crate::load::Round;
use crate::report::Row;

/// The number of queries per client.
const QUERIES: u16 = 20_000;
/// The number of clients in the concurrent round.
const CLIENTS: usize = 16;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The DNS query type A and class IN.
const ADDRESS: [u8; 4] = [0, 1, 0, 1];

/// Measures a DNS server by querying these Services of namespace `default` in rotation.
pub(crate) fn rows(resolver: Ipv4Addr, services: &[String]) -> Vec<Row> {
    let questions: Vec<Vec<u8>> = services.iter().map(|name| question(name)).collect();
    let mut rows = Vec::new();
    for clients in [1, CLIENTS] {
        let round = drive(resolver, clients, &questions);
        let what = match clients {
            1 => "a cluster's name, one client".to_owned(),
            _ => format!("a cluster's name, {clients} clients at once"),
        };
        rows.push(Row::new(&format!("{what}: p50"), "ms", &[round.p50_ms]));
        let slowest = Row::new(&format!("{what}: p99"), "ms", &[round.p99_ms]);
        rows.push(match clients {
            1 => slowest.at_most(1.0),
            _ => slowest,
        });
        rows.push(Row::new(&format!("{what}: answers"), "/s", &[round.rate]));
    }
    rows
}

fn drive(resolver: Ipv4Addr, clients: usize, questions: &[Vec<u8>]) -> Round {
    let began = Instant::now();
    let latencies = std::thread::scope(|scope| {
        let all: Vec<_> =
            (0..clients).map(|_| scope.spawn(|| client(resolver, questions))).collect();
        let joined = all.into_iter().map(|handle| handle.join());
        joined.flat_map(|latencies| latencies.expect("every query gets a response")).collect()
    });
    Round::of(latencies, began.elapsed())
}

fn client(resolver: Ipv4Addr, questions: &[Vec<u8>]) -> Vec<Duration> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a socket");
    socket.connect((resolver, 53)).expect("connect the socket");
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("set the read timeout");
    let mut latencies = Vec::with_capacity(usize::from(QUERIES));
    let mut answer = [0; 512];
    for (id, question) in (0..QUERIES).zip(questions.iter().cycle()) {
        let id = id.to_be_bytes();
        let message = [&id[..], question].concat();
        let sent = Instant::now();
        socket.send(&message).expect("send the query");
        let length = socket.recv(&mut answer).expect("a response");
        latencies.push(sent.elapsed());
        let (head, count) = (&answer[..4], &answer[6..8]);
        assert!(
            length > message.len() && head[..2] == id && head[3] & 0x0f == 0 && count == [0, 1],
            "the response is not a single A record: {:?}",
            &answer[..length]
        );
    }
    latencies
}

/// A DNS query for a Service's address with recursion desired, without the leading id.
fn question(service: &str) -> Vec<u8> {
    let mut bytes = vec![1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [service, "default", "svc", "cluster", "local"] {
        bytes.push(u8::try_from(label.len()).expect("a short label"));
        bytes.extend(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend(ADDRESS);
    bytes
}
