//! Rules about claims and persistent volumes. No advice here deletes data.

use std::time::Duration;

use serde_json::Value;
use skiff_api::fault::Fault;
use skiff_api::finding::Cause;
use skiff_api::json;
use skiff_api::{Key, Kind, Object, quantity, volume};
use skiff_engine::policy::backup::points;
use skiff_engine::policy::volume::{bound_claim, claims_of};
use skiff_objects::{
    AnyObject as _, Parse as _, PersistentVolume, PersistentVolumeClaim, PersistentVolumeStatus,
    Pod, TextList, may_contain,
};

use super::{Classifier, holds};
use crate::edit::Edit;
use crate::problem::{Problem, Repair};
use crate::text::{command, listed};

/// How long another provisioner may take to create a volume.
const PROVISIONING_MAX: Duration = Duration::from_secs(30);

/// The fix that doubles a claim's size.
pub(super) fn enlargement(claim: &Object) -> Edit {
    let doubled = volume::request(&claim.to_value()).saturating_mul(2);
    Edit::of(claim).set("/spec/resources/requests/storage", quantity::format_bytes(doubled))
}

fn terms(bytes: i64, modes: &TextList, class: &str) -> String {
    format!("{}, {}, class {class:?}", quantity::format_bytes(bytes), listed(modes.iter()))
}

