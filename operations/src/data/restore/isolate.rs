//! Keeps a namespace that is restored under another name from acting on its original. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::isolation::{self, MEMBER_OF, SHARED_NETWORK};
use skiff_api::json;
use skiff_api::{Key, Kind};
use skiff_engine::controllers::network::addresses::requests_address;
use skiff_engine::policy::backup::clones::shared;
use skiff_objects::{
    AnyObject as _, NetworkPolicy, NetworkPolicyPeer, ObjectMeta, Pod, Service, Workload,
};

use super::rewrite::{self, each, remove};

/// The start of the names of the Secrets or ConfigMaps in which Helm records a release.
const HELM_RECORD: &str = "sh.helm.release.v1.";
/// The annotation by which Helm recognises the objects of a release.
const HELM_NAMESPACE: &str = "/metadata/annotations/meta.helm.sh~1release-namespace";
/// A label that no node has. A DaemonSet has no replica count, so it is stopped by selecting this label.
const NO_NODE: &str = "skiff.io/stopped-copy";
/// The fields that a Service of type ClusterIP must not have.
const BALANCER_FIELDS: [&str; 5] = [
    "allocateLoadBalancerNodePorts",
    "externalTrafficPolicy",
    "healthCheckNodePort",
    "loadBalancerClass",
    "loadBalancerSourceRanges",
];

/// Why the copy must not have an object, if that is so.
pub(super) fn reason_to_omit(key: &Key, original: &Value) -> Option<String> {
    match key.kind {
        Kind::Ingress => Some("its copy would compete for the same hosts".to_owned()),
        Kind::Secret | Kind::ConfigMap if key.name.starts_with(HELM_RECORD) => Some(format!(
            "Helm would use it to change the objects in namespace {}; `helm upgrade --install` adopts the copies, but brings back the chart's host paths and host ports",
            key.namespace
        )),
        // A pod cannot be stopped.
        Kind::Pod => {
            shared(Pod::of(original).spec()).map(|cause| format!("{cause}, like the original"))
        }
        _ => None,
    }
}

/// Changes the copy of an object so that it leaves the original alone. Returns a warning for each change, and for what
/// cannot be changed. Each warning continues a sentence that starts with the object.
pub(super) fn separate(old: &Key, new: &Key, original: &Value, copy: &mut Value) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(namespace) = copy.pointer_mut(HELM_NAMESPACE)
        && *namespace == *old.namespace
    {
        *namespace = json!(new.namespace);
    }
    leave_shared_networks(new, copy);
    // Without its request, the copy would be served on the nodes' public addresses.
    if old.kind == Kind::Service
        && Service::of(original).spec().type_() == "LoadBalancer"
        && requests_address(Service::of(original))
    {
        make_internal(copy);
        warnings
            .push("is of type ClusterIP, because its address belongs to the original".to_owned());
    }
    if let Some(pod) = original.pod(old.kind)
        && !rewrite::is_finished_job(old.kind, original)
    {
        if let Some(cause) = shared(pod.spec()) {
            let setting = stop(old.kind, Workload::of_mut(copy));
            warnings.push(format!(
                "is left stopped, because {cause}, like the original; change that, and then {setting}"
            ));
        } else if copy.pod_mut(old.kind).is_some_and(|pod| remove_host_ports(pod.spec_mut())) {
            warnings.push("has no host ports, because it would compete for them".to_owned());
        }
    }
    if names_a_service(old, copy) {
        warnings.push(format!(
            "names a Service in namespace {}, so the copy may connect to the original",
            old.namespace
        ));
    }
    warnings
}

