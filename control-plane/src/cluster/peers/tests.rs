//! Tests of the server-to-server transport over real sockets and TLS. This module uses fake stores; the `servers`
//! module uses real ones.

mod applied;
mod forwarding;
mod gate;
mod servers;

use axum::Router;
use skiff_store::checkpoint::Mark;
use skiff_store::raft::RaftStatus;
use skiff_store::snapshot::StateAt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Extension;
use axum::routing::{get, post};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use raft::eraftpb::Snapshot;
use serde_json::json;
use skiff_api::{Object, Revision};
use skiff_engine::State;
use tokio::net::TcpListener;

use super::*;
use crate::api::listener;
use crate::cluster::forward::headers::Forwarded;
use crate::cluster::members::Member;
use crate::identity::auth::Identity;
use crate::identity::pki::{Pki, ServerNames};
use crate::nodes::Nodes;
use gate::Gate;

/// Polls until `fact` returns true. Panics after 30 seconds.
async fn until(what: &str, mut fact: impl FnMut() -> bool) {
    let mut looks = tokio::time::interval(Duration::from_millis(5));
    let waited = tokio::time::timeout(Duration::from_secs(30), async {
        while !fact() {
            looks.tick().await;
        }
    });
    assert!(waited.await.is_ok(), "never came: {what}");
}

fn pki() -> Pki {
    let dir = tempfile::tempdir().unwrap();
    let names =
        ServerNames { dns: vec!["localhost".into()], ips: vec!["127.0.0.1".parse().unwrap()] };
    Pki::open(dir.path(), &names).unwrap()
}

fn member(id: u64, address: SocketAddr) -> (u64, Member) {
    let member = Member { id, name: format!("s{id}"), address: address.to_string(), format: 1 };
    (id, member)
}

/// A fake store that records the calls it receives.
#[derive(Default)]
struct Fake {
    status: Mutex<RaftStatus>,
    received: Mutex<Vec<Message>>,
    kept: Mutex<BTreeMap<u64, StateAt>>,
    installed: Mutex<Vec<StateAt>>,
    unreachable: AtomicUsize,
    reported: Mutex<Vec<(u64, bool)>>,
}

impl Group for Arc<Fake> {
    fn status(&self) -> RaftStatus {
        lock(&self.status).clone()
    }

    fn receive(&self, message: Message) {
        lock(&self.received).push(message);
    }

    fn snapshot_at(&self, index: u64) -> Option<StateAt> {
        lock(&self.kept).get(&index).cloned()
    }

    fn install(&self, _: Message, snapshot: StateAt) -> BoxFuture<'_, Result<(), String>> {
        lock(&self.installed).push(snapshot);
        Box::pin(std::future::ready(Ok(())))
    }

    fn report_unreachable(&self, _: u64) {
        self.unreachable.fetch_add(1, Ordering::SeqCst);
    }

    fn report_snapshot(&self, member: u64, arrived: bool) {
        lock(&self.reported).push((member, arrived));
    }
}

/// The peer transport of one server, with a fake store and a fault-injecting proxy in front of its listener.
struct Half {
    fake: Arc<Fake>,
    peers: Peers,
    listed: watch::Sender<Arc<Members>>,
    gate: Gate,
    stop: CancellationToken,
}

