//! Tests of an agent's gateway: adding and replacing certificates, Events about invalid Ingresses, and every supported
//! client protocol. The backends run in this process, behind manually created endpoints.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::backend::{
    Backend, HEALTH_PATH, HEALTH_REQUEST, HEALTH_SERVING, WEBSOCKET_ACCEPT, WEBSOCKET_KEY, masked,
};
use skiff_tests::cluster::{Cluster, free_address, items, text};
use skiff_tests::kubectl::Kubectl;
use skiff_tests::skiff::{CommandOutput, run};
use skiff_tests::wait;
use tokio_rustls::TlsConnector;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const INGRESSES: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses";
const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";

const HOST: &str = "shop.example";
const OTHER_HOST: &str = "blog.example";
const UNKNOWN_HOST: &str = "nobody.example";

/// Timeout for the gateway to apply a change. It polls Secrets every ten seconds, and a new leader takes a few seconds
/// to report on gateways.
const PROPAGATION_MAX: Duration = Duration::from_secs(30);

/// Timeout for data to pass through the gateway.
const THROUGH_MAX: Duration = Duration::from_secs(60);

/// The timeout of `curl`, in seconds.
const ANSWER_MAX: &str = "5";

/// The exit code of `curl` for a failed TLS handshake, as when the gateway has no certificate for the host.
const NO_HANDSHAKE: i32 = 35;

/// A cluster with one agent that runs a gateway, and backends for the Services `shop` and `blog`.
struct Fixture {
    cluster: Cluster,
    api: Api,
    agent: String,
    http: String,
    https: String,
    shop: Backend,
    // Held only to keep the backend running.
    _blog: Backend,
}

impl Fixture {
    fn start() -> Self {
        let mut cluster = Cluster::server();
        let agent = format!("{}-1", cluster.prefix);
        let (http, https) = (free_address(), free_address());
        cluster.add_agent_with(&agent, &[&format!("--gateway={http},{https}")]);
        cluster.wait_for_nodes(1);
        let api = cluster.api();
        approve(&api, &agent);
        let (shop, blog) = (Backend::start("shop"), Backend::start("blog"));
        for (name, protocol, backend) in [
            ("shop", None, &shop),
            ("blog", None, &blog),
            ("health", Some("kubernetes.io/h2c"), &shop),
        ] {
            let port = json!({"port": 80, "appProtocol": protocol});
            let service = json!({"metadata": {"name": name}, "spec": {"ports": [port]}});
            api.create(SERVICES, &service);
            let (ip, port) = (backend.address.ip(), backend.address.port());
            let slice = json!({
                "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
                "addressType": "IPv4",
                "ports": [{"name": "", "port": port, "protocol": "TCP", "appProtocol": protocol}],
                "endpoints": [{"addresses": [ip.to_string()], "conditions": {"ready": true}}],
            });
            api.create(SLICES, &slice);
        }
        Self { cluster, api, agent, http, https, shop, _blog: blog }
    }

    fn kubectl(&self, line: &str) -> String {
        let kubectl = Kubectl::all(&self.cluster.kubeconfig()).pop();
        kubectl.expect("there is one").run(line).ok()
    }

    /// Fetches `/` of a host over HTTPS with `curl`, trusting only the certificate `trusted`.
    fn curl(&self, host: &str, trusted: &Certificate, more: &[&str]) -> CommandOutput {
        let file = self.cluster.file("trusted.pem", &trusted.chain);
        let port =
            self.https.rsplit_once(':').map(|(_, port)| port).expect("an address with a port");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--max-time", ANSWER_MAX]);
        curl.args(["--cacert", &file, "--resolve", &format!("{host}:{port}:127.0.0.1")]);
        run(curl.args(more).arg(format!("https://{host}:{port}/")))
    }

    fn until_says(&self, host: &str, trusted: &Certificate, expected: &str) {
        wait::until(&format!("{host} says {expected}"), PROPAGATION_MAX, || {
            let said = self.curl(host, trusted, &["--fail"]).result()?;
            if said == expected { Ok(()) } else { Err(said) }
        });
    }

