//! A simulated command: the executor of the real machines, which can be stopped between any two actions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rand::Rng as _;
use rand::rngs::StdRng;
use skiff_api::{Kind, Millis};
use skiff_engine::object::patch::Dialect;
use skiff_node_contract::answer::Grade;
use skiff_objects::{AnyObject as _, Pod};
use skiff_records::points::CopyContents;
use skiff_records::release::Release;

use super::cluster::{Behaviour, Cluster, PROJECT, image_of, lease_of};
use super::invariants::{self, Promise};
use super::replacing::{Replacing, Turn, new_data};
use crate::Error;
use crate::data::DataFailure;
use crate::data::replace::{Pods, Replacement};
use crate::release::ledger::Ledger;
use crate::release::machine::{Action, Facts, Machine as _, Next};
use crate::release::observe::Observed;
use crate::release::opening::{Opening, Purpose};
use crate::release::releasing::{Data, Releasing};
use crate::release::returning::Returning;
use crate::release::tests::NAMESPACE;
use crate::release::{
    Basis, Decision, Failure, Goal, Intent, Options, Return, RollbackOptions, back_with_data,
};

const TIMEOUT: Duration = Duration::from_secs(25);
/// How long a command waits for another. It outlasts a slow migration.
const WAIT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub(super) enum Task {
    Deploy {
        version: u32,
        behaviour: Behaviour,
    },
    Rollback,
    RollbackWithData,
    /// Of the last command, as with a shared kubeconfig.
    Undo,
    /// Of the last backup, with its code.
    Restore,
    /// Of other data, without code.
    Import,
    /// Copies the claim's own data, under a hold.
    Convert,
}

enum Work {
    Deploy(Box<Releasing>),
    Return(Box<Returning>),
    Replace(Box<Replacing>),
}

enum Stage {
    AwaitLease,
    Open(Opening),
    Work,
    Close,
}

pub(super) struct Command {
    id: u32,
    work: Work,
    promise: Promise,
    stage: Stage,
    ledger: Ledger,
    facts: Facts,
    actions: VecDeque<Action>,
    last: Result<(), Error>,
    /// The cluster's revision when the user started it.
    began: u64,
    purpose: Purpose,
    /// The copy that a rollback has staged.
    staged: Option<CopyContents>,
    stalled_until: Millis,
}

const fn is_write(action: &Action) -> bool {
    matches!(action, Action::SaveRecord(_) | Action::SaveSnapshot(_) | Action::CollectSnapshots(_))
        || matches!(action, Action::TakePoint { .. } | Action::StagePoint(_))
        || changes_services(action)
}

const fn changes_services(action: &Action) -> bool {
    matches!(action, Action::Write(_) | Action::Patch(..) | Action::Delete { .. })
        || matches!(action, Action::DeletePod(_) | Action::Exchange { .. })
}

/// What the command line plans without the lease. `None` if it refuses, or has nothing to do.
fn plan_return(task: Task, cluster: &Cluster) -> Option<(Decision, Promise)> {
    let mut basis = cluster.basis();
    basis.adopt("releases.app", Release::default());
    let mut choice = None;
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other tasks do not return")]
    let goal = match task {
        Task::Undo => Goal::Before(basis.record.items.last()?.number),
        Task::RollbackWithData => {
            choice = back_with_data::choose(
                &basis.record,
                &cluster.points.items,
                back_with_data::DataGoal::default(),
            )
            .ok();
            Goal::Number(choice?.to)
        }
        _ => Goal::Previous,
    };
    let mut decision = Decision::new(&basis, goal).ok()?;
    decision.data = choice;
    let image = match decision.to {
        Return::To(number) => Some(basis.release(number).unwrap().images["web"].name.clone()),
        Return::Removal => None,
        Return::Nothing => return None,
    };
    let data = choice.map(|choice| cluster.saved[&choice.point.number].clone());
    Some((decision, Promise { image, data }))
}

