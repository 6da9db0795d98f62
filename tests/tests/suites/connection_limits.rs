//! Tests that other clients are still served during an unauthenticated flood of idle connections, endless request
//! bodies, or input that is expensive to parse.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use skiff_tests::api::{ApiResponse, Call, Connection, Identity};
use skiff_tests::cluster::{Cluster, UP_MAX, free_address};
use skiff_tests::writers::CONFIG_MAPS;
use skiff_tests::{given, upstream, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// The default file descriptor limit for a service on most systems.
const DESCRIPTORS: u64 = 1024;
/// The longest acceptable response time, allowing for a loaded machine and a test build.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The server must close an idle connection within this time, which includes a margin for a loaded machine.
const IDLE_MAX: Duration = Duration::from_secs(25);

/// Starts a server with a gateway under a low soft limit on file descriptors, which the server has to raise itself.
fn start(gateway: &str) -> Cluster {
    let given = getrlimit(Resource::Nofile);
    let limit = |current| Rlimit { current, maximum: given.maximum };
    setrlimit(Resource::Nofile, limit(Some(DESCRIPTORS))).expect("a lower limit");
    let cluster = Cluster::server_with(&[&format!("--gateway={gateway}")]);
    setrlimit(Resource::Nofile, limit(given.maximum)).expect("the limit from before");
    cluster
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().build().expect("a runtime")
}

/// Connections that the test holds open. The server may close some of them immediately.
#[derive(Default)]
struct Held {
    plain: Vec<TcpStream>,
    secure: Vec<tokio_rustls::client::TlsStream<TcpStream>>,
}

impl Held {
    async fn idle(&mut self, address: &str, count: usize) {
        for _ in 0..count {
            let opened = TcpStream::connect(address).await;
            self.plain.push(opened.expect("a connection gets in"));
        }
    }

    /// Opens `count` connections that complete the TLS handshake, send `said` and then stay idle.
    async fn secure(
        &mut self,
        who: &Arc<Identity>,
        count: usize,
        protocol: &'static str,
        said: &[u8],
    ) {
        let mut opening = JoinSet::new();
        for _ in 0..count {
            let (who, said) = (Arc::clone(who), said.to_vec());
            opening.spawn(async move {
                let mut stream = who.dial(&[protocol]).await?;
                stream.write_all(&said).await.map_err(|err| err.to_string())?;
                Ok::<_, String>(stream)
            });
            while opening.len() > 50 {
                self.keep(opening.join_next().await);
            }
        }
        while let Some(opened) = opening.join_next().await {
            self.keep(Some(opened));
        }
    }

    fn keep<T: std::fmt::Debug, E: std::fmt::Debug>(
        &mut self,
        opened: Option<Result<Result<tokio_rustls::client::TlsStream<TcpStream>, T>, E>>,
    ) {
        // Ignore failures: the server may already have evicted this connection for a newer one.
        if let Some(Ok(Ok(stream))) = opened {
            self.secure.push(stream);
        }
    }
}

/// Sends a series of writes and reads, each on a new connection, and returns the longest duration.
async fn slowest(who: &Identity, gateway: &str, label: &str) -> Duration {
    let mut slowest = Duration::ZERO;
    for number in 0..40 {
        let begun = Instant::now();
        let map = given::config_map(&format!("{label}-{number}"), "key", "value");
        let answer = ask(who, &Call::post(CONFIG_MAPS, &map)).await;
        assert_eq!(answer.status, 201, "{label}: {}", answer.text());
        let mut through = Connection::plain(gateway).await.expect("the gateway lets in");
        let answer = through.send(&Call::get("/pub")).await.expect("an answer");
        assert_eq!(answer.text(), "public", "{label}");
        slowest = slowest.max(begun.elapsed());
    }
    slowest
}

async fn ask(who: &Identity, call: &Call) -> ApiResponse {
    let mut connection = who.connect().await.expect("the server lets in");
    connection.send(call).await.expect("an answer")
}

/// Routes the path `/pub`, and no other, through the gateway to a test backend.
fn publish(cluster: &Cluster) {
    let api = cluster.api();
    let server = upstream::fixed_response(200, "public");
    let port = json!({"name": "web", "port": 80, "targetPort": server.port()});
    let service = json!({"metadata": {"name": "web"}, "spec": {"ports": [port]}});
    api.create("/api/v1/namespaces/default/services", &service);
    let slice = json!({
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"name": "web", "port": server.port(), "protocol": "TCP"}],
        "endpoints": [{"addresses": [server.ip().to_string()], "conditions": {"ready": true}}],
    });
    api.create("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", &slice);
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": "/pub", "pathType": "Prefix", "backend": backend}]);
    let ingress = json!({"metadata": {"name": "web"},
        "spec": {"rules": [{"http": {"paths": paths}}]}});
    api.create("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress);
}