    /// Polls a host and path over plain HTTP with `curl` until the response is `expected`.
    fn until_plain(&self, host: &str, path: &str, expected: &str) {
        wait::until(&format!("{host}{path} says {expected}"), PROPAGATION_MAX, || {
            let mut curl = Command::new("curl");
            curl.args(["--silent", "--show-error", "--fail", "--max-time", ANSWER_MAX]);
            curl.args(["--header", &format!("Host: {host}")]);
            let said = run(curl.arg(format!("http://{}{path}", self.http))).result()?;
            if said == expected { Ok(()) } else { Err(said) }
        });
    }

    /// Waits for an Event with the given reason about an Ingress, and returns its message.
    fn event(&self, ingress: &str, reason: &str) -> String {
        wait::until(&format!("{reason} of {ingress}"), PROPAGATION_MAX, || {
            let events = self.api.get("/api/v1/namespaces/default/events");
            let mut about = items(&events).filter(|event| {
                event["involvedObject"]["name"] == ingress && event["reason"] == reason
            });
            about.next().map(|event| text(&event["message"])).ok_or_else(|| events.to_string())
        })
    }

    fn put_secret(&self, name: &str, chain: &str, key: &str) {
        let data = json!({"tls.crt": STANDARD.encode(chain), "tls.key": STANDARD.encode(key)});
        let secret = json!({"metadata": {"name": name}, "type": "kubernetes.io/tls", "data": data});
        let path = format!("{SECRETS}/{name}");
        let known = self.api.send(&Call::get(&path)).status == 200;
        let call = if known { Call::put(&path, &secret) } else { Call::post(SECRETS, &secret) };
        let answer = self.api.send(&call);
        assert!(answer.status < 300, "{}", answer.text());
    }
}

/// Approves a node's gateway by following the instructions in its `GatewayNotApproved` Event.
fn approve(api: &Api, node: &str) {
    wait::until("the gateway says who can approve it", PROPAGATION_MAX, || {
        let events = api.get("/api/v1/namespaces/default/events");
        let mut found = items(&events).filter(|event| event["reason"] == "GatewayNotApproved");
        let about = found.next().map(|event| text(&event["involvedObject"]["name"]));
        if about.as_deref() == Some(node) { Ok(()) } else { Err(events.to_string()) }
    });
    let labels = json!({"node-restriction.kubernetes.io/gateway": "true"});
    let path = format!("/api/v1/nodes/{node}");
    let answer = api.send(&Call::merge(&path, &json!({"metadata": {"labels": labels}})));
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// A self-signed certificate and its key.
struct Certificate {
    chain: String,
    key: String,
}

impl Certificate {
    fn of(host: &str) -> Self {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]);
        let made = made.expect("a host's name");
        Self { chain: made.cert.pem(), key: made.signing_key.serialize_pem() }
    }
}

/// An Ingress of one host, with TLS if a Secret is named.
fn ingress(name: &str, host: &str, paths: &[(&str, &str)], secret: Option<&str>) -> Value {
    let path = |(path, service): &(&str, &str)| {
        json!({"path": path, "pathType": "Prefix",
            "backend": {"service": {"name": service, "port": {"number": 80}}}})
    };
    let paths: Vec<Value> = paths.iter().map(path).collect();
    let mut ingress = json!({"metadata": {"name": name},
        "spec": {"rules": [{"host": host, "http": {"paths": paths}}]}});
    if let Some(secret) = secret {
        ingress["spec"]["tls"] = json!([{"hosts": [host], "secretName": secret}]);
    }
    ingress
}

