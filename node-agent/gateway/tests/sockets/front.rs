//! Tests of the gateway as the front of a real site: behind proxies, and with requests that are not quite valid.

use ::http::Response;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use skiff_gateway::Config;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::http::read_head;
use crate::rig::{Rig, SOON, Upstream, full, ingress};

/// A site that describes each request in the header `seen`, and adds 120 other headers.
async fn site(annotations: Value, change: impl FnOnce(&mut Config)) -> (Rig, Upstream) {
    let echo = Upstream::start(|request| async move {
        let (head, body) = request.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let [client, scheme] = ["x-forwarded-for", "x-forwarded-proto"]
            .map(|name| head.headers[name].to_str().unwrap());
        let seen =
            format!("{client} {scheme} {} [{}]", head.uri, String::from_utf8_lossy(&body).trim());
        let response =
            (0..120).fold(Response::builder(), |response, number| response.header("n", number));
        response.header("seen", seen).body(full("")).unwrap()
    })
    .await;
    let mut rig = Rig::with(change).await;
    rig.objects(&[ingress("a", "echo", annotations)], &[]);
    rig.services(&[("echo", None, &[echo.address])]).await;
    (rig, echo)
}

async fn expect(stream: &mut TcpStream, request: &[u8], words: &str) {
    stream.write_all(request).await.unwrap();
    let head = read_head(stream).await;
    assert!(head.contains(words), "{}: {head}", request.escape_ascii());
}

#[tokio::test]
async fn what_nginx_passes_is_passed_and_no_body_is_changed() {
    let (rig, _echo) = site(json!({}), |_| {}).await;
    let mut stream = TcpStream::connect(rig.http).await.unwrap();
    let steps: [(&[u8], &str); 9] = [
        (b"GET /a?x={\"a\":1} HTTP/1.1\r\nhost: h\r\n\r\n", "/a?x={%22a%22:1} "),
        (b"GET /\"?` HTTP/1.1\r\nhost: h\r\n\r\n", "/\"?` "),
        (b"POST /<`> HTTP/1.1\r\nhost: h\r\ncontent-length: 3\r\n\r\n<a>", "/%3C%60%3E [<a>]"),
        (b"PUT /?\xe9 HTTP/1.1\r\nhost: h\r\nexpect: 100-continue\r\ncontent-length: 17\r\n\r\n", " 100 "),
        (b"GET /< HTTP/1.1\r\n", "/?%E9 [GET /< HTTP/1.1]"),
        (b"GET /1 HTTP/1.1\r\nhost: h\r\n\r\nPUT /2 HTTP/1.1\r\nhost: h\r\ntransfer-encoding: chunked\r\n\r\n3\r\n", "/1 "),
        (b"<a>\r\n0\r\n\r\n", "/2 [<a>]"),
        (b"GET  /?<  HTTP/1.1\r\nhost: h\r\n\r\n", "/?%3C "),
        (b"OPTIONS / HTTP/1.0\r\n\r\n", " 200 "),
    ];
    for (request, words) in steps {
        expect(&mut stream, request, words).await;
    }
    rig.end().await;
}

#[tokio::test]
async fn only_a_trusted_proxy_names_the_client_and_its_scheme() {
    let annotations = json!({"nginx.ingress.kubernetes.io/force-ssl-redirect": "true",
        "nginx.ingress.kubernetes.io/denylist-source-range": "192.0.2.66"});
    let header = "PROXY TCP4 10.0.0.1 192.0.2.2 4711 80\r\n";
    let cases = [
        ("127.0.0.1", "", "192.0.2.1", "seen: 192.0.2.1 https"),
        ("127.0.0.1", "", "192.0.2.1, 192.0.2.66", " 403 "),
        ("10.0.0.0/8", "", "192.0.2.1", " 308 "),
        ("127.0.0.1,10.0.0.1", header, "192.0.2.1", "seen: 192.0.2.1 https"),
        ("127.0.0.1", header, "192.0.2.1", " 308 "),
        ("10.0.0.0/8", header, "192.0.2.1", " 400 "),
    ];
    for (trusted, header, client, words) in cases {
        let (rig, _echo) = site(annotations.clone(), |config| {
            config.proxies.ranges = trusted.parse().unwrap();
            config.proxies.use_proxy_protocol = !header.is_empty();
        })
        .await;
        let request = format!(
            "{header}GET / HTTP/1.1\r\nhost: h\r\nx-forwarded-proto: https\r\nx-forwarded-for: {client}\r\n\r\n"
        );
        expect(&mut TcpStream::connect(rig.http).await.unwrap(), request.as_bytes(), words).await;
        rig.end().await;
    }
}

#[tokio::test]
async fn a_post_opens_a_tunnel_for_another_protocol() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut rig = Rig::start().await;
    rig.objects(&[ingress("a", "s", json!({}))], &[]);
    rig.services(&[("s", None, &[backend.local_addr().unwrap()])]).await;
    let upgrade = "connection: upgrade\r\nupgrade: tailscale-control-protocol\r\n\r\n";
    let mut client = TcpStream::connect(rig.http).await.unwrap();
    let request = format!("POST /ts2021 HTTP/1.1\r\nhost: h\r\ncontent-length: 0\r\n{upgrade}");
    client.write_all(request.as_bytes()).await.unwrap();
    let (mut server, _) = backend.accept().await.unwrap();
    expect(&mut server, b"", "upgrade: tailscale").await;
    server.write_all(format!("HTTP/1.1 101 OK\r\n{upgrade}").as_bytes()).await.unwrap();
    expect(&mut client, b"", " 101 ").await;
    client.write_all(b"<").await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), b'<');
    drop((client, server));
    rig.end().await;
}

#[tokio::test]
async fn a_password_file_without_users_is_reported() {
    let mut rig = Rig::start().await;
    rig.passwords.push(("people", "# nobody\n".into()));
    rig.objects(&[ingress("a", "s", json!({"gateway.skiff.io/auth-secret": "people"}))], &[]);
    rig.services(&[]).await;
    let note = tokio::time::timeout(SOON, rig.notes.recv()).await.unwrap().unwrap();
    assert!(note.message.contains("has no users"), "{}", note.message);
    rig.end().await;
}
