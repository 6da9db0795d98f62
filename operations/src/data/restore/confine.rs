//! Turns the objects of a namespace into those of its clone. The plan then renames them, and `isolate` makes the changes
//! that every copy needs. No I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::isolation::INTERNAL;
use skiff_api::json;
use skiff_api::{Key, Kind, volume::inventory::RETENTION};
use skiff_engine::policy::backup::clones::{
    CLONE_OF, CloneHosts, DRILL_OF, HOST_LABEL, LOGIN, TTL,
};
use skiff_engine::policy::network::{Range, Settings};
use skiff_engine::policy::replicated::CONVERTED;
use skiff_objects::{
    AnyObject as _, Ingress, NetworkPolicy, PersistentVolumeClaim, Pod, Secret, Service, Workload,
};

use super::clone::{Purpose, Request};
use super::rewrite::{self, remove};
use super::{Report, isolate, plan};
use crate::objects::{guards, logins};

/// The name of the PriorityClass of all clones, and of the NetworkPolicy in each.
const NAME: &str = skiff_node_contract::compose::CLONE_CLASS;
/// Below that of a pod without a class.
const PRIORITY: i32 = -1000;
const ANNOTATIONS: &str = "/metadata/annotations";
const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";

/// How a clone is kept apart.
pub(super) struct Confinement<'a> {
    pub args: &'a Request,
    pub purpose: Purpose,
    pod_range: Range,
    /// The first label of its host names.
    label: String,
    /// The `USER:PASSWORD` of its protected sites.
    login: String,
}

/// Sets a field, and creates the maps on the way. Leaves a malformed object to the server's validation.
fn set(object: &mut Value, parent: &str, field: &str, value: impl Into<Value>) {
    let parent = parent.split('/').skip(1).try_fold(object, |map, name| {
        json::map_at(map, name)?;
        map.get_mut(name)
    });
    if let Some(Value::Object(map)) = parent {
        map.insert(field.to_owned(), value.into());
    }
}

/// Changes an object of a namespace into that of its existing clone, as the clone itself was changed. Returns its key.
pub(crate) fn adapt(key: &Key, object: &mut Value, clone: &str) -> Key {
    let args = &Request {
        original: key.namespace.to_string(),
        new: clone.to_owned(),
        ..Request::default()
    };
    // Only the clone's own NetworkPolicy uses the range.
    let confinement = Confinement::new(args, Purpose::Rehearsal, Settings::of(&Value::Null).pods);
    let new = Key::new(key.kind, clone, &key.name);
    confinement.change(key.kind, object);
    object.metadata_mut().set_namespace(clone);
    isolate::separate(key, &new, &object.clone(), object);
    new
}

impl<'a> Confinement<'a> {
    pub(super) fn new(args: &'a Request, purpose: Purpose, pod_range: Range) -> Self {
        let label = if args.is_published {
            args.new.clone()
        } else {
            format!("{:.46}-{:016x}", args.new, rand::random::<u64>())
        };
        Self {
            args,
            purpose,
            pod_range,
            label,
            login: format!("clone:{:032x}", rand::random::<u128>()),
        }
    }

    /// Reports the host names of its objects, and its login if one of them asks for that.
    pub(super) fn describe(&self, objects: &[Value], report: &mut Report) {
        let is_own = |object: &&Value| json::namespace(object) == self.args.original;
        for ingress in objects.iter().filter(is_own).filter(|object| object.kind() == "Ingress") {
            let rules = Ingress::of(ingress).spec().rules();
            report.hosts.extend(rules.iter().map(|rule| rule.host().to_owned()));
            if guards::passwords_of(ingress, "") == Some(LOGIN) {
                report.login = Some(self.login.clone());
            }
        }
    }

    /// It also has the login as text, for a site that gets `auth` later.
    fn login_secret(&self) -> Value {
        let hashes = logins::read(&self.login, &self.label).into_iter().collect();
        let mut secret = logins::secret(LOGIN, &hashes);
        secret.metadata_mut().set_namespace(&*self.args.original);
        Secret::of_mut(&mut secret).data_mut().insert("login", STANDARD.encode(&self.login));
        secret
    }

