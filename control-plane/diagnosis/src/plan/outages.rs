//! The problems that a change causes: those that the classifier finds in its forecast, and not in the forecast without
//! it.

use std::collections::BTreeSet;

use skiff_api::finding::{Cause, Reference};
use skiff_api::gateway::Host;
use skiff_api::{Key, Kind};
use skiff_engine::object::owners::WORKLOADS;
use skiff_engine::policy::volume::find_node;
use skiff_engine::{Fork, State};

use super::simulation::Simulation;
use super::{Outage, Outdated, Plan, Scenario};
use crate::observe::{Answer, Context, Inquiry, Observations, Observer};
use crate::problem::Problem;
use crate::rules::scope::{Scope, is_suspect};
use crate::rules::{Classifier, Outcome, Purpose};
use crate::status;

/// The kinds whose problems are outages. A plan has other sections for nodes and data.
const SERVING: [Kind; 6] = [
    Kind::Ingress,
    Kind::Service,
    Kind::Pod,
    Kind::HorizontalPodAutoscaler,
    Kind::ValidatingWebhookConfiguration,
    Kind::MutatingWebhookConfiguration,
];

/// What the leader would observe without the machines of the lost nodes.
pub(crate) fn remaining(context: Context<'_>, scenario: &Scenario) -> Observations {
    let mut observed = context.observed.clone();
    let lost: Vec<_> = scenario
        .without_nodes
        .iter()
        .filter_map(|name| find_node(&context.viewer.state, name))
        .collect();
    let is_lost = |server: &str| {
        scenario.without_nodes.iter().any(|name| name == server)
            || lost.iter().any(|node| context.observed.shares_machine(server, node))
    };
    for (name, is_up) in observed.voters.iter_mut().chain(&mut observed.learners) {
        *is_up &= !is_lost(name);
    }
    observed.gateways.retain(|known| match known.host {
        Host::Node => !scenario.without_nodes.contains(&known.gateway.name),
        Host::Server => !is_lost(&known.gateway.name),
    });
    observed
}

/// The outage of a cluster that has lost the majority of its servers.
pub(super) fn lost_quorum(observed: &Observations) -> Option<Outage> {
    let total = observed.voters.len();
    let up = observed.voters.values().filter(|is_up| **is_up).count();
    let way_out = observed
        .standby()
        .map(|name| format!(" `skiff cluster recover` on {name} goes on without it."));
    (total > 0 && up <= total / 2).then(|| Outage {
        object: Reference::cluster(),
        cause: Cause::NoLeader,
        root_cause: Cause::NoLeader,
        message: format!("Only {up} of {total} voting servers would be up, which is no quorum. The API stops, no pod is replaced, fenced pods stop, and replicated volumes that lose a copy take no writes.{}", way_out.unwrap_or_default()),
    })
}

/// The objects that a change can have affected.
fn affected<'a>(context: Context<'_>, fork: &Fork, run: &'a Simulation<'_>) -> Vec<&'a Key> {
    let written: Vec<_> = fork.differences().map(|(key, ..)| key).collect();
    let touched: BTreeSet<_> = run.tally.workloads().chain(written.iter().copied()).collect();
    let is_shared = |key: &Key| !WORKLOADS.contains(&key.kind) && key.kind != Kind::Pod;
    // Services and policies have clients in other namespaces, and Ingresses compete for hosts.
    let reaches = |change: &Key, other: &Key| match change.kind {
        Kind::Service | Kind::NetworkPolicy => !is_shared(other),
        Kind::Ingress => other.kind == Kind::Ingress,
        _ => change.namespace.is_empty(),
    };
    let mut scope = Scope::default();
    scope.add(&run.state, context.viewer, None, context.now);
    let is_reached = |key: &Key| {
        let is_global = !run.scenario.without_nodes.is_empty()
            || written.iter().any(|change| reaches(change, key));
        is_global && scope.purpose() == Purpose::Survey
    };
    let nearby: BTreeSet<_> = touched.iter().map(|key| &key.namespace).collect();
    let reconfigured: BTreeSet<_> =
        written.iter().filter(|key| is_shared(key)).map(|key| &key.namespace).collect();
    let mut all = scope.roots(Purpose::Forecast);
    all.retain(|key| match key.kind {
        _ if !is_shared(key) => {
            is_reached(key) || touched.contains(key) || reconfigured.contains(&key.namespace)
        }
        kind => {
            SERVING.contains(&kind)
                && (is_reached(key) || key.namespace.is_empty() || nearby.contains(&key.namespace))
        }
    });
    all
}

/// Passes on only the inquiries whose answers can make two forecasts differ.
struct Relevant<'a> {
    observer: &'a dyn Observer,
    fork: &'a Fork,
}