fn until_published(runtime: &Runtime, gateway: &str) {
    wait::until("the gateway leads there", UP_MAX, || {
        let asked = runtime
            .block_on(async { Connection::plain(gateway).await?.send(&Call::get("/pub")).await });
        let answer = asked?;
        (answer.text() == "public").then_some(()).ok_or(answer.text())
    });
}

#[test]
fn anonymous_clients_that_hold_connections_block_nobody() {
    let gateway = free_address();
    let cluster = start(&gateway);
    publish(&cluster);
    let runtime = runtime();
    until_published(&runtime, &gateway);
    let admin = Identity::of(&cluster.kubeconfig());
    let stranger = Arc::new(Identity::anonymous(&cluster.kubeconfig()));
    runtime.block_on(async {
        let mut watch = admin.dial(&["http/1.1"]).await.expect("the server lets in");
        let request = format!("GET {CONFIG_MAPS}?watch=true HTTP/1.1\r\nhost: x\r\n\r\n");
        watch.write_all(request.as_bytes()).await.expect("a watch is asked for");

        let mut held = Held::default();
        held.idle(&cluster.address, 3000).await;
        held.idle(&gateway, 3000).await;
        let idle = slowest(&admin, &gateway, "silent").await;
        held.secure(&stranger, 300, "http/1.1", b"").await;
        let begun = Instant::now();
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        held.secure(&stranger, 300, "h2", preface).await;
        let shaken = slowest(&admin, &gateway, "shaken").await;
        let size = 1_900_000;
        let body =
            format!("POST /skiff/v1/join HTTP/1.1\r\nhost: x\r\ncontent-length: {size}\r\n\r\n");
        let mut body = body.into_bytes();
        body.resize(body.len() + 60_000, b' ');
        held.secure(&stranger, 300, "http/1.1", &body).await;
        let slow = slowest(&admin, &gateway, "slow").await;
        println!("slowest: {idle:?} beside silence, {shaken:?} and {slow:?} beside strangers");
        assert!(idle.max(shaken).max(slow) < ANSWER_MAX);

        for stream in &mut held.secure {
            let left = IDLE_MAX.saturating_sub(begun.elapsed());
            let mut rest = Vec::new();
            let closed = tokio::time::timeout(left, stream.read_to_end(&mut rest)).await;
            assert!(closed.is_ok(), "a silent connection is still open");
        }
        let seen = tokio::time::timeout(ANSWER_MAX, async {
            let mut seen = Vec::new();
            while !String::from_utf8_lossy(&seen).contains("slow-39") {
                watch.read_buf(&mut seen).await.expect("the watch goes on");
            }
        });
        assert!(seen.await.is_ok(), "a watch that said nothing for as long has seen everything");
    });
}

#[test]
fn a_body_that_is_expensive_to_parse_blocks_nobody() {
    let cluster = Cluster::server();
    let runtime = runtime();
    let admin = Identity::of(&cluster.kubeconfig());
    let deep = |text: &str| format!("a: {}", text.repeat(2_000_000 / text.len()));
    let many =
        (0..150_000).fold(String::new(), |text, number| text + &format!("%TAG !a{number}! b\n"));
    runtime.block_on(async {
        for text in [deep("["), deep("[? "), deep("['] ', "), many + "--- a"] {
            let begun = Instant::now();
            let call = Call::with(http::Method::POST, CONFIG_MAPS, "application/yaml", text);
            let answer = ask(&admin, &call).await;
            assert_eq!(answer.status, 400, "{}", answer.text());
            assert!(begun.elapsed() < ANSWER_MAX, "{:?}", begun.elapsed());
        }
        assert_eq!(ask(&admin, &Call::get("/livez")).await.status, 200);
    });
}

#[test]
fn no_path_leads_out_of_an_ingress() {
    let gateway = free_address();
    let cluster = start(&gateway);
    publish(&cluster);
    let runtime = runtime();
    until_published(&runtime, &gateway);
    let upgrade = "connection: upgrade\r\nupgrade: websocket, h2c\r\n";
    let cases = [
        ("/pub/a/../b", "", 200),
        ("/pub/../admin", "", 404),
        ("/pub/%2e%2e/admin", "", 404),
        ("/pub/..%2fadmin", "", 400),
        ("/pub/..;/admin", "", 400),
        ("/pub", upgrade, 200),
    ];
    runtime.block_on(async {
        for (path, headers, status) in cases {
            let mut stream = TcpStream::connect(&gateway).await.expect("the gateway lets in");
            let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n{headers}\r\n");
            stream.write_all(request.as_bytes()).await.expect("it listens");
            let mut answer = [0; 12];
            stream.read_exact(&mut answer).await.expect("an answer");
            let answer = String::from_utf8_lossy(&answer);
            assert_eq!(answer, format!("HTTP/1.1 {status}"), "{path} {headers}");
        }
    });
}
