//! A simulated restore, import or conversion: takes the real steps of a replacement, one at a time.

use std::collections::VecDeque;

use skiff_api::{Key, Kind};
use skiff_records::lease::Hold;
use skiff_records::points::CopyContents;

use super::cluster::{Cluster, PROJECT, image_of, lease_of};
use super::command::Task;
use super::data::{Backup, Disk, claim};
use super::invariants;
use crate::Error;
use crate::data::replace::{Goal, NewData, Pods, Replaced, Replacement, Step};
use crate::release::ledger::Ledger;
use crate::release::tests::NAMESPACE;

pub(super) struct Replacing {
    id: u32,
    replacement: Replacement,
    /// The backup that it restores.
    backup: Option<Backup>,
    /// The data that it has named, unless that is the claim's own.
    data: Option<Disk>,
    steps: VecDeque<Step>,
    copies: Vec<CopyContents>,
    /// The pods that it waits for.
    stopping: Replaced,
}

/// What a command has done in one turn.
pub(super) enum Turn {
    Wrote,
    Waits,
    Ended,
}

pub(super) fn new_data() -> NewData {
    NewData { claim: claim(), node: None, goal: Goal::Restore }
}

impl Replacing {
    pub(super) fn new(id: u32, task: Task, cluster: &Cluster) -> Option<Self> {
        let mut replacement = Replacement {
            claims: vec![new_data()],
            pods: Pods::Users,
            leases: vec![lease_of(id)],
            ..Replacement::default()
        };
        let mut backup = None;
        let mut data = None;
        if matches!(task, Task::Restore) {
            data = Some(backup.insert(cluster.backup.clone()?).data.clone());
            replacement.pods = Pods::Project(PROJECT.into());
        } else if matches!(task, Task::Import) {
            data = Some(Disk { migrations: vec![format!("import {id}")], orders: 0 });
        } else {
            let hold = Hold { claims: ["data".to_owned()].into(), ..Hold::default() };
            replacement.hold = Some((lease_of(id), hold));
        }
        let steps = replacement.steps().into();
        Some(Self {
            id,
            replacement,
            backup,
            data,
            steps,
            copies: Vec::new(),
            stopping: Replaced::default(),
        })
    }

    /// `began` is the cluster's revision when the user started the command.
    pub(super) fn step(&mut self, cluster: &mut Cluster, ledger: &Ledger, began: u64) -> Turn {
        let exists = |name: &String| cluster.get(&Key::new(Kind::Pod, NAMESPACE, name)).is_some();
        if self.stopping.pods.keys().any(exists) {
            return Turn::Waits;
        }
        let Some(step) = self.steps.pop_front() else {
            println!("command {} has replaced the data", self.id);
            if cluster.has_lease(self.id) {
                self.data.iter().for_each(|data| invariants::has_named_data(cluster, data));
            }
            return Turn::Ended;
        };
        if matches!(step, Step::Commit) && self.backup.is_some() {
            self.replacement.writes.extend(ledger.forget_leftovers());
        }
        match self.take(step, cluster, began) {
            Ok(()) => Turn::Wrote,
            Err(error) => {
                println!("command {} fails: {error}", self.id);
                Turn::Ended
            }
        }
    }

    fn take(&mut self, step: Step, cluster: &mut Cluster, began: u64) -> Result<(), Error> {
        println!("command {} takes {step:?}", self.id);
        match step {
            Step::Stage(_) => {
                // It reads the objects once it has the lease.
                self.replacement
                    .writes
                    .extend(self.backup.iter().flat_map(|backup| backup.writes(cluster)));
                self.copies.push(cluster.stage());
            }
            Step::Hold(lease, hold) => {
                self.stopping = cluster.hold(&lease, &hold)?;
                if !self.stopping.pods.is_empty() {
                    self.steps.push_front(Step::Hold(lease, hold));
                }
            }
            Step::Fill(index) => {
                let data = self.data.clone().unwrap_or_else(|| cluster.data());
                cluster.disks.insert(self.copies[index].data.clone(), data);
            }
            Step::Commit => {
                let before = cluster.data();
                self.stopping = cluster.commit(&self.replacement.commit(&self.copies))?;
                invariants::undoes_nothing_newer(cluster, began);
                assert!(
                    self.data.is_some() || cluster.data() == before,
                    "a conversion has lost writes"
                );
                if let Some(Backup { image, .. }) = &self.backup {
                    assert!(
                        cluster.list(Kind::Deployment).iter().all(|own| image_of(own) == *image)
                    );
                    cluster.history.exchanged_image = Some(image.clone());
                    cluster.history.has_restored = true;
                }
            }
        }
        Ok(())
    }
}
