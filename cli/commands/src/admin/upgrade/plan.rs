//! Decides the next step of an upgrade or a rollback from the state of the processes. Does no I/O.

use std::collections::BTreeMap;

use skiff_upgrade::wire::{Pending, Process, View};

/// Clusters with fewer voters lose their quorum whenever one restarts, so that cannot be a reason to refuse.
pub(crate) const VOTERS_FOR_QUORUM: usize = 3;

/// Which processes change first. Old agents work with new servers, but not always the reverse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    ServersFirst,
    AgentsFirst,
}

/// What the processes should run.
pub(super) struct Goal<'a> {
    /// The build id for each process id. Other processes are left alone.
    pub builds: BTreeMap<String, String>,
    /// The values of `--skip`.
    pub skip: &'a [String],
    pub order: Order,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UpgradeAction {
    Done,
    /// Make the server with this name the leader.
    Transfer(String),
    /// Restart a process with another binary.
    Switch {
        process: String,
        build: String,
    },
}

/// Why no step can be taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// A machine is switching this process.
    Switching(String),
    /// This may pass by itself.
    Temporary(String),
    /// The administrator must act.
    Permanent(String),
}

impl Goal<'_> {
    /// The next step, if it is safe to take one.
    pub(super) fn next(&self, view: &View) -> Result<UpgradeAction, Obstacle> {
        let mut switching = view.processes.iter().filter(|process| is_switching(process));
        if let Some(busy) = switching.find(|process| is_server(process) || !self.skips(process)) {
            return Err(Obstacle::Switching(busy.id.clone()));
        }
        let waiting = self.waiting(view);
        let voters: Vec<&Process> = view.processes.iter().filter(|process| process.voter).collect();
        for process in &waiting {
            check_refusal(process)?;
        }
        // Restarting a server that is reachable but not ready takes nothing from the quorum.
        let voter = waiting.iter().find(|process| process.voter && process.report.is_some());
        if let Some(voter) = voter.filter(|process| process.ready) {
            check_quorum(voter, &voters)?;
        }
        for process in self.included(view) {
            self.check_state(process)?;
        }
        let Some(first) = waiting.first() else {
            return Ok(UpgradeAction::Done);
        };
        let mut successors = voters.iter().filter(|voter| voter.ready && !voter.leader);
        if first.leader
            && let Some(successor) = successors.find(|successor| !self.skips(successor))
        {
            return Ok(UpgradeAction::Transfer(name(successor).to_owned()));
        }
        Ok(UpgradeAction::Switch {
            process: first.id.clone(),
            build: self.builds.get(&first.id).cloned().unwrap_or_default(),
        })
    }

    /// The build that each process runs that is yet to be switched.
    pub(super) fn outdated(&self, view: &View) -> BTreeMap<String, String> {
        let running = |process: &Process| Some((process.id.clone(), build(process)?.to_owned()));
        self.waiting(view).into_iter().filter_map(running).collect()
    }

    fn skips(&self, process: &Process) -> bool {
        is_skipped(process, self.skip)
    }

    fn included<'v>(&self, view: &'v View) -> Vec<&'v Process> {
        let is_included =
            |process: &&Process| self.builds.contains_key(&process.id) && !self.skips(process);
        view.processes.iter().filter(is_included).collect()
    }

    /// The processes that are not known to run their build, in the order in which they are switched.
    fn waiting<'v>(&self, view: &'v View) -> Vec<&'v Process> {
        let mut waiting = self.included(view);
        waiting
            .retain(|process| build(process) != self.builds.get(&process.id).map(String::as_str));
        let servers_last = self.order == Order::AgentsFirst;
        waiting.sort_by_key(|process| {
            (is_server(process) == servers_last, process.leader, process.ready)
        });
        waiting
    }

    /// An upgrade needs every process to be ready. A rollback does not, since the new version may be the cause.
    fn check_state(&self, process: &Process) -> Result<(), Obstacle> {
        let problem = match process.report {
            None => format!("is unreachable: {}", process.error),
            Some(_) if process.ready || self.order == Order::AgentsFirst => return Ok(()),
            Some(_) => "is not ready".to_owned(),
        };
        Err(Obstacle::Temporary(format!(
            "{} {problem}; repair it, or add --skip {}",
            process.id,
            name(process)
        )))
    }
}