/// Takes a project's copy off the networks that it shares with others, where it would answer to its original's names and
/// use its original's services. The projects of the copy admit each other instead.
fn leave_shared_networks(key: &Key, copy: &mut Value) {
    let leave = |meta: &mut ObjectMeta| {
        let shared = meta.labels().iter().filter(|(key, _)| key.starts_with(SHARED_NETWORK));
        for key in shared.map(|(key, _)| key.to_owned()).collect::<Vec<_>>() {
            meta.labels_mut().remove(&key);
        }
    };
    if key.kind == Kind::Service {
        leave(copy.metadata_mut());
    } else if copy.pod(key.kind).is_some_and(|pod| pod.metadata().exists()) {
        copy.pod_mut(key.kind).into_iter().for_each(|pod| leave(pod.metadata_mut()));
    }
    let selected = NetworkPolicy::of(copy).spec().pod_selector().match_labels();
    let Some(project) = selected.get(MEMBER_OF).map(str::to_owned) else {
        return;
    };
    let is_shared = |peer: &NetworkPolicyPeer| {
        let requirements = peer.pod_selector().match_expressions();
        requirements.iter().any(|requirement| requirement.key().starts_with(SHARED_NETWORK))
    };
    for rule in NetworkPolicy::of_mut(copy).spec_mut().ingress_mut() {
        for peer in rule.from_mut() {
            // An empty list would admit everyone, so the peer is replaced.
            if is_shared(peer) || peer.0 == isolation::neighbours(&project, "default") {
                peer.0 = isolation::neighbours(&project, &key.namespace);
            }
        }
    }
}

/// Changes the type of a Service to ClusterIP.
pub(super) fn make_internal(service: &mut Value) {
    Service::of_mut(service).spec_mut().set_type("ClusterIP");
    remove(service, "/spec", &BALANCER_FIELDS);
    remove(
        service,
        "/metadata/annotations",
        &["service.beta.kubernetes.io/load-balancer-source-ranges"],
    );
}

/// Makes a workload run no pod. Returns what the user does to start it.
fn stop(kind: Kind, workload: &mut Workload) -> String {
    match kind {
        Kind::Job | Kind::CronJob => {
            workload.spec_mut().set_suspend(true);
            "set spec.suspend to false".to_owned()
        }
        Kind::DaemonSet => {
            let spec = workload.spec_mut().template_mut().spec_mut();

            spec.node_selector_mut().insert(NO_NODE, "true");
            format!("remove {NO_NODE} from its nodeSelector")
        }
        // An autoscaler leaves a workload at zero unless it scaled it there itself.
        _ => {
            workload.spec_mut().set_replicas(0);
            "scale it up".to_owned()
        }
    }
}

/// Returns whether the pod spec had a host port.
fn remove_host_ports(spec: &mut Value) -> bool {
    let mut had_one = false;
    for list in ["/containers", "/initContainers"] {
        for port in each(spec, list).flat_map(|container| each(container, "/ports")) {
            had_one |= remove(port, "", &["hostPort", "hostIP"]);
        }
    }
    had_one
}

/// Whether an object's settings have the DNS name of a Service in the original's namespace.
pub(super) fn names_a_service(old: &Key, object: &Value) -> bool {
    if old.kind == Kind::Secret {
        return json::entries(object, "/data")
            .filter_map(|(_, value)| STANDARD.decode(value.as_str()?).ok())
            .any(|value| has_name_in(&String::from_utf8_lossy(&value), &old.namespace));
    }
    let settings = json!([object["spec"], object["data"]]).to_string();
    has_name_in(&settings, &old.namespace)
}

/// Whether a text has a name of the form `SERVICE.NAMESPACE` or `SERVICE.NAMESPACE.svc…`.
fn has_name_in(text: &str, namespace: &str) -> bool {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    text.split(|c| !is_of_name(c)).any(|name| {
        let labels: Vec<_> = name.split('.').collect();
        let is_short =
            matches!(labels[..], [service, last] if !service.is_empty() && last == namespace);
        is_short || labels.windows(2).any(|pair| pair == [namespace, "svc"])
    })
}

#[cfg(test)]
mod tests {
    use skiff_api::json::at;

    use super::*;

    fn key(kind: Kind, namespace: &str) -> Key {
        Key::new(kind, namespace, "app")
    }

