//! Sums up the changes of a forecast for one user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use skiff_api::json::annotation;
use skiff_api::volume::{self, inventory::PURGE_AFTER};
use skiff_api::{Key, Kind, Object};
use skiff_engine::controllers::UNREACHABLE_AFTER;
use skiff_engine::controllers::storage::trash::CLAIM_UID;
use skiff_engine::journal::Verb;
use skiff_engine::object::{diff, owners};
use skiff_engine::policy::backup::contents::is_derived;
use skiff_engine::{Fork, Viewer};
use skiff_objects::{AnyObject as _, Event, Parse as _, Pod, Volume, Workload, WorkloadSpec};

use super::simulation::Simulation;
use super::tally::{Touched, active_on, is_ready};
use super::{Availability, ObjectChange, Plan, Pods, Remark};
use skiff_api::quantity::size;

fn remark(key: &Key, message: impl Into<String>) -> Remark {
    Remark { object: key.into(), message: message.into() }
}

struct Report<'a> {
    run: &'a Simulation<'a>,
    viewer: &'a Viewer,
    plan: Plan,
}

pub(super) fn report(fork: &Fork, run: &Simulation<'_>, viewer: &Viewer) -> Plan {
    let mut report = Report { run, viewer, plan: Plan::default() };
    report.objects(fork);
    report.pods();
    report.refusals();
    report.availability();
    report.claims();
    if report.plan.has_changes() {
        report.unknowns(fork);
    }
    let mut plan = report.plan;
    let copies =
        run.copy_changes().chain(run.awaited_copies()).filter(|(claim, _)| viewer.may_get(claim));
    plan.data.extend(copies.map(|(claim, sentence)| remark(&claim, sentence)));
    for remarks in [&mut plan.blocked, &mut plan.data] {
        remarks.sort();
        remarks.dedup();
    }
    plan
}

