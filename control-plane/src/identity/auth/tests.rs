//! Authorization tests: decisions on a small state, and unauthorized requests to every route of a real server.

mod matrix;

use serde_json::{Value, json};
use skiff_api::Object;
use skiff_engine::{Command, Write};

use super::*;
use crate::identity::token::{TokenTerms, Usage};

fn of(user: &str, group: &str) -> Identity {
    Identity { user: user.into(), groups: vec![group.to_owned()].into() }
}

/// A state with the nodes `n1` and `n3` (which has an approved gateway), one pod each on `n1` and `n2`, and an Ingress
/// with certificates. Each pod references a ConfigMap and a Secret with the pod's name.
pub(super) fn state() -> State {
    let make = |value: Value| Write::create(Object::from_value(value).unwrap());
    let pod = |name: &str, node: &str| {
        make(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": "d"},
            "spec": {"nodeName": node, "containers": [{"name": "c",
                "envFrom": [{"configMapRef": {"name": name}}]}],
                "volumes": [{"name": "v", "secret": {"secretName": name}}]},
            "status": {"volumes": [{"secret": {"secretName": "status"}}]}}))
    };
    let secret = |name: &str, of: &str| {
        make(json!({"apiVersion": "v1", "kind": "Secret", "type": of,
            "metadata": {"name": name, "namespace": "d"}}))
    };
    let asking = |secret: &str| {
        make(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": format!("for-{secret}"), "namespace": "d",
                "annotations": {"nginx.ingress.kubernetes.io/auth-secret": secret}}}))
    };
    let node = |name: &str, labels: Value, annotations: Value| {
        make(json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": labels, "annotations": annotations}}))
    };
    let listens = json!({"network.skiff.io/gateway": "0.0.0.0:80,0.0.0.0:443"});
    let tls = json!([{"secretName": "tls"}, {"secretName": "opaque"}]);
    let writes = vec![
        pod("mine", "n1"),
        pod("other", "n2"),
        node("n1", json!({}), listens),
        node("n3", json!({"node-restriction.kubernetes.io/gateway": "true"}), json!({})),
        secret("tls", "kubernetes.io/tls"),
        secret("unused", "kubernetes.io/tls"),
        secret("opaque", "Opaque"),
        make(json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": {"name": "people", "namespace": "d"}, "data": {"auth": ""}})),
        make(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "web", "namespace": "d"}, "spec": {"tls": tls}})),
        asking("people"),
        asking("opaque"),
    ];
    let mut state = State::default();
    state.apply(&Command { term: 1, at: Millis(0), writes });
    state
}

/// Authorizes a request written as `verb resource[/subresource] [name]`. The namespace is `d` unless the name has a
/// prefix, as in `kube-system:name`.
fn ask(who: &Identity, request: &str) -> Result<(), Status> {
    let words: Vec<&str> = request.split(' ').collect();
    let (plural, part) = words[1].split_once('/').unwrap_or((words[1], ""));
    let kind = Kind::by_alias(plural).unwrap();
    let name = words.get(2).copied();
    let (namespace, name) = match name.and_then(|name| name.split_once(':')) {
        Some((namespace, name)) => (namespace, Some(name)),
        None => ("d", name),
    };
    let what = Attributes {
        verb: words[0],
        kind,
        group: kind.info().group,
        subresource: (part == "status").then_some(Subresource::Status),
        namespace: (kind != Kind::Node).then_some(namespace),
        name,
        node_selector: None,
    };
    authorize(&Requester::known(who), &AccessRequest::Objects(what), &state())
}

#[test]
fn a_node_may_do_what_its_own_pods_need() {
    let node = of("system:node:n1", NODES);
    let cases = [
        ("its Node's status", "patch nodes/status n1", true),
        ("another Node", "patch nodes n2", false),
        ("its pod's status", "patch pods/status mine", true),
        ("its pod's spec", "patch pods mine", false),
        ("the end of its pod", "delete pods mine", true),
        ("the end of another's pod", "delete pods other", false),
        ("whether a pod is gone", "patch pods/status gone", true),
        ("its pod's config", "get configmaps mine", true),
        ("another's config", "get configmaps other", false),
        ("the network's settings", "get configmaps kube-system:skiff-network", true),
        ("others there", "get configmaps kube-system:other", false),
        ("others of that name", "get configmaps skiff-network", false),
        ("its pod's secret", "get secrets mine", true),
        ("another's secret", "get secrets other", false),
        ("what it wrote into a status", "get secrets status", false),
        ("all secrets", "list secrets", false),
        ("a new pod", "create pods", false),
        ("a deployment", "patch deployments web", false),
        ("all nodes", "watch nodes", true),
        ("another Node's status", "patch nodes/status n2", false),
        ("all namespaces", "list namespaces", true),
        ("all services", "watch services", true),
        ("who is behind them", "list endpointslices", true),
        ("a service", "create services", false),
        ("all ingresses", "list ingresses", true),
        ("a certificate, by its own word only", "get secrets tls", false),
    ];
    for (name, request, expected) in cases {
        assert_eq!(ask(&node, request).is_ok(), expected, "{name}");
    }
}

