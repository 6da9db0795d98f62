//! Tests of optional Ingress features: path rewrites, basic authentication, session affinity, CORS and redirects.

use std::collections::BTreeSet;

use base64::Engine as _;
use http::{Request, Response};
use http_body_util::Full;
use serde_json::{Value, json};

use crate::rig::{Answer, Rig, Upstream, ask, full, get, get_request, ingress, ingress_at};

const NGINX: &str = "nginx.ingress.kubernetes.io";

/// Builds an annotation map, adding the ingress-nginx prefix to each name.
fn nginx(pairs: &[(&str, &str)]) -> Value {
    let pairs = pairs.iter().map(|(name, value)| (format!("{NGINX}/{name}"), json!(value)));
    Value::Object(pairs.collect())
}

/// An upstream that echoes the request URI and the `Authorization` header.
async fn echo() -> Upstream {
    Upstream::start(|request| async move {
        let user = request.headers().get("authorization");
        let user = user.map_or("", |user| user.to_str().unwrap());
        Response::new(full(format!("{}{user}", request.uri())))
    })
    .await
}

fn header<'a>(answer: &'a Answer, name: &str) -> &'a str {
    let value = answer.headers.get(name);
    value.map_or("", |value| value.to_str().unwrap())
}

#[tokio::test]
async fn paths_are_rewritten_and_requests_redirected() {
    let echo = echo().await;
    let mut rig = Rig::start().await;
    let rewrite = nginx(&[("rewrite-target", "/$2")]);
    let dots = nginx(&[("rewrite-target", "/.$1")]);
    let root = nginx(&[("app-root", "/start")]);
    let moved = nginx(&[("permanent-redirect", "https://new.example/x")]);
    let nobody = nginx(&[("allowlist-source-range", "192.0.2.0/24")]);
    rig.objects(
        &[
            ingress_at("a", Some("h"), "/api(/|$)(.*)", "web", rewrite),
            ingress_at("b", Some("dots"), "/a(.*)", "web", dots),
            ingress_at("c", Some("root"), "/", "web", root),
            ingress_at("d", Some("moved"), "/", "gone", moved),
            ingress_at("e", Some("nobody"), "/", "web", nobody),
        ],
        &[],
    );
    rig.services(&[("web", None, &[echo.address])]).await;
    let cases = [
        ("h", "/api/users?a=b", 200, "/users?a=b", ""),
        ("h", "/API", 200, "/", ""),
        ("h", "/other", 404, "No Ingress", ""),
        ("dots", "/a./secret", 400, "`..`", ""),
        ("dots", "/ab", 200, "/.b", ""),
        ("root", "/", 302, "Redirecting to", "/start"),
        ("root", "/start", 200, "/start", ""),
        ("moved", "/any", 301, "Redirecting to", "https://new.example/x"),
        ("nobody", "/", 403, "from your IP address", ""),
    ];
    for (host, path, code, text, to) in cases {
        let answer = get(rig.http, host, path).await;
        assert_eq!(answer.code, code, "{host}{path}: {}", answer.text);
        assert!(answer.text.contains(text), "{host}{path}: {}", answer.text);
        assert_eq!(header(&answer, "location"), to, "{host}{path}");
    }
    rig.end().await;
}

