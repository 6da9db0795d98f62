//! Builds pods from a workload's template and runs admission on them.
//!
//! Generated names are derived from the workload and its existing pods. Two passes over the same state, on any server,
//! therefore propose the same pods and cannot create duplicates.

use serde_json::Value;
use skiff_api::fault::Refusal;
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::replicas::UNTIL_SUCCESS;
use skiff_api::{Key, Kind, Millis, Model, Object, json};
use skiff_objects::{AnyObject as _, Pod};

use super::{ExclusiveData, Workload, reload};
use crate::kinds::{self, limits};
use crate::policy::quota::Quotas;
use crate::policy::refused::Refused;
use crate::policy::{
    node_admission, pod_security, priority, release, runtime_class, service_account,
};
use crate::state::stamp::digest;
use crate::{Draft, Stamper, State, Write};

/// The maximum length of a name prefix, so that the name with its five-letter suffix is a valid host name.
const PREFIX_MAX: usize = 58;

/// The name generator for a workload's next pods, seeded from the workload and its existing pods.
pub(super) fn names(owner: &Object, seen: &[&Object]) -> Stamper {
    let revision = owner.revision().0.to_le_bytes();
    let uids = seen.iter().map(|pod| pod.meta().uid.as_str().as_bytes());
    let seed = [owner.meta().uid.as_str().as_bytes(), &revision].into_iter().chain(uids);
    Stamper::new(owner.meta().created, digest(seed))
}

impl Workload<'_> {
    /// A pod from the current template. Its name is the workload's name, `infix` and five generated letters.
    pub(crate) fn next_pod(&mut self, infix: &str) -> Draft {
        let prefix = self.name_prefix(infix);
        let name = self.unused_name(&prefix);
        let pod = self.pod(self.spec.template(), &name);
        pod.with_meta("generateName", prefix.into())
    }

    fn name_prefix(&self, infix: &str) -> String {
        let base = format!("{}-", self.owner.key().name);
        let base = base.get(..PREFIX_MAX - infix.len()).unwrap_or(&base);
        format!("{base}{infix}")
    }

    fn unused_name(&mut self, prefix: &str) -> String {
        loop {
            let name = format!("{prefix}{}", self.names.suffix());
            let key = Key::new(Kind::Pod, &self.owner.key().namespace, &name);
            if self.state.get(&key).is_none() && self.used_names.insert(key.name) {
                return name;
            }
        }
    }

    /// A pod with the given template and name, owned by the workload.
    pub(crate) fn pod(&mut self, template: &Pod, name: &str) -> Draft {
        let mut pod = Draft::new(Kind::Pod, &self.owner.key().namespace, name, self.stamper)
            .owned_by(self.owner)
            .with_template(template);
        reload::use_copies(&mut pod.value);
        if let Some(check) = release::first_answer(self.state, self.owner) {
            pod.annotate(FIRST_ANSWER, Some(&check));
        }
        if template.metadata().annotations().has(release::DEFAULT_HOSTNAME)
            && self.spec.replicas() > 1
        {
            pod.edit::<Pod>().spec_mut().remove_hostname();
        }
        pod
    }

    /// Whether it is a ReplicaSet with [`UNTIL_SUCCESS`].
    pub(crate) fn runs_until_success(&self) -> bool {
        self.owner.kind() == Kind::ReplicaSet
            && json::annotation(self.spec.template(), UNTIL_SUCCESS) == "true"
    }

    /// Admits and creates a pod or a claim. `None` means that nothing more can be created in this pass.
    pub(crate) fn create(&mut self, draft: Draft) -> Option<Object> {
        if !self.has_capacity(self.created.len()) {
            return None;
        }
        let admitted = self.admit(draft);
        self.add(admitted)
    }

    /// Creates another pod like one that this pass has created from [`Self::next_pod`], which spares building and
    /// admitting it again. The model must have no node, because that node may not have room for both.
    pub(crate) fn create_like(&mut self, model: &Model) -> Option<Object> {
        if !self.has_capacity(self.created.len()) {
            return None;
        }
        let prefix = self.name_prefix("");
        let pod = model.copy(&self.unused_name(&prefix), self.stamper.uid())?;
        let admitted = self.reserve_quota(pod, &prefix);
        self.add(admitted)
    }

    fn add(&mut self, admitted: Result<Object, Refused>) -> Option<Object> {
        let object = admitted.map_err(|why| self.refusal.get_or_insert(why)).ok()?;
        self.result.writes.push(Write::create(object.clone()));
        if object.kind() == Kind::Pod {
            self.created.push(object.clone());
        }
        Some(object)
    }

    /// Records why a pod cannot be created, for the `ReplicaFailure` condition.
    pub(crate) fn refuse(&mut self, why: String) {
        self.refusal.get_or_insert(Refused::other(why));
    }

    fn admit(&mut self, mut draft: Draft) -> Result<Object, Refused> {
        let state = self.state;
        let namespace = &self.owner.key().namespace;
        // Use `generateName` instead of the pod's name in error messages. They are then the same for every pod, so the
        // `ReplicaFailure` condition is written only once.
        let generated = draft.value.metadata().generate_name_opt();
        let name = generated.unwrap_or(json::name(&draft.value)).to_owned();
        if draft.value.kind() == "Pod" {
            let pod = Pod::of_mut(&mut draft.value);
            admit_pod(state, namespace, &name, pod)?;
            self.denial.cloned().map_or(Ok(()), Err)?;
            if node_admission::fail_if_unfit(state, &self.created, pod) {
                // This pass counts the pod as active.
                self.result.requeue(self.stamper.at());
            }
            ExclusiveData::annotate(state, namespace, &mut draft);
        } else {
            limits::admit_claim(state, namespace, draft.get())
                .map_err(|why| why.about(Kind::PersistentVolumeClaim, &name))?;
        }
        let object = draft.object();
        if object.kind() == Kind::Pod && !self.selector.matches(&object.meta().labels) {
            let why = "`selector` does not match the pod's labels";
            return Err(Refused::other(why.into()).about(Kind::Pod, &name));
        }
        self.reserve_quota(object, &name)
    }

    /// `name` is for messages.
    fn reserve_quota(&mut self, object: Object, name: &str) -> Result<Object, Refused> {
        let state = self.state;
        let namespace = &self.owner.key().namespace;
        let quotas = self.quotas.get_or_insert_with(|| Quotas::read(state, namespace));
        quotas.reserve(None, &object).map_err(|why| why.about(object.kind(), name))?;
        Ok(object)
    }
}

