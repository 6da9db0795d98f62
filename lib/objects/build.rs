//! Generates a type with accessors for each type of `lib/api/schema.txt`.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{self, Write as _};
use std::path::Path;
use std::{env, fs};

const SCHEMA: &str = "../api/schema.txt";

/// The groups whose objects Skiff never decides about.
const LEFT_OUT: [&str; 3] = ["flowcontrol.", "events.", "storage.v1.CSI"];

/// Types that the same code handles become one, with the fields of all. Where two disagree about a field, the first
/// in the schema counts. Types with the same name in several groups are merged likewise.
#[rustfmt::skip]
const MERGED: [(&str, &str); 21] = [
    ("Workload", "DaemonSet Deployment Job JobTemplateSpec ReplicaSet ReplicationController StatefulSet"),
    ("WorkloadSpec", "DaemonSetSpec DeploymentSpec JobSpec ReplicaSetSpec ReplicationControllerSpec StatefulSetSpec"),
    ("WorkloadStatus", "DaemonSetStatus DeploymentStatus JobStatus ReplicaSetStatus ReplicationControllerStatus StatefulSetStatus"),
    ("UpdateStrategy", "DaemonSetUpdateStrategy DeploymentStrategy StatefulSetUpdateStrategy"),
    ("RollingUpdate", "RollingUpdateDaemonSet RollingUpdateDeployment RollingUpdateStatefulSetStrategy"),
    ("Pod", "PodTemplateSpec"),
    ("PersistentVolumeClaim", "PersistentVolumeClaimTemplate"),
    ("Container", "EphemeralContainer"),
    ("ResourceRequirements", "VolumeResourceRequirements"),
    ("SecurityContext", "PodSecurityContext"),
    ("PodAffinity", "PodAntiAffinity"),
    ("NodeSelectorRequirement", "TopologySelectorLabelRequirement"),
    ("ResourceMetricSource", "ContainerResourceMetricSource"),
    ("Role", "ClusterRole"),
    ("RoleBinding", "ClusterRoleBinding"),
    ("LoadBalancerStatus", "IngressLoadBalancerStatus"),
    ("LoadBalancerIngress", "IngressLoadBalancerIngress"),
    ("NetworkPolicyRule", "NetworkPolicyEgressRule NetworkPolicyIngressRule"),
    ("WebhookConfiguration", "MutatingWebhookConfiguration ValidatingWebhookConfiguration"),
    ("Webhook", "MutatingWebhook ValidatingWebhook"),
    ("AdmissionPolicySpec", "MutatingAdmissionPolicySpec ValidatingAdmissionPolicySpec"),
];

/// The type of each field, as the schema writes it.
type Fields<'t> = BTreeMap<&'t str, &'t str>;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SCHEMA}");
    let schema = fs::read_to_string(SCHEMA)?;
    let mut code = String::new();
    for (name, fields) in types(&schema) {
        writeln!(code, "typed!({name}, \"Kubernetes' `{name}`.\");\nimpl {name} {{")?;
        for (field, kind) in fields {
            accessors(field, kind, &mut code)?;
        }
        code += "}\n";
    }
    let out = env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?;
    Ok(fs::write(Path::new(&out).join("types.rs"), code)?)
}

fn types(schema: &str) -> BTreeMap<&str, Fields<'_>> {
    let mut types: BTreeMap<&str, Fields<'_>> = BTreeMap::new();
    let mut current = None;
    for line in schema.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let first = words.next().unwrap_or_default();
        if !line.starts_with(' ') {
            let is_wanted = !LEFT_OUT.iter().any(|group| first.starts_with(group));
            current = is_wanted.then(|| type_name(first));
            types.extend(
                current.filter(|name| !types.contains_key(name)).map(|name| (name, Fields::new())),
            );
        } else if let (Some(name), Some(kind)) = (current, words.next()) {
            types.entry(name).or_default().entry(first).or_insert(kind);
        }
    }
    types
}

/// The Rust name of a type such as `core.v1.PodSpec`.
fn type_name(qualified: &str) -> &str {
    let name = qualified.rsplit('.').next().unwrap_or(qualified);
    if name.ends_with("Condition") && name != "MatchCondition" {
        return "Condition";
    }
    let has_it = |members: &str| members.split(' ').any(|member| member == name);
    let merged = MERGED.iter().find(|(_, members)| has_it(members));
    merged.map_or(name, |(merged, _)| merged)
}