    /// Changes the objects of a backup, and returns warnings.
    pub(super) fn apply(&self, objects: &mut Vec<Value>) -> Vec<String> {
        let mut warnings = Vec::new();
        objects.retain_mut(|object| {
            let kind = plan::kind_of(object, &[]).filter(|kind| !kind.is_custom());
            if kind == Some(Kind::Namespace) && json::name(object) == self.args.original {
                self.mark(object);
            }
            if json::namespace(object) != self.args.original {
                return true;
            }
            let name = format!("{} {}", object.kind(), json::name(object));
            if let Some(reason) = self.reason_to_omit(kind, object) {
                warnings.push(format!("{name} is left out, because {reason}"));
                return false;
            }
            // The plan refuses a malformed object. A change would give it the expected shape, and hide that.
            let kind = kind.filter(|kind| rewrite::is_well_formed(*kind, object));
            let change = kind.and_then(|kind| self.change(kind, object));
            warnings.extend(change.map(|change| format!("{name} {change}")));
            true
        });
        objects.extend(self.network_policies());
        // It replaces that of an original which is a clone itself.
        objects.extend((self.purpose == Purpose::Use).then(|| self.login_secret()));
        objects.push(json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": {"name": NAME}, "value": PRIORITY, "preemptionPolicy": "Never"}));
        warnings
    }

    fn mark(&self, namespace: &mut Value) {
        let original = self.args.original.as_str();
        namespace.metadata_mut().remove_finalizers();
        namespace.metadata_mut().labels_mut().remove(DRILL_OF);
        namespace.metadata_mut().labels_mut().insert(CLONE_OF, original);
        if self.purpose != Purpose::Use {
            namespace.metadata_mut().labels_mut().insert(DRILL_OF, original);
        }
        set(namespace, ANNOTATIONS, HOST_LABEL, self.label.as_str());
        set(namespace, ANNOTATIONS, TTL, format!("{}s", self.args.ttl.as_secs()));
    }

    /// `kind` is `None` for a custom resource.
    fn reason_to_omit(&self, kind: Option<Kind>, object: &Value) -> Option<&'static str> {
        let Some(kind) = kind else {
            return Some("its operator could change what the original uses");
        };
        Some(match kind {
            Kind::HorizontalPodAutoscaler => "a clone stays small",
            Kind::PodDisruptionBudget => "a clone must not block a drain",
            Kind::Endpoints | Kind::EndpointSlice if !self.args.allow_egress => {
                "it leads out of the clone"
            }
            Kind::Ingress if self.purpose == Purpose::Drill => "a drill is not published",
            Kind::Ingress if self.purpose == Purpose::Rehearsal => "a rehearsal is not published",
            Kind::Ingress if Ingress::of(object).spec().rules().is_empty() => {
                "it would serve all hosts"
            }
            Kind::Pod
                if matches!(Pod::of(object).spec().restart_policy(), "Never" | "OnFailure") =>
            {
                "it would repeat its task"
            }
            Kind::NetworkPolicy
                if NetworkPolicy::of(object).spec().policy_types().iter().eq(["Egress"]) =>
            {
                "a clone has its own egress policy"
            }
            _ => return None,
        })
    }

    /// Returns a warning that continues a sentence which starts with the object.
    fn change(&self, kind: Kind, object: &mut Value) -> Option<String> {
        remove_finalizers(object);
        self.redirect(kind, object);
        if let Some(pod) = object.pod_mut(kind) {
            confine_pod(pod.spec_mut());
        }
        if matches!(kind, Kind::Service | Kind::Ingress) {
            CloneHosts::remove_annotations(object);
        }
        match kind {
            Kind::Deployment if Workload::of(object).spec().replicas() > 1 => {
                Workload::of_mut(object).spec_mut().set_replicas(1);
            }
            Kind::StatefulSet => {
                let spec = Workload::of_mut(object).spec_mut();
                spec.volume_claim_templates_mut().iter_mut().for_each(make_local);
            }
            Kind::PersistentVolumeClaim => {
                make_local(PersistentVolumeClaim::of_mut(object));
                object.metadata_mut().annotations_mut().insert(RETENTION, "0");
            }
            // Policies add up, so any other egress rule would open the clone.
            Kind::NetworkPolicy => {
                let spec = NetworkPolicy::of_mut(object).spec_mut();
                spec.remove_egress();
                spec.set_policy_types(["Ingress"]);
            }
            Kind::Job | Kind::CronJob if !rewrite::is_finished_job(kind, object) => {
                Workload::of_mut(object).spec_mut().set_suspend(true);
                return Some("is suspended".into());
            }
            Kind::Service
                if matches!(Service::of(object).spec().type_(), "NodePort" | "LoadBalancer") =>
            {
                isolate::make_internal(object);
                return Some("is of type ClusterIP".into());
            }
            Kind::Ingress => {
                let hosts = CloneHosts::new(&self.args.new, &self.label).confine(object);
                return Some(format!("serves {}, without TLS", hosts.join(", ")));
            }
            Kind::RoleBinding => {
                object.metadata_mut().labels_mut().insert(CLONE_OF, &*self.args.original);
            }
            _ => {}
        }
        None
    }

