//! The items of the production checklist that the cluster can see, each with the line or command that adds it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skiff_api::alert::Format;
use skiff_api::{Kind, Object, exclusive};
use skiff_engine::policy::anonymous;
use skiff_engine::policy::backup::{self, contents, drill, points, unsaved};
use skiff_engine::policy::release::COMPOSE_PROJECT;
use skiff_engine::policy::replicated::record_of;
use skiff_objects::AnyObject as _;

use super::{Data, Subject, machines, subjects};
use crate::alerts;
use crate::applications::{pod_count, template_of};
use crate::observe::{Answer, Context, Inquiry};
use crate::rules::cluster::unprotected::SCHEDULE;
use crate::text::{command, listed};

const ADD_SERVER: &str = "skiff node add USER@HOST --server-role";

/// A precaution that is missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Precaution {
    /// Its name for programs.
    pub kind: Lack,
    /// What is missing, in a sentence.
    pub summary: String,
    /// The command, or the line of a Compose file, that adds it.
    pub remedy: String,
}

/// What can be missing, the most serious first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the summaries describe them")]
pub enum Lack {
    NoBackupElsewhere,
    UnsavedPath,
    NoDrill,
    NoAlertTarget,
    NoHeartbeat,
    OneServer,
    OneGateway,
    OneCopy,
    OneReplica,
    NoLiveRestore,
}

fn lack(kind: Lack, summary: impl Into<String>, remedy: impl Into<String>) -> Precaution {
    Precaution { kind, summary: summary.into(), remedy: remedy.into() }
}

/// The missing precautions, for an administrator. Those that need more machines than the cluster has are left out.
#[must_use]
pub fn missing(context: Context<'_>, only: Option<&str>) -> Vec<Precaution> {
    let state = &context.viewer.state;
    let subjects = subjects(context, only);
    let schedules = backup::schedules(state);
    let is_offsite = |stored: &backup::Stored| {
        stored.status.node().is_none() && stored.schedule.as_ref().is_ok_and(|own| !own.suspend)
    };
    let has_offsite = schedules.iter().any(is_offsite);
    let points = points::in_namespace(state, "");
    let mut all: BTreeSet<_> = of_cluster(context, has_offsite).into_iter().collect();
    all.extend(no_live_restore(context));
    for subject in &subjects {
        let namespace = &subject.application.namespace;
        if has_offsite && subject.data(context, &points, None) == Data::Lost {
            let summary =
                format!("A claim of {} is in no backup outside the cluster.", subject.name());
            all.insert(lack(
                Lack::NoBackupElsewhere,
                summary,
                "skiff backup now    # it says what it leaves out",
            ));
        }
        if !subject.claims.is_empty() && state.get(&drill::key(namespace)).is_none() {
            let summary = format!("No drill tests the backups of namespace {namespace}.");
            all.insert(lack(
                Lack::NoDrill,
                summary,
                format!("skiff backup drill {namespace} --every 7d"),
            ));
        }
        all.extend(subject.workloads.iter().flat_map(|workload| unsaved_paths(workload)));
        if state.list(Kind::Node, None).nth(1).is_some() {
            // With two voters, the loss of either would stop the writes to a replicated volume.
            if context.observed.voters.len() != 2 {
                all.extend(subject.claims.iter().filter_map(|claim| one_copy(context, claim)));
            }
            all.extend(
                subject.workloads.iter().filter_map(|workload| one_replica(subject, workload)),
            );
        }
    }
    all.into_iter().collect()
}

