//! Tests of what ServiceAccount tokens say, and of verifying them outside the cluster.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};

use super::*;
use crate::http::handler::Gate as _;

const ACCOUNTS: &str = "/api/v1/namespaces/shop/serviceaccounts";

/// A server with the ServiceAccount `default`, the Node `n1` and the pod `p` on it.
async fn server() -> Server {
    let server = Server::new().await;
    let named = |name| json!({"metadata": {"name": name}});
    server.post(ACCOUNTS, named("default")).await.is(201);
    server.post("/api/v1/nodes", named("n1")).await.is(201);
    let mut pod = pod("p");
    pod["spec"]["nodeName"] = "n1".into();
    server.post(PODS, pod).await.is(201);
    server
}

async fn token(server: &Server, kind: &str, name: &str) -> String {
    let request = json!({"spec": {"boundObjectRef": {"kind": kind, "name": name}}});
    let path = format!("{ACCOUNTS}/default/token");
    let issued = server.post(&path, request).await.is(201);
    issued["status"]["token"].as_str().unwrap().to_owned()
}

async fn review(server: &Server, token: &str) -> Value {
    let path = "/apis/authentication.k8s.io/v1/tokenreviews";
    let review = server.post(path, json!({"spec": {"token": token}})).await;
    review.is(201)["status"].take()
}

fn decode(part: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(part).unwrap()
}

fn part(token: &str, index: usize) -> Value {
    serde_json::from_slice(&decode(token.split('.').nth(index).unwrap())).unwrap()
}

#[tokio::test]
async fn a_token_has_an_id_and_names_the_node_of_its_pod() {
    let server = server().await;
    let of_pod = token(&server, "Pod", "p").await;
    let of_node = token(&server, "Node", "n1").await;
    let id = part(&of_pod, 1)["jti"].as_str().unwrap().to_owned();
    assert_ne!(part(&of_node, 1)["jti"], id);
    let node = server.get("/api/v1/nodes/n1").await.is(200);
    let extra = review(&server, &of_pod).await["user"]["extra"].take();
    for (name, expected) in [
        ("credential-id", json!(format!("JTI={id}"))),
        ("pod-name", json!("p")),
        ("node-name", json!("n1")),
        ("node-uid", node["metadata"]["uid"].clone()),
    ] {
        let key = format!("authentication.kubernetes.io/{name}");
        assert_eq!(extra[key], json!([expected]), "{name}");
    }
    server.delete("/api/v1/nodes/n1", Value::Null).await.is(200);
    assert_eq!(review(&server, &of_pod).await["authenticated"], true);
    assert_ne!(review(&server, &of_node).await["authenticated"], true);
}

#[tokio::test]
async fn the_published_key_verifies_a_token() {
    let server = server().await;
    let token = token(&server, "Pod", "p").await;
    let issuer = server.get("/.well-known/openid-configuration").await.is(200);
    assert_eq!(issuer["issuer"], part(&token, 1)["iss"]);
    let uri: http::Uri = issuer["jwks_uri"].as_str().unwrap().parse().unwrap();
    let key = server.get(uri.path()).await.is(200)["keys"][0].take();
    assert_eq!(key["kid"], part(&token, 0)["kid"]);
    let [x, y] = ["x", "y"].map(|name| decode(key[name].as_str().unwrap()));
    let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, [vec![4], x, y].concat());
    let (signed, signature) = token.rsplit_once('.').unwrap();
    key.verify(signed.as_bytes(), &decode(signature)).unwrap();
}

#[tokio::test]
async fn only_a_token_opens_a_web_socket_from_another_origin() {
    let server = server().await;
    let bearer = format!("Bearer {}", token(&server, "Pod", "p").await);
    let certificate = Identity::authenticated("admin", ["system:masters"]);
    let cases =
        [("a token", None, true), ("a certificate takes precedence", Some(certificate), false)];
    for (name, shown, expected) in cases {
        let request = Request::get("/api/v1/pods?watch=true")
            .header("host", "skiff:6443")
            .header("origin", "http://localhost")
            .header("upgrade", "websocket")
            .header("authorization", &bearer);
        let mut request = request.body(Body::empty()).unwrap();
        if let Some(shown) = shown {
            request.extensions_mut().insert(shown);
        }
        let (request, _) = server.api.authn.pass(request).await.unwrap();
        let upgrade = crate::api::socket::Upgrade::take(&mut request.into_parts().0);
        assert_eq!(upgrade.is_ok(), expected, "{name}");
    }
}