impl Report<'_> {
    fn sees_pods(&self, workload: &Key) -> bool {
        self.viewer.may_list(Kind::Pod, &workload.namespace)
    }

    fn objects(&mut self, fork: &Fork) {
        let Simulation { base, state, tally, .. } = self.run;
        let requested: BTreeSet<_> = fork.differences().map(|(key, ..)| key).collect();
        let others = tally
            .others
            .iter()
            .filter(|key| key.kind != Kind::PersistentVolume && !requested.contains(key));
        let deleted =
            others.map(|key| (key, base.get(key), state.get(key))).filter(|(_, was, now)| {
                Verb::between(*was, *now) == Verb::Delete
                    && was.is_some_and(|was| !is_derived(base, was))
            });
        for (key, was, now) in fork.differences().chain(deleted) {
            let action = Verb::between(was, now);
            let sides = if action == Verb::Update { was.zip(now) } else { None };
            let fields = sides.map(|(was, now)| diff::shown(was, now, false)).unwrap_or_default();
            let is_own = requested.contains(key)
                && [action.word(), "patch"].iter().any(|verb| {
                    self.viewer.may(verb, key, "") || self.viewer.may(verb, key, "scale")
                });
            if (is_own || self.viewer.may_get(key))
                && (action != Verb::Update || !fields.is_empty())
            {
                self.plan.changes.push(ObjectChange { action, object: key.into(), fields });
            }
        }
    }

    fn pods(&mut self) {
        let run = self.run;
        let [mut started, mut stopped, mut preempted, mut pending] =
            [(); 4].map(|()| BTreeMap::<(&Key, &str, String), usize>::new());
        let is_lost = |node: &&str| run.scenario.without_nodes.iter().any(|lost| lost == node);
        for pod in
            run.tally.pods.values().filter(|pod| self.sees_pods(&pod.workload)).collect::<Vec<_>>()
        {
            let (from, to) = (
                active_on(pod.first.as_ref()),
                active_on(pod.last.as_ref()).filter(|node| !is_lost(node)),
            );
            let obstacle = pod.last.as_ref().and_then(|last| run.obstacles.get(last.key()));
            let (group, node, reason) = match (from, to, obstacle) {
                // A pod that was already pending is not this change's doing.
                (None, Some(""), _) => {
                    (&mut pending, "", pod.last.as_ref().map(unscheduled).unwrap_or_default())
                }
                (_, Some(""), _) | (None | Some(""), None, _) => continue,
                (None | Some(""), Some(node), Some(why)) => (&mut pending, node, why.clone()),
                (None | Some(""), Some(node), None) => (&mut started, node, String::new()),
                (Some(node), None, _) => {
                    self.losses(pod, node);
                    (
                        if pod.is_preempted { &mut preempted } else { &mut stopped },
                        node,
                        String::new(),
                    )
                }
                (Some(_), Some(_), _) => continue,
            };
            let missing = remark(&pod.workload, &reason);
            if pod.last.as_ref().is_some_and(|last| run.without_image.contains(last.key()))
                && !self.plan.images_missing.contains(&missing)
            {
                self.plan.images_missing.push(missing);
            }
            *group.entry((&pod.workload, node, reason)).or_default() += 1;
            let unplaced = if to == Some("") { pod.last.as_ref() } else { None };
            self.taken_port(&pod.workload, unplaced);
        }
        let plan = &mut self.plan;
        [plan.started, plan.stopped, plan.preempted, plan.pending] =
            [started, stopped, preempted, pending].map(|group| {
                group
                    .into_iter()
                    .map(|((workload, node, reason), count)| Pods {
                        workload: workload.into(),
                        node: node.to_owned(),
                        reason,
                        count,
                    })
                    .collect()
            });
    }

    fn taken_port(&mut self, workload: &Key, pod: Option<&Object>) {
        let taken = pod.and_then(|pod| super::ports::taken(&self.run.state, workload, pod));
        let known = &mut self.plan.ports_taken;
        known.extend(taken.filter(|remark| !known.contains(remark)));
    }

    /// Notes what is lost with a pod that stops.
    fn losses(&mut self, pod: &Touched, node: &str) {
        let scenario = self.run.scenario;
        let first = pod.first.as_ref().and_then(|first| first.parse_if::<Pod>("emptyDir"));
        if first.is_some_and(|first| first.spec().volumes().iter().any(Volume::has_empty_dir)) {
            self.plan.data.push(remark(
                &pod.workload,
                "The emptyDir volumes of the stopped pods are deleted.",
            ));
        }
        if pod.workload.kind == Kind::Pod
            && (pod.is_preempted
                || scenario.without_nodes.iter().chain(&scenario.drain).any(|other| other == node))
        {
            self.plan.blocked.push(remark(&pod.workload, "No built-in controller replaces it."));
        }
    }

    /// Evictions that budgets refuse, and pods that admission refuses.
    fn refusals(&mut self) {
        let Simulation { state, tally, obstacles, .. } = self.run;
        let unevicted = obstacles.iter().filter_map(|(key, why)| {
            Some((
                state.get(key).filter(|pod| !tally.pods.contains_key(&pod.meta().uid))?,
                why.clone(),
            ))
        });
        let events = tally
            .others
            .iter()
            .filter(|key| key.kind == Kind::Event)
            .filter_map(|key| state.get(key));
        let uncreated = events
            .filter_map(|event| event.parse_if::<Event>("FailedCreate"))
            .filter(|event| event.reason() == "FailedCreate")
            .filter_map(|value| {
                let kind = Kind::by_name(value.involved_object().kind())?;
                let owner = state.get(&Key::new(
                    kind,
                    value.metadata().namespace(),
                    value.involved_object().name(),
                ))?;
                let (spec, active) = (
                    owner.to_value(),
                    owners::pods(state, owner).filter_map(|pod| active_on(Some(pod))).count(),
                );
                let wanted = {
                    let workload = Workload::of(&spec);
                    workload.pod_counts(owner.kind()).wanted.max(workload.spec().parallelism())
                };
                (i64::try_from(active).ok()? < wanted).then(|| (owner, value.message().to_owned()))
            });
        let found: BTreeMap<_, _> = unevicted
            .chain(uncreated)
            .map(|(object, why)| (owners::top(state, object).key(), why))
            .collect();
        let visible: Vec<_> = found
            .into_iter()
            .filter(|(key, _)| self.sees_pods(key))
            .map(|(key, why)| remark(key, why))
            .collect();
        self.plan.blocked.extend(visible);
    }

    fn availability(&mut self) {
        let Simulation { base, state, tally, .. } = self.run;
        let is_loss = !self.run.scenario.without_nodes.is_empty();
        let detection = if is_loss { UNREACHABLE_AFTER } else { Duration::ZERO };
        for (key, (change, lowest)) in &tally.ready {
            let Some((was, now)) = base
                .get(key)
                .zip(state.get(key))
                .filter(|_| key.kind != Kind::Pod && self.sees_pods(key))
            else {
                continue;
            };
            let before = owners::pods(base, was).map(|pod| i64::from(is_ready(pod))).sum::<i64>();
            let found = Availability {
                workload: key.into(),
                before,
                lowest: before + lowest,
                after: before + change,
                down_seconds: tally
                    .recovered
                    .get(key)
                    .filter(|_| before + lowest == 0)
                    .map_or(0, |time| (detection + *time).as_secs()),
            };
            let spec = now.parse_spec::<WorkloadSpec>();
            let wanted = spec.replicas();
            let mut explained = self
                .plan
                .pending
                .iter()
                .map(|row| &row.workload)
                .chain(self.plan.blocked.iter().map(|remark| &remark.object));
            if found.after < wanted.min(before)
                && now.meta().deletion.is_none()
                && !explained.any(|reference| *reference == found.workload)
            {
                let volumes = spec.template().spec().volumes();
                let has_claim = volumes.iter().any(Volume::has_persistent_volume_claim);
                let reason = if !self.run.has_quorum {
                    " Without a quorum, none is replaced."
                } else if key.kind == Kind::StatefulSet || has_claim {
                    " A pod with a fixed identity or local data waits for its node."
                } else {
                    ""
                };
                let why =
                    format!("Only {} of its {wanted} pods would be ready.{reason}", found.after);
                self.plan.blocked.push(remark(key, why));
            }
            self.plan.availability.push(found);
        }
    }

    fn claims(&mut self) {
        let Simulation { base, state, tally, .. } = self.run;
        let volumes: Vec<_> = tally
            .others
            .iter()
            .filter(|key| key.kind == Kind::PersistentVolume)
            .filter_map(|key| state.get(key))
            .map(Object::to_value)
            .collect();
        for key in tally
            .others
            .iter()
            .filter(|key| key.kind == Kind::PersistentVolumeClaim && self.viewer.may_get(key))
        {
            let Some(claim) = base
                .get(key)
                .filter(|was| Verb::between(Some(was), state.get(key)) == Verb::Delete)
            else {
                continue;
            };
            let Some(volume) = skiff_engine::policy::volume::bound_volume(base, &claim.to_value())
            else {
                continue;
            };
            let trash = volumes
                .iter()
                .find(|volume| annotation(volume, CLAIM_UID) == claim.meta().uid.as_str());
            let fate = match trash {
                Some(entry) => {
                    format!("moves to the trash until {}", annotation(entry, PURGE_AFTER))
                }
                None if state.get(key).is_some() => {
                    "is released as soon as no pod uses the claim".to_owned()
                }
                None if state
                    .get(volume.key())
                    .is_some_and(|kept| kept.meta().deletion.is_none()) =>
                {
                    "stays in its volume, which is retained".to_owned()
                }
                None => "is deleted for good".to_owned(),
            };
            let used = volume::used(&volume.to_value())
                .map(|bytes| format!(" ({})", size(bytes.unsigned_abs())));
            self.plan
                .data
                .push(remark(key, format!("Its data{} {fate}.", used.unwrap_or_default())));
        }
    }

    fn unknowns(&mut self, fork: &Fork) {
        let (run, state) = (self.run, &self.run.state);
        let written = || fork.differences().filter_map(|(_, was, now)| now.or(was));
        let is_autoscaled = |key: &Key| {
            self.viewer.may_list(Kind::HorizontalPodAutoscaler, &key.namespace)
                && crate::rules::autoscaler_of(state, key).is_some()
        };
        let starts = !self.plan.started.is_empty();
        let all = [
            (
                starts,
                "whether images can be pulled, containers keep running, open their ports and pass their probes",
            ),
            (
                starts && self.plan.stopped.len() + self.plan.preempted.len() > 0,
                "how long pods take to start and stop, which can change the nodes that are chosen",
            ),
            (
                starts && self.run.skipped_reviews,
                "what admission webhooks and policies do to new pods",
            ),
            (
                self.viewer.is_admin() && state.webhook_configurations().next().is_some(),
                "side effects of webhooks, which were called as a dry run",
            ),
            (
                written().any(|object| {
                    object.kind().is_custom()
                        || object
                            .meta()
                            .controller()
                            .is_some_and(|owner| owner.served_kind().is_none_or(Kind::is_custom))
                }),
                "what operators do with custom resources",
            ),
            (
                written().any(|object| matches!(object.kind(), Kind::Job | Kind::CronJob)),
                "when Jobs start and finish",
            ),
            (run.tally.ready.keys().any(is_autoscaled), "what autoscalers decide"),
            (
                !run.scenario.without_nodes.is_empty(),
                "whether clients use the address of a lost machine",
            ),
            (!self.viewer.may_list(Kind::Pod, ""), "effects in namespaces that you may not read"),
        ];
        self.plan.unknowns = all
            .into_iter()
            .filter(|(applies, _)| *applies)
            .map(|(_, text)| text.to_owned())
            .collect();
    }
}

fn unscheduled(pod: &Object) -> String {
    pod.to_value()
        .condition("PodScheduled")
        .map_or("no scheduler has handled it", |found| found.message())
        .to_owned()
}