fn check_refusal(process: &Process) -> Result<(), Obstacle> {
    let refusal = process.report.as_ref().and_then(|report| report.refusal.as_ref());
    refusal.map_or(Ok(()), |why| {
        Err(Obstacle::Permanent(format!("cannot upgrade {}: {why}", process.id)))
    })
}

fn check_quorum(restarted: &Process, voters: &[&Process]) -> Result<(), Obstacle> {
    let down: Vec<&str> =
        voters.iter().filter(|voter| !voter.ready).map(|voter| voter.id.as_str()).collect();
    let left = voters.len().saturating_sub(down.len() + 1);
    if left > voters.len() / 2 || (voters.len() < VOTERS_FOR_QUORUM && down.is_empty()) {
        return Ok(());
    }
    Err(Obstacle::Temporary(format!(
        "restarting {} would lose the quorum, because of {}; repair that server, or remove it with `skiff cluster remove`",
        restarted.id,
        down.join(", ")
    )))
}

/// Fails if a value of `--skip` names no process.
pub(super) fn check_names(view: &View, skip: &[String]) -> Result<(), String> {
    let is_unknown =
        |given: &&String| !view.processes.iter().any(|process| is_named(process, given));
    skip.iter().find(is_unknown).map_or(Ok(()), |given| {
        Err(format!("--skip {given}: there is no server or node with that name"))
    })
}

/// How an upgrade relates to the cluster's record of an unconfirmed one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Earlier {
    None,
    /// It continues the upgrade that this build id identifies.
    Continued(String),
    /// It replaces that upgrade, whose builds no process runs.
    Abandoned(String),
}

/// What an upgrade to `new`, the build id of each architecture, does to an unconfirmed one.
///
/// # Errors
/// If another build is in use. A machine keeps only two versions, so a third would make the rollback impossible.
pub(super) fn earlier(view: &View, new: &BTreeMap<String, String>) -> Result<Earlier, String> {
    let Some(pending) = &view.pending else {
        return Ok(Earlier::None);
    };
    let agrees = |(architecture, id): (&String, &String)| {
        new.get(architecture).is_none_or(|given| given == id)
    };
    if new.values().any(|id| pending.has(id)) && pending.builds.iter().all(agrees) {
        return Ok(Earlier::Continued(pending.build.clone()));
    }
    if is_running(view, pending) {
        return Err(format!(
            "the upgrade to build {} is not confirmed; first run `skiff upgrade --confirm` or `skiff upgrade --rollback`",
            pending.build
        ));
    }
    Ok(Earlier::Abandoned(pending.build.clone()))
}

/// The agents that a confirmation leaves on another build.
///
/// # Errors
/// If a server is not known to run the new build.
pub(super) fn confirmable(view: &View, new: &Pending) -> Result<Vec<String>, String> {
    let mut behind = Vec::new();
    for process in &view.processes {
        if runs(process, new) && !is_switching(process) {
            continue;
        }
        if is_server(process) {
            return Err(format!(
                "cannot confirm the upgrade: {} is unreachable or does not run the new build; run `skiff upgrade FILE` again",
                process.id
            ));
        }
        behind.push(process.id.clone());
    }
    Ok(behind)
}

/// Whether switching the processes in `from` interrupts the API.
pub(super) fn pauses_api(view: &View, from: &BTreeMap<String, String>) -> bool {
    let mut voters = view.processes.iter().filter(|process| process.voter);
    voters.clone().count() < VOTERS_FOR_QUORUM && voters.any(|voter| from.contains_key(&voter.id))
}

/// Whether any process is known to run a build of an upgrade.
pub(super) fn is_running(view: &View, new: &Pending) -> bool {
    view.processes.iter().any(|process| runs(process, new))
}

fn runs(process: &Process, new: &Pending) -> bool {
    build(process).is_some_and(|id| new.has(id))
}

fn build(process: &Process) -> Option<&str> {
    process.report.as_ref().map(|report| report.build.as_str())
}

fn is_switching(process: &Process) -> bool {
    process.report.as_ref().is_some_and(|report| report.switching)
}

pub(super) fn is_server(process: &Process) -> bool {
    process.id.starts_with("server/")
}

pub(super) fn is_skipped(process: &Process, skip: &[String]) -> bool {
    skip.iter().any(|given| is_named(process, given))
}

fn is_named(process: &Process, given: &str) -> bool {
    process.id == given || name(process) == given
}

pub(super) fn name(process: &Process) -> &str {
    process.id.split_once('/').map_or("", |(_, name)| name)
}

#[cfg(test)]
mod tests;
