//! The view of `skiff why`: the problems on the path from one object. Fields are only ever added.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use skiff_api::finding::{Cause, Reference};
use skiff_api::{Key, Kind, Object};
use skiff_engine::journal::EditView;
use skiff_engine::policy::release;
use skiff_engine::{Fork, State};

use crate::observe::{Answer, Context, Inquiry};
use crate::plan::{self, Limits, Scenario};
use crate::problem::{Problem, Repair};
use crate::rules::scope::Scope;
use crate::rules::{Classifier, Outcome, Purpose};
use crate::text::{LINE_MAX, one_line};

/// The most problems in an explanation.
const PROBLEMS_MAX: usize = 10;
/// The most lines about what was checked, and about what was not.
pub(crate) const NOTES_MAX: usize = 20;

/// The start of a line in [`Explanation::checked`] about a state that is intended.
pub const INTENDED: &str = "No alarm for ";

/// The result of a diagnosis, in a word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Everything was checked, and nothing is wrong.
    Healthy,
    /// There is a problem.
    Unhealthy,
    /// No problem was found, but something could not be checked.
    #[default]
    Unverified,
}

impl Verdict {
    pub(crate) const fn of(is_healthy: bool, unchecked: &[String]) -> Self {
        match (is_healthy, unchecked) {
            (false, _) => Self::Unhealthy,
            (true, []) => Self::Healthy,
            (true, _) => Self::Unverified,
        }
    }
}

/// What the user has asked about.
#[derive(Clone, Debug)]
pub struct Question {
    /// An object that the user may read.
    pub object: Key,
    /// For a Service, a pod that must be able to reach it.
    pub client: Option<Object>,
    /// Whether an object without a problem of its own gets those of the Services and routes in front of it.
    pub includes_routes: bool,
}

/// The condition of one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Explanation {
    /// The object that was asked about.
    pub object: Reference,
    /// Whether there are no problems.
    pub healthy: bool,
    /// Like `healthy`, but tells an incomplete check apart.
    #[serde(default)]
    pub verdict: Verdict,
    /// What is wrong.
    pub problems: Vec<Problem>,
    /// The checks that passed.
    pub checked: Vec<String>,
    /// What could not be checked, and why.
    #[serde(default)]
    pub unchecked: Vec<String>,
    /// What may be a problem or may be intended, if there is no alarm. `unchecked` has a line for each.
    #[serde(default)]
    pub suspicions: Vec<Problem>,
    /// A line for each route on the way, with its latest requests.
    #[serde(default)]
    pub requests: Vec<String>,
    /// The Compose project that the object is, or belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<String>,
}

fn distinct(mut problems: Vec<Problem>) -> Vec<Problem> {
    // What visitors meet comes before a suspicion about another service.
    problems.sort_by_key(|problem| (problem.severity, problem.cause == Cause::RepeatedError));
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(problem.identity()));
    problems.truncate(PROBLEMS_MAX);
    problems.iter_mut().for_each(Problem::finish);
    problems
}

pub(crate) fn notes(all: impl IntoIterator<Item = String>) -> Vec<String> {
    all.into_iter().take(NOTES_MAX).map(|line| one_line(&line, LINE_MAX)).collect()
}

impl Explanation {
    fn new(object: Reference, outcome: Outcome) -> Self {
        let problems = distinct(outcome.problems);
        let has_alarm = problems.iter().any(Problem::is_alarming);
        let suspicions = if has_alarm { Vec::new() } else { distinct(outcome.suspicions) };
        let lines = suspicions.iter().map(|problem| {
            let lead: Vec<_> = problem.lead().into_iter().map(|(_, line)| line).collect();
            format!("whether {} works: {}", problem.object, lead.join(" "))
        });
        let unchecked = notes(lines.chain(outcome.doubts).chain(outcome.unchecked));
        Self {
            object,
            healthy: problems.is_empty(),
            verdict: Verdict::of(problems.is_empty(), &unchecked),
            problems,
            checked: notes(outcome.checked),
            unchecked,
            suspicions,
            requests: notes(outcome.requests),
            project: None,
        }
    }