    /// Makes references to the original's Services and namespace refer to the clone's.
    fn redirect(&self, kind: Kind, object: &mut Value) {
        for field in ["spec", "data"] {
            if let Some(value) = object.get_mut(field) {
                self.redirect_value(kind, value);
            }
        }
    }

    fn redirect_value(&self, kind: Kind, value: &mut Value) {
        let Request { original, new, .. } = self.args;
        let renamed =
            |text: &str| text.replace(&format!(".{original}.svc"), &format!(".{new}.svc"));
        match value {
            Value::String(encoded) if kind == Kind::Secret => {
                if let Ok(Ok(text)) = STANDARD.decode(&encoded).map(String::from_utf8) {
                    *encoded = STANDARD.encode(renamed(&text));
                }
            }
            Value::String(text) => *text = renamed(text),
            Value::Array(all) => all.iter_mut().for_each(|item| self.redirect_value(kind, item)),
            Value::Object(all) => {
                if let Some(name) = all.get_mut(NAMESPACE_LABEL).filter(|name| **name == **original)
                {
                    *name = json!(new);
                }
                all.values_mut().for_each(|item| self.redirect_value(kind, item));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// With `--allow-egress`, the services that have only internal networks stay inside all the same.
    fn network_policies(&self) -> Vec<Value> {
        let original = &self.args.original;
        let policy = |name: &str, pods: Value, peers: Value| {
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name, "namespace": original},
                "spec": {"podSelector": pods, "policyTypes": ["Egress"], "egress": [{"to": peers}]}})
        };
        let mut policies = vec![policy(NAME, json!({}), json!([{"podSelector": {}}]))];
        if self.args.allow_egress {
            let pods = json!({"matchExpressions": [{"key": INTERNAL, "operator": "DoesNotExist"}]});
            let peers = json!([
                {"namespaceSelector": {"matchExpressions": [{"key": NAMESPACE_LABEL, "operator": "NotIn", "values": [original]}]}},
                {"ipBlock": {"cidr": "0.0.0.0/0", "except": [self.pod_range.to_string()]}},
            ]);
            policies.push(policy(&format!("{NAME}-egress"), pods, peers));
        }
        policies
    }
}

/// A finalizer's controller could keep the clone from expiring, or clean up what the original uses.
fn remove_finalizers(object: &mut Value) {
    if let Some(Value::Array(all)) = object.pointer_mut("/metadata/finalizers") {
        all.retain(|finalizer| finalizer == "kubernetes.io/pvc-protection");
    }
}

/// Gives a pod the clone's priority, and local claims.
fn confine_pod(spec: &mut skiff_objects::PodSpec) {
    spec.remove_priority();
    spec.remove_preemption_policy();
    spec.set_priority_class_name(NAME);
    let volumes = spec.volumes_mut().iter_mut();
    for volume in volumes.filter(|volume| volume.ephemeral().has_volume_claim_template()) {
        make_local(volume.ephemeral_mut().volume_claim_template_mut());
    }
}