impl Observer for Relevant<'_> {
    fn answer(&self, inquiries: &[Inquiry]) -> Vec<Option<Answer>> {
        let configs = self
            .fork
            .differences()
            .filter(|(key, ..)| matches!(key.kind, Kind::ConfigMap | Kind::Secret));
        let reconfigured: BTreeSet<_> = configs.map(|(key, ..)| &key.namespace).collect();
        let matters = |inquiry: &Inquiry| match inquiry {
            Inquiry::Container(pod, _) => reconfigured.contains(&pod.key().namespace),
            Inquiry::Port(..) | Inquiry::Certificate(_) | Inquiry::Ingress(_) => true,
            Inquiry::Node(_)
            | Inquiry::Image(..)
            | Inquiry::Server(_)
            | Inquiry::Log(..)
            | Inquiry::Denials
            | Inquiry::Changes(_)
            | Inquiry::Rollback(_) => false,
        };
        let passed: Vec<_> = inquiries.iter().filter(|inquiry| matters(inquiry)).cloned().collect();
        let mut answers = self.observer.answer(&passed).into_iter();
        inquiries.iter().map(|inquiry| matters(inquiry).then(|| answers.next())??).collect()
    }
}

fn classify(
    context: Context<'_>,
    state: &State,
    roots: &[&Key],
    run: &Simulation<'_>,
) -> Vec<Outcome> {
    let classifier = Classifier::new(context, state, Purpose::Forecast);
    classifier.classify(roots, |key| match state.get(key).filter(|_| !(run.is_overdue)()) {
        Some(object) if object.meta().deletion.is_none() => classifier.examine(key, None),
        Some(_) | None => Vec::new(),
    })
}

/// Whether a problem is that of a pod which fails already. A forecast cannot know how that pod goes on.
fn is_of_failing_pod(context: Context<'_>, problem: &Problem) -> bool {
    let pods = problem.chain.iter().filter(|reference| reference.kind == "Pod");
    let mut real = pods.filter_map(|reference| {
        context.viewer.state.get(&Key::new(Kind::Pod, &reference.namespace, &reference.name))
    });
    real.any(|pod| {
        is_suspect(pod, context.now) && pod.pod().is_some_and(|view| view.node.is_some())
    })
}

/// Adds the outages and the outdated pods. `baseline` is the forecast without the change.
pub(super) fn add(
    plan: &mut Plan,
    context: Context<'_>,
    fork: &Fork,
    run: &Simulation<'_>,
    baseline: &State,
) {
    let observer = &Relevant { observer: context.observer, fork };
    let context = Context { observer, ..context };
    let observed = &remaining(context, run.scenario);
    let roots = affected(context, fork, run);
    let outcomes = classify(Context { observed, ..context }, &run.state, &roots, run);
    let failing = roots
        .into_iter()
        .zip(outcomes)
        .filter(|(_, outcome)| outcome.problems.iter().any(Problem::is_alarming));
    let (roots, outcomes): (Vec<&Key>, Vec<Outcome>) = failing.unzip();
    let mut new = Vec::new();
    for ((root, after), before) in
        roots.iter().zip(&outcomes).zip(classify(context, baseline, &roots, run))
    {
        let known: Vec<_> = before
            .problems
            .iter()
            .filter(|problem| problem.is_alarming())
            .map(Problem::identity)
            .collect();
        for problem in after.problems.iter().filter(|problem| problem.is_alarming()) {
            if problem.cause == Cause::StaleConfiguration {
                add_outdated(plan, fork, problem);
            } else if !known.contains(&problem.identity())
                && (before.problems.is_empty() || !is_of_failing_pod(context, problem))
            {
                new.push((Some(*root), problem));
            }
        }
    }
    add_outages(plan, status::entries(new.into_iter()));
}

/// Skips the objects that the plan already lists.
fn add_outages(plan: &mut Plan, entries: Vec<status::Entry>) {
    for entry in entries {
        let object = entry.finding.subject().clone();
        let mut listed = plan
            .pending
            .iter()
            .map(|row| &row.workload)
            .chain(plan.blocked.iter().map(|remark| &remark.object));
        if object.kind != "Node" && !listed.any(|reference| *reference == object) {
            let cause = entry.finding.cause;
            plan.outages.push(Outage {
                object,
                cause,
                root_cause: entry.root_cause.unwrap_or(cause),
                message: entry.finding.evidence,
            });
        }
    }
}

fn add_outdated(plan: &mut Plan, fork: &Fork, problem: &Problem) {
    let is_caused = fork.differences().any(|(key, ..)| problem.sources.contains(key));
    if is_caused && plan.outdated.iter().all(|outdated| outdated.workload != problem.object) {
        plan.outdated.push(Outdated {
            workload: problem.object.clone(),
            message: format!("{} To apply it: {}", problem.summary, problem.fix),
            restart: problem.candidates.iter().flat_map(|repair| repair.requests.clone()).collect(),
        });
    }
}