    /// The verdict in a sentence, if there is no problem.
    #[must_use]
    pub fn headline(&self) -> Option<String> {
        let sentence = if self.unchecked.is_empty() {
            format!("{} is healthy.", self.object)
        } else {
            format!("No problem found in {}, but parts were not checked.", self.object)
        };
        self.healthy.then_some(sentence)
    }
}

fn answer(context: Context<'_>, state: &State, question: &Question, purpose: Purpose) -> Outcome {
    let key = &question.object;
    let is_namespace = key.kind == Kind::Namespace
        && state.get(key).is_some_and(|object| object.meta().deletion.is_none());
    if is_namespace || project_of(state, key).is_some() {
        return survey(context, state, key, purpose);
    }
    let mut classifier = Classifier::new(context, state, purpose);
    classifier.is_thorough &= question.includes_routes;
    let mut outcome = classifier
        .classify(&[key], |key| {
            let mut found = classifier.examine(key, question.client.as_ref());
            if question.includes_routes && question.client.is_none() {
                let is_settled =
                    |own: &Problem| own.is_alarming() || own.cause != Cause::CpuThrottled;
                let of_routes = classifier.examine_fronts(key);
                if !found.iter().any(is_settled) {
                    found.extend(of_routes);
                }
            }
            found
        })
        .pop()
        .unwrap_or_default();
    if outcome.problems.is_empty() && question.includes_routes && purpose == Purpose::Question {
        outcome.problems = blames(context, state, key).unwrap_or_default();
    }
    outcome
}

/// The problems of a service's project that were followed to that service.
fn blames(context: Context<'_>, state: &State, service: &Key) -> Option<Vec<Problem>> {
    let workload = state.get(service).filter(|object| object.kind() == Kind::Deployment)?;
    let project = workload.meta().labels.get(release::COMPOSE_PROJECT)?;
    let record = release::key(Kind::ConfigMap, &service.namespace, project);
    project_of(state, &record)?;
    let pods = skiff_engine::object::owners::pods(state, workload);
    let pods: Vec<_> = pods.map(|pod| Reference::from(pod.key())).collect();
    let signature = format!("{} | ", service.name);
    let mut problems = survey(context, state, &record, Purpose::Question).problems;
    problems.retain(|problem| {
        problem.chain.iter().any(|step| pods.contains(step))
            || problem.related.iter().any(|line| line.starts_with(&signature))
    });
    Some(problems)
}

/// The project whose record of releases has this key.
fn project_of<'a>(state: &'a State, key: &Key) -> Option<&'a str> {
    let labels = &state.get(key)?.meta().labels;
    if key.kind == Kind::ConfigMap { labels.get(release::LABEL) } else { None }
}