fn of_cluster(context: Context<'_>, has_offsite: bool) -> Vec<Precaution> {
    let Context { observed, viewer, .. } = context;
    let targets = alerts::targets(&viewer.state);
    let (heartbeats, others): (Vec<_>, Vec<_>) =
        targets.iter().partition(|stored| stored.target.format == Format::Heartbeat);
    let machines = machines(context).len();
    let rows = [
        (
            !has_offsite,
            Lack::NoBackupElsewhere,
            "No schedule writes backups outside the cluster.",
            SCHEDULE,
        ),
        (
            others.is_empty(),
            Lack::NoAlertTarget,
            "Nobody is told about a problem.",
            "skiff alert add phone URL",
        ),
        (
            heartbeats.is_empty(),
            Lack::NoHeartbeat,
            "Nobody is told if the whole cluster dies.",
            "skiff alert add alive URL --format heartbeat",
        ),
        (
            machines == 2 && observed.server_addresses.len().max(observed.voters.len()) < 2,
            Lack::OneServer,
            "Only one machine is a server, so `skiff cluster recover` could not go on with the other.",
            ADD_SERVER,
        ),
        (
            machines > 2 && observed.voters.len() < 3,
            Lack::OneServer,
            "With fewer than three servers, the loss of one machine can stop all failovers.",
            ADD_SERVER,
        ),
        (
            machines > 1 && observed.gateways.len() == 1,
            Lack::OneGateway,
            "Only one machine takes requests.",
            "Start another agent with --gateway, and see: skiff gateway status",
        ),
    ];
    let rows = rows.into_iter().filter(|(is_missing, ..)| *is_missing);
    rows.map(|(_, kind, summary, remedy)| lack(kind, summary, remedy)).collect()
}

fn no_live_restore(context: Context<'_>) -> Option<Precaution> {
    let nodes = context.viewer.state.list(Kind::Node, None);
    let ready = nodes.filter(|node| node.node().is_some_and(|view| view.ready));
    let inquiries: Vec<_> = ready.map(|node| Inquiry::Node(node.key().name.clone())).collect();
    let mut answers: Vec<_> = inquiries.iter().zip(context.observer.answer(&inquiries)).collect();
    answers.retain(
        |(_, answer)| matches!(answer, Some(Answer::Node(health)) if health.lacks_live_restore),
    );
    answers.first()?;
    let names = listed(answers.iter().filter_map(|(inquiry, _)| inquiry.node()));
    let summary = format!("A restart of Docker stops all pods on {names}.");
    let remedy = r#"In /etc/docker/daemon.json: "live-restore": true"#;
    Some(lack(Lack::NoLiveRestore, summary, remedy))
}

pub(super) fn unsaved_paths(workload: &Object) -> impl Iterator<Item = Precaution> {
    let all = unsaved::of(
        workload.key(),
        &workload.to_value(),
        template_of(workload.kind()),
        &BTreeSet::new(),
    );
    all.into_iter().map(|unsaved| {
        lack(Lack::UnsavedPath, format!("No backup has {unsaved}."), unsaved.remedy())
    })
}

fn one_copy(context: Context<'_>, claim: &Object) -> Option<Precaution> {
    let state = &context.viewer.state;
    let key = claim.key();
    let node = contents::holders(state, claim).pop()?;
    if record_of(state, key).is_some() || anonymous::is_empty(&claim.to_value()) {
        return None;
    }
    let remedy = match claim.meta().labels.get(COMPOSE_PROJECT) {
        Some(_) => "In the Compose file, under its volume: x-skiff: {copies: 2}".to_owned(),
        None => format!(
            "Stop its pods, and run: skiff volume convert {} -n {}",
            key.name, key.namespace
        ),
    };
    let mut summary = format!("The claim {}/{} is only on {node}.", key.namespace, key.name);
    let mut voters = context.observed.voters.keys();
    if let (Some(only), None) = (voters.next(), voters.next()) {
        summary += &format!(" A copy keeps its data, but nothing fails over while {only} is down.");
    }
    Some(lack(Lack::OneCopy, summary, remedy))
}

/// A workload that takes a site's requests with one pod. A second one beside its files would be a second writer, on the
/// same machine.
fn one_replica(subject: &Subject<'_>, workload: &Object) -> Option<Precaution> {
    let key = workload.key();
    let is_routed = subject.application.routes.iter().any(|route| *route.service == *key.name)
        || (subject.workloads.len() == 1 && !subject.application.routes.is_empty());
    let value = workload.to_value();
    let is_single = key.kind == Kind::Deployment
        && pod_count(key.kind, &value).total == 1
        && exclusive::written(value.pod(key.kind)?.spec()).next().is_none();
    let remedy = match workload.meta().labels.get(COMPOSE_PROJECT) {
        Some(_) => {
            format!("In the Compose file, under services.{}: deploy: {{replicas: 2}}", key.name)
        }
        None => format!("{} --replicas 2", command("scale", key)),
    };
    let summary = format!("{}/{} serves a site with one replica.", key.namespace, key.name);
    (is_routed && is_single).then(|| lack(Lack::OneReplica, summary, remedy))
}