#[test]
fn a_node_with_an_approved_gateway_may_do_what_that_needs() {
    let node = of("system:node:n3", NODES);
    let cases = [
        ("a certificate that an ingress names", "get secrets tls", true),
        ("one that none names", "get secrets unused", false),
        ("passwords that an ingress asks for", "get secrets people", true),
        ("what is neither", "get secrets opaque", false),
        ("all secrets", "list secrets", false),
        ("an ingress's status", "patch ingresses/status web", false),
        ("an ingress", "patch ingresses web", false),
    ];
    for (name, request, expected) in cases {
        assert_eq!(ask(&node, request).is_ok(), expected, "{name}");
    }
}

#[test]
fn refusals_are_worded_as_kubernetes_words_them() {
    let refused = ask(&of("eve", "friends"), "list pods").unwrap_err();
    assert_eq!(
        refused.message,
        "pods is forbidden: User \"eve\" cannot list resource \"pods\" in API group \"\" \
         in the namespace \"d\""
    );
    let (method, path) = ("POST", "/skiff/v1/cluster/remove");
    let what = AccessRequest::Path { method, path };
    let node = of("system:node:n1", NODES);
    let refused = authorize(&Requester::known(&node), &what, &state()).unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (403, "forbidden: User \"system:node:n1\" cannot post path \"/skiff/v1/cluster/remove\"")
    );
}

#[test]
fn a_path_that_is_not_listed_is_refused_whoever_asks() {
    let admin = of("admin", MASTERS);
    let cases = [
        ("GET", "/skiff/v1/cluster/backup", true),
        ("HEAD", "/skiff/v1/cluster/backup", true),
        ("PUT", "/skiff/v1/cluster/backup", false),
        ("GET", "/skiff/v1/cluster/backup/x", false),
        ("GET", "/skiff/v1/new", false),
    ];
    for (method, path, expected) in cases {
        let what = AccessRequest::Path { method, path };
        let found = authorize(&Requester::known(&admin), &what, &state());
        assert_eq!(found.is_ok(), expected, "{method} {path}");
    }
}

#[test]
fn a_node_gets_the_tokens_that_its_pods_ask_for() {
    let vault =
        json!([{"projected": {"sources": [{"serviceAccountToken": {"audience": "vault"}}]}}]);
    let cases: [(Value, &[&str], bool); 6] = [
        (json!({"nodeName": "n1"}), &[], true),
        (json!({"nodeName": "n2"}), &[], false),
        (json!({"nodeName": "n1", "automountServiceAccountToken": false}), &[], false),
        (json!({"nodeName": "n1"}), &["vault"], false),
        (json!({"nodeName": "n1", "volumes": vault}), &["vault"], true),
        (json!({"nodeName": "n1", "volumes": vault}), &["vault", "bank"], false),
    ];
    for (spec, audiences, expected) in cases {
        let pod = json!({"metadata": {"name": "p", "namespace": "d"}, "spec": spec});
        let pod = Object::new(Kind::Pod, pod, None).unwrap();
        assert_eq!(
            node::token_denial_reason("n1", Some(&pod), audiences).is_none(),
            expected,
            "{spec} {audiences:?}"
        );
    }
    assert!(node::token_denial_reason("n1", None, &[]).is_some());
}

#[test]
fn a_join_token_is_valid_only_for_its_role() {
    let token = Token::generate("abc");
    let mut stamper = skiff_engine::Stamper::new(Millis(0), 1);
    let terms =
        TokenTerms { usage: Usage::Agent, expires: Some(Millis(1000)), description: String::new() };
    let draft = token.draft(&terms, &mut stamper);
    let mut state = State::default();
    state.apply(&Command { term: 1, at: Millis(0), writes: vec![draft.create()] });
    let cases = [
        ("an agent", "/skiff/v1/join", 0, None),
        ("an agent, too late", "/skiff/v1/join", 1000, Some("has expired")),
        ("a server", "/skiff/v1/servers/join", 0, Some("not valid for a server")),
        ("anything else", "/skiff/v1/renew", 0, Some("Unauthorized")),
    ];
    for (name, path, now, expected) in cases {
        let who = Requester {
            identity: None,
            origin: None,
            token: Some(token.clone()),
            now: Millis(now),
        };
        let what = AccessRequest::Path { method: "POST", path };
        let refused = authorize(&who, &what, &state).err();
        assert_eq!(refused.is_some(), expected.is_some(), "{name}");
        let words = refused.map(|refused| refused.message).unwrap_or_default();
        assert!(words.contains(expected.unwrap_or("")), "{name}: {words}");
    }
}
