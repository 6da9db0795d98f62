//! Tests of admission webhooks, using a local TLS webhook server.

mod slow;

use std::sync::Mutex;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::pki_types::PrivateKeyDer;
use skiff_api::Kind;
use skiff_store::watch::Interest;
use tokio_util::sync::CancellationToken;

use super::*;

const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1";

/// An API server and a webhook server. The URL path of a webhook selects its behavior.
struct Hooked {
    server: Server,
    port: u16,
    ca: String,
    asked: Arc<Mutex<Vec<Value>>>,
}

async fn respond(path: &str, request: &Value) -> Value {
    let patch = |path: &str, value: Value| {
        let patch = json!([{"op": "add", "path": path, "value": value}]);
        json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string())})
    };
    let mut response = match path {
        "/allow" => json!({"allowed": true, "warnings": ["mind the gap"]}),
        "/deny" => json!({"status": {"code": 403, "message": format!("not {}", request["name"])}}),
        "/annotate" => patch("/metadata/annotations", json!({"seen": "yes"})),
        "/unlabel" => patch("/metadata/labels", json!({})),
        "/mistype" => patch("/data", json!(3)),
        "/misname" => patch("/metadata/name", json!("No Name")),
        "/held" => {
            slow::ANSWERS.acquire().await.unwrap().forget();
            json!({"allowed": true})
        }
        "/stranger" => return json!({"allowed": true, "uid": "other"}),
        _ => std::future::pending().await,
    };
    response["uid"] = request["uid"].clone();
    response
}

impl Hooked {
    async fn new() -> Self {
        let mut params =
            rcgen::CertificateParams::new(["127.0.0.1".to_owned(), "hook.shop.svc".to_owned()])
                .unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = rcgen::KeyPair::generate().unwrap();
        let cert = params.self_signed(&key).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let tls = rustls::ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![cert.der().clone()], key);
        let tls = tokio_rustls::TlsAcceptor::from(Arc::new(tls.unwrap()));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&asked);
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let log = Arc::clone(&log);
            async move {
                let (head, body) = request.into_parts();
                let review: Value =
                    serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap();
                log.lock().unwrap().push(review["request"].clone());
                let response = respond(head.uri.path(), &review["request"]).await;
                Ok::<_, hyper::Error>(http::Response::new(
                    json!({"response": response}).to_string(),
                ))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(stream) = tls.accept(stream).await else {
                    continue;
                };
                let http = hyper::server::conn::http1::Builder::new();
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        Self { server: Server::new().await, port, ca: STANDARD.encode(cert.pem()), asked }
    }

    /// Registers a `mutating` or `validating` webhook that matches all requests. Fields in `more` override the
    /// defaults.
    async fn install(&self, phase: &str, path: &str, more: Value) -> Answer {
        let mut hook = json!({"name": "hook.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"url": format!("https://127.0.0.1:{}/{path}", self.port), "caBundle": self.ca},
            "rules": rules("*", "*/*")});
        hook.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let configuration = json!({"metadata": {"name": path}, "webhooks": [hook]});
        self.server
            .post(&format!("{CONFIGURATIONS}/{phase}webhookconfigurations"), configuration)
            .await
    }

    fn asked(&self) -> Vec<Value> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }

    /// Waits for an object of the given kind whose JSON contains `text`.
    async fn until(&self, kind: Kind, text: &str) -> Object {
        let mut watch = self.server.api.hub.watch(Interest::Kind(kind), Revision(0)).unwrap();
        loop {
            let object = watch.next().await.unwrap().object().clone();
            if String::from_utf8_lossy(object.body()).contains(text) {
                return object;
            }
        }
    }
}

