//! What a command starts from: the record, the current release and the stored objects. Tells what unfinished attempts
//! have left from what someone else has changed, and adopts the latter as a release. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind};
use skiff_engine::policy::anonymous;
use skiff_objects::Pod;
use skiff_records::release::{Action, Image, Outcome, Record, Release, Standing, Step};

use super::snapshot::{self, Snapshot, id};
use super::target::{Service, Target};
use super::view::{self, Template, is_workload};
use super::writers::Comparison;
use super::{Stored, find};
use crate::Refusal;
use crate::objects::guards::Guards;
use crate::objects::merge::LAST_APPLIED;
use crate::objects::variables::Variables;
use crate::objects::write::{Desired, copy};

/// How many good releases are kept, and how many failed attempts besides.
pub(super) const KEPT: usize = 10;

/// A project before a command changes it.
#[derive(Clone, Debug, Default)]
pub struct Basis {
    /// Its releases.
    pub record: Record,
    /// Its objects, in the order in which they are deleted.
    pub live: Vec<Stored>,
    /// The variables that it has in the cluster.
    pub variables: Variables,
    pub(super) namespace: String,
    /// The objects of the current release.
    pub(super) snapshot: Snapshot,
}

/// What [`Release::left`] has for a stored object, or for a missing one.
pub(super) fn mark(live: Option<&Value>) -> String {
    let manifest = live.map(|object| annotation(object, LAST_APPLIED));
    manifest.map_or_else(String::new, |text| snapshot::digest(text.as_bytes()))
}

impl Basis {
    /// For a command that has the lease, or writes nothing. `snapshot` is that of the current release.
    pub(super) fn new(
        namespace: &str,
        record: Record,
        snapshot: Snapshot,
        live: Vec<Stored>,
    ) -> Self {
        let namespace = namespace.to_owned();
        let mut basis = Self { record, live, namespace, snapshot, ..Self::default() };
        basis.record.interrupt();
        basis.settle();
        basis
    }

    /// Whether none of its services exists, as after `down`.
    #[must_use]
    pub fn is_down(&self) -> bool {
        let is_service = |(key, object): &Stored| is_workload(key) && !Pod::of(object).has_ended();
        !self.live.iter().any(is_service)
    }

    /// An object of the current release. Before the first one, that is what a failed attempt has left.
    #[must_use]
    pub fn object(&self, kind: Kind, name: &str) -> Option<&Value> {
        let key = Key::new(kind, &self.namespace, name);
        match self.record.current() {
            Some(_) => self.snapshot.objects.get(&id(&key)),
            None => find(&self.live, &key),
        }
    }

    /// The release whose images and settings the next one keeps: the current one, or else the last attempt that has
    /// left something.
    #[must_use]
    pub fn inherited(&self) -> Option<&Release> {
        let mut attempts = self.record.attempts();
        let first = || attempts.find(|release| !release.left.is_empty());
        self.record.current().or_else(first)
    }

    /// The number of a service's pods, if it exists.
    #[must_use]
    pub fn replicas(&self, service: &str) -> Option<i32> {
        let key = Key::new(Kind::Deployment, &self.namespace, service);
        view::replicas(find(&self.live, &key)?)
    }

    /// What protects the project today, or did so before `down`.
    #[must_use]
    pub fn guards(&self) -> Guards {
        let today = if self.is_down() && self.record.current().is_some() {
            self.snapshot.clone()
        } else {
            self.without_leftovers()
        };
        today.guards(&self.namespace)
    }

    /// A good release.
    pub(super) fn release(&self, number: u32) -> Result<&Release, Refusal> {
        let found = self.record.good().find(|release| release.number == number);
        found.ok_or(Refusal::NoSuchRelease(number))
    }

    /// The names of the claims that may have data.
    pub(super) fn claims(&self) -> Vec<String> {
        self.live
            .iter()
            .filter(|(key, claim)| {
                key.kind == Kind::PersistentVolumeClaim && !anonymous::is_empty(claim)
            })
            .map(|(key, _)| key.name.to_string())
            .collect()
    }

    /// The services with files of their own that a target gives another image.
    pub(super) fn reopened<'a>(&'a self, target: &'a Target) -> impl Iterator<Item = &'a Service> {
        let comparison = Comparison::new(self, target);
        target.services.iter().filter(|service| !service.is_scheduled()).filter(move |service| {
            let Some(Desired { key, .. }) = service.workload() else {
                return false;
            };
            let key = comparison.predecessor(&service.name).unwrap_or(key);
            let Some(former) = find(&self.live, key).or(self.object(key.kind, &key.name)) else {
                return false;
            };
            let template = service.template();
            let [new, former] = [template.image(), Template::of(former).image()];
            let is_reloaded = new.name == former.name && new.digest != former.digest;
            template.is_exclusive(&self.live) && (is_reloaded || new.is_other_than(&former))
        })
    }

    pub(super) fn standing(&self) -> Standing {
        if self.is_down() {
            Standing::Down
        } else if self.has_leftovers() || self.without_leftovers().objects != self.snapshot.objects
        {
            Standing::Changed
        } else {
            Standing::Current
        }
    }