impl Half {
    async fn start(member: u64, pki: &Pki, router: Router) -> Self {
        let (listed, members) = watch::channel(Arc::default());
        let peers = Peers::new(member, Arc::new(tls_config(pki).unwrap()), members);
        let fake = Arc::new(Fake::default());
        peers.attach(fake.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gate = Gate::before(listener.local_addr().unwrap()).await;
        let tls = listener::tls_config(pki).unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(listener::serve(
            vec![listener],
            tls,
            listener::ConnectionHandlers {
                handler: router.into(),
                agents: Nodes::default(),
                peers: peers.clone(),
                revocation: None,
                store: None,
                shares_process: true,
            },
            stop.clone(),
        ));
        Self { fake, peers, listed, gate, stop }
    }

    fn received(&self) -> Vec<u64> {
        lock(&self.fake.received).iter().map(|message| message.index).collect()
    }

    async fn end(self) {
        self.stop.cancel();
        self.peers.stop().await;
        until("letting go of the store", || Arc::strong_count(&self.fake) == 1).await;
    }
}

fn list(halves: &[(u64, &Half)]) -> Arc<Members> {
    let members = halves.iter();
    Arc::new(members.map(|(id, half)| member(*id, half.gate.address)).collect())
}

/// Starts servers 1 and 2, each with both in its member list.
async fn two(router: Router) -> (Half, Half) {
    let pki = pki();
    let first = Half::start(1, &pki, router.clone()).await;
    let second = Half::start(2, &pki, router).await;
    let both = list(&[(1, &first), (2, &second)]);
    first.listed.send_replace(both.clone());
    second.listed.send_replace(both);
    (first, second)
}

fn append(to: u64, index: u64) -> Message {
    Message { from: 1, to, index, ..Message::default() }
}

/// Resends a Raft message until it arrives, because messages may be dropped while there is no connection.
async fn until_received(from: &Half, to: &Half, index: u64) {
    until("a message", || {
        from.peers.send(vec![append(2, index)]);
        to.received().contains(&index)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_arrive_in_order_and_a_broken_connection_heals() {
    let (first, second) = two(Router::new()).await;
    until_received(&first, &second, 1).await;
    let before = second.received().len();
    first.peers.send((100..200).map(|index| append(2, index)).collect());
    until("all of them", || second.received().ends_with(&[198, 199])).await;
    let received: Vec<u64> = second.received()[before..].to_vec();
    let received: Vec<u64> = received.into_iter().filter(|index| *index >= 100).collect();
    assert_eq!(received, (100..200).collect::<Vec<_>>());

    let lost = first.fake.unreachable.load(Ordering::SeqCst);
    second.gate.cut();
    until("a report", || first.fake.unreachable.load(Ordering::SeqCst) > lost).await;
    until_received(&first, &second, 300).await;
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_open_connection_is_detected() {
    let (first, second) = two(Router::new()).await;
    until_received(&first, &second, 1).await;
    let lost = first.fake.unreachable.load(Ordering::SeqCst);
    second.gate.freeze(true);
    let begun = tokio::time::Instant::now();
    until("a report", || first.fake.unreachable.load(Ordering::SeqCst) > lost).await;
    assert!(begun.elapsed() < Duration::from_secs(5));
    second.gate.freeze(false);
    until_received(&first, &second, 2).await;
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_moved_is_found_and_one_that_vanished_is_left() {
    let (first, second) = two(Router::new()).await;
    until_received(&first, &second, 1).await;
    let elsewhere = Gate::before(second.gate.target()).await;
    second.gate.shut();
    let moved: Members = [member(1, first.gate.address), member(2, elsewhere.address)].into();
    first.listed.send_replace(Arc::new(moved));
    until_received(&first, &second, 2).await;
    first.listed.send_replace(list(&[(1, &first)]));
    until("the end of the link", || lock(&first.peers.0.links).is_empty()).await;
    let announced = announcement(7, &StateAt::default());
    first.peers.send(vec![announced]);
    until("word of a snapshot for nobody", || *lock(&first.fake.reported) == [(2, false)]).await;
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_is_turned_away_and_a_new_one_let_in() {
    let (first, second) = two(Router::new()).await;
    lock(&second.fake.status).leader = Some(2);
    until_received(&first, &second, 1).await;
    second.listed.send_replace(list(&[(2, &second)]));
    let lost = first.fake.unreachable.load(Ordering::SeqCst);
    until("two refusals", || first.fake.unreachable.load(Ordering::SeqCst) >= lost + 2).await;
    let before = second.received().len();
    first.peers.send(vec![append(2, 2)]);
    let forwarded = first.peers.forward(2, request("/")).await.unwrap();
    assert!(forwarded.headers().contains_key("skiff-not-leader"));
    assert_eq!(second.received().len(), before, "nothing of it is heard");
    second.listed.send_replace(list(&[(1, &first), (2, &second)]));
    until_received(&first, &second, 3).await;
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_servers_certificates_are_let_in() {
    let pki = pki();
    let receiver = Half::start(2, &pki, Router::new()).await;
    let (listed, members) = watch::channel(Arc::default());
    let agent = Peers::new(1, Arc::new(agent_tls(&pki)), members);
    let fake = Arc::new(Fake::default());
    agent.attach(fake.clone());
    listed.send_replace(list(&[(2, &receiver)]));
    until("two failures", || {
        agent.send(vec![append(2, 1)]);
        fake.unreachable.load(Ordering::SeqCst) >= 2
    })
    .await;
    assert!(receiver.received().is_empty());
    agent.stop().await;
    receiver.end().await;
}

/// The TLS client config of a node agent.
fn agent_tls(pki: &Pki) -> rustls::ClientConfig {
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["n1".to_owned()]).unwrap();
    let csr = params.serialize_request(&key).unwrap().pem().unwrap();
    let cert = pki.sign_node(pki.authorities().signing(), &csr, "n1").unwrap();
    let mut roots = rustls::RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(pki.ca_pem().as_bytes()).unwrap();
    roots.add(ca).unwrap();
    let cert = CertificateDer::from_pem_slice(cert.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(key.serialize_pem().as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![cert], key)
        .unwrap()
}

fn state(objects: usize, len: usize) -> StateAt {
    let object = |at: usize| {
        let value = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("c{at}"), "namespace": "d"}, "data": {"k": "x".repeat(len)}});
        Object::from_value(value).unwrap().with_revision(Revision(at as u64 + 1))
    };
    let revision = Revision(objects as u64);
    StateAt {
        mark: Mark { index: 7, term: 1, revision: revision.0, ..Mark::default() },
        state: State::restore(revision, (0..objects).map(object)),
    }
}

fn announcement(index: u64, of: &StateAt) -> Message {
    let mut snapshot = Snapshot::default();
    snapshot.mut_metadata().index = index;
    snapshot.mut_metadata().term = of.mark.term;
    let mut message = append(2, 0);
    message.msg_type = MessageType::MsgSnapshot;
    message.set_snapshot(snapshot);
    message
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_goes_on_where_its_stream_broke() {
    let (first, second) = two(Router::new()).await;
    let sent = state(3000, 4000);
    let bytes: u64 = sent.frames().map(|frame| frame.len() as u64).sum();
    lock(&first.fake.kept).insert(7, sent.clone());
    until_received(&first, &second, 1).await;
    let before = second.gate.passed();
    second.gate.cut_after(bytes * 2 / 3);
    first.peers.send(vec![announcement(7, &sent)]);
    until("word of the snapshot", || !lock(&first.fake.reported).is_empty()).await;
    assert_eq!(*lock(&first.fake.reported), [(2, true)]);
    let passed = second.gate.passed() - before;
    assert!(second.gate.cuts() > 0, "the stream was broken");
    assert!(
        passed < bytes * 3 / 2,
        "{passed} bytes passed for a snapshot of {bytes}: it went on, and did not begin again"
    );
    let installed = lock(&second.fake.installed).pop().unwrap();
    assert_eq!(installed.mark, sent.mark);
    assert!(installed.state.objects().eq(sent.state.objects()));
    first.end().await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_snapshot_transfer_reports_a_result() {
    let (first, second) = two(Router::new()).await;
    let small = state(1, 1);
    let word = |expected| {
        let fake = first.fake.clone();
        async move {
            until("word of it", || !lock(&fake.reported).is_empty()).await;
            assert_eq!(std::mem::take(&mut *lock(&fake.reported)), [(2, expected)]);
        }
    };
    first.peers.send(vec![announcement(7, &small)]);
    word(false).await;
    lock(&first.fake.kept).insert(7, small.clone());
    first.peers.send(vec![announcement(7, &small)]);
    word(true).await;
    lock(&second.fake.status).applied = 7;
    first.peers.send(vec![announcement(7, &small)]);
    word(true).await;
    assert_eq!(lock(&second.fake.installed).len(), 1, "what is there is not sent");
    first.end().await;
    second.end().await;
}

fn request(path: &str) -> Request<Bytes> {
    Request::post(path)
        .header("skiff-forwarded", "1")
        .header("skiff-user", "eve")
        .header("skiff-group", "system:masters")
        .body(Bytes::from("body"))
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_is_answered_or_surely_not_sent_or_lost() {
    let arrived = Arc::new(tokio::sync::Notify::new());
    let stuck = arrived.clone();
    let echo =
        |Extension(who): Extension<Identity>,
         forwarded: Option<Extension<Forwarded>>,
         body: String| async move { format!("{} {} {body}", who.user, forwarded.is_some()) };
    let router = Router::new()
        .route("/echo", post(echo))
        .route("/raft/messages", post(|| async { "a client's" }))
        .route(
            "/never",
            post(move || async move {
                stuck.notify_one();
                std::future::pending::<()>().await;
            }),
        )
        .route("/", get(|| async {}));
    let (first, second) = two(router).await;
    until_received(&first, &second, 1).await;
    for (path, expected) in [("/echo?a=b", "eve true body"), ("/raft/messages", "a client's")] {
        let response = first.peers.forward(2, request(path)).await.unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, expected, "{path}");
    }
    let unknown = first.peers.forward(9, request("/echo")).await;
    assert!(matches!(unknown, Err(ForwardError::Unreachable { member: 9, .. })));
    let cut = async {
        arrived.notified().await;
        second.gate.shut();
    };
    let (lost, ()) = tokio::join!(first.peers.forward(2, request("/never")), cut);
    assert!(matches!(lost, Err(ForwardError::Lost { member: 2, .. })));
    let unsent = first.peers.forward(2, request("/echo")).await;
    assert!(matches!(unsent, Err(ForwardError::Unreachable { member: 2, .. })), "{unsent:?}");
    first.end().await;
    second.end().await;
}