fn rules(operation: &str, resource: &str) -> Value {
    json!([{"apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [resource]}])
}

#[tokio::test]
async fn each_answer_and_each_selector_has_its_effect() {
    let other = json!({"matchLabels": {"other": "one"}});
    let nowhere = json!({"service": {"namespace": "shop", "name": "hook"}});
    let cases = [
        ("validating", "deny", json!({}), 403, "denied the request: not"),
        ("validating", "deny", json!({"failurePolicy": "Ignore"}), 403, "denied"),
        ("validating", "deny", json!({"objectSelector": other}), 201, ""),
        ("validating", "deny", json!({"namespaceSelector": other}), 201, ""),
        ("validating", "deny", json!({"rules": rules("UPDATE", "*")}), 201, ""),
        ("validating", "deny", json!({"rules": rules("*", "*/status")}), 201, ""),
        ("validating", "hang", json!({"timeoutSeconds": 1}), 500, "deadline exceeded"),
        ("validating", "stranger", json!({}), 500, "expected response.uid"),
        ("validating", "stranger", json!({"failurePolicy": "Ignore"}), 201, ""),
        ("validating", "annotate", json!({}), 500, "may not return response.patch"),
        ("validating", "allow", json!({"clientConfig": nowhere}), 500, "not found"),
        ("mutating", "annotate", json!({}), 201, "seen"),
        ("mutating", "mistype", json!({}), 500, "the patch of admission webhook"),
        ("mutating", "misname", json!({}), 422, "metadata.name"),
    ];
    for (phase, path, more, code, words) in cases {
        let hooked = Hooked::new().await;
        hooked.install(phase, path, more.clone()).await.is(201);
        let answer = hooked.server.post(CONFIG_MAPS, config_map("a")).await;
        let fits = answer.code == code && answer.body.to_string().contains(words);
        assert!(fits, "{path} {more}: {}", answer.body);
        let own = format!("{CONFIGURATIONS}/{phase}webhookconfigurations/{path}");
        hooked.server.delete(&own, Value::Null).await.is(200);
    }
}

#[tokio::test]
async fn no_write_path_bypasses_a_webhook() {
    let hooked = Hooked::new().await;
    let server = &hooked.server;
    server.post(PODS, pod("p")).await.is(201);
    server.post(DEPLOYMENTS, deployment("d")).await.is(201);
    hooked.install("validating", "deny", json!({})).await.is(201);
    let (json, merge, apply) = ("json", "merge-patch+json", "apply-patch+yaml");
    let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": 2}});
    let cases = [
        ("PUT", DEPLOYMENTS, "/d", json, deployment("d"), "UPDATE Deployment"),
        ("PATCH", DEPLOYMENTS, "/d", apply, deployment("d"), "UPDATE Deployment"),
        ("PATCH", DEPLOYMENTS, "/e", apply, deployment("e"), "CREATE Deployment"),
        ("PATCH", DEPLOYMENTS, "/d/scale", merge, scale.clone(), "UPDATE Scale"),
        ("PATCH", DEPLOYMENTS, "/d/scale", apply, scale, "UPDATE Scale"),
        ("PATCH", PODS, "/p/status", merge, json!({}), "UPDATE Pod"),
        ("POST", PODS, "/p/eviction", json, json!({}), "CREATE Eviction"),
        ("POST", PODS, "/p/binding", json, json!({}), "CREATE Binding"),
        ("DELETE", PODS, "/p", json, json!({}), "DELETE Pod"),
        ("DELETE", PODS, "", json, json!({}), "DELETE Pod"),
    ];
    for (method, collection, path, media, body, expected) in cases {
        let path = format!("{collection}{path}?fieldManager=test");
        let mut request = request(method.parse().unwrap(), &path, body.to_string());
        request
            .headers_mut()
            .insert("content-type", format!("application/{media}").parse().unwrap());
        server.send(request).await.fails(403, "denied the request");
        let asked = hooked.asked().remove(0);
        let seen = format!("{} {}", asked["operation"], asked["kind"]["kind"]);
        assert_eq!(seen.replace('"', ""), expected, "{method} {path}");
        assert_eq!(asked["oldObject"].is_null(), expected.starts_with("CREATE"));
    }
}

#[tokio::test]
async fn webhooks_see_defaults_and_each_others_changes() {
    let hooked = Hooked::new().await;
    hooked.install("mutating", "allow", json!({"reinvocationPolicy": "IfNeeded"})).await.is(201);
    hooked.install("mutating", "annotate", json!({})).await.is(201);
    hooked.install("validating", "allow", json!({})).await.is(201);
    let made = hooked.server.post(PODS, pod("p")).await;
    assert_eq!(made.warnings(), ["299 - \"mind the gap\""]);
    let asked = hooked.asked();
    assert_eq!(asked[0]["object"]["spec"]["restartPolicy"], "Always");
    assert_eq!(asked[0]["userInfo"]["username"], "admin");
    let seen = asked.iter().map(|review| review["object"]["metadata"]["annotations"].is_object());
    assert_eq!(seen.collect::<Vec<_>>(), [false, false, true, true]);
}

#[tokio::test]
async fn only_the_bundle_is_trusted_and_only_for_its_names() {
    let other = Hooked::new().await.ca;
    for (host, is_own) in [("127.0.0.1", false), ("localhost", true)] {
        let hooked = Hooked::new().await;
        let ca = if is_own { &hooked.ca } else { &other };
        let client =
            json!({"url": format!("https://{host}:{}/allow", hooked.port), "caBundle": ca});
        hooked.install("validating", "allow", json!({"clientConfig": client})).await.is(201);
        hooked.server.post(PODS, pod("p")).await.fails(500, "certificate");
    }
}

#[tokio::test]
async fn configurations_are_checked() {
    let hooked = Hooked::new().await;
    let cases = [
        ("name", json!("short")),
        ("timeoutSeconds", json!(31)),
        ("sideEffects", json!("Some")),
        ("admissionReviewVersions", json!(["v2"])),
        ("clientConfig", json!({"url": "http://plain"})),
        ("rules", rules("GET", "*")),
    ];
    for (field, value) in cases {
        hooked.install("mutating", "allow", json!({field: value})).await.fails(422, field);
    }
    let conditions = json!({"matchConditions": [{"name": "a", "expression": "nope"}]});
    hooked.install("mutating", "allow", conditions).await.fails(422, "undeclared reference");
}

#[tokio::test]
async fn a_webhook_is_called_only_if_its_conditions_hold() {
    for (phase, on_failure, code) in [("mutating", "Fail", 403), ("validating", "Ignore", 201)] {
        let hooked = Hooked::new().await;
        let more = json!({"failurePolicy": on_failure, "matchConditions": [
            {"name": "a", "expression": "object.data.key == 'value'"},
            {"name": "b", "expression": "request.name != 'exempt'"}]});
        hooked.install(phase, "deny", more).await.is(201);
        hooked.server.post(PODS, pod("exempt")).await.is(201);
        hooked.server.post(PODS, pod("no-data")).await.is(code);
        assert!(hooked.asked().is_empty());
        hooked.server.post(CONFIG_MAPS, config_map("a")).await.fails(403, "denied");
    }
}

#[tokio::test]
async fn pods_of_a_set_are_reviewed_and_hold_up_no_other_set() {
    let hooked = Hooked::new().await;
    let api = &hooked.server.api;
    let heard = crate::leader::LiveReports::default();
    let pki =
        crate::identity::pki::Pki::open(tempfile::tempdir().unwrap().path(), &Default::default());
    tokio::spawn(crate::leader::run(
        api.store.clone(),
        api.hub.clone(),
        heard,
        pki.unwrap().into(),
        CancellationToken::new(),
    ));
    for name in ["hang", "deny", "unlabel", "annotate"] {
        let more = json!({"rules": rules("CREATE", "pods"), "timeoutSeconds": 30,
            "objectSelector": {"matchLabels": {"app": name}}});
        hooked.install("mutating", name, more).await.is(201);
        hooked.server.post(DEPLOYMENTS, deployment(name)).await.is(201);
    }
    hooked.until(Kind::Deployment, "denied the request").await;
    hooked.until(Kind::Deployment, "removed the labels").await;
    hooked.until(Kind::Pod, "seen").await;
    hooked.until(Kind::ReplicaSet, r#""fullyLabeledReplicas":2"#).await;
    assert_eq!(api.store.state().list(Kind::Pod, None).count(), 2);
    let sets = hooked.server.get("/apis/apps/v1/replicasets").await.is(200);
    assert!(!sets.to_string().contains("deadline"), "the first one still waits");
    let denier = format!("{CONFIGURATIONS}/mutatingwebhookconfigurations/deny");
    hooked.server.delete(&denier, Value::Null).await.is(200);
    hooked.until(Kind::Pod, "deny-").await;
    let impatient = json!({"rules": rules("CREATE", "pods"), "timeoutSeconds": 1});
    hooked.install("validating", "hang", impatient).await.is(201);
    hooked.server.post(DEPLOYMENTS, deployment("late")).await.is(201);
    hooked.until(Kind::Event, "WebhookUnavailable").await;
}

#[tokio::test]
async fn connections_to_pods_are_reviewed() {
    let hooked = Hooked::new().await;
    hooked
        .install("validating", "deny", json!({"rules": rules("CONNECT", "pods/*")}))
        .await
        .is(201);
    hooked.server.post(PODS, pod("a")).await.is(201);
    let cases = [
        ("exec?command=ls&stdout=1", "PodExecOptions", "command", json!(["ls"])),
        ("attach?stdin=1", "PodAttachOptions", "stdin", json!(true)),
        ("portforward?ports=1,2", "PodPortForwardOptions", "ports", json!([1, 2])),
        ("proxy/x/y/", "PodProxyOptions", "path", json!("/x/y/")),
    ];
    for (path, kind, field, value) in cases {
        hooked.server.get(&format!("{PODS}/a/{path}")).await.fails(403, "denied");
        let asked = hooked.asked().remove(0);
        assert_eq!([&asked["operation"], &asked["kind"]["kind"]], ["CONNECT", kind]);
        assert_eq!(asked["object"][field], value);
    }
}