    pub(super) fn has_leftovers(&self) -> bool {
        self.record.attempts().any(|release| !release.left.is_empty())
    }

    /// Whether an unfinished attempt has left this object changed.
    pub(super) fn is_left(&self, key: &Key) -> bool {
        let id = id(key);
        let mut attempts = self.record.attempts();
        attempts.any(|release| release.left.contains_key(&id))
    }

    pub(super) fn next_number(&self) -> u32 {
        let numbers = self.record.items.iter().map(|release| release.number);
        numbers.max().unwrap_or(0).saturating_add(1)
    }

    /// Removes from [`Release::left`] the objects that no longer carry that attempt's changes. Prunes old releases.
    pub(super) fn settle(&mut self) {
        let is_down = self.is_down();
        let mut seen = BTreeSet::new();
        let mut is_recent = true;
        for release in self.record.items.iter_mut().rev() {
            is_recent &= release.outcome != Outcome::Succeeded;
            release.left.retain(|id, written| {
                let Some(key) = snapshot::key(&self.namespace, id).filter(|_| is_recent) else {
                    return false;
                };
                let live = find(&self.live, &key);
                let copied = live.map(|object| copy(key.kind, object));
                // One that is missing may be one that the attempt had yet to create, as after `down`.
                (mark(live) == *written || live.is_none())
                    && copied.as_ref() != self.snapshot.objects.get(id)
                    && live.map_or(!is_down, |pod| Pod::of(pod).status().phase() != "Failed")
                    && seen.insert(id.clone())
            });
        }
        self.prune();
    }

    fn prune(&mut self) {
        let (mut good, mut failed) = (0, 0);
        // A rollback finds a restore point only through its release.
        let needed: Vec<_> =
            self.record.first_changes_of_data().map(|release| release.number).collect();
        self.record.items.reverse();
        self.record.items.retain(|release| {
            let count = if release.outcome == Outcome::Succeeded { &mut good } else { &mut failed };
            *count += 1;
            *count <= KEPT
                || release.has_daily_point
                || !release.left.is_empty()
                || needed.contains(&release.number)
        });
        self.record.items.reverse();
    }

    /// Makes a release of what someone else has changed since the last one. Returns whether there was any. Call it after
    /// [`Self::settle`]. `record` is the name of the record, and `base` has the time and the revision.
    pub(super) fn adopt(&mut self, record: &str, base: Release) -> bool {
        let found = self.without_leftovers();
        let current = self.record.current();
        let is_known = self.has_own_release() && found.objects == self.snapshot.objects;
        if self.is_down() || !found.has_workloads() || is_known {
            return false;
        }
        let mut release = Release {
            number: self.next_number(),
            action: Action::Adopted,
            namespace: self.namespace.clone(),
            outcome: Outcome::Succeeded,
            step: Step::Switch,
            images: self.images(),
            services: found.services(),
            content: found.pack(record).into_iter().map(|(name, _)| name).collect(),
            ..base
        };
        if let Some(current) = current {
            release.migrate.clone_from(&current.migrate);
            release.source.repository = current.source.repository.clone();
            if release.images == current.images {
                release.source = current.source.clone();
            }
        }
        self.snapshot = found;
        // What the attempts have left is not part of it, so they must stay the latest entries.
        let is_settled = |release: &Release| release.left.is_empty();
        let at = self.record.items.iter().take_while(|release| is_settled(release));
        self.record.items.insert(at.count(), release);
        true
    }

    /// Whether the current release was made in this namespace, and not in the original of a clone.
    fn has_own_release(&self) -> bool {
        let current = self.record.current();
        current.is_some_and(|release| release.namespace == self.namespace)
    }

    /// The stored objects, with the current release's in place of those that attempts have left.
    fn without_leftovers(&self) -> Snapshot {
        let mut found = self.snapshot.clone();
        // An attempt may have ended before it created an object, as after `down`. A pod ends by itself, and an unused
        // Secret is deleted after a while. A clone never has the pods of its original.
        let is_unfinished = self.has_leftovers();
        let may_lack = |key: Key| {
            if key.kind == Kind::Pod {
                self.has_own_release()
            } else {
                is_unfinished || snapshot::is_config(&key)
            }
        };
        found.objects.retain(|id, _| snapshot::key(&self.namespace, id).is_some_and(may_lack));
        let others = self.live.iter().filter(|(key, _)| !self.is_left(key));
        others.for_each(|stored| found.add(stored));
        found.drop_unused();
        found.inherit_guards(&self.snapshot.guards(&self.namespace));
        found
    }

    /// The current release's images, and those of the workloads that someone else has written.
    pub(super) fn images(&self) -> BTreeMap<String, Image> {
        let current = self.record.current();
        let mut images = current.map(|release| release.images.clone()).unwrap_or_default();
        for (key, object) in &self.live {
            if is_workload(key)
                && !self.is_left(key)
                && Pod::of(object).status().phase() != "Failed"
            {
                images.insert(key.name.to_string(), Template::of(object).image());
            }
        }
        images
    }
}
