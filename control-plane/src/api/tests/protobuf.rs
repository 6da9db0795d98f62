//! Tests of protobuf request bodies, as typed Go clients send them.

use std::collections::BTreeSet;
use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skiff_api::json::text;
use skiff_api::{Kind, protobuf, schema};

use super::*;

const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

/// Wraps an encoded object, which must be under 128 bytes, in the Kubernetes protobuf envelope.
fn body(version: &str, kind: &str, object: &[u8]) -> Vec<u8> {
    let field = |number: u8, content: &[u8]| {
        let length = u8::try_from(content.len()).unwrap();
        [&[number << 3 | 2, length], content].concat()
    };
    let of = [field(1, version.as_bytes()), field(2, kind.as_bytes())].concat();
    [b"k8s\0".to_vec(), field(1, &of), field(2, object)].concat()
}

async fn send(server: &Server, method: Method, path: &str, body: Vec<u8>) -> Answer {
    let mut request = request(method, path, body);
    let headers = request.headers_mut();
    let media = "application/vnd.kubernetes.protobuf";
    headers.insert("content-type", media.parse().unwrap());
    headers.insert("accept", format!("{media},application/json").parse().unwrap());
    server.send(request).await
}

#[tokio::test]
async fn every_verb_with_an_object_takes_protobuf() {
    let server = Server::new().await;
    let secret = |object: &[u8]| body("v1", "Secret", object);
    // `metadata.name` is `s`, `data.a` is `1`.
    let made = secret(b"\x0a\x03\x0a\x01s\x12\x06\x0a\x01a\x12\x011");
    let created = send(&server, Method::POST, SECRETS, made.clone()).await.is(201);
    assert_eq!((&created["data"], &created["type"]), (&json!({"a": "MQ=="}), &json!("Opaque")));
    let path = format!("{SECRETS}/s");
    let changed = secret(b"\x0a\x03\x0a\x01s\x12\x03\x0a\x01b");
    let changed = send(&server, Method::PUT, &path, changed).await.is(200);
    assert_eq!(changed["data"], json!({"b": ""}));
    // `preconditions.uid` is `u`.
    let other = body("v1", "DeleteOptions", b"\x12\x03\x0a\x01u");
    send(&server, Method::DELETE, &path, other.clone()).await.fails(409, "UID in precondition: u");
    send(&server, Method::DELETE, SECRETS, other).await.fails(409, "UID in precondition: u");
    let options = body("v1", "DeleteOptions", b"\x08\x00");
    send(&server, Method::DELETE, &path, options).await.is(200);
    server.send(request(Method::POST, SECRETS, made)).await.is(201);
}

#[tokio::test]
async fn subresources_and_reviews_take_protobuf() {
    let server = Server::new().await;
    server.post(DEPLOYMENTS, deployment("web")).await.is(201);
    let scale = body("autoscaling/v1", "Scale", b"\x0a\x05\x0a\x03web\x12\x02\x08\x05");
    let path = format!("{DEPLOYMENTS}/web/scale");
    let scaled = send(&server, Method::PUT, &path, scale).await.is(200);
    assert_eq!(scaled["spec"]["replicas"], 5);

    server.post(PODS, pod("p")).await.is(201);
    let binding = body("v1", "Binding", b"\x0a\x03\x0a\x01p\x12\x0a\x0a\x04Node\x1a\x02n1");
    send(&server, Method::POST, &format!("{PODS}/p/binding"), binding).await.is(201);
    let eviction = body("policy/v1", "Eviction", b"\x0a\x03\x0a\x01p\x12\x02\x08\x00");
    send(&server, Method::POST, &format!("{PODS}/p/eviction"), eviction).await.is(201);

    let review = body(
        "authorization.k8s.io/v1",
        "SelfSubjectAccessReview",
        b"\x12\x0d\x0a\x0b\x12\x03get\x2a\x04pods",
    );
    let reviews = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let answer = send(&server, Method::POST, reviews, review).await.is(201);
    assert_eq!(answer["status"]["allowed"], true);
}

#[tokio::test]
async fn unsupported_protobuf_requests_are_refused() {
    let server = Server::new().await;
    let secret = body("v1", "Secret", b"\x0a\x03\x0a\x01s");
    let cut = secret[..secret.len() - 1].to_vec();
    let cases = [
        (Method::POST, CONFIG_MAPS, secret.clone(), 400, "Secret in version \"v1\" cannot be"),
        (Method::POST, SECRETS, cut, 400, "unexpected end of the protobuf data"),
        (Method::POST, SECRETS, Vec::new(), 400, "the body of the request is empty"),
        (Method::PATCH, "/api/v1/namespaces/shop/secrets/s", secret, 415, "unknown format"),
    ];
    for (method, path, body, code, words) in cases {
        send(&server, method, path, body).await.fails(code, words);
    }
}

