//! What a command records: the project's releases, and its own entry among them. Pure.

use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_client::request::object_path;
use skiff_records::release::{self, Outcome, Record, Release, Source, Step};
use skiff_records::request::Request;

use super::basis::Basis;
use super::details::Details;
use super::machine::Action;
use super::snapshot::Snapshot;
use super::target::{Role, Target};
use super::view::service_of;

/// The most characters of a failure's message that are recorded.
const MESSAGE_MAX: usize = 1000;

/// What a command is about to do.
#[derive(Clone, Debug, Default)]
pub struct Intent {
    /// What kind of command it is.
    pub action: release::Action,
    /// Where it runs.
    pub source: Source,
}

/// The record of a command that has the lease.
pub(super) struct Ledger {
    /// The project's name.
    pub(super) project: String,
    /// The project without this command's entry.
    pub(super) basis: Basis,
    /// That entry. Until [`Self::begin`], it has no number.
    pub(super) release: Release,
}

impl Ledger {
    pub(super) fn key(&self, kind: Kind, name: &str) -> Key {
        Key::new(kind, &self.release.namespace, name)
    }

    /// The name of the record's ConfigMap.
    pub(super) fn record_name(&self) -> String {
        release::key(Kind::ConfigMap, &self.release.namespace, &self.project).name.to_string()
    }

    /// Records the intent.
    pub(super) fn begin(&mut self, intent: Intent) -> Action {
        self.release.number = self.basis.next_number();
        self.release.action = intent.action;
        self.release.source = intent.source;
        if let Some(inherited) = self.basis.inherited() {
            self.release.migrate.clone_from(&inherited.migrate);
        }
        self.save()
    }

    pub(super) fn save(&self) -> Action {
        let mut record = self.basis.record.clone();
        record.items.push(self.release.clone());
        Action::SaveRecord(record)
    }

    /// Records a step before it is taken. Taking a release back is no step of it.
    pub(super) fn reach(&mut self, step: Step) -> Option<Action> {
        if self.release.step == step || self.release.outcome != Outcome::Running {
            return None;
        }
        self.release.step = step;
        Some(self.save())
    }

    /// Records what a target may leave changed, before its first write.
    pub(super) fn announce(&mut self, target: &Target) -> Action {
        self.release.images.extend(target.images());
        self.release.left = target.marks(&self.basis.live);
        self.release.replicas_before = target.replicas_before(&self.basis.live);
        self.save()
    }

    /// Records the stored objects, which must have just been read, as a good release.
    pub(super) fn succeed(&mut self, target: &Target) -> Vec<Action> {
        let live = &self.basis.live;
        // The services that the target does not name, such as those of another profile, keep their images.
        let mut images = self.basis.images();
        images.retain(|name, _| {
            live.iter().any(|(_, object)| service_of(object).as_ref() == Some(name))
        });
        images.append(&mut self.release.images);
        let one_time: Vec<_> = target
            .services
            .iter()
            .filter(|service| service.role != Role::Lasting)
            .filter_map(|service| Some(&service.workload()?.key))
            .collect();
        let lasting: Vec<_> =
            live.iter().filter(|(key, _)| !one_time.contains(&key)).cloned().collect();
        let mut snapshot = Snapshot::of(&lasting);
        snapshot.inherit_guards(&self.basis.snapshot.guards(&self.release.namespace));
        let parts = snapshot.pack(&self.record_name());
        self.release.content = parts.iter().map(|(name, _)| name.clone()).collect();
        self.release.images = images;
        self.release.services = snapshot.services();
        self.release.outcome = Outcome::Succeeded;
        self.release.step = self.release.step.max(Step::Switch);
        self.basis.snapshot = snapshot;
        let record = self.settled();
        vec![
            Action::SaveSnapshot(parts),
            Action::SaveRecord(record.clone()),
            // The next release tries again.
            Action::CollectSnapshots(record).ignoring_failure(),
        ]
    }

    pub(super) fn note_failure(&mut self, message: &str) {
        self.release.outcome = Outcome::Failed;
        self.release.message = message.chars().take(MESSAGE_MAX).collect();
    }

    /// The record with this command's outcome, and with what is really left according to the basis's objects.
    pub(super) fn settled(&self) -> Record {
        let mut after = self.basis.clone();
        after.record.items.push(self.release.clone());
        after.settle();
        after.record
    }

    /// The write with which a restore of the project's objects ends what unfinished attempts have left. A restored object
    /// may equal one that an attempt has written, and would otherwise be taken back without the others.
    pub(super) fn forget_leftovers(&self) -> Option<Request> {
        if self.basis.record.items.is_empty() {
            return None;
        }
        let mut record = self.basis.record.clone();
        record.items.iter_mut().for_each(|release| release.left.clear());
        Details::take(&mut record);
        let path = object_path(&self.key(Kind::ConfigMap, &self.record_name()), None);
        Some(Request::new("PATCH", path, &json!({"data": record.to_data()})))
    }

    /// Records a failure, if the command has begun and has no outcome yet.
    pub(super) fn abandon(&mut self, message: &str) -> Option<Action> {
        if self.release.number == 0 || self.release.outcome != Outcome::Running {
            return None;
        }
        self.note_failure(message);
        // After a write, the basis's objects are too old to tell what is left.
        let has_written = !self.release.left.is_empty();
        Some(if has_written { self.save() } else { Action::SaveRecord(self.settled()) })
    }
}
