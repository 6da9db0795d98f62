//! Kubernetes' defaults for pods. Every function is idempotent.

use serde_json::{Map, Value, json};
use skiff_api::image::ImageName;

use super::volume::SOURCES;
use super::{resources, tolerations};
use crate::kinds::port::each;
use crate::kinds::quantities;
use crate::object::edit::{child, fill};

type Fields = Map<String, Value>;

/// The longest image name that a registry accepts.
const IMAGE_NAME_BYTES_MAX: usize = 255;

/// Applies all defaults to a pod's spec: those shared with pod templates, and those that only actual pods get.
pub(super) fn pod(spec: &mut Fields) {
    template(spec);
    if let Some(grace) = spec.get_mut("terminationGracePeriodSeconds")
        && grace.as_i64().is_some_and(i64::is_negative)
    {
        *grace = 1.into();
    }
    fill(spec, "enableServiceLinks", true);
    fill(spec, "serviceAccountName", "default");
    mirror_service_account(spec);
    tolerations::complete(spec);
    let host_network = spec.get("hostNetwork").and_then(Value::as_bool).unwrap_or(false);
    for list in ["initContainers", "containers"] {
        for container in each(spec, list) {
            requests_from_limits(container);
            if host_network {
                host_ports(container);
            }
        }
    }
    resources::default_pod_level(spec);
}

/// Applies the defaults for a pod template's spec.
pub(crate) fn template(spec: &mut Fields) {
    fill(spec, "restartPolicy", "Always");
    fill(spec, "dnsPolicy", "ClusterFirst");
    fill(spec, "schedulerName", "default-scheduler");
    fill(spec, "terminationGracePeriodSeconds", 30);
    each(child(spec, "securityContext"), "sysctls").for_each(|sysctl| fill(sysctl, "value", ""));
    if let Some(Value::Object(resources)) = spec.get_mut("resources") {
        quantities::round(resources, &["limits", "requests"]);
    }
    mirror_service_account(spec);
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        each(spec, list).for_each(container);
    }
    each(spec, "volumes").for_each(volume);
}

/// Keeps `serviceAccountName` and the deprecated `serviceAccount` in sync, because some clients still read the latter.
fn mirror_service_account(spec: &mut Fields) {
    let find = |name: &str| spec.get(name).filter(|v| v.as_str() != Some("")).cloned();
    if let Some(name) = find("serviceAccountName").or_else(|| find("serviceAccount")) {
        spec.insert("serviceAccountName".into(), name.clone());
        spec.insert("serviceAccount".into(), name);
    }
}

fn container(container: &mut Fields) {
    let policy = pull_policy(container.get("image"));
    fill(container, "imagePullPolicy", policy);
    fill(container, "terminationMessagePath", "/dev/termination-log");
    fill(container, "terminationMessagePolicy", "File");
    quantities::round(child(container, "resources"), &["limits", "requests"]);
    each(container, "ports").for_each(|port| fill(port, "protocol", "TCP"));
    for name in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(Value::Object(found)) = container.get_mut(name) {
            probe(found);
        }
    }
    if let Some(Value::Object(lifecycle)) = container.get_mut("lifecycle") {
        for hook in ["postStart", "preStop"] {
            if let Some(Value::Object(found)) = lifecycle.get_mut(hook) {
                handler(found);
            }
        }
    }
    for variable in each(container, "env") {
        if let Some(Value::Object(source)) = variable.get_mut("valueFrom") {
            env_source(source);
        }
    }
}

fn pull_policy(image: Option<&Value>) -> &'static str {
    let image = image.and_then(Value::as_str).unwrap_or("");
    // A reference that cannot be parsed, such as a placeholder that a webhook replaces, has no implied tag.
    let image = ImageName::parse(image);
    let is_inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-/".contains(c);
    let is_valid = image.name.len() <= IMAGE_NAME_BYTES_MAX
        && image.name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[')
        && image.repository().chars().all(is_inner);
    if image.is_latest() && is_valid { "Always" } else { "IfNotPresent" }
}

fn probe(probe: &mut Fields) {
    // In Kubernetes' API, zero means unset for these probe fields, so it gets the default too.
    for (name, standard) in [
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ] {
        if probe.get(name).is_none_or(|value| value.as_i64() == Some(0)) {
            probe.insert(name.into(), standard.into());
        }
    }
    handler(probe);
}