/// Gives a claim, or its template, a directory of its own. Another class may retain the data, or name the original's.
fn make_local(claim: &mut PersistentVolumeClaim) {
    claim.spec_mut().set_storage_class_name("local");
    claim.spec_mut().remove_selector();
    remove(claim, ANNOTATIONS, &[CONVERTED]);
    // The plan finds the data of a bound claim through this field.
    if claim.status().phase() != "Bound" {
        claim.spec_mut().remove_volume_name();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has a kind, an object, and what the clone has at some pointers. Null means that it is left out.
    const CASES: &str = r#"[
        ["apps/v1 Deployment", {"spec": {"replicas": 3, "template": {"spec": {"priority": 9}}}},
            {"/spec/replicas": 1, "/spec/template/spec": {"priorityClassName": "skiff-clone"}}],
        ["apps/v1 Deployment", {"spec": {"replicas": 0}}, {"/spec/replicas": 0}],
        ["apps/v1 StatefulSet", {"spec": {"replicas": 3, "volumeClaimTemplates": [{}]}},
            {"/spec/replicas": 3, "/spec/volumeClaimTemplates/0/spec/storageClassName": "local"}],
        ["batch/v1 Job", {}, {"/spec/suspend": true}],
        ["batch/v1 CronJob", {}, {"/spec/suspend": true}],
        ["batch/v1 CronJob", {"spec": 7}, {"/spec": 7}],
        ["v1 Pod", {"spec": {"restartPolicy": "Never"}}, null],
        ["v1 Service", {"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}, {"/spec": {"type": "ClusterIP"}}],
        ["v1 Endpoints", {}, null],
        ["v1 PersistentVolumeClaim", {"spec": {"volumeName": "reserved"}},
            {"/spec": {"storageClassName": "local"}, "/metadata/annotations": {"skiff.io/trash-retention": "0"}}],
        ["v1 ConfigMap", {"metadata": {"finalizers": ["a.io/b"]}, "data": {"a": "db.shop.svc:80 db.workshop.svc"}},
            {"/data/a": "db.pr.svc:80 db.workshop.svc", "/metadata/finalizers": []}],
        ["v1 Secret", {"data": {"text": "ZGIuc2hvcC5zdmM=", "binary": "/w=="}}, {"/data": {"text": "ZGIucHIuc3Zj", "binary": "/w=="}}],
        ["networking.k8s.io/v1 NetworkPolicy", {"spec": {"policyTypes": ["Egress"]}}, null],
        ["networking.k8s.io/v1 NetworkPolicy", {"spec": {"policyTypes": ["Ingress", "Egress"], "egress": [{}],
            "ingress": [{"from": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}}}]}]}},
            {"/spec/egress": null, "/spec/ingress/0/from/0/namespaceSelector/matchLabels/kubernetes.io~1metadata.name": "pr"}],
        ["networking.k8s.io/v1 Ingress", {"spec": {"defaultBackend": {}}}, null],
        ["networking.k8s.io/v1 Ingress", {"metadata": {"annotations": {"a/acme": "", "a/server-alias": "", "a/auth-secret": ""}},
            "spec": {"tls": [{}], "defaultBackend": {}, "rules": [{"host": "a.io"}, {"host": "*.a.io"}, {}]}},
            {"/metadata/annotations": {"a/auth-secret": "skiff-clone-auth"},
             "/spec": {"rules": [{"host": "pr.clone.a.io"}, {"host": "*.pr.clone.a.io"}, {"host": "pr.clone.localhost"}]}}],
        ["policy/v1 PodDisruptionBudget", {}, null],
        ["example.com/v1 Database", {}, null]
    ]"#;

    #[test]
    fn each_kind_is_confined() {
        let args = &Request {
            original: "shop".into(),
            new: "pr".into(),
            at: None,
            schedule: None,
            ttl: std::time::Duration::from_secs(1),
            allow_egress: false,
            is_published: true,
            guards: Vec::new(),
        };
        let confinement = Confinement::new(args, Purpose::Use, "10.42.0.0/16".parse().unwrap());
        let cases: Vec<(String, Value, Value)> = serde_json::from_str(CASES).unwrap();
        for (name, mut object, expected) in cases {
            let (version, kind) = name.split_once(' ').unwrap();
            object["apiVersion"] = version.into();
            object["kind"] = kind.into();
            object["metadata"]["namespace"] = "shop".into();
            object["metadata"]["name"] = "one".into();
            let mut objects = vec![object];
            confinement.apply(&mut objects);
            assert_eq!(json::name(&objects[0]) == NAME, expected.is_null(), "{name}");
            for (pointer, value) in expected.as_object().into_iter().flatten() {
                assert_eq!(
                    objects[0].pointer(pointer).unwrap_or(&Value::Null),
                    value,
                    "{name} {pointer}"
                );
            }
        }
    }
}