#[test]
fn each_host_has_its_certificate_and_a_new_one_is_taken_while_a_bad_one_is_not() {
    let mut fixture = Fixture::start();
    let (shop, blog) = (Certificate::of(HOST), Certificate::of(OTHER_HOST));
    fixture.put_secret("shop", &shop.chain, &shop.key);
    fixture.put_secret("blog", &blog.chain, &blog.key);
    for (name, host) in [("shop", HOST), ("blog", OTHER_HOST)] {
        let ingress = ingress(name, host, &[("/", name)], Some(name));
        fixture.api.create(INGRESSES, &ingress);
    }
    fixture.until_says(HOST, &shop, "shop");
    fixture.until_says(OTHER_HOST, &blog, "blog");
    let unknown = fixture.curl(UNKNOWN_HOST, &shop, &[]);
    assert_eq!(unknown.code, NO_HANDSHAKE, "{}", unknown.err);
    let version = ["--fail", "--http2", "--output", "/dev/null", "--write-out", "%{http_version}"];
    assert_eq!(fixture.curl(HOST, &shop, &version).ok(), "2");

    let next = Certificate::of(HOST);
    fixture.put_secret("shop", &next.chain, &next.key);
    fixture.until_says(HOST, &next, "shop");
    assert_ne!(fixture.curl(HOST, &shop, &[]).code, 0, "the old one is gone");

    // Store a certificate with a key that does not match it.
    fixture.put_secret("shop", &Certificate::of(HOST).chain, &next.key);
    let told = fixture.event("shop", "BadTlsSecret");
    assert!(told.contains("stays in use"), "{told}");
    fixture.until_says(HOST, &next, "shop");
    fixture.until_says(OTHER_HOST, &blog, "blog");

    // The gateway keeps serving its last configuration while the server is down.
    fixture.cluster.server.kill();
    fixture.until_says(HOST, &next, "shop");
    fixture.until_says(OTHER_HOST, &blog, "blog");
}

#[test]
fn the_gateway_proxies_every_supported_protocol() {
    let fixture = Fixture::start();
    let certificate = Certificate::of(HOST);
    fixture.put_secret("shop", &certificate.chain, &certificate.key);
    let paths = [("/", "shop"), ("/grpc.health.v1.Health", "health")];
    let ingress = ingress("shop", HOST, &paths, Some("shop"));
    fixture.api.create(INGRESSES, &ingress);
    fixture.until_plain(HOST, "/", "shop");
    fixture.until_says(HOST, &certificate, "shop");
    chats(&fixture);
    hears_events_one_by_one(&fixture);
    checks_health(&fixture, &certificate);
}

/// Checks that several messages are echoed over a WebSocket through the gateway.
fn chats(fixture: &Fixture) {
    let mut stream = TcpStream::connect(&fixture.http).expect("the gateway listens");
    stream.set_read_timeout(Some(THROUGH_MAX)).expect("a time that is not zero");
    let ask = format!(
        "GET /chat HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Key: {WEBSOCKET_KEY}\r\nSec-WebSocket-Version: 13\r\n\r\n"
    );
    stream.write_all(ask.as_bytes()).expect("ask");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("the head of an answer");
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head).to_string();
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    assert!(head.contains(WEBSOCKET_ACCEPT), "{head}");
    for word in ["first", "second"] {
        stream.write_all(&masked(word.as_bytes())).expect("speak");
        let mut frame = [0; 2];
        stream.read_exact(&mut frame).expect("a frame");
        let mut received = vec![0; frame[1].into()];
        stream.read_exact(&mut received).expect("its text");
        assert_eq!(String::from_utf8_lossy(&received), word);
    }
}

/// Checks that server-sent events are not buffered: each arrives before the next is sent.
fn hears_events_one_by_one(fixture: &Fixture) {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--no-buffer", "--header", &format!("Host: {HOST}")]);
    let url = format!("http://{}/events", fixture.http);
    let mut child = curl.arg(url).stdout(Stdio::piped()).spawn().expect("curl starts");
    let mut out = child.stdout.take().expect("its output is piped");
    let (tell, told) = std::sync::mpsc::channel();
    let reading = std::thread::spawn(move || {
        let mut bytes = [0; 256];
        while let Ok(count @ 1..) = out.read(&mut bytes) {
            if tell.send(bytes[..count].to_vec()).is_err() {
                return;
            }
        }
    });
    for text in ["one", "two", "three"] {
        fixture.shop.send_event(text);
        let received = told.recv_timeout(THROUGH_MAX);
        let received = received.unwrap_or_else(|_| panic!("{text} has not come"));
        assert_eq!(String::from_utf8_lossy(&received), format!("data: {text}\n\n"));
    }
    child.kill().expect("end curl");
    child.wait().expect("wait for curl");
    reading.join().expect("the reader ends");
}

