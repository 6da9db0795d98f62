//! Rules about what a pod takes from other objects: ConfigMaps, Secrets, claims and defaults.

use skiff_api::fault::Fault;
use skiff_api::finding::Cause;
use skiff_api::json::at;
use skiff_api::{Key, Kind, volume};
use skiff_engine::object::references::missing_config;
use skiff_objects::{LimitRange, LimitRangeItem, Parse as _, Secret, Volume};

use super::Pod;
use crate::environment::each;
use crate::problem::{Problem, edit};
use crate::text::{intended, listed, only};

impl Pod<'_> {
    pub(super) fn waits_for_config(&self) -> bool {
        let status = self.value.status();
        let mut containers = status
            .init_container_statuses()
            .iter()
            .chain(status.container_statuses())
            .chain(status.ephemeral_container_statuses());
        status.phase() == "Pending"
            || containers
                .any(|status| status.state().waiting().reason() == "CreateContainerConfigError")
    }

    /// A required ConfigMap, Secret or key that does not exist.
    pub(in crate::rules) fn missing_config(&self) -> Option<Problem> {
        // A user who may not read Secrets learns only what the node has reported.
        let is_known = |key: &Key| {
            let reported = Fault::ConfigMissing { name: key.name.to_string() };
            self.rules.viewer.may_get(key) || self.faults().any(|(fault, _)| fault == reported)
        };
        let missing = missing_config(self.rules.state, &self.value)
            .into_iter()
            .find(|config| is_known(&config.object))?;
        Some(self.missing_entry(&missing.object, missing.key.as_deref(), &missing.pointer))
    }

    /// A reference to a ConfigMap or Secret that does not exist, or that lacks the key `entry`.
    pub(in crate::rules) fn missing_entry(
        &self,
        object: &Key,
        entry: Option<&str>,
        pointer: &str,
    ) -> Problem {
        let Some(entry) = entry else {
            let (cause, other) = match object.kind {
                Kind::Secret => (Cause::SecretMissing, Kind::ConfigMap),
                _ => (Cause::ConfigMapMissing, Kind::Secret),
            };
            let twin = self.rules.get(&self.key_of(other, &object.name));
            let hint = twin.map(|_| format!("The object of that name is a {}.", other.info().name));
            return self.dangling(cause, object, pointer).seen_all(hint);
        };
        let content = self.rules.get(object).map(skiff_api::Object::parse::<Secret>);
        let keys: Vec<_> =
            content.iter().flat_map(|secret| secret.data().entries()).map(|(key, _)| key).collect();
        let summary = format!("{} {} has no key {entry}.", object.kind.info().name, object.name);
        self.at(Cause::KeyMissing, pointer, summary)
            .seen_all(content.is_some().then(|| format!("Its keys: {}.", listed(&keys))))
            .perhaps(intended(entry, keys).map(|key| format!("The key {key} is meant.")))
            .involving(object)
            .below(object)
            .fix(edit("Correct the reference, or add the key", object))
    }

    /// A reference to an object that does not exist.
    pub(in crate::rules) fn dangling(&self, cause: Cause, object: &Key, pointer: &str) -> Problem {
        let rules = self.rules;
        let title = format!("{} {}", object.kind.info().name, object.name);
        let problem = self
            .at(cause, pointer, format!("{title} does not exist."))
            .involving(object)
            .below(object);
        if let Some(change) = rules.deletion_of(object) {
            return problem.fix(format!("Bring it back: {}", rules.way_back(&change)));
        }
        problem
            .perhaps(rules.namesakes(object))
            .fix(self.advise(&format!("Create the {title}, or correct the name")))
    }

    pub(in crate::rules) fn missing_claim(&self) -> Option<Problem> {
        each(&self.value, "/spec/volumes").find_map(|pointer| {
            let spec =
                Some(at(&self.value, &pointer)).filter(|spec| !Volume::of(spec).has_ephemeral())?;
            let key =
                self.key_of(Kind::PersistentVolumeClaim, &volume::claim_name(&self.value, spec)?);
            let pointer = pointer + "/persistentVolumeClaim/claimName";
            match self.rules.get(&key) {
                Some(claim) => {
                    claim.meta().deletion.is_some().then(|| self.deleted_claim(&key, &pointer))
                }
                None => self
                    .rules
                    .is_missing(&key)
                    .then(|| self.dangling(Cause::ClaimMissing, &key, &pointer)),
            }
        })
    }

    fn deleted_claim(&self, claim: &Key, pointer: &str) -> Problem {
        let summary = format!(
            "The claim {} is being deleted, and is gone when its last pod stops.",
            claim.name
        );
        let advice = "Back its data up with `skiff volume backup`, and stop its pods. Then `skiff undo` brings it back.";
        let problem = self.at(Cause::ClaimMissing, pointer, summary);
        problem.involving(claim).below(claim).fix(advice)
    }

    /// Says where a container's request or limit comes from, if the user has not written it.
    pub(in crate::rules) fn defaulted(&self, pointer: &str) -> Option<String> {
        let amount = at(&self.value, pointer).as_str()?;
        let (list, resource) = pointer.rsplit_once('/')?;
        if self.source.kind() != Kind::Pod && !self.written(pointer).is_null() {
            return None;
        }
        let is_request = list.ends_with("/requests");
        if is_request
            && self.source.kind() != Kind::Pod
            && *self.written(&pointer.replace("/requests/", "/limits/")) == amount
        {
            return Some(format!(
                "The container has no {resource} request, so its limit of {amount} counts as one."
            ));
        }
        let field = if is_request { "defaultRequest" } else { "default" };
        let sets_it = |limit: &LimitRangeItem| limit[field][resource] == amount;
        let ranges = self.rules.list(Kind::LimitRange, &self.object.key().namespace).into_iter();
        let range = only(
            ranges.filter(|range| range.parse::<LimitRange>().spec().limits().iter().any(sets_it)),
        )?;
        Some(format!("That {amount} is the {field} of LimitRange {}.", range.key().name))
    }
}
