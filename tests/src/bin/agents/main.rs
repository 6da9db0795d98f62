//! `agents DIRECTORY FIRST COUNT SERVER`: simulates node agents over the real protocol, without containers. The
//! directory has `ca.crt` and `agent.token`. Runs until it is killed.

mod client;
mod node;
mod pods;
mod tunnel;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use serde_json::json;
use skiff_tests::api::{Call, Identity};
use skiff_tests::cluster::text;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;

use self::client::Client;

/// Agents that join and register at the same time.
const JOINS_MAX: usize = 64;

struct Cluster {
    ca: String,
    server: String,
    joining: Client,
    joins: Semaphore,
    /// Heartbeats have their own thread: on real machines, the work of other nodes would not delay them.
    tunnels: Handle,
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [directory, first, count, server] = args.as_slice() else {
        panic!("usage: agents DIRECTORY FIRST COUNT SERVER");
    };
    let [first, count] = [first, count].map(|text| text.parse::<u16>().expect("a number"));
    let [ca, token] = ["ca.crt", "agent.token"]
        .map(|name| std::fs::read_to_string(Path::new(directory).join(name)).expect(name));
    let tunnels =
        Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let anonymous = vec![Identity::of_pem(server, ca.as_bytes(), None)];
    let cluster = Arc::new(Cluster {
        joining: Client::new(anonymous, Some(token.trim().to_owned())),
        ca,
        server: server.clone(),
        joins: Semaphore::new(JOINS_MAX),
        tunnels: tunnels.handle().clone(),
    });
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(1);
    }));
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    for number in first..first + count {
        runtime.spawn(start(Arc::clone(&cluster), number));
    }
    runtime.block_on(std::future::pending::<()>());
}

async fn start(cluster: Arc<Cluster>, number: u16) {
    let turn = cluster.joins.acquire().await;
    let name = format!("node-{number:05}");
    let key = rcgen::KeyPair::generate().expect("a key");
    let csr = rcgen::CertificateParams::default().serialize_request(&key).and_then(|csr| csr.pem());
    let request =
        json!({"node": name, "csr": csr.expect("a certificate request"), "keepsInstance": true});
    let call = Call::post("/skiff/v1/join", &request);
    let pair = text(&cluster.joining.json(&call).await["certificate"]) + &key.serialize_pem();
    let agent = Arc::new(node::Agent::new(name, number, Client::new(Vec::new(), None)));
    let mut known = BTreeSet::new();
    let mut connect = |address: String| {
        if known.insert(address.clone()) {
            let server = Identity::of_pem(&address, cluster.ca.as_bytes(), Some(pair.as_bytes()));
            agent.client.add_server(server.clone());
            cluster.tunnels.spawn(tunnel::maintain(Arc::clone(&agent), server));
        }
    };
    connect(cluster.server.clone());
    agent.welcomed.notified().await;
    Arc::clone(&agent).start().await;
    drop(turn);
    agent.poll_servers(connect).await;
}
