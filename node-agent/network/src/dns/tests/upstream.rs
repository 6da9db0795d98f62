//! Tests of forwarding DNS queries to an in-process upstream server.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinDecodable as _;
use tokio::net::UdpSocket;

use crate::dns::answer::Answer;
use crate::dns::upstream::Upstream;
use crate::dns::wire::{DnsRequest, Transport, read};

/// A fake upstream DNS server. It ignores queries for names that start with `dead`, and truncates responses for names
/// that start with `long`. It responds late to those that start with `slow`.
struct Fixture {
    upstream: Arc<Upstream>,
    heard: Arc<AtomicUsize>,
}

impl Fixture {
    async fn new() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let upstream = Arc::new(Upstream::new(Ipv4Addr::UNSPECIFIED.into()));
        upstream.set_server_addresses(std::iter::once(socket.local_addr().unwrap()));
        let heard = Arc::new(AtomicUsize::new(0));
        tokio::spawn(serve(socket, Arc::clone(&heard)));
        Self { upstream, heard }
    }

    fn heard(&self) -> usize {
        self.heard.load(Ordering::Relaxed)
    }

    async fn resolve(&self, client: u8, name: &str) -> Option<Answer> {
        let asked = asked(name);
        let from = IpAddr::from([10, 42, 0, client]);
        self.upstream.resolve(from, &asked.query, &asked).await
    }
}

async fn serve(socket: UdpSocket, heard: Arc<AtomicUsize>) {
    let mut bytes = [0; 1500];
    loop {
        let (count, from): (usize, SocketAddr) = socket.recv_from(&mut bytes).await.unwrap();
        let asked = Message::from_bytes(&bytes[..count]).unwrap();
        heard.fetch_add(1, Ordering::Relaxed);
        let name = asked.queries[0].name().clone();
        let mut answer = Message::response(asked.metadata.id, OpCode::Query);
        answer.metadata.message_type = MessageType::Response;
        answer.metadata.truncation = name.to_ascii().starts_with("long");
        answer.add_query(asked.queries[0].clone());
        let data = RData::A(A(Ipv4Addr::new(192, 0, 2, 1)));
        answer.add_answer(Record::from_rdata(name.clone(), 60, data));
        if name.to_ascii().starts_with("slow") {
            // The response to the first query comes only after the second, which is lost.
            socket.recv(&mut bytes).await.unwrap();
        }
        if !name.to_ascii().starts_with("dead") {
            socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
        }
    }
}

fn asked(name: &str) -> DnsRequest {
    let mut message = Message::new(7, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_str(name).unwrap(), RecordType::A));
    read(&message.to_vec().unwrap(), Transport::Udp).unwrap()
}

#[tokio::test]
async fn a_pod_with_unanswered_queries_does_not_starve_other_pods() {
    let fixture = Fixture::new().await;
    let names: Vec<String> = (0..400).map(|at| format!("dead{at}.example.")).collect();
    let dead = join_all(names.iter().map(|name| fixture.resolve(2, name)));
    let other = async {
        let began = Instant::now();
        let answer = fixture.resolve(3, "good.example.").await;
        (answer, began.elapsed())
    };
    let (dead, (answer, took)) = tokio::join!(dead, other);
    assert!(dead.iter().all(Option::is_none));
    assert_eq!(answer.expect("an answer").answers.len(), 1);
    assert!(took < Duration::from_secs(1), "{took:?}");
}

#[tokio::test]
async fn concurrent_identical_queries_are_coalesced() {
    let fixture = Fixture::new().await;
    let all = (0..50).map(|client| fixture.resolve(client, "same.example."));
    let answers = join_all(all).await;
    assert!(answers.iter().all(Option::is_some));
    assert_eq!(fixture.heard(), 1);
}

#[tokio::test]
async fn a_truncated_response_is_flagged_and_not_cached() {
    let fixture = Fixture::new().await;
    for times in 1..=2 {
        let answer = fixture.resolve(2, "long.example.").await.expect("an answer");
        assert!(answer.truncated);
        let bytes = asked("long.example.").reply(answer, false).unwrap();
        assert!(Message::from_bytes(&bytes).unwrap().metadata.truncation);
        assert_eq!(fixture.heard(), times, "it is asked anew");
    }
    let whole = fixture.resolve(2, "good.example.").await.expect("an answer");
    assert!(!whole.truncated);
}

#[tokio::test]
async fn a_slow_response_is_used() {
    let answer = Fixture::new().await.resolve(2, "slow.example.").await;
    assert_eq!(answer.expect("an answer").answers.len(), 1);
}

#[tokio::test]
async fn a_server_is_down_from_its_second_unanswered_query_to_its_next_response() {
    let fixture = Fixture::new().await;
    let is_down = |after| fixture.upstream.is_down(Instant::now() + Duration::from_secs(after));
    fixture.resolve(2, "dead1.example.").await;
    assert!(!is_down(0));
    fixture.resolve(2, "dead2.example.").await;
    assert!(is_down(0) && !is_down(120));
    fixture.resolve(2, "good.example.").await;
    assert!(!is_down(0));
}