impl Command {
    pub(super) fn plan(id: u32, task: Task, cluster: &Cluster) -> Option<Self> {
        let mut purpose = Purpose::Return;
        let (work, promise) = if let Task::Deploy { version, behaviour } = task {
            let image = format!("app:{version}-{behaviour:?}");
            purpose = Purpose::Release(Intent::default());
            let options =
                Options { checks_answers: true, takes_point: true, ..Options::returning(TIMEOUT) };
            let releasing = Releasing::new(Arc::new(cluster.target(&image)), options, Data::Keep);
            (Work::Deploy(Box::new(releasing)), Promise { image: Some(image), data: None })
        } else if matches!(task, Task::Restore | Task::Import | Task::Convert) {
            purpose = Purpose::Data { seen: cluster.record().last_effective() };
            (
                Work::Replace(Box::new(Replacing::new(id, task, cluster)?)),
                Promise { image: None, data: None },
            )
        } else {
            let (decision, promise) = plan_return(task, cluster)?;
            (
                Work::Return(Box::new(Returning::new(decision, RollbackOptions::new(TIMEOUT)))),
                promise,
            )
        };
        println!("command {id} begins: {task:?}, {promise:?}");
        Some(Self {
            id,
            work,
            promise,
            stage: Stage::AwaitLease,
            ledger: Ledger {
                project: PROJECT.into(),
                basis: Basis::default(),
                release: Release::default(),
            },
            facts: Facts::default(),
            actions: VecDeque::new(),
            last: Ok(()),
            began: cluster.state.revision().0,
            purpose,
            staged: None,
            stalled_until: cluster.now,
        })
    }

    fn has_lease(&self, cluster: &Cluster) -> bool {
        cluster.has_lease(self.id)
    }

    /// Works for one second. Returns whether it is still alive.
    pub(super) fn run(&mut self, cluster: &mut Cluster, random: &mut StdRng) -> bool {
        if cluster.now < self.stalled_until {
            return true;
        }
        if matches!(self.stage, Stage::AwaitLease) && !self.take_lease(cluster) {
            return true;
        }
        if self.has_lease(cluster) {
            cluster.renew_lease(self.id);
        }
        loop {
            let has_written =
                if let (Stage::Work, Work::Replace(replacing)) = (&self.stage, &mut self.work) {
                    match replacing.step(cluster, &self.ledger, self.began) {
                        Turn::Wrote => true,
                        Turn::Waits => return true,
                        Turn::Ended => {
                            self.stage = Stage::Close;
                            continue;
                        }
                    }
                } else if let Some(action) = self.actions.pop_front() {
                    let is_write = is_write(&action);
                    if !self.attempt(action, cluster) {
                        return true;
                    }
                    is_write
                } else if self.decide(cluster) {
                    continue;
                } else {
                    return false;
                };
            // A replacement has few writes, so each is interrupted more often.
            let odds = if matches!(self.work, Work::Replace(_)) { 14 } else { 60 };
            match random.random_range(0..odds) {
                0 if has_written => {
                    println!("command {} is killed", self.id);
                    return false;
                }
                1 if has_written => {
                    println!("command {} stalls", self.id);
                    self.stalled_until =
                        cluster.now.after(Duration::from_secs(random.random_range(5..40)));
                    return true;
                }
                2..12 if has_written => return true,
                _ => {}
            }
        }
    }

    fn take_lease(&mut self, cluster: &mut Cluster) -> bool {
        if cluster.is_held() {
            return false;
        }
        cluster.renew_lease(self.id);
        self.ledger.release.namespace = NAMESPACE.into();
        self.ledger.release.revision = cluster.state.revision().0;
        self.stage = Stage::Open(Opening::new(self.purpose.clone(), cluster.now.after(WAIT)));
        true
    }

    /// Asks the machine for its next actions. Returns false once the command has ended.
    fn decide(&mut self, cluster: &mut Cluster) -> bool {
        self.facts.now = cluster.now;
        let last = std::mem::replace(&mut self.last, Ok(()));
        let next = match (&mut self.stage, &mut self.work) {
            (Stage::Open(opening), _) => match opening.next(&mut self.ledger, &self.facts, last) {
                Next::Do(actions) => Next::Do(actions),
                Next::End(Ok(())) => {
                    self.stage = Stage::Work;
                    self.facts = Facts::default();
                    return true;
                }
                Next::End(Err(error)) => Next::End(Err(Failure::before_lease(error))),
            },
            (Stage::Work, Work::Deploy(machine)) => {
                match machine.next(&mut self.ledger, &self.facts, last) {
                    Next::Do(actions) => Next::Do(actions),
                    Next::End(result) => Next::End(result.map(|_| Return::To(0))),
                }
            }
            (Stage::Work, Work::Return(machine)) => {
                machine.next(&mut self.ledger, &self.facts, last)
            }
            (Stage::AwaitLease | Stage::Close, _) | (_, Work::Replace(_)) => {
                if self.has_lease(cluster) {
                    cluster.free_lease();
                }
                return false;
            }
        };
        match next {
            Next::Do(actions) => self.actions = actions.into(),
            Next::End(result) => {
                println!(
                    "command {} ends as release {}: {result:?}",
                    self.id, self.ledger.release.number
                );
                if self.has_lease(cluster) {
                    invariants::command_ends(cluster, &self.promise, &result);
                }
                self.actions.extend(self.ledger.abandon("failed"));
                self.stage = Stage::Close;
            }
        }
        true
    }

