//! Expands the short forms of a case into objects. Never talks to a cluster.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use skiff_tests::cluster::text;
use skiff_tests::given;

/// The default script, which serves `/hostname`.
pub(super) const HTTPD: &str = "exec busybox httpd -f -p 8080 -h /etc";
const NETWORKING: &str = "networking.k8s.io/v1";
const FIELDS: &str = "kind script container sidecars pod labels replicas spec service ingress annotations \
                      workloads objects configMaps secrets certificates claims policies";

/// The objects of a case in the order of their creation, beginning with their namespaces.
pub(super) fn manifests(namespace: &str, setup: &Value) -> Vec<Value> {
    for (field, _) in entries(setup) {
        let is_known = FIELDS.split(' ').any(|known| known == field);
        assert!(is_known, "case {namespace}: unknown field {field}");
    }
    let mut all: Vec<_> = list(&setup["objects"]).cloned().collect();
    for (field, version, kind, content) in [
        ("configMaps", "v1", "ConfigMap", "data"),
        ("secrets", "v1", "Secret", "stringData"),
        ("policies", NETWORKING, "NetworkPolicy", "spec"),
    ] {
        all.extend(entries(&setup[field]).map(|(name, value)| {
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, content: value})
        }));
    }
    all.extend(entries(&setup["certificates"]).map(|(name, wanted)| certificate(name, wanted)));
    for (name, spec) in entries(&setup["claims"]) {
        let mut claim = given::claim(name, "local", "1Gi");
        extend(&mut claim["spec"], spec);
        all.push(claim);
    }
    for (name, fields) in entries(&setup["workloads"]) {
        all.extend(application(namespace, name, fields));
    }
    all.extend(application(namespace, "app", setup));
    let mut namespaces = BTreeSet::from([namespace.to_owned()]);
    for object in &mut all {
        let own = &mut object["metadata"]["namespace"];
        if own.is_null() {
            *own = namespace.into();
        }
        namespaces.insert(text(own));
    }
    let create =
        |name| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    namespaces.into_iter().map(create).chain(all).collect()
}

/// The names of the Namespaces among `objects`.
pub(super) fn namespaces(objects: &[Value]) -> BTreeSet<String> {
    let found = objects.iter().filter(|object| object["kind"] == "Namespace");
    found.map(|object| text(&object["metadata"]["name"])).collect()
}

/// The elements of an array; none for other values.
pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn extend(target: &mut Value, more: &Value) {
    entries(more).for_each(|(name, value)| target[name] = value.clone());
}

/// A workload with its Service and Ingress.
fn application(namespace: &str, name: &str, fields: &Value) -> Vec<Value> {
    let mut all: Vec<_> =
        (fields["replicas"] != -1).then(|| workload(name, fields)).into_iter().collect();
    if let Some(more) = fields.get("service") {
        let mut spec =
            json!({"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]});
        extend(&mut spec, more);
        all.push(json!({"apiVersion": "v1", "kind": "Service", "spec": spec}));
    }
    if let Some(more) = fields.get("ingress") {
        let backend = json!({"service": {"name": name, "port": {"number": 80}}});
        let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
        let rule = json!({"host": format!("{namespace}.test"), "http": {"paths": [path]}});
        let mut ingress =
            json!({"apiVersion": NETWORKING, "kind": "Ingress", "spec": {"rules": [rule]}});
        extend(&mut ingress["spec"], more);
        if let Some(annotations) = fields.get("annotations") {
            ingress["metadata"]["annotations"] = annotations.clone();
        }
        all.push(ingress);
    }
    for object in &mut all {
        object["metadata"]["name"] = name.into();
        object["metadata"]["namespace"] = fields["namespace"].clone();
    }
    all
}

fn workload(name: &str, fields: &Value) -> Value {
    let kind = fields["kind"].as_str().unwrap_or("Deployment");
    let is_batch = ["Job", "CronJob"].contains(&kind);
    let script = fields["script"].as_str().unwrap_or(HTTPD);
    let mut template = given::deployment(name, 1, script)["spec"]["template"].take();
    extend(&mut template["metadata"]["labels"], &fields["labels"]);
    let pod = &mut template["spec"];
    pod["nodeSelector"] = json!({"role": "main"});
    if is_batch {
        pod["restartPolicy"] = "Never".into();
    } else {
        pod["containers"][0]["ports"] = json!([{"name": "http", "containerPort": 8080}]);
    }
    extend(&mut pod["containers"][0], &fields["container"]);
    let containers = pod["containers"].as_array_mut().expect("containers");
    containers.extend(list(&fields["sidecars"]).cloned());
    extend(pod, &fields["pod"]);
    let selector = json!({"matchLabels": {"app": name}});
    let replicas = fields["replicas"].as_i64().unwrap_or(1);
    let mut spec = match kind {
        "Job" => json!({"template": template}),
        "CronJob" => {
            json!({"schedule": "0 3 1 1 *", "jobTemplate": {"spec": {"template": template}}})
        }
        "DaemonSet" => json!({"selector": selector, "template": template}),
        _ => json!({"replicas": replicas, "selector": selector, "template": template}),
    };
    if kind == "StatefulSet" {
        spec["serviceName"] = name.into();
    }
    extend(&mut spec, &fields["spec"]);
    json!({"apiVersion": if is_batch { "batch/v1" } else { "apps/v1" }, "kind": kind, "spec": spec})
}

/// A TLS Secret with a self-signed certificate.
fn certificate(name: &str, wanted: &Value) -> Value {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("the time");
    let days = wanted["days"].as_i64().unwrap_or(3650);
    let end = now.as_secs().saturating_add_signed(days * 86_400);
    let hosts: Vec<_> = list(&wanted["hosts"]).map(text).collect();
    let mut params = rcgen::CertificateParams::new(hosts).expect("host names");
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end);
    let mut key = rcgen::KeyPair::generate().expect("a key");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    if wanted["matchingKey"] == false {
        key = rcgen::KeyPair::generate().expect("a key");
    }
    json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": name, "namespace": wanted["namespace"]},
        "stringData": {"tls.crt": chain, "tls.key": key.serialize_pem()}})
}
