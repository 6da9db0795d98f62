//! The objects of one release, and their stored form. Pure.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_engine::object::references::config_references;
use skiff_objects::{AnyObject as _, EnvVar, Pod, Secret};

use super::Stored;
use super::view::{self, Template};
use crate::objects::guards::{self, Guards};
use crate::objects::write::copy;

/// The bytes in one Secret, which holds at most 1 MiB.
const PART_BYTES_MAX: usize = 900 << 10;
/// The most that a stored snapshot may expand to.
const EXPANDED_BYTES_MAX: u64 = 256 << 20;

/// Copies of a project's objects, without its claims and its pods that have ended. It holds secret values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Snapshot {
    /// By [`id`].
    pub(super) objects: BTreeMap<String, Value>,
    /// The number of pods of each Deployment.
    pub(super) replicas: BTreeMap<String, i32>,
    /// The protected Ingresses that have been removed before it, as by `down SERVICE`, and their passwords.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) former_guards: Vec<Value>,
}

/// The name and the bytes of one Secret of a stored snapshot.
pub(super) type Part = (String, Vec<u8>);

/// How a record names an object.
pub(super) fn id(key: &Key) -> String {
    format!("{}/{}", key.kind.info().name, key.name)
}

/// The key of the object with an [`id`].
pub(super) fn key(namespace: &str, id: &str) -> Option<Key> {
    let (kind, name) = id.split_once('/')?;
    Some(Key::new(Kind::by_name(kind)?, namespace, name))
}

/// A short digest, which tells versions apart.
pub(super) fn digest(bytes: &[u8]) -> String {
    let mut text = hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes));
    text.truncate(16);
    text
}

pub(super) fn is_config(key: &Key) -> bool {
    matches!(key.kind, Kind::ConfigMap | Kind::Secret)
}

impl Snapshot {
    /// The stored objects as they are.
    pub(super) fn of(live: &[Stored]) -> Self {
        let mut snapshot = Self::default();
        live.iter().for_each(|stored| snapshot.add(stored));
        snapshot.drop_unused();
        snapshot
    }

    pub(super) fn add(&mut self, (key, object): &Stored) {
        if key.kind == Kind::PersistentVolumeClaim || Pod::of(object).has_ended() {
            return;
        }
        self.objects.insert(id(key), copy(key.kind, object));
        if let Some(replicas) = view::replicas(object) {
            self.replicas.insert(key.name.to_string(), replicas);
        }
    }

    /// The objects with their keys in a namespace.
    pub(super) fn iter<'a>(&'a self, namespace: &'a str) -> impl Iterator<Item = (Key, &'a Value)> {
        let all = self.objects.iter();
        all.filter_map(move |(id, object)| Some((key(namespace, id)?, object)))
    }

    /// What protects its sites, and those that it no longer has.
    pub(super) fn guards(&self, namespace: &str) -> Guards {
        let objects = self.objects.values().chain(&self.former_guards).cloned().collect();
        Guards { namespace: namespace.to_owned(), objects }
    }

    /// Remembers the protections of the sites that the release before it had, and that it lacks.
    pub(super) fn inherit_guards(&mut self, before: &Guards) {
        let is_ingress = |object: &&Value| object.kind() == "Ingress";
        self.former_guards.clear();
        for ingress in before.objects.iter().filter(is_ingress) {
            let mut own = self.objects.values().filter(is_ingress);
            if guards::protections(ingress).is_empty()
                || own.any(|own| guards::is_same_site(own, ingress))
            {
                continue;
            }
            let name = guards::passwords_of(ingress, &before.namespace);
            let is_its =
                |object: &&Value| object.kind() == "Secret" && Some(json::name(object)) == name;
            self.former_guards.push(ingress.clone());
            self.former_guards.extend(before.objects.iter().find(is_its).cloned());
        }
    }

    /// The same release with today's protections, and a sentence for each that differs.
    pub(super) fn guarded(&self, today: &Guards) -> (Self, Vec<String>) {
        let mut objects = self.objects.values().cloned().collect();
        let notes = today.keep(&mut objects);
        let with_id =
            |object: Value| (format!("{}/{}", object.kind(), json::name(&object)), object);
        (Self { objects: objects.into_iter().map(with_id).collect(), ..self.clone() }, notes)
    }

    /// Removes the ConfigMaps and Secrets that no workload and no Ingress refers to.
    pub(super) fn drop_unused(&mut self) {
        let mut used = BTreeSet::new();
        for (_, workload) in self.iter("").filter(|(key, _)| view::is_workload(key)) {
            let pod = view::pod(workload);
            for (kind, pointer) in config_references(pod) {
                used.insert(Key::new(kind, "", json::text(pod, &pointer)));
            }
            let logins = Pod::of(pod).spec().image_pull_secrets();
            used.extend(logins.iter().map(|login| Key::new(Kind::Secret, "", login.name())));
        }
        let passwords = self.objects.values().filter_map(|object| guards::passwords_of(object, ""));
        used.extend(passwords.map(|name| Key::new(Kind::Secret, "", name)));
        let is_used = |key: Key| !is_config(&key) || used.contains(&key);
        self.objects.retain(|id, _| key("", id).is_some_and(is_used));
    }

    /// The names of its services.
    pub(super) fn services(&self) -> Vec<String> {
        let workloads = self.iter("").filter(|(key, _)| view::is_workload(key));
        workloads.map(|(key, _)| key.name.to_string()).collect()
    }

    /// The variables of each service, with their values in Base64.
    pub(super) fn variables(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let value = |variable: &EnvVar| {
            let reference = variable.value_from().secret_key_ref();
            let secret = self.objects.get(&id(&Key::new(Kind::Secret, "", reference.name())));
            let stored = secret.and_then(|secret| Secret::of(secret).data().get(reference.key()));
            stored.map_or_else(|| STANDARD.encode(variable.value()), str::to_owned)
        };
        let mut services = BTreeMap::new();
        for (key, workload) in self.iter("").filter(|(key, _)| view::is_workload(key)) {
            let template = Template::of(workload);
            let variables = template.container().env().iter();
            let values = variables.map(|variable| (variable.name().to_owned(), value(variable)));
            services.insert(key.name.to_string(), values.collect());
        }
        services
    }

    pub(super) fn has_workloads(&self) -> bool {
        self.iter("").any(|(key, _)| view::is_workload(&key))
    }

    /// The Secrets that store it. Equal snapshots share their Secrets.
    pub(super) fn pack(&self, record: &str) -> Vec<Part> {
        let text = serde_json::json!(self).to_string();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        // Writing to memory does not fail.
        let written = std::io::Write::write_all(&mut encoder, text.as_bytes());
        let bytes = written.and_then(|()| encoder.finish()).unwrap_or_default();
        let digest = digest(text.as_bytes());
        let parts = bytes.chunks(PART_BYTES_MAX).enumerate();
        let named =
            parts.map(|(index, part)| (format!("{record}.{digest}.{index}"), part.to_vec()));
        named.collect()
    }

    /// Reads the joined bytes of its Secrets.
    pub(super) fn unpack(bytes: &[u8]) -> Option<Self> {
        let text = std::io::Read::take(GzDecoder::new(bytes), EXPANDED_BYTES_MAX);
        serde_json::from_reader(std::io::BufReader::new(text)).ok()
    }
}
