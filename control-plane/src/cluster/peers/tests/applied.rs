//! Tests of waiting until an endpoint change has been applied by the nodes, this server's gateway and the other
//! servers' gateways.

use std::path::Path;

use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::Value;
use skiff_api::Millis;
use skiff_engine::Stamper;
use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::seal::StorageKey;
use skiff_store::watch::WatchHub;
use skiff_store::{Store, StoreConfig};

use super::*;
use crate::cluster::members::List;
use crate::identity::auth::guard;
use crate::nodes::network;
use crate::nodes::network::applied::Applied;
use crate::nodes::tests::agent;

/// The route that waits for all nodes and gateways. `OWN` waits only for one server's own gateway.
const ALL: &str = "/skiff/v1/network/applied";
const OWN: &str = "/skiff/v1/network/gateway";

/// A timeout that only a blocked request reaches.
const LONG: Duration = Duration::from_secs(10);

/// A single-member store whose member list contains both test servers.
async fn store(id: u64) -> Store {
    let config = StoreConfig {
        disk: Arc::new(MemoryDisk::new(id)),
        checkpoints: Box::new(MemoryCheckpoints::default()),
        ..StoreConfig::new(Path::new("/store"), id, StorageKey::simulated(1))
    };
    let opened = tokio::task::spawn_blocking(move || Store::open(config, Box::new(|_, _| ())));
    let store = opened.await.unwrap().unwrap();
    let both = [1, 2].map(|id| member(id, "127.0.0.1:1".parse().unwrap()));
    let list = List::default().replace_by(&both.into(), &mut Stamper::new(Millis(0), 7));
    store.propose(list.into_iter().collect()).await.unwrap();
    store
}

fn router(store: &Store, applied: &Applied) -> Router {
    let hub = WatchHub::new(Revision(0), 1 << 20);
    guard(network::router(store.clone(), hub, applied.clone()), store.clone())
}

/// Test fixture: two servers and the revision that each one's gateway has applied. Requests go to server 1.
struct Fixture {
    first: Half,
    second: Half,
    nodes: Nodes,
    stores: [Store; 2],
    router: Router,
    gateways: [watch::Sender<Revision>; 2],
}

impl Fixture {
    async fn start() -> Self {
        let stores = [store(1).await, store(2).await];
        let tls = Arc::new(tls_config(&pki()).unwrap());
        // Server 2 needs no peers, because it is only queried about its own gateway.
        let nobody = Peers::new(2, tls, watch::channel(Arc::default()).1);
        let asked = Applied::new(stores[1].clone(), Nodes::default(), nobody);
        let (first, second) = two(router(&stores[1], &asked)).await;
        until_received(&first, &second, 1).await;
        let nodes = Nodes::default();
        let applied = Applied::new(stores[0].clone(), nodes.clone(), first.peers.clone());
        Self {
            router: router(&stores[0], &applied),
            gateways: [applied.gateway(), asked.gateway()],
            first,
            second,
            nodes,
            stores,
        }
    }

    fn at(&self, revisions: [u64; 2]) {
        for (gateway, revision) in self.gateways.iter().zip(revisions) {
            gateway.send_replace(Revision(revision));
        }
    }

    /// The number of requests that are waiting for each gateway.
    fn waiting(&self) -> [usize; 2] {
        self.gateways.each_ref().map(watch::Sender::receiver_count)
    }

    /// Asks server 1 which nodes and gateways have not yet applied revision 5.
    fn ask(&self, path: &str, longest: Duration) -> impl Future<Output = Vec<String>> + use<> {
        let millis = longest.as_millis();
        let uri = format!("{path}?revision=5&timeoutMillis={millis}");
        let asked = call(self.router.clone(), uri, Some(("admin", "system:masters")));
        async move {
            let (code, answer) = asked.await;
            assert_eq!((code, &answer["revision"]), (200, &json!(5)), "{answer}");
            serde_json::from_value(answer["waitingFor"].clone()).unwrap()
        }
    }

    async fn end(self) {
        drop(self.router);
        self.first.end().await;
        self.second.end().await;
        for store in self.stores {
            store.shutdown().await;
        }
    }
}