fn handler(handler: &mut Fields) {
    if let Some(Value::Object(get)) = handler.get_mut("httpGet") {
        fill(get, "path", "/");
        fill(get, "scheme", "HTTP");
        each(get, "httpHeaders").for_each(|header| fill(header, "value", ""));
    }
    if let Some(Value::Object(sleep)) = handler.get_mut("sleep") {
        fill(sleep, "seconds", 0);
    }
    if let Some(Value::Object(grpc)) = handler.get_mut("grpc") {
        fill(grpc, "service", "");
    }
}

fn env_source(source: &mut Fields) {
    if let Some(Value::Object(reference)) = source.get_mut("fieldRef") {
        fill(reference, "apiVersion", "v1");
    }
    if let Some(Value::Object(reference)) = source.get_mut("resourceFieldRef") {
        fill(reference, "divisor", "0");
    }
}

fn volume(volume: &mut Fields) {
    if !volume.keys().any(|key| SOURCES.contains(&key.as_str())) {
        volume.insert("emptyDir".into(), json!({}));
    }
    for source in ["configMap", "secret", "downwardAPI", "projected"] {
        if let Some(Value::Object(found)) = volume.get_mut(source) {
            fill(found, "defaultMode", 0o644);
        }
    }
    volume_sources(volume);
    if let Some(Value::Object(found)) = volume.get_mut("image") {
        let policy = pull_policy(found.get("reference"));
        fill(found, "pullPolicy", policy);
    }
    if let Some(Value::Object(found)) = volume.get_mut("downwardAPI") {
        each(found, "items").for_each(env_source);
    }
    if let Some(Value::Object(found)) = volume.get_mut("projected") {
        each(found, "sources").for_each(projection);
    }
}

/// Applies the defaults of the source in a pod's volume or in a PersistentVolume's spec.
pub(in crate::kinds) fn volume_sources(volume: &mut Fields) {
    for (kind, source) in volume {
        if let Value::Object(source) = source {
            volume_source(kind, source);
        }
    }
}

fn volume_source(kind: &str, source: &mut Fields) {
    match kind {
        "hostPath" => fill(source, "type", ""),
        "ephemeral" => {
            if let Some(Value::Object(claim)) = source.get_mut("volumeClaimTemplate") {
                fill(child(claim, "spec"), "volumeMode", "Filesystem");
            }
        }
        "azureDisk" => {
            fill(source, "cachingMode", "ReadWrite");
            fill(source, "fsType", "ext4");
            fill(source, "kind", "Shared");
            fill(source, "readOnly", false);
        }
        "iscsi" => {
            fill(source, "iscsiInterface", "default");
            fill(source, "lun", 0);
        }
        "rbd" => {
            fill(source, "keyring", "/etc/ceph/keyring");
            fill(source, "pool", "rbd");
            fill(source, "user", "admin");
        }
        "scaleIO" => {
            fill(source, "fsType", "xfs");
            fill(source, "storageMode", "ThinProvisioned");
        }
        _ => {}
    }
}

fn projection(source: &mut Fields) {
    if let Some(Value::Object(token)) = source.get_mut("serviceAccountToken") {
        fill(token, "expirationSeconds", 3600);
    }
    if let Some(Value::Object(found)) = source.get_mut("downwardAPI") {
        each(found, "items").for_each(env_source);
    }
}

/// A missing resource request defaults to the limit.
fn requests_from_limits(container: &mut Fields) {
    let Some(Value::Object(resources)) = container.get_mut("resources") else {
        return;
    };
    let Some(limits) = resources.get("limits").and_then(Value::as_object).cloned() else {
        return;
    };
    if limits.is_empty() {
        return;
    }
    let requests = child(resources, "requests");
    for (name, limit) in limits {
        requests.entry(name).or_insert(limit);
    }
}

/// With the host network, `hostPort` defaults to `containerPort`.
fn host_ports(container: &mut Fields) {
    for port in each(container, "ports") {
        let unset = port.get("hostPort").and_then(Value::as_i64).unwrap_or(0) == 0;
        if let (true, Some(number)) = (unset, port.get("containerPort").cloned()) {
            port.insert("hostPort".into(), number);
        }
    }
}