#[tokio::test]
async fn a_password_is_asked_for_and_is_not_passed_on() {
    let echo = echo().await;
    let mut rig = Rig::start().await;
    let asks = |secret| nginx(&[("auth-type", "basic"), ("auth-secret", secret)]);
    rig.passwords = vec![("people", "ann:$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/\n".to_owned())];
    rig.objects(
        &[
            ingress_at("a", Some("h"), "/", "web", asks("people")),
            ingress_at("b", Some("lost"), "/", "web", asks("lost")),
        ],
        &[],
    );
    rig.services(&[("web", None, &[echo.address])]).await;
    let cases = [
        ("h", "", 401),
        ("h", "ann:wrong", 401),
        ("h", "ann:secret", 200),
        ("h", "ann:secret", 200),
        ("lost", "ann:secret", 503),
    ];
    for (host, pair, code) in cases {
        let mut request = get_request(host, "/");
        if !pair.is_empty() {
            let pair = base64::engine::general_purpose::STANDARD.encode(pair);
            let value = format!("Basic {pair}").parse().unwrap();
            request.headers_mut().insert("authorization", value);
        }
        let answer = ask(rig.http, request).await;
        assert_eq!(answer.code, code, "{host} {pair}: {}", answer.text);
        let challenge = header(&answer, "www-authenticate");
        assert_eq!(challenge.starts_with("Basic realm="), code == 401, "{host}");
        if code == 200 {
            assert_eq!(answer.text, "/", "the service sees no password");
        }
    }
    rig.end().await;
}

#[tokio::test]
async fn a_client_with_a_cookie_stays_with_its_pod() {
    let pods =
        [Upstream::saying("0").await, Upstream::saying("1").await, Upstream::saying("2").await];
    let mut rig = Rig::start().await;
    let sticky = nginx(&[("affinity", "cookie"), ("session-cookie-name", "route")]);
    rig.objects(&[ingress("a", "web", sticky)], &[]);
    let addresses = pods.each_ref().map(|pod| pod.address);
    rig.services(&[("web", None, &addresses)]).await;
    let first = get(rig.http, "h", "/").await;
    let cookie = header(&first, "set-cookie").split(';').next().unwrap().to_owned();
    assert!(cookie.starts_with("route="), "{cookie}");
    let again = || {
        let mut request = get_request("h", "/");
        let value = format!("a=b; {cookie}").parse().unwrap();
        request.headers_mut().insert("cookie", value);
        ask(rig.http, request)
    };
    let mut strangers = BTreeSet::new();
    for _ in 0..30 {
        let answer = again().await;
        assert_eq!(answer.text, first.text);
        assert_eq!(header(&answer, "set-cookie"), "", "it has one");
        strangers.insert(get(rig.http, "h", "/").await.text);
    }
    assert!(strangers.len() > 1, "others go anywhere");
    let mut left = addresses.to_vec();
    left.remove(first.text.parse().unwrap());
    rig.services(&[("web", None, &left)]).await;
    let moved = {
        let mut request = get_request("h", "/");
        request.headers_mut().insert("cookie", cookie.parse().unwrap());
        ask(rig.http, request).await
    };
    assert_ne!(moved.text, first.text);
    assert!(header(&moved, "set-cookie").starts_with("route="));
    rig.end().await;
}

#[tokio::test]
async fn cors_headers_are_sent() {
    let web = Upstream::saying("web").await;
    let mut rig = Rig::start().await;
    let cors = nginx(&[
        ("enable-cors", "true"),
        ("cors-allow-origin", "https://a.example"),
        ("auth-secret", "lost"),
    ]);
    rig.objects(&[ingress("a", "web", cors)], &[]);
    rig.services(&[("web", None, &[web.address])]).await;
    let cases = [
        ("OPTIONS", "https://a.example", 204, "https://a.example"),
        ("OPTIONS", "https://b.example", 204, ""),
        // Responses that the gateway generates itself also carry CORS headers.
        ("GET", "https://a.example", 503, "https://a.example"),
    ];
    for (method, origin, code, allowed) in cases {
        let request = Request::builder()
            .method(method)
            .uri("/")
            .header("host", "h")
            .header("origin", origin)
            .header("access-control-request-method", "PUT");
        let answer = ask(rig.http, request.body(Full::default()).unwrap()).await;
        assert_eq!(answer.code, code, "{method} {origin}: {}", answer.text);
        let found = header(&answer, "access-control-allow-origin");
        assert_eq!(found, allowed, "{method} {origin}");
        assert_eq!(header(&answer, "vary"), "origin", "{method} {origin}");
    }
    rig.end().await;
}