/// Checks that a gRPC health check over TLS and HTTP/2 passes through the gateway, including its trailers.
fn checks_health(fixture: &Fixture, trusted: &Certificate) {
    let mut roots = rustls::RootCertStore::empty();
    let der = CertificateDer::from_pem_slice(trusted.chain.as_bytes());
    roots.add(der.expect("a certificate")).expect("a root");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider knows TLS 1.2 and 1.3")
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let asked = async {
        let tcp = tokio::net::TcpStream::connect(&fixture.https).await;
        let name = ServerName::try_from(HOST).expect("a host's name");
        let tls = TlsConnector::from(Arc::new(config))
            .connect(name, tcp.expect("the gateway listens"))
            .await;
        let stream = TokioIo::new(tls.expect("a handshake"));
        let handshake = http2::handshake(TokioExecutor::new(), stream).await;
        let (mut sender, connection) = handshake.expect("HTTP/2");
        // Connection errors are reported through `sender`.
        tokio::spawn(connection);
        let request = Request::post(format!("https://{HOST}{HEALTH_PATH}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(Bytes::from_static(HEALTH_REQUEST)))
            .expect("a well-formed request");
        let response = sender.send_request(request).await.expect("an answer");
        let status = response.status();
        let body = response.into_body().collect().await.expect("its body");
        let trailers = body.trailers().cloned().unwrap_or_default();
        (status, trailers, body.to_bytes())
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let limited = runtime.block_on(async { tokio::time::timeout(THROUGH_MAX, asked).await });
    let (status, trailers, body) = limited.expect("an answer in time");
    assert_eq!(status, 200);
    assert_eq!(body, HEALTH_SERVING);
    let code = trailers.get("grpc-status").map(|code| code.as_bytes());
    assert_eq!(code, Some(&b"0"[..]), "{trailers:?}");
}

#[test]
fn the_cli_shows_routes_and_their_problems() {
    let fixture = Fixture::start();
    let elder = ingress("a-elder", HOST, &[("/", "shop")], None);
    fixture.api.create(INGRESSES, &elder);
    fixture.until_plain(HOST, "/", "shop");
    let younger = ingress("b-younger", HOST, &[("/", "blog"), ("/blog", "blog")], None);
    fixture.api.create(INGRESSES, &younger);
    fixture.until_plain(HOST, "/blog", "blog");
    fixture.until_plain(HOST, "/", "shop");
    let told = fixture.event("b-younger", "DuplicateRoute");
    assert!(told.contains(HOST), "{told}");

    let routes = fixture.cluster.skiff("gateway routes");
    assert!(routes.err.contains("DuplicateRoute"), "{}", routes.err);
    let routes = routes.ok();
    for words in [
        ["/", "default/shop:80", "default/a-elder"],
        ["/blog", "default/blog:80", "default/b-younger"],
    ] {
        let has = |line: &str| {
            let line: Vec<&str> = line.split_whitespace().collect();
            line.first() == Some(&HOST) && words.iter().all(|word| line.contains(word))
        };
        assert!(routes.lines().any(has), "{words:?}: {routes}");
    }
    let status = wait::until("the gateway has told its counts", PROPAGATION_MAX, || {
        let status = fixture.cluster.skiff("gateway status").result()?;
        let name = format!("node/{}", fixture.agent);
        let line = status.lines().find(|line| line.starts_with(&name));
        let line: Vec<&str> = line.unwrap_or_default().split_whitespace().collect();
        let requests = line.get(5).and_then(|requests| requests.parse::<u64>().ok());
        if requests.is_some_and(|requests| requests >= 3) {
            Ok(line.join(" "))
        } else {
            Err(status)
        }
    });
    for word in [&*fixture.http, &fixture.https, "Ready"] {
        assert!(status.contains(word), "{word}: {status}");
    }
    wait::until("the Ingress says where it is reached", PROPAGATION_MAX, || {
        let table = fixture.kubectl("get ingress a-elder");
        let line = table.lines().last().unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        // The table's columns are NAME, CLASS, HOSTS, ADDRESS, PORTS and AGE.
        match words.get(3) {
            Some(&"127.0.0.1") => Ok(()),
            _ => Err(table),
        }
    });

    let class = json!({"metadata": {"name": "usual",
        "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
        "spec": {"controller": "skiff.io/gateway"}});
    fixture.api.create(CLASSES, &class);
    let late = ingress("late", OTHER_HOST, &[("/", "blog")], None);
    let late = fixture.api.create(INGRESSES, &late);
    assert_eq!(late["spec"]["ingressClassName"], "usual");
    fixture.until_plain(OTHER_HOST, "/", "blog");
}