#[tokio::test]
async fn a_malformed_quantity_is_refused_in_protobuf() {
    let server = Server::new().await;
    // `metadata.name` is `q`, `spec.hard.memory` is `1GB`.
    let quota = b"\x0a\x03\x0a\x01q\x12\x11\x0a\x0f\x0a\x06memory\x12\x05\x0a\x031GB";
    let path = "/api/v1/namespaces/shop/resourcequotas";
    let answer = send(&server, Method::POST, path, body("v1", "ResourceQuota", quota)).await;
    answer.fails(400, "spec.hard[memory]: \"1GB\" is not a quantity");
}

#[tokio::test]
async fn a_definition_from_a_go_client_is_created() {
    let body = "azhzAAozChdhcGlleHRlbnNpb25zLms4cy5pby92MRIYQ3VzdG9tUmVzb3VyY2VEZWZpbml0aW9uEoQBChoKCmJvYXRzLmEuaW8SABoAIgAq\
        ADIAOABCABJYCgRhLmlvGhEKBWJvYXRzEgAiBEJvYXQqACIHQ2x1c3RlcjoyCgJ2MRABGAEiJgokCgASACIAKgZvYmplY3QyADoAUABgAHoAkAEA\
        qAIAuAIAwAIAOABQABoMEggKABIAIgAqACAAGgAiAA==";
    let server = Server::new().await;
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let created = send(&server, Method::POST, path, STANDARD.decode(body).unwrap()).await;
    let schema = &created.is(201)["spec"]["versions"][0]["schema"];
    assert_eq!(*schema, json!({"openAPIV3Schema": {"type": "object"}}));
}

/// Adds the paths at which two values differ to `found`.
fn differences(path: &str, ours: &Value, go: &Value, found: &mut Vec<String>) {
    match (ours, go) {
        (Value::Object(our_fields), Value::Object(go_fields)) => {
            for name in our_fields.keys().chain(go_fields.keys()).collect::<BTreeSet<_>>() {
                differences(&format!("{path}.{name}"), &ours[name], &go[name], found);
            }
        }
        (Value::Array(ours), Value::Array(go)) if ours.len() == go.len() => {
            for (ours, go) in ours.iter().zip(go) {
                differences(&format!("{path}[]"), ours, go, found);
            }
        }
        // A required string is kept when it is empty. Validation refuses that as it refuses a missing one.
        _ if ours == go || (ours == "" && go.is_null()) => {}
        _ => found.push(format!("{path}: {ours}, but {go} in JSON")),
    }
}

/// `tests/clients/go/record.go` wrote the objects, with client-go 0.36.
#[test]
fn every_field_of_every_kind_is_the_same_in_protobuf_and_json() {
    let mut lines = String::new();
    let mut file = flate2::read::GzDecoder::new(&include_bytes!("go_objects.jsonl.gz")[..]);
    file.read_to_string(&mut lines).unwrap();
    let mut unseen: BTreeSet<_> = Kind::all().collect();
    let mut found = Vec::new();
    for line in lines.lines() {
        let mut line: Value = serde_json::from_str(line).unwrap();
        let mut go = line["json"].take();
        let [version, kind] = ["/apiVersion", "/kind"].map(|at| text(&go, at).to_owned());
        let Some(of) = schema::of(&version, &kind) else {
            continue;
        };
        unseen.retain(|other| Some(*other) != Kind::find(&version, &kind));
        let body = STANDARD.decode(text(&line, "/protobuf")).unwrap();
        let mut ours = protobuf::decode(&body).unwrap_or_else(|error| panic!("{kind}: {error}"));
        // Go prints some zero values that mean the same as no value. Every request is normalized like this.
        if line["zero"] == true {
            of.conform(&mut ours).unwrap();
            of.conform(&mut go).unwrap();
        }
        differences(&kind, &ours, &go, &mut found);
    }
    let expected = [
        // Kubernetes 1.37 has removed this field.
        r#"Pod.status.nodeAllocatableResourceClaimStatuses[].resources: null, but {"key":"83Mi"} in JSON"#,
        // Both get the default.
        "Service.spec.ports[].targetPort: null, but 0 in JSON",
    ];
    assert_eq!(found, expected);
    // Debian has no package with the type APIService, and this version of PodGroup is newer than client-go 0.36.
    assert_eq!(unseen, BTreeSet::from([Kind::APIService, Kind::PodGroup]));
}
