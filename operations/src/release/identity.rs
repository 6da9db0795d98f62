//! Lets a service keep its hostname and its addresses when it returns to an earlier release. Pure.

use serde_json::Value;
use skiff_api::{Kind, replicas};
use skiff_node_contract::alias::ALIASES;
use skiff_objects::{AnyObject as _, Pod};
use skiff_records::release::DEFAULT_HOSTNAME;

/// Changes an earlier copy of an object so that it has the identity of the `running` one.
pub(super) fn keep(kind: Kind, wanted: &mut Value, running: &Value) {
    if kind == Kind::Service {
        keep_addresses(wanted, running);
    } else if let Some((wanted, running)) = wanted.pod_mut(kind).zip(running.pod(kind)) {
        keep_hostname(wanted, running);
    }
}

fn keep_addresses(wanted: &mut Value, running: &Value) {
    let current = running.metadata().annotations();
    if !current.has(replicas::COUNT) || wanted.metadata().annotations().has(replicas::COUNT) {
        return;
    }
    for key in [replicas::COUNT, ALIASES] {
        if let Some(value) = current.get(key) {
            wanted.metadata_mut().annotations_mut().insert(key, value);
        }
    }
}

/// A hostname from the Compose file is a setting, and returns with the others.
fn keep_hostname(wanted: &mut Pod, running: &Pod) {
    let Some(hostname) = running.metadata().annotations().get(DEFAULT_HOSTNAME) else {
        return;
    };
    let is_default = wanted.metadata().annotations().has(DEFAULT_HOSTNAME);
    if wanted.spec().has_hostname() && !is_default || wanted.spec().host_network() {
        return;
    }
    if wanted.spec().has_hostname() || !is_default && running.spec().has_hostname() {
        wanted.spec_mut().set_hostname(hostname);
        wanted.metadata_mut().annotations_mut().insert(DEFAULT_HOSTNAME, hostname);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_earlier_release_gets_the_present_default_hostname() {
        let deployment = |(hostname, default): (&str, &str)| {
            let mut pod = Pod(json!({"metadata": {"annotations": {}}, "spec": {}}));
            if !hostname.is_empty() {
                pod.spec_mut().set_hostname(hostname);
            }
            if !default.is_empty() {
                pod.metadata_mut().annotations_mut().insert(DEFAULT_HOSTNAME, default);
            }
            json!({"spec": {"template": pod}})
        };
        let cases = [
            ("one of version 0.3.0", ("", ""), ("now", "now"), ("now", "now")),
            ("one before an import", ("old", "old"), ("now", "now"), ("now", "now")),
            ("one that its file has named", ("own", ""), ("now", "now"), ("own", "")),
            ("the present file names one", ("old", "old"), ("own", ""), ("old", "old")),
            ("one with several replicas", ("", "now"), ("now", "now"), ("", "now")),
        ];
        for (case, earlier, running, expected) in cases {
            let mut wanted = deployment(earlier);
            keep(Kind::Deployment, &mut wanted, &deployment(running));
            assert_eq!(wanted, deployment(expected), "{case}");
        }
    }

    #[test]
    fn an_earlier_release_keeps_the_addresses() {
        let service = |annotations: Value| json!({"metadata": {"annotations": annotations}});
        let running = service(json!({replicas::COUNT: "2", ALIASES: "a,b"}));
        let mut former = service(json!({ALIASES: "a"}));
        keep(Kind::Service, &mut former, &running);
        assert_eq!(former, running);
    }
}
