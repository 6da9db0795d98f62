//! Turns the objects of a backup into the objects to create, in order. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::json;
use skiff_api::volume::replicated::Record;
use skiff_api::{CustomKind, Key, Kind, volume};
use skiff_engine::policy::backup::catalog::{Backup, Coverage, Data};
use skiff_engine::policy::backup::contents::{AWAITING_DATA, is_managed};
use skiff_objects::{
    APIService, AnyObject as _, CustomResourceDefinition, PersistentVolume, PersistentVolumeClaim,
    RoleBinding, WebhookConfiguration,
};
use skiff_records::{release, variables};

use super::choose::{self, Scope, claim_name};
use super::hazard::{Danger, Hazard};
use super::isolate;
use super::rewrite::{self, remove};

/// The order in which objects are created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Namespace,
    /// Definitions, classes, roles and volumes.
    Cluster,
    /// Before limits, which an older claim may exceed.
    Claim,
    /// Before custom resources, so that an operator finds its Secrets instead of generating new ones.
    Configuration,
    /// Before workloads, so that a restored operator finds all of them when it starts.
    Custom,
    Workload,
    /// What could reject the other objects: quotas, admission policies, webhooks and extension APIs.
    Admission,
}

fn stage(key: &Key) -> Stage {
    match key.kind {
        Kind::Namespace => Stage::Namespace,
        Kind::PersistentVolumeClaim => Stage::Claim,
        Kind::ResourceQuota
        | Kind::MutatingAdmissionPolicyBinding
        | Kind::ValidatingAdmissionPolicyBinding
        | Kind::APIService
        | Kind::MutatingWebhookConfiguration
        | Kind::ValidatingWebhookConfiguration => Stage::Admission,
        kind if kind.is_custom() => Stage::Custom,
        kind if skiff_objects::pod_pointer(kind).is_some() => Stage::Workload,
        _ if key.namespace.is_empty() => Stage::Cluster,
        _ => Stage::Configuration,
    }
}

/// An object to restore.
pub(super) struct Item<'a> {
    /// Its key after the restore.
    pub key: Key,
    pub stage: Stage,
    /// The object in the backup.
    pub original: &'a Value,
    /// The object to create.
    pub object: Value,
    /// Whether it lies outside the scope, and is only needed by it. Such an object is never replaced.
    pub is_dependency: bool,
    /// For a claim that had data.
    pub fill: Option<Fill<'a>>,
}

/// The data of a claim.
pub(super) struct Fill<'a> {
    /// The ID of the backup and its snapshot; `None` if every backup of the claim failed.
    pub source: Option<(&'a str, &'a Data)>,
    /// The node that had the directory or the primary copy.
    pub node: Option<String>,
    pub is_replicated: bool,
}

/// The node on which a volume's pods run.
pub(super) fn node_of(volume: &Value) -> Option<String> {
    let primary = Record::of(volume).map(|record| record.placement.primary);
    primary.or_else(|| volume::node(volume).map(str::to_owned))
}

#[derive(Default)]
pub(super) struct Plan<'a> {
    pub items: Vec<Item<'a>>,
    pub warnings: Vec<String>,
    pub errors: Vec<String>,
    /// The warnings for which it may be refused.
    pub dangers: Vec<Danger>,
}

impl Plan<'_> {
    pub(super) fn warn(&mut self, hazard: Option<Hazard>, key: &Key, text: String) {
        let danger = |hazard| Danger { hazard, victim: key.clone(), text: text.clone() };
        self.dangers.extend(hazard.map(danger));
        self.warnings.push(text);
    }

    /// The workloads that keep running.
    pub(super) fn lasting_workloads(&self) -> Vec<Key> {
        let is_lasting = |item: &&Item<'_>| {
            item.stage == Stage::Workload && !matches!(item.key.kind, Kind::Job | Kind::CronJob)
        };
        self.items.iter().filter(is_lasting).map(|item| item.key.clone()).collect()
    }
}

/// What a plan is made from.
pub(super) struct Inputs<'a> {
    pub scope: &'a Scope,
    pub backup: &'a Backup,
    /// All backups in the repository, oldest first.
    pub backups: &'a [Backup],
    pub objects: &'a [Value],
    /// The names of this cluster's nodes.
    pub nodes: &'a BTreeSet<String>,
    /// `--map-node`.
    pub node_map: &'a BTreeMap<String, String>,
    /// Whether the objects are those of a clone, whose hosts are derived and whose claims are `local`.
    pub is_clone: bool,
}

/// How messages name an object.
pub(super) fn label(key: &Key) -> String {
    match &*key.namespace {
        "" => format!("{} {}", key.kind, key.name),
        namespace => format!("{} {namespace}/{}", key.kind, key.name),
    }
}

