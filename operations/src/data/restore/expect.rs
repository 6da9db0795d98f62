//! Decides what a drill must see: each claim with data is opened by a workload that becomes ready, with nothing but what
//! the backup and registries hold. No I/O.

use std::collections::BTreeSet;

use skiff_api::{Key, Kind};
use skiff_engine::policy::backup::catalog::{Backup, Coverage};
use skiff_engine::policy::backup::clones::shared;
use skiff_engine::policy::backup::drill::DrillFailure;
use skiff_engine::policy::backup::unsaved::Unsaved;
use skiff_objects::AnyObject as _;

use super::plan::Item;

/// What a drill waits for.
#[derive(Debug, Default)]
pub(in crate::data) struct Expectation {
    /// The workloads that must become ready, unless there is a check.
    pub workloads: Vec<Key>,
    /// For each claim, the workloads that open it. One of them must become ready.
    pub openers: Vec<Vec<Key>>,
    /// What is not tested, and does not fail the drill.
    pub untested: Vec<String>,
}

/// A workload of the clone.
struct Workload<'a> {
    key: &'a Key,
    claims: BTreeSet<String>,
    role: Role,
}

#[derive(PartialEq, Eq)]
enum Role {
    Runs,
    Job,
    /// It has no replicas in the original.
    Idle,
    /// The clone stops it, for this reason.
    Stopped(String),
}

impl<'a> Workload<'a> {
    fn of(item: &'a Item<'_>) -> Option<Self> {
        let key = &item.key;
        let pod = item.original.pod(key.kind)?;
        let mut claims: BTreeSet<_> = pod.spec().claim_names().map(str::to_owned).collect();
        let spec = skiff_objects::Workload::of(item.original).spec();
        let replicas = spec.replicas_opt().and_then(|count| u16::try_from(count).ok()).unwrap_or(1);
        for template in spec.volume_claim_templates() {
            let name = template.metadata().name();
            claims.extend((0..replicas).map(|number| format!("{name}-{}-{number}", key.name)));
        }
        let role = match shared(pod.spec()) {
            _ if matches!(key.kind, Kind::Job | Kind::CronJob) => Role::Job,
            _ if replicas == 0 => Role::Idle,
            Some(cause) => Role::Stopped(cause.to_string()),
            None => Role::Runs,
        };
        Some(Self { key, claims, role })
    }
}

/// `items` are those of the clone of `namespace`.
pub(super) fn of(
    backup: &Backup,
    namespace: &str,
    items: &[Item<'_>],
    unsaved: &[Unsaved],
) -> Result<Expectation, DrillFailure> {
    if let Some(first) = unsaved.first() {
        return Err(DrillFailure::Unsaved(format!("{first}; {}", first.remedy())));
    }
    let workloads: Vec<_> = items.iter().filter_map(Workload::of).collect();
    let mut expected = Expectation::default();
    let mut excluded = BTreeSet::new();
    for (name, claim) in &backup.claims {
        let Some((_, name)) = name.split_once('/').filter(|(own, _)| *own == namespace) else {
            continue;
        };
        match claim.state {
            Coverage::Unsupported => {
                let what = format!("the data of claim {name}, whose volume Skiff does not manage");
                return Err(DrillFailure::Unsaved(what));
            }
            Coverage::Excluded => {
                excluded.insert(name.to_owned());
                expected.untested.push(format!("claim {name}, which is excluded"));
            }
            Coverage::Saved if claim.data.as_ref().is_some_and(|data| data.bytes > 0) => {
                expected.add_claim(name, &workloads)?;
            }
            Coverage::Saved | Coverage::Empty | Coverage::Missing => {}
        }
    }
    for Workload { key, claims, role } in &workloads {
        let name = format!("{} {}", key.kind, key.name);
        match role {
            Role::Stopped(cause) => expected.untested.push(format!("{name}, because {cause}")),
            Role::Runs if claims.is_disjoint(&excluded) => expected.workloads.push((*key).clone()),
            Role::Runs | Role::Job | Role::Idle => {}
        }
    }
    if expected.workloads.is_empty() && expected.openers.is_empty() && expected.untested.is_empty()
    {
        let nothing = "any workload, because the backup has none that keeps running";
        expected.untested.push(nothing.to_owned());
    }
    Ok(expected)
}

impl Expectation {
    fn add_claim(&mut self, name: &str, workloads: &[Workload<'_>]) -> Result<(), DrillFailure> {
        let users: Vec<_> =
            workloads.iter().filter(|workload| workload.claims.contains(name)).collect();
        let running = users.iter().filter(|workload| workload.role == Role::Runs);
        let openers: Vec<_> = running.map(|workload| workload.key.clone()).collect();
        if !openers.is_empty() {
            self.openers.push(openers);
        } else if !users.is_empty() && users.iter().all(|workload| workload.role == Role::Job) {
            self.untested.push(format!("claim {name}, which only a job uses"));
        } else {
            return Err(DrillFailure::Unopened(name.to_owned()));
        }
        Ok(())
    }
}