impl<'a> Classifier<'a> {
    pub(super) fn users_of(&self, claim: &Key) -> Vec<&'a Object> {
        let mut pods = self.list(Kind::Pod, &claim.namespace);
        pods.retain(|pod| claims_of(pod).contains(claim));
        pods
    }

    pub(super) fn claim(&self, claim: &Object) -> Vec<Problem> {
        let key = claim.key();
        let value = claim.parse::<PersistentVolumeClaim>();
        let mut found = self.findings_about(&key.into());
        for full in found.iter_mut().filter(|problem| problem.cause == Cause::VolumeFilling) {
            full.cause = Cause::VolumeFull;
            full.field = Some("spec.resources.requests.storage".into());
            full.candidates.extend(enlargement(claim).testable());
        }
        let report = holds(&value, "NeedsAttention", "True");
        let reason = report.map_or("", |condition| condition.reason());
        let message = report.map_or("", |condition| condition.message());
        match (value.status().phase(), reason) {
            ("Bound", "NodeNotReady" | "NodeGone" | "DataMissing" | "DataSuperseded")
            | ("Lost", _) => {
                let summary = format!("The data of claim {} is not available.", key.name);
                let restore = points::advice(self.state, key);
                let advice = match reason {
                    "DataSuperseded" => format!("When all nodes are up, {restore}."),
                    _ => {
                        format!("Bring its node or volume back. If it is lost for good, {restore}.")
                    }
                };
                found.insert(
                    0,
                    Problem::new(Cause::VolumeUnavailable, key, "", summary)
                        .seen(message)
                        .fix(advice),
                );
            }
            ("Bound", _) => match self.unusable_data(key) {
                Some(problem) => found.insert(0, problem),
                None => self
                    .checked(format!("It is bound to {}. {message}", value.spec().volume_name())),
            },
            (_, "") => found.extend(self.waiting_claim(claim)),
            _ => {
                let is_early =
                    reason == "ExternalProvisioning" && self.age(claim) < PROVISIONING_MAX;
                found.push(self.unbound(claim, &value).seen(message).info_if(is_early));
            }
        }
        found
    }

    /// The missing or damaged data that a node has met while it was starting a pod of the claim.
    fn unusable_data(&self, key: &Key) -> Option<Problem> {
        // A survey reports the pod.
        let users = (self.purpose == super::Purpose::Question).then(|| self.users_of(key))?;
        let is_waiting = |pod: &&Object| pod.pod().is_some_and(|view| !view.ready);
        users.into_iter().filter(is_waiting).find_map(|pod| {
            let latest = self.events(pod).into_iter().next()?;
            let Fault::DataUnusable { volume: name } = Fault::of(&latest)? else {
                return None;
            };
            let pod = pod.parse::<Pod>();
            let volumes = pod.spec().volumes();
            let failed = volumes.iter().find(|volume| volume.name() == name)?;
            (volume::claim_name(&pod, failed)? == *key.name).then(|| {
                let problem = self.unusable_claim(key, pod.spec().node_name());
                problem.seen(latest.message())
            })
        })
    }

    pub(super) fn unusable_claim(&self, key: &Key, node: &str) -> Problem {
        let summary =
            format!("The data of claim {} is missing or damaged on node {node}.", key.name);
        let restore = points::advice(self.state, key);
        let advice = format!("If it cannot be repaired, stop the claim's pods and {restore}.");
        Problem::new(Cause::VolumeUnavailable, key, "", summary).fix(advice)
    }

    /// A claim that is bound when its first pod is scheduled.
    fn waiting_claim(&self, claim: &Object) -> Vec<Problem> {
        let key = claim.key();
        if self.came_through(Kind::Pod) {
            return Vec::new();
        }
        // A survey reaches the pods through their workloads.
        let users = (self.purpose == super::Purpose::Question).then(|| self.users_of(key));
        let found = self.sample(users.into_iter().flatten());
        if !found.is_empty() {
            return found;
        }
        let mounts_it = |workload: &Object| {
            if !may_contain(workload, &key.name) {
                return false;
            }
            let value = workload.to_value();
            let mut volumes =
                value.pod(workload.kind()).into_iter().flat_map(|pod| pod.spec().volumes());
            volumes.any(|volume| volume.persistent_volume_claim().claim_name() == &*key.name)
        };
        if let Some(user) =
            self.templates(&key.namespace).iter().find(|template| mounts_it(&template.workload))
        {
            self.checked(format!("It will be bound when {} starts a pod.", user.title()));
            return Vec::new();
        }
        let problem = Problem::new(
            Cause::WaitingForPod,
            key,
            "",
            "The claim is bound when a pod that uses it is scheduled.",
        );
        vec![problem.info().fix("Start a pod that mounts it.")]
    }

    /// Why no volume fits a claim.
    pub(super) fn unbound(&self, claim: &Object, value: &PersistentVolumeClaim) -> Problem {
        let key = claim.key();
        let class = value.spec().storage_class_name();
        let wanted = value.spec().volume_name();
        let mut related: Vec<_> = self
            .state
            .list(Kind::PersistentVolume, None)
            .map(|volume| (volume, volume.parse::<PersistentVolume>()))
            .collect();
        let is_own = |volume: &Value| volume::claim_ref(volume).as_ref() == Some(key);
        related.retain(|(_, volume)| match wanted {
            _ if !json::annotation(volume, volume::COPY_OF).is_empty() => false,
            "" => volume.spec().storage_class_name() == class,
            name => json::name(volume) == name,
        });
        related.sort_by_key(|(_, volume)| (!is_own(volume), volume::claim_ref(volume).is_some()));
        let visible = related.first().filter(|(object, _)| self.viewer.may_get(object.key()));
        if let Some((object, found)) =
            visible.filter(|(_, volume)| volume.status().phase() == "Released")
        {
            return released(object, found, is_own(found).then(|| rebinding(object)).flatten());
        }
        let lacks_class =
            !class.is_empty() && self.state.get(&Key::cluster(Kind::StorageClass, class)).is_none();
        if related.is_empty() && wanted.is_empty() && lacks_class {
            return self.missing_class(key, class);
        }
        let (field, why) = visible.map_or(("", String::new()), |(_, found)| mismatch(value, found));
        let problem = Problem::new(
            Cause::ClaimUnbound,
            key,
            field,
            format!("The claim {} has no volume{why}.", key.name),
        );
        problem
            .seen(format!("It asks for {}.", terms(volume::request(value), value.spec().access_modes(), class)))
            .seen_all(visible.map(|(_, found)| offer(found)).or_else(|| self.free_volumes()))
            .fix("Have an administrator provide or release a volume that fits, or use a claim of the class local.")
    }

    fn free_volumes(&self) -> Option<String> {
        let free = self
            .list(Kind::PersistentVolume, "")
            .into_iter()
            .find(|volume| volume.parse_status::<PersistentVolumeStatus>().phase() == "Available");
        Some(offer(&free?.parse()))
    }

    fn missing_class(&self, key: &Key, class: &str) -> Problem {
        let classes = Some(self.names(Kind::StorageClass, "")).filter(|all| !all.is_empty());
        let summary = format!("The storage class {class:?} does not exist, and no volume has it.");
        Problem::new(Cause::StorageClassMissing, key, "spec.storageClassName", summary)
            .seen_all(classes.map(|all| format!("The classes are: {}.", listed(all))))
            .seen_all(self.free_volumes())
            .fix("Create a StorageClass or a volume with that class, or use a claim with an existing one.")
    }

    pub(super) fn volume(&self, object: &Object) -> Vec<Problem> {
        let value = object.parse::<PersistentVolume>();
        if let Some(claim) = bound_claim(self.state, &value) {
            self.checked(format!("It is bound to claim {}.", claim.key().name));
            return self.follow(claim);
        }
        let phase = value.status().phase();
        if phase == "Released" && json::annotation(&value, volume::COPY_OF).is_empty() {
            let successor = volume::claim_ref(&value).and_then(|key| self.get(&key));
            let is_awaited =
                successor.is_some_and(|claim| !skiff_engine::policy::volume::is_bound(claim));
            return vec![released(object, &value, rebinding(object)).info_if(!is_awaited)];
        }
        self.checked(format!("No claim uses it. Its phase is {phase}."));
        self.conditions(object, &value).into_iter().collect()
    }
}