/// `podIPs` becomes `pod_ips`, and `hostIPC` becomes `host_ipc`.
fn snake_case(field: &str) -> String {
    let letters: Vec<_> = field.chars().collect();
    let mut name = String::new();
    for (index, letter) in letters.iter().enumerate() {
        let follows_lower = index.checked_sub(1).and_then(|before| letters.get(before));
        let follows_lower = follows_lower.is_some_and(|before| !before.is_ascii_uppercase());
        let rest = letters.get(index + 1..).unwrap_or_default();
        let starts_word = rest != ['s'] && rest.first().is_some_and(char::is_ascii_lowercase);
        if index > 0 && letter.is_ascii_uppercase() && (follows_lower || starts_word) {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// The methods of a field, and the type that they return. In a method, `NAME`
/// stands for the field's name, `GET` for that of its getter, `READ` for its
/// JSON, `SLOT` for the same to change it, `FIELD` for its name in JSON and `TYPE` for its type.
fn methods(kind: &str) -> (Vec<String>, &str) {
    let scalar = |method: &str, written: &str| {
        vec![
            format!("GET(&self) -> TYPE {{ READ.{method}().unwrap_or_default() }}"),
            format!("NAME_opt(&self) -> Option<TYPE> {{ READ.{method}() }}"),
            format!(
                "set_NAME(&mut self, value: impl Into<{written}>) {{ *SLOT = Value::from(value.into()); }}"
            ),
            JSON.to_owned(),
        ]
    };
    let time = |format: &str| {
        vec![
            "GET(&self) -> Option<Millis> { time(READ) }".to_owned(),
            "NAME_text(&self) -> &str { READ.as_str().unwrap_or_default() }".to_owned(),
            format!("set_NAME(&mut self, value: Millis) {{ *SLOT = value.{format}().into(); }}"),
            JSON.to_owned(),
        ]
    };
    let owned = |all: &[&str]| all.iter().map(|method| (*method).to_owned()).collect::<Vec<_>>();
    match kind {
        "string" | "bytes" | "quantity" => (scalar("as_str", "String"), "&str"),
        "int32" | "int64" => (scalar("as_i64", "Number"), "i64"),
        "boolean" => (scalar("as_bool", "bool"), "bool"),
        "time" => (time("rfc3339"), ""),
        "microTime" => (time("rfc3339_micro"), ""),
        "[string]" => (owned(&OF_OBJECT), "TextList"),
        "{string}" | "{bytes}" | "{quantity}" => (owned(&OF_OBJECT), "TextMap"),
        _ if !kind.contains('.') || kind.starts_with('{') => (owned(&OF_UNTYPED), ""),
        _ if kind.starts_with('[') => (owned(&OF_LIST), type_name(kind.trim_matches(['[', ']']))),
        _ => (owned(&OF_OBJECT), type_name(kind)),
    }
}

const JSON: &str = "NAME_json(&self) -> &Value { READ }";
const SET: &str = "set_NAME(&mut self, value: impl Into<Value>) { *SLOT = value.into(); }";
const OF_UNTYPED: [&str; 2] = ["GET(&self) -> &Value { READ }", SET];
const OF_OBJECT: [&str; 3] = [
    "GET(&self) -> &TYPE { TYPE::of(READ) }",
    "NAME_mut(&mut self) -> &mut TYPE { TYPE::of_mut(SLOT) }",
    SET,
];
const OF_LIST: [&str; 6] = [
    "GET(&self) -> &[TYPE] { TYPE::wrap_slice(items(READ)) }",
    "NAME_mut(&mut self) -> &mut [TYPE] { TYPE::wrap_slice_mut(items_mut(&mut self.0, FIELD)) }",
    "push_NAME(&mut self, item: TYPE) { push(SLOT, item.0); }",
    "retain_NAME(&mut self, mut keep: impl FnMut(&TYPE) -> bool) { retain(&mut self.0, FIELD, |item| keep(TYPE::of(item))); }",
    SET,
    JSON,
];
const OF_ALL: [&str; 2] = [
    "has_NAME(&self) -> bool { !READ.is_null() }",
    "remove_NAME(&mut self) { remove(&mut self.0, FIELD); }",
];

fn accessors(field: &str, kind: &str, code: &mut String) -> fmt::Result {
    let name = snake_case(field);
    let is_keyword = ["type", "continue"].contains(&name.as_str());
    let (own, of) = methods(kind);
    for method in own.iter().map(String::as_str).chain(OF_ALL) {
        let method = method
            .replace("GET", if is_keyword { "NAME_" } else { "NAME" })
            .replace("READ", "field(&self.0, FIELD)")
            .replace("SLOT", "field_mut(&mut self.0, FIELD)")
            .replace("NAME", &name)
            .replace("TYPE", of)
            .replace("FIELD", &format!("{field:?}"));
        writeln!(code, "/// `{field}`\n#[inline] pub fn {method}")?;
    }
    Ok(())
}