    fn mounting(mut volume: Value, is_read_only: bool) -> Value {
        volume["name"] = json!("v");
        json!({"volumes": [volume], "containers": [{"name": "main"}],
            "initContainers": [{"volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]})
    }

    fn copy_of(kind: Kind, original: &Value) -> (Value, String) {
        let mut copy = original.clone();
        let warnings = separate(&key(kind, "prod"), &key(kind, "copy"), original, &mut copy);
        (copy, warnings.join("; "))
    }

    #[test]
    fn what_a_pod_could_change_outside_its_namespace_is_shared() {
        let host = |path| json!({"hostPath": {"path": path}});
        let nfs =
            |is_read_only| json!({"nfs": {"server": "a", "path": "/b", "readOnly": is_read_only}});
        let cases = [
            ("a host path", mounting(host("/srv"), false), true),
            ("a read-only one", mounting(host("/srv"), true), false),
            ("a socket", mounting(host("/run/docker.sock"), true), true),
            ("its directory", mounting(host("/var/run/"), true), true),
            ("one below", mounting(host("/run/mysqld"), true), true),
            ("the node's processes", json!({"hostPID": true}), true),
            ("the root", mounting(host("/"), true), true),
            ("NFS", mounting(nfs(false), false), true),
            ("read-only NFS", mounting(nfs(true), false), false),
            ("emptyDir", mounting(json!({"emptyDir": {}}), false), false),
            ("the node's network", json!({"hostNetwork": true}), true),
        ];
        for (name, spec, expected) in cases {
            assert_eq!(shared(skiff_objects::PodSpec::of(&spec)).is_some(), expected, "{name}");
            let omitted = reason_to_omit(&key(Kind::Pod, "prod"), &json!({"spec": spec}));
            assert_eq!(omitted.is_some(), expected, "{name}");
        }
    }

    #[test]
    fn each_kind_of_workload_is_stopped() {
        let spec = mounting(json!({"hostPath": {"path": "/srv"}}), false);
        let workload = json!({"spec": {"template": {"spec": spec}}});
        let cron_job = json!({"spec": {"jobTemplate": workload}});
        let selector = "/spec/template/spec/nodeSelector";
        let cases = [
            (Kind::Deployment, &workload, "/spec/replicas", json!(0)),
            (Kind::StatefulSet, &workload, "/spec/replicas", json!(0)),
            (Kind::ReplicaSet, &workload, "/spec/replicas", json!(0)),
            (Kind::Job, &workload, "/spec/suspend", json!(true)),
            (Kind::CronJob, &cron_job, "/spec/suspend", json!(true)),
            (Kind::DaemonSet, &workload, selector, json!({NO_NODE: "true"})),
        ];
        for (kind, original, pointer, expected) in cases {
            let (copy, warning) = copy_of(kind, original);
            assert_eq!(at(&copy, pointer), &expected, "{kind}");
            assert!(warning.contains("host path /srv"), "{kind}: {warning}");
        }
    }

    #[test]
    fn a_copy_gives_up_host_ports_and_belongs_to_its_own_release() {
        let pod = |namespace, port| {
            json!({"metadata": {"annotations": {"meta.helm.sh/release-namespace": namespace}},
                "spec": {"containers": [{"ports": [port]}]}})
        };
        let original = pod("prod", json!({"containerPort": 80, "hostPort": 80}));
        let (copy, warning) = copy_of(Kind::Pod, &original);
        assert_eq!(copy, pod("copy", json!({"containerPort": 80})));
        assert!(warning.contains("no host ports"), "{warning}");
    }

    #[test]
    fn references_to_the_original_s_services_are_reported() {
        let url = "postgres://db.prod.svc.cluster.local/shop";
        let cases = [
            (Kind::ConfigMap, url.to_owned(), true),
            (Kind::Secret, STANDARD.encode(url), true),
            (Kind::ConfigMap, "http://db.prod:80".to_owned(), true),
            (Kind::ConfigMap, "db.prod.example.com".to_owned(), false),
            (Kind::ConfigMap, "db.preprod.svc".to_owned(), false),
        ];
        for (kind, value, expected) in cases {
            let (_, warning) = copy_of(kind, &json!({"data": {"url": value}}));
            assert_eq!(warning.contains("may connect"), expected, "{kind} {value}");
        }
    }

    #[test]
    fn helm_s_records_are_omitted_with_either_storage_driver() {
        for kind in [Kind::Secret, Kind::ConfigMap] {
            let record = Key::new(kind, "prod", "sh.helm.release.v1.shop.v3");
            assert!(reason_to_omit(&record, &json!({})).is_some(), "{kind}");
            assert_eq!(reason_to_omit(&key(kind, "prod"), &json!({})), None);
        }
    }

    #[test]
    fn a_copy_neither_takes_the_originals_address_nor_becomes_public() {
        let original = json!({"metadata": {"annotations": {"metallb.io/loadBalancerIPs": "10.0.0.9"}},
            "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Cluster"}});
        let (copy, warnings) = copy_of(Kind::Service, &original);
        assert_eq!(copy["spec"], json!({"type": "ClusterIP"}));
        assert!(warnings.contains("ClusterIP"), "{warnings}");
    }
}