pub(super) fn kind_of(object: &Value, definitions: &[&Value]) -> Option<Kind> {
    let version = object.api_version();
    let name = object.kind();
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    Kind::in_group(group, name).or_else(|| {
        let defines = |definition: &&CustomResourceDefinition| {
            definition.spec().group() == group && definition.spec().names().kind() == name
        };
        let plural = definitions
            .iter()
            .map(|definition| CustomResourceDefinition::of(definition))
            .find(defines)?
            .spec()
            .names()
            .plural();
        let scope = if json::namespace(object).is_empty() {
            skiff_api::Scope::Cluster
        } else {
            skiff_api::Scope::Namespaced
        };
        Kind::custom(&CustomKind { version, ..CustomKind::new(group, plural, name, scope) })
    })
}

/// The cluster-scoped objects that an object refers to.
fn needs(key: &Key, object: &Value) -> Vec<Key> {
    let mut all = vec![Key::cluster(Kind::Namespace, &key.namespace)];
    let mut add = |kind, name: &str| all.push(Key::cluster(kind, name));
    if let Some(pod) = object.pod(key.kind) {
        add(Kind::PriorityClass, pod.spec().priority_class_name());
        add(Kind::RuntimeClass, pod.spec().runtime_class_name());
    }
    if key.kind == Kind::PersistentVolumeClaim {
        let spec = PersistentVolumeClaim::of(object).spec();
        add(Kind::StorageClass, spec.storage_class_name());
        add(Kind::PersistentVolume, spec.volume_name());
    }
    let role = RoleBinding::of(object).role_ref();
    if role.kind() == "ClusterRole" {
        add(Kind::ClusterRole, role.name());
    }
    all.push(Key::cluster(Kind::CustomResourceDefinition, &key.kind.info().qualified()));
    all
}

