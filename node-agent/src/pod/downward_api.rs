//! The downward API: resolves pod fields and container resources to strings.

use std::net::IpAddr;

use skiff_api::k8s_openapi::api::core::v1::{Container, ResourceFieldSelector};
use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use skiff_api::quantity;

use crate::pod::DesiredPod;

/// Downward API values that are not in the Pod object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeContext {
    /// The node's name.
    pub node: String,
    /// The node's IP address.
    pub host_ip: Option<IpAddr>,
    /// The pod's IP address, once it has a sandbox.
    pub pod_ip: Option<IpAddr>,
    /// The node's allocatable CPU, in millicores.
    pub cpu_millicores: i64,
    /// The node's allocatable memory, in bytes.
    pub memory_bytes: i64,
    /// The size of the disk that pods write to, in bytes.
    pub disk_bytes: i64,
}

/// Why a downward API reference cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The field path is not supported.
    #[error("unsupported fieldPath: {0}")]
    Field(String),
    /// The resource is not supported.
    #[error("unsupported container resource: {0}")]
    Resource(String),
    /// No such container in the pod.
    #[error("container {0} not found")]
    Container(String),
}

/// Resolves a `fieldRef`.
///
/// # Errors
/// [`FieldError::Field`] for an unsupported path.
pub fn field(path: &str, pod: &DesiredPod, node: &NodeContext) -> Result<String, FieldError> {
    let ip = |ip: Option<IpAddr>| ip.map(|ip| ip.to_string()).unwrap_or_default();
    if let Some(value) = keyed(path, &pod.wire.metadata) {
        return Ok(value);
    }
    Ok(match path {
        "metadata.name" => pod.pod.name.to_string(),
        "metadata.namespace" => pod.pod.namespace.to_string(),
        "metadata.uid" => pod.pod.uid.to_string(),
        "metadata.labels" => lines(pod.wire.metadata.labels.as_ref()),
        "metadata.annotations" => lines(pod.wire.metadata.annotations.as_ref()),
        "spec.nodeName" => node.node.clone(),
        "spec.serviceAccountName" => {
            pod.spec().service_account_name.clone().unwrap_or_else(|| "default".into())
        }
        "status.hostIP" | "status.hostIPs" => ip(node.host_ip),
        "status.podIP" | "status.podIPs" => {
            ip(if pod.host_network() { node.host_ip } else { node.pod_ip })
        }
        _ => return Err(FieldError::Field(path.to_owned())),
    })
}

/// Resolves a path such as `metadata.labels['app']` or `metadata.annotations['note']`. A missing key yields an empty
/// string.
fn keyed(path: &str, meta: &ObjectMeta) -> Option<String> {
    let key = |prefix: &str| path.strip_prefix(prefix)?.strip_suffix("']");
    let find = |map: &Option<std::collections::BTreeMap<String, String>>, key: &str| {
        let value = map.as_ref().and_then(|map| map.get(key));
        value.cloned().unwrap_or_default()
    };
    if let Some(key) = key("metadata.labels['") {
        return Some(find(&meta.labels, key));
    }
    key("metadata.annotations['").map(|key| find(&meta.annotations, key))
}

/// Formats a map as one `key="value"` per line, the format of downward API files.
fn lines(map: Option<&std::collections::BTreeMap<String, String>>) -> String {
    let line = |(key, value): (&String, &String)| format!("{key}={}", quoted(value));
    let lines: Vec<String> = map.into_iter().flatten().map(line).collect();
    lines.join("\n")
}

/// Quotes a string with Go's escape sequences.
fn quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for char in text.chars() {
        match char {
            '"' | '\\' => quoted.extend(['\\', char]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            _ if char.is_ascii_control() => quoted.push_str(&format!("\\x{:02x}", u32::from(char))),
            _ if char.is_control() => quoted.push_str(&format!("\\u{:04x}", u32::from(char))),
            _ => quoted.push(char),
        }
    }
    quoted.push('"');
    quoted
}

/// Resolves a `resourceFieldRef`. An unset limit defaults to the node's allocatable amount.
///
/// # Errors
/// [`FieldError`] for an unknown container or resource.
pub fn resource(
    selector: &ResourceFieldSelector,
    own: Option<&Container>,
    pod: &DesiredPod,
    node: &NodeContext,
) -> Result<String, FieldError> {
    let name = selector.container_name.as_deref();
    let container = match name.filter(|name| !name.is_empty()) {
        Some(name) => pod.container(name).ok_or_else(|| FieldError::Container(name.into()))?,
        None => own.ok_or_else(|| FieldError::Container(String::new()))?,
    };
    let unknown = || FieldError::Resource(selector.resource.clone());
    let (list, name) = selector.resource.split_once('.').ok_or_else(unknown)?;
    let resources = container.resources.as_ref();
    let amounts = match list {
        "limits" => resources.and_then(|resources| resources.limits.as_ref()),
        "requests" => resources.and_then(|resources| resources.requests.as_ref()),
        _ => return Err(unknown()),
    };
    let amount = amounts.and_then(|amounts| amounts.get(name));
    let parse = if name == "cpu" { quantity::millicores } else { quantity::units };
    let spare = match (list, name) {
        ("limits", "cpu") => node.cpu_millicores,
        ("limits", "memory") => node.memory_bytes,
        ("limits", "ephemeral-storage") => node.disk_bytes,
        (_, "cpu" | "memory" | "ephemeral-storage") => 0,
        _ => return Err(unknown()),
    };
    let value = amount.and_then(|quantity| parse(&quantity.0).ok()).unwrap_or(spare);
    let divisor = selector.divisor.as_ref().and_then(|quantity| parse(&quantity.0).ok());
    let divisor =
        divisor.filter(|divisor| *divisor > 0).unwrap_or(if name == "cpu" { 1000 } else { 1 });
    // Round up, as Kubernetes does: half a core becomes 1.
    Ok((value.saturating_add(divisor - 1) / divisor).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_quoted_as_go_does() {
        let cases = [
            ("plain", r#""plain""#),
            ("a \"b\" \\", r#""a \"b\" \\""#),
            ("two\nlines\t", r#""two\nlines\t""#),
            ("\0\u{7f}\u{85}", r#""\x00\x7f\u0085""#),
            ("é ☃ e\u{301}", "\"é ☃ e\u{301}\""),
        ];
        for (text, expected) in cases {
            assert_eq!(quoted(text), expected, "{text:?}");
        }
    }
}