fn offer(found: &PersistentVolume) -> String {
    let spec = found.spec();
    let terms = terms(volume::capacity(found), spec.access_modes(), spec.storage_class_name());
    let place = volume::node(found).map(|node| format!(", on node {node}")).unwrap_or_default();
    format!("Volume {} has {terms}{place}.", json::name(found))
}

/// The claim's field that keeps it from a volume, and the end of a sentence that says so.
fn mismatch(claim: &PersistentVolumeClaim, found: &PersistentVolume) -> (&'static str, String) {
    let has_mode = |mode: &str| found.spec().access_modes().contains(mode);
    let (field, why) = if volume::claim_ref(found)
        .is_some_and(|key| key != json::key(Kind::PersistentVolumeClaim, claim))
    {
        ("", "belongs to another claim")
    } else if volume::capacity(found) < volume::request(claim) {
        ("spec.resources.requests.storage", "is smaller than its request")
    } else if !claim.spec().access_modes().iter().all(has_mode) {
        ("spec.accessModes", "lacks its access mode")
    } else if claim.spec().storage_class_name() != found.spec().storage_class_name() {
        ("spec.storageClassName", "has another storage class")
    } else if claim.spec().has_selector() {
        ("spec.selector", "does not match its selector")
    } else {
        ("", "cannot be used on its pod's node")
    };
    (field, format!(": volume {} {why}", json::name(found)))
}

/// Removes only the UID, so that the volume stays reserved for a claim of the former name.
fn rebinding(object: &Object) -> Option<Repair> {
    Edit::of(object).set("/spec/claimRef/uid", ()).testable()
}

fn released(object: &Object, value: &PersistentVolume, rebinding: Option<Repair>) -> Problem {
    let key = object.key();
    let former = value.spec().claim_ref().name();
    let summary = format!(
        "Volume {} keeps the data of the deleted claim {former}, and its claimRef lets no new claim bind it.",
        key.name
    );
    let reference = if rebinding.is_some() { r#"{"uid":null}"# } else { "null" };
    let advice = format!(
        r#"To use it with its data: {} --type merge -p '{{"spec":{{"claimRef":{reference}}}}}'"#,
        command("patch", key)
    );
    Problem::new(Cause::VolumeReleased, key, "spec.claimRef", summary).fix(advice).or_try(rebinding)
}