/// The same survey as that of `skiff status`, of a namespace or a project. What is unused on purpose is only mentioned.
fn survey(context: Context<'_>, state: &State, key: &Key, purpose: Purpose) -> Outcome {
    let project = project_of(state, key);
    let namespace = if project.is_some() { &key.namespace } else { &key.name };
    let mut scope = Scope::default();
    scope.add(state, context.viewer, Some(namespace), context.now);
    let mut roots = scope.roots(scope.purpose());
    let label = |root: &Key| state.get(root)?.meta().labels.get(release::COMPOSE_PROJECT);
    roots.retain(|root| project.is_none() || label(root) == project);
    let is_down =
        project.is_some() && roots.iter().all(|root| root.kind == Kind::PersistentVolumeClaim);
    let records: Vec<_> =
        release::records(state, Some(namespace)).map(|(object, _)| object.key().clone()).collect();
    roots.extend(
        records.iter().filter(|record| {
            (project.is_none() || *record == key) && context.viewer.may_get(record)
        }),
    );
    let classifier = Classifier::new(
        context,
        state,
        if purpose == Purpose::Forecast { purpose } else { scope.purpose() },
    );
    let mut whole = Outcome::default();
    if is_down {
        whole.doubts.insert("whether it should run, since it has no service".to_owned());
    }
    let mut mentioned = BTreeSet::new();
    for outcome in classifier.classify(&roots, |root| classifier.examine(root, None)) {
        let (found, intended): (Vec<Problem>, Vec<Problem>) = outcome
            .problems
            .into_iter()
            .partition(|problem| problem.is_alarming() || problem.is_passing());
        whole.problems.extend(
            found
                .into_iter()
                .map(|problem| if project.is_none() { problem.below(key) } else { problem }),
        );
        whole.unchecked.extend(outcome.unchecked);
        whole.doubts.extend(outcome.doubts);
        whole.suspicions.extend(outcome.suspicions);
        whole.requests.extend(outcome.requests);
        mentioned.extend(
            intended
                .iter()
                .map(|problem| format!("{INTENDED}{}: {}", problem.object, problem.summary)),
        );
    }
    whole
        .checked
        .push(format!("{} object(s) were examined, with what they depend on.", roots.len()));
    whole.checked.extend(mentioned);
    whole.unchecked.extend(scope.unchecked());
    whole
}

/// Explains an object.
#[must_use]
pub fn explain(context: Context<'_>, question: &Question) -> Explanation {
    let state = &context.viewer.state;
    let mut object = Reference::from(&question.object);
    let project = project_of(state, &question.object);
    if let Some(project) = project {
        "Project".clone_into(&mut object.kind);
        project.clone_into(&mut object.name);
    }
    let of_member = || state.get(&question.object)?.meta().labels.get(release::COMPOSE_PROJECT);
    Explanation {
        project: project.or_else(of_member).map(str::to_owned),
        ..Explanation::new(object, answer(context, state, question, Purpose::Question))
    }
}

/// Explains a server, for an administrator.
#[must_use]
pub fn explain_server(context: Context<'_>, name: &str) -> Explanation {
    let classifier = Classifier::new(context, &context.viewer.state, Purpose::Question);
    let outcome = classifier.classify(&[name], |name| classifier.server(name)).pop();
    Explanation::new(Reference::server(name), outcome.unwrap_or_default())
}

/// Looks up the last change for each problem.
pub fn add_last_changes(context: Context<'_>, explanation: &mut Explanation) {
    for problem in explanation.problems.iter_mut().filter(|problem| problem.last_change.is_none()) {
        let inquiry = Inquiry::Changes(problem.sources.clone());
        if let Some(Some(Answer::Changes(all))) = context.observer.answer(&[inquiry]).pop() {
            let field = problem.field.as_deref().and_then(|field| field.split('[').next());
            let touches = |change: &&EditView| {
                change
                    .fields
                    .iter()
                    .any(|change| field.is_some_and(|field| change.path.starts_with(field)))
            };
            // A later change of labels or annotations is seldom the cause.
            let is_substantial = |change: &&EditView| {
                change.fields.is_empty()
                    || change.fields.iter().any(|change| !change.path.starts_with("metadata."))
            };
            problem.last_change = all
                .iter()
                .find(|edit| touches(edit) || is_substantial(edit))
                .or(all.first())
                .cloned();
        }
    }
}

/// Whether a candidate may be offered: the forecast of `fork`, which has its writes, shows no new problem and, if it
/// can know, no longer this one.
#[must_use]
pub fn cures(
    context: Context<'_>,
    question: &Question,
    problem: &Problem,
    candidate: &Repair,
    fork: &Fork,
    limits: Limits<'_>,
) -> bool {
    let (plan, state) = plan::forecast_state(context, fork, &Scenario::default(), limits);
    if plan.has_problems() || !plan.has_changes() || !plan.preempted.is_empty() {
        return false;
    }
    let left = answer(context, &state, question, Purpose::Forecast).problems;
    !candidate.tested || left.iter().all(|other| other.identity() != problem.identity())
}