/// The pod that built-in admission would store for a pod template. Its name is `next`. Neither a quota's room nor
/// webhooks are checked, and a StatefulSet's claims are not among its volumes.
///
/// # Errors
/// Why a controller could not create the pod.
pub fn next_pod(state: &State, namespace: &str, template: &Pod) -> Result<Value, Refused> {
    const NAME: &str = "next";
    let draft = Draft::new(Kind::Pod, namespace, NAME, &mut Stamper::new(Millis(0), 0));
    let mut pod = draft.with_template(template).value;
    reload::use_copies(&mut pod);
    admit_pod(state, namespace, NAME, Pod::of_mut(&mut pod))?;
    Quotas::require_resources(state, namespace, Pod::of(&pod))
        .map_err(|why| why.about(Kind::Pod, NAME))?;
    Ok(pod)
}

/// Checks a pod from a template against the built-in policies, and applies their defaults. `name` is for messages.
fn admit_pod(state: &State, namespace: &str, name: &str, pod: &mut Pod) -> Result<(), Refused> {
    let check = |code, why: Option<String>| match why {
        Some(message) => Err(Refused { code, message }.about(Kind::Pod, name)),
        None => Ok(()),
    };
    limits::admit_template(state, namespace, name, pod)?;
    check(Refusal::ServiceAccount, service_account::refusal(state, namespace, pod))?;
    check(Refusal::Other, missing_node(state, pod))?;
    check(Refusal::PriorityClass, priority::refusal(state, pod))?;
    check(Refusal::RuntimeClass, runtime_class::refusal(state, pod))?;
    check(Refusal::PodSecurity, pod_security::refusal(state, namespace, pod))?;
    kinds::complete_pod(state, namespace, pod);
    Ok(())
}

/// Rejects a pod whose `nodeName` names a node that does not exist. Such a pod would be garbage-collected and recreated
/// endlessly.
fn missing_node(state: &State, pod: &Pod) -> Option<String> {
    let node = Key::cluster(Kind::Node, pod.spec().node_name());
    (!node.name.is_empty() && state.get(&node).is_none())
        .then(|| format!("node {} does not exist", node.name))
}

#[cfg(test)]
mod tests;