async fn call(router: Router, uri: String, who: Option<(&str, &str)>) -> (u16, Value) {
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = uri.parse().unwrap();
    if let Some((user, group)) = who {
        request
            .extensions_mut()
            .insert(Identity { user: user.into(), groups: vec![group.to_owned()].into() });
    }
    let response = TowerToHyperService::new(router).call(request).await.unwrap();
    let code = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (code, serde_json::from_slice(&body).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_gateways_are_named() {
    let fixture = Fixture::start().await;
    let brief = Duration::from_millis(100);
    let cases: [(&str, &str, _, _, &[&str]); 8] = [
        ("neither has a gateway", ALL, [0, 0], LONG, &[]),
        ("both follow", ALL, [5, 5], LONG, &[]),
        ("both are ahead", ALL, [6, 9], LONG, &[]),
        ("the other has none", ALL, [5, 0], LONG, &[]),
        ("the other is behind", ALL, [5, 4], brief, &["server s2"]),
        ("both are behind", ALL, [4, 4], brief, &["server s1", "server s2"]),
        ("it is behind itself", OWN, [4, 5], brief, &["server s1"]),
        ("of others nothing is said there", OWN, [5, 4], LONG, &[]),
    ];
    for (name, path, revisions, longest, expected) in cases {
        fixture.at(revisions);
        assert_eq!(fixture.ask(path, longest).await, expected, "{name}");
    }
    fixture.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_is_waited_for_until_it_has_caught_up() {
    let fixture = Fixture::start().await;
    for (name, first, behind) in
        [("this server's first", [5, 4], [0, 1]), ("the other's first", [4, 5], [1, 0])]
    {
        fixture.at([4, 4]);
        let asked = tokio::spawn(fixture.ask(ALL, LONG));
        until("both are waited for", || fixture.waiting() == [1, 1]).await;
        fixture.at(first);
        until("one is waited for", || fixture.waiting() == behind).await;
        assert!(!asked.is_finished(), "{name}");
        fixture.at([5, 5]);
        assert_eq!(asked.await.unwrap(), [""; 0], "{name}");
    }
    fixture.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unresponsive_server_is_waited_for_but_a_gone_one_is_not() {
    let fixture = Fixture::start().await;
    fixture.at([5, 5]);
    fixture.second.gate.freeze(true);
    let silent = fixture.ask(ALL, Duration::from_millis(200)).await;
    assert_eq!(silent, ["server s2"], "nothing is known of it");
    fixture.second.gate.freeze(false);
    fixture.at([5, 4]);
    fixture.second.gate.shut();
    assert_eq!(fixture.ask(ALL, LONG).await, [""; 0]);
    fixture.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_behind_is_waited_for_as_well() {
    let fixture = Fixture::start().await;
    let (server, client) = tokio::io::duplex(1 << 16);
    let beats = agent(client, "a");
    let nodes = fixture.nodes.clone();
    let serving =
        tokio::spawn(async move { nodes.serve("n1", server, std::future::pending()).await });
    let beat = "{\"agentId\":\"a\",\"applied\":4}\n";
    beats.send(beat).await.unwrap();
    until("word of the node", || !fixture.nodes.lagging(Revision(5)).is_empty()).await;
    // Keep sending heartbeats. Otherwise, on a slow machine, the node would count as unreachable and the server would
    // stop waiting for it.
    let beating = tokio::spawn({
        let beats = beats.clone();
        async move {
            let mut pace = tokio::time::interval(Duration::from_millis(100));
            while beats.send(beat).await.is_ok() {
                pace.tick().await;
            }
        }
    });
    let brief = Duration::from_millis(100);
    // On a busy machine, the other server's answer may be missing too after so short a wait.
    let waiting = fixture.ask(ALL, brief).await;
    assert!(waiting.iter().any(|name| name == "n1"), "{waiting:?}");
    assert_eq!(fixture.ask(OWN, LONG).await, [""; 0]);
    beating.abort();
    let asked = tokio::spawn(fixture.ask(ALL, LONG));
    beats.send("{\"agentId\":\"a\",\"applied\":5}\n").await.unwrap();
    assert_eq!(asked.await.unwrap(), [""; 0]);
    serving.abort();
    fixture.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_ask_for_all_gateways_and_servers_for_each_others() {
    let fixture = Fixture::start().await;
    let cases = [
        (None, [401, 401]),
        (Some(("eve", "friends")), [403, 403]),
        (Some(("system:node:n1", "system:nodes")), [200, 403]),
        (Some(("skiff-server", "system:servers")), [403, 200]),
        (Some(("admin", "system:masters")), [200, 200]),
    ];
    for (who, expected) in cases {
        for (path, expected) in [ALL, OWN].into_iter().zip(expected) {
            let asked = call(fixture.router.clone(), format!("{path}?revision=5"), who);
            assert_eq!(asked.await.0, expected, "{who:?} {path}");
        }
    }
    fixture.end().await;
}