impl<'a> Inputs<'a> {
    pub(super) fn plan(&self) -> Plan<'a> {
        let mut plan = Plan::default();
        let all = self.index(&mut plan);
        let selected = all.iter().filter(|(key, object)| self.covers(key, object));
        let needed: BTreeSet<Key> = selected.flat_map(|(key, object)| needs(key, object)).collect();
        for (old, &original) in all.iter().filter(|(key, object)| {
            self.covers(key, object) || needed.contains(key) || self.is_record(key, object)
        }) {
            if old.kind == Kind::PersistentVolume
                && (is_managed(PersistentVolume::of(original)) || self.scope.is_renamed())
            {
                continue;
            }
            let key = self.rename(old);
            let Some(object) = self.object_to_create(old, &key, original, &mut plan.warnings)
            else {
                continue;
            };
            let mut item = Item {
                stage: stage(&key),
                key,
                original,
                object,
                is_dependency: !self.covers(old, original),
                fill: None,
            };
            if old.kind == Kind::PersistentVolumeClaim {
                let volume = volume::volume_ref(original).and_then(|key| all.get(&key).copied());
                for (hazard, text) in self.prepare_claim(&claim_name(old), volume, &mut item) {
                    plan.warn(
                        hazard,
                        &item.key,
                        format!("claim {}: {text}", claim_name(&item.key)),
                    );
                }
            } else if old.namespace != item.key.namespace
                && isolate::names_a_service(old, &item.object)
            {
                plan.dangers.push(Danger {
                    hazard: Hazard::SharedServices,
                    victim: Key::cluster(Kind::Namespace, &old.namespace),
                    text: format!(
                        "{} names a Service of its own namespace, which the copy could write to",
                        label(old)
                    ),
                });
            }
            for node in
                rewrite::map_nodes(old.kind, &mut item.object, self.node_map).difference(self.nodes)
            {
                plan.warn(Some(Hazard::Downtime), &item.key, format!(
                    "{} names the node {node}, which this cluster does not have; edit it, or restore it with --map-node {node}=NODE",
                    label(&item.key)
                ));
            }
            plan.items.push(item);
        }
        plan.items.sort_by_key(|item| item.stage);
        plan
    }

    /// The object to create under the key `new`; `None` if a copy of a namespace must not have it.
    fn object_to_create(
        &self,
        old: &Key,
        new: &Key,
        original: &Value,
        warnings: &mut Vec<String>,
    ) -> Option<Value> {
        let mut object = rewrite::for_creation(old, new, original);
        for field in skiff_engine::kinds::settings::remove_refused(new.kind, &mut object) {
            warnings.push(format!("{} is restored without its invalid {field}", label(new)));
        }
        if old.namespace == new.namespace {
            return Some(object);
        }
        let has_own_hosts = self.is_clone && old.kind == Kind::Ingress;
        if !has_own_hosts && let Some(reason) = isolate::reason_to_omit(old, original) {
            warnings.push(format!("{} is left out, because {reason}", label(old)));
            return None;
        }
        for warning in isolate::separate(old, new, original, &mut object) {
            warnings.push(format!("{} {warning}", label(new)));
        }
        Some(object)
    }

    fn index(&self, plan: &mut Plan<'_>) -> BTreeMap<Key, &'a Value> {
        let definitions: Vec<_> = self
            .objects
            .iter()
            .filter(|object| object.kind() == "CustomResourceDefinition")
            .collect();
        let mut all = BTreeMap::new();
        for object in self.objects {
            match kind_of(object, &definitions).filter(|kind| rewrite::is_well_formed(*kind, object)) {
                Some(kind) => drop(all.insert(json::key(kind, object), object)),
                None if self.covers(&json::key(Kind::ConfigMap, object), object) => plan.errors.push(format!(
                    "{} {:?} is malformed, or of a kind that this version of Skiff does not know",
                    object.kind(), json::name(object)
                )),
                None => {}
            }
        }
        all
    }

    /// Whether an object is of the restored project, by this label.
    fn is_labelled(&self, key: &Key, object: &Value, label: &str) -> bool {
        let Scope::Project { namespace, name } = self.scope else {
            return false;
        };
        let mut labels = object.metadata().labels().entries();
        *key.namespace == **namespace && labels.any(|(key, value)| key == label && value == name)
    }

    /// Whether an object holds the project's releases or variables. A record that exists stays, so that no number is used twice.
    fn is_record(&self, key: &Key, object: &Value) -> bool {
        [release::LABEL, variables::LABEL].iter().any(|label| self.is_labelled(key, object, label))
    }

    fn covers(&self, key: &Key, object: &Value) -> bool {
        match self.scope {
            Scope::Project { .. } => self.is_labelled(key, object, release::COMPOSE_PROJECT),
            Scope::All => true,
            Scope::Namespace { from, .. } => {
                *key.namespace == **from || *key == Key::cluster(Kind::Namespace, from)
            }
            Scope::Claim { from, .. } => key == from,
        }
    }

    fn rename(&self, key: &Key) -> Key {
        let namespace = match self.scope {
            Scope::All | Scope::Project { .. } => return key.clone(),
            Scope::Claim { from, to } if from == key => return to.clone(),
            Scope::Claim { to, .. } => &*to.namespace,
            Scope::Namespace { to, .. } => to,
        };
        match (key.kind, &*key.namespace) {
            (Kind::Namespace, _) => Key::cluster(Kind::Namespace, namespace),
            (_, "") => key.clone(),
            (kind, _) => Key::new(kind, namespace, &key.name),
        }
    }

    /// Decides where a claim's data comes from. Returns warnings.
    fn prepare_claim(
        &self,
        name: &str,
        volume: Option<&'a Value>,
        item: &mut Item<'a>,
    ) -> Vec<(Option<Hazard>, String)> {
        let hint = |text: &str| (None, text.to_owned());
        let state = self.backup.claims.get(name).map_or(Coverage::Missing, |claim| claim.state);
        let spec = PersistentVolumeClaim::of_mut(&mut item.object).spec_mut();
        if volume.is_some_and(|volume| !is_managed(PersistentVolume::of(volume))) {
            if !self.scope.is_renamed() {
                return vec![hint(
                    "the backup does not have its data; it gets what its volume holds now",
                )];
            }
            spec.set_volume_name(AWAITING_DATA);
            return vec![hint(
                "the backup does not have its data, and a copy must not share its volume, so it stays Pending",
            )];
        }
        if matches!(state, Coverage::Empty | Coverage::Excluded) {
            if volume.is_some() {
                remove(spec, "", &["volumeName"]);
            }
            return (state == Coverage::Excluded)
                .then(|| hint("its data was excluded from the backup"))
                .into_iter()
                .collect::<Vec<_>>();
        }
        spec.set_volume_name(AWAITING_DATA);
        let found = choose::source_of(self.backups, self.backup, name);
        let source = found.and_then(|found| Some((found.id.as_str(), found.data_of(name)?)));
        let is_replicated = !self.is_clone && volume.and_then(Record::of).is_some();
        item.fill = Some(Fill { source, node: volume.and_then(node_of), is_replicated });
        let Some((id, data)) = source else {
            return Vec::new();
        };
        let earlier = (id != self.backup.id).then(|| {
            let text =
                format!("this backup lacks its data, which comes from the earlier backup {id}");
            (Some(Hazard::OlderData), text)
        });
        let hook = data.hook.then(|| {
            hint("it was backed up after a hook, without a pause; trust only what the hook wrote")
        });
        let defects = data.warnings.iter().map(|text| (Some(Hazard::IncompleteData), text.clone()));
        defects.chain(earlier).chain(hook).collect()
    }
}

/// The Endpoints of the Services that a webhook configuration or an APIService calls.
pub(super) fn backends(item: &Item<'_>) -> Vec<Key> {
    let webhooks = WebhookConfiguration::of(&item.object)
        .webhooks()
        .iter()
        .map(|webhook| webhook.client_config().service());
    let services = webhooks.chain([APIService::of(&item.object).spec().service()]);
    services
        .filter(|service| item.stage == Stage::Admission && service.is_object())
        .map(|service| Key::new(Kind::Endpoints, service.namespace(), service.name()))
        .collect()
}