    /// Performs an action. Returns false if the command must wait for the next second.
    fn attempt(&mut self, action: Action, cluster: &mut Cluster) -> bool {
        let (action, is_optional) =
            if let Action::Try(action) = action { (*action, true) } else { (action, false) };
        let needs_lease = is_write(&action) || matches!(action, Action::ReadPods(_));
        let result = if needs_lease && !self.has_lease(cluster) {
            Err(Error::TakenOver)
        } else {
            if changes_services(&action)
                && matches!((&self.stage, &self.work), (Stage::Work, Work::Return(_)))
            {
                invariants::undoes_nothing_newer(cluster, self.began);
            }
            if matches!(&action, Action::Write(wanted) if Some(image_of(&wanted.value)) != cluster.history.exchanged_image)
            {
                cluster.history.exchanged_image = None;
            }
            self.perform(action, cluster)
        };
        result.unwrap_or_else(|error| {
            if !is_optional {
                self.actions.clear();
                self.last = Err(error);
            }
            true
        })
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each action")]
    fn perform(&mut self, action: Action, cluster: &mut Cluster) -> Result<bool, Error> {
        let facts = &mut self.facts;
        match action {
            Action::Pause | Action::Sleep(_) => return Ok(false),
            Action::ReadBasis => self.ledger.basis = cluster.basis(),
            Action::ReadObjects => self.ledger.basis.live = cluster.objects(),
            Action::ReadPods(_) => facts.observed = observe(cluster),
            Action::ReadOutput(pod) => drop(facts.outputs.insert(pod, String::new())),
            Action::ReadSnapshot(secrets) => facts.snapshot = cluster.snapshot(&secrets),
            Action::ReadPoints => facts.points.clone_from(&cluster.points.items),
            Action::Ask { service, .. } => facts.grades.extend([(service, Grade::Served)]),
            Action::SaveRecord(record) => cluster.save_record(&record),
            Action::SaveSnapshot(parts) => cluster.snapshots.extend(parts),
            Action::CollectSnapshots(record) => cluster.snapshots.retain(|name, _| {
                record.items.iter().any(|release| release.content.contains(name))
            }),
            Action::Write(wanted) => cluster.write(&wanted),
            Action::Patch(key, change) => cluster.patch(&key, Dialect::Merge, change),
            Action::DeletePod(name) => cluster.delete(&self.ledger.key(Kind::Pod, &name)),
            Action::Delete { mut objects, timeout } => {
                objects.retain(|(key, object)| {
                    cluster
                        .get(key)
                        .is_some_and(|live| live.metadata().uid() == object.metadata().uid())
                });
                if !objects.is_empty() {
                    objects.iter().for_each(|(key, _)| cluster.delete(key));
                    self.actions.push_front(Action::Delete { objects, timeout });
                    return Ok(false);
                }
            }
            Action::TakePoint { .. } if cluster.disk_is_short => {
                return Err(DataFailure::Late(0).into());
            }
            Action::TakePoint { before, .. } => facts.taken = Some(cluster.save_point(before)),
            Action::StagePoint(point) => {
                let copy = self.staged.insert(cluster.stage());
                cluster.disks.insert(copy.data.clone(), cluster.saved[&point.number].clone());
            }
            Action::Exchange { by, writes, timeout, .. } => {
                let replacement = Replacement {
                    claims: vec![new_data()],
                    pods: Pods::Project(PROJECT.into()),
                    writes,
                    leases: vec![lease_of(self.id)],
                    ..Replacement::default()
                };
                cluster.save_point(by);
                let replaced = cluster.commit(&replacement.commit(self.staged.as_slice()))?;
                cluster.history.exchanged_image.clone_from(&self.promise.image);
                let keys = replaced.pods.keys().map(|name| self.ledger.key(Kind::Pod, name));
                let objects =
                    keys.filter_map(|key| Some((key.clone(), cluster.get(&key)?))).collect();
                self.actions.push_front(Action::Delete { objects, timeout });
            }
            // The model has no diagnosis, and nothing that these would refuse or wait for.
            Action::Tell(_)
            | Action::Try(_)
            | Action::ReadProblems(_)
            | Action::ReadWrites(_)
            | Action::Diagnose { .. }
            | Action::Check { .. }
            | Action::AwaitBinding { .. } => {}
        }
        Ok(true)
    }
}

fn observe(cluster: &Cluster) -> Observed {
    Observed {
        deployments: cluster.list(Kind::Deployment),
        sets: cluster.list(Kind::ReplicaSet),
        pods: cluster.list(Kind::Pod).into_iter().map(Pod).collect(),
        events: Vec::new(),
    }
}
