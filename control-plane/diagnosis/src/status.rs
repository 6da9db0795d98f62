//! The view of `skiff status`, alerts and the UI's overview: the problems of all objects, listed by their symptoms.
//! A finding never quotes a container's output, because alerts send it, and logs may hold secrets. Its entry does.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skiff_api::finding::{Cause, Count, Finding, Reference};
use skiff_api::{Key, Kind};
use skiff_engine::Viewer;
use skiff_engine::policy::backup::clones::is_drill;

use crate::alerts;
use crate::observe::Context;
use crate::problem::{Problem, warning};
use crate::rules::scope::Scope;
use crate::rules::{Classifier, Outcome, SAMPLE_MAX};
use crate::text::{LINE_MAX, command, one_line};
use crate::why::{Verdict, notes};

/// Stands for an explanation that the user may not see.
const WITHHELD: &str = "The details may quote a Secret, which you may not read.";

/// A finding, and the cause that `skiff why` gives for it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The symptom. Its cause stays the same while the explanation changes, so alerts are identified by it.
    #[serde(flatten)]
    pub finding: Finding,
    /// The cause behind the symptom.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root_cause: Option<Cause>,
    /// The further symptoms of a pod's failure, such as its Service without endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub effects: Vec<Finding>,
    /// The Compose service that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The further lines of the headline of `skiff why`, with their labels: the program's error, and a guess.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
}

impl From<Finding> for Entry {
    fn from(finding: Finding) -> Self {
        let root_cause = Some(finding.cause);
        Self { finding, root_cause, effects: Vec::new(), service: None, details: Vec::new() }
    }
}

impl Entry {
    /// What it is about. A part of a project is named as in its file.
    #[must_use]
    pub fn subject(&self) -> String {
        let subject = self.finding.subject();
        let is_release = matches!(
            self.finding.cause,
            Cause::ReleaseUnfinished | Cause::WorkloadMissing | Cause::DailyPointFailed
        );
        match (&self.service, subject.name.split('.').nth(1)) {
            (Some(service), _) => format!("service {}/{service}", subject.namespace),
            (None, Some(project)) if is_release => {
                format!("project {}/{project}", subject.namespace)
            }
            (None, _) => subject.to_string(),
        }
    }

    /// Whether alerts send it. They keep their thresholds, unless a slow or partial failure has an observed cause.
    #[must_use]
    pub const fn is_alert(&self) -> bool {
        !matches!(self.root_cause, Some(Cause::PagesFailing | Cause::RouteSlow))
    }

    /// Whether it is no alarm, but keeps the verdict from being healthy.
    #[must_use]
    pub fn is_suspicion(&self) -> bool {
        let causes = [Cause::RepeatedError, Cause::RouteSlow];
        !self.finding.is_problem() && causes.contains(&self.finding.cause)
    }
}

/// The response to `skiff status`. It extends [`skiff_api::finding::Report`], whose fields are fixed and documented.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the other fields are those of `Report`")]
pub struct Status {
    pub healthy: bool,
    /// Like `healthy`, but tells an incomplete check apart.
    pub verdict: Verdict,
    pub partial: bool,
    pub findings: Vec<Entry>,
    pub omitted: usize,
    /// What could not be checked, and why.
    pub unchecked: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub servers: Option<Count>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Count>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Count>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert_targets: Option<Count>,
    /// How many precautions are missing. Only administrators of a small cluster get it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_precautions: Option<usize>,
}

impl Status {
    /// The verdict in a sentence, if there is no problem and no suspicion. `part` names what a partial report covers.
    #[must_use]
    pub fn headline(&self, part: &str) -> Option<String> {
        let sentence = match (self.unchecked.is_empty(), self.partial) {
            (false, _) => "No problem found, but parts were not checked.".to_owned(),
            (true, true) => format!("All is well in {part}."),
            (true, false) => "All is well.".to_owned(),
        };
        (self.healthy && !self.findings.iter().any(Entry::is_suspicion)).then_some(sentence)
    }
}

/// The namespaces whose pods a user may list; only `only`, if it is given.
#[must_use]
pub fn namespaces<'a>(viewer: &'a Viewer, only: Option<&str>) -> Vec<&'a str> {
    viewer
        .state
        .list(Kind::Namespace, None)
        .map(|namespace| &*namespace.key().name)
        .filter(|name| only.is_none_or(|only| only == *name) && viewer.may_list(Kind::Pod, name))
        .collect()
}

fn count(all: impl Iterator<Item = bool>) -> Count {
    all.fold(Count::default(), |count, is_ready| Count {
        ready: count.ready + usize::from(is_ready),
        total: count.total + 1,
    })
}

/// Examines all that the user may read, or one namespace. The findings are sorted, the worst first.
#[must_use]
pub fn survey(context: Context<'_>, only: Option<&str>) -> Status {
    survey_with(context, only, |_| {})
}

/// Like [`survey`], for someone who may not read the viewer's Secrets. The findings are the same, but lack the
/// explanations that were derived from a Secret's values.
#[must_use]
pub fn survey_without_secrets(context: Context<'_>, only: Option<&str>) -> Status {
    survey_with(context, only, |outcome| {
        if outcome.has_read_secret {
            for problem in outcome.problems.iter_mut().chain(&mut outcome.suspicions) {
                WITHHELD.clone_into(&mut problem.summary);
                problem.guess = None;
                problem.fix.clear();
            }
        }
    })
}

/// The entries for the outcome of each root, the worst first.
fn findings_of(roots: &[Option<&Key>], outcomes: &[Outcome]) -> Vec<Entry> {
    let found = || roots.iter().copied().zip(outcomes);
    let problems = found()
        .flat_map(|(root, outcome)| outcome.problems.iter().map(move |problem| (root, problem)))
        .filter(|(_, problem)| !problem.is_passing());
    // An error beside an alarm is usually its echo.
    let troubled = problems.clone().filter(|(_, problem)| problem.is_alarming());
    let troubled: BTreeSet<_> = troubled.map(|(_, problem)| &problem.object.namespace).collect();
    let suspicions = found()
        .flat_map(|(root, outcome)| outcome.suspicions.iter().map(move |problem| (root, problem)))
        .filter(|(_, of)| !of.symptoms.is_empty() && !troubled.contains(&of.object.namespace));
    let mut findings =
        fold(entries(problems.clone().chain(suspicions)), problems.map(|(_, problem)| problem));
    findings.sort_by_key(|entry| {
        (entry.finding.severity, !entry.is_suspicion(), entry.finding.cause == Cause::RepeatedError)
    });
    // A route and its service's workload lead to the same cause.
    let mut named = BTreeSet::new();
    findings.retain(|Entry { finding, root_cause, service, .. }| {
        let is_new = named.insert((finding.object.namespace.clone(), service.clone(), *root_cause));
        is_new || service.is_none() || *root_cause != Some(finding.cause)
    });
    findings
}

fn survey_with(context: Context<'_>, only: Option<&str>, redact: fn(&mut Outcome)) -> Status {
    let viewer = context.viewer;
    let state = &viewer.state;
    let is_whole = only.is_none() && viewer.is_admin();
    let mut scope = Scope::default();
    if is_whole {
        scope.add(state, viewer, None, context.now);
    } else {
        for name in namespaces(viewer, only).into_iter().chain(only.is_none().then_some("")) {
            scope.add(state, viewer, Some(name), context.now);
        }
    }
    let classifier = Classifier::new(context, state, scope.purpose());
    if is_whole {
        classifier.ask_all_machines();
    }
    let mut roots: Vec<_> = scope.roots(scope.purpose()).into_iter().map(Some).collect();
    // A drill reports its own result. Its pods may fail, because they have no egress.
    roots.retain(|root| only.is_some() || !root.is_some_and(|key| is_drill(state, &key.namespace)));
    roots.push(None);
    let mut outcomes = classifier.classify(&roots, |root| match root {
        Some(key) => classifier.examine(key, None),
        None => classifier
            .cluster()
            .into_iter()
            .filter(|problem| is_visible(viewer, only, &problem.object))
            .collect(),
    });
    outcomes.iter_mut().for_each(redact);
    let findings = findings_of(&roots, &outcomes);
    let unchecked: BTreeSet<_> =
        outcomes.into_iter().flat_map(|outcome| outcome.unchecked).collect();
    let unchecked = notes(scope.unchecked().chain(unchecked));
    let healthy = !findings.iter().any(|entry| entry.finding.is_problem());
    let is_in_doubt = healthy && findings.iter().any(Entry::is_suspicion);
    let nodes = state.list(Kind::Node, None).filter_map(|node| node.node());
    Status {
        healthy,
        verdict: if is_in_doubt { Verdict::Unverified } else { Verdict::of(healthy, &unchecked) },
        partial: !is_whole,
        findings,
        unchecked,
        servers: is_whole.then(|| count(context.observed.voters.values().copied())),
        nodes: (only.is_none() && viewer.may_list(Kind::Node, ""))
            .then(|| count(nodes.map(|view| view.ready))),
        pods: Some(scope.pods),
        alert_targets: is_whole.then(|| {
            count(alerts::targets(state).iter().map(|stored| stored.ledger.error.is_none()))
        }),
        ..Status::default()
    }
}

/// Servers, schedules and the cluster itself are for administrators.
fn is_visible(viewer: &Viewer, only: Option<&str>, object: &Reference) -> bool {
    let key =
        Kind::by_name(&object.kind).map(|kind| Key::new(kind, &object.namespace, &object.name));
    let namespace = if object.kind == "Namespace" { &object.name } else { &object.namespace };
    only.is_none_or(|only| only == namespace)
        && key.map_or(viewer.is_admin(), |key| viewer.may_get(&key))
}

/// One entry for each symptom and subject. Each problem comes with the object from which it was found.
pub(crate) fn entries<'a>(
    problems: impl Iterator<Item = (Option<&'a Key>, &'a Problem)>,
) -> Vec<Entry> {
    let mut all: BTreeMap<(Cause, Reference), (Entry, BTreeSet<Reference>)> = BTreeMap::new();
    for (root, problem) in problems {
        let own = Finding {
            severity: problem.severity,
            ..warning(problem.cause, problem.object.clone(), "", String::new())
        };
        for symptom in problem.symptoms.iter().chain(problem.symptoms.is_empty().then_some(&own)) {
            let identity = (symptom.cause, symptom.subject().clone());
            let (known, objects) = all
                .entry(identity)
                .or_insert_with(|| (entry(root, problem, symptom), BTreeSet::new()));
            if symptom.severity < known.finding.severity {
                *known = entry(root, problem, symptom);
            }
            objects.insert(symptom.object.clone());
        }
    }
    let mut all: Vec<_> = all
        .into_values()
        .map(|(mut entry, objects)| {
            match objects.len() {
                0 | 1 => {}
                pods @ SAMPLE_MAX.. => entry.finding.evidence += &format!(" ({pods} or more pods)"),
                pods => entry.finding.evidence += &format!(" ({pods} pods)"),
            }
            entry
        })
        .collect();
    all.sort_by_key(|entry| entry.finding.severity);
    all
}

/// Makes one finding of a pod's failure and the symptoms that follow from it.
fn fold<'a>(mut all: Vec<Entry>, problems: impl Iterator<Item = &'a Problem>) -> Vec<Entry> {
    let identity = |symptom: &Finding| (symptom.cause, symptom.subject().clone());
    let mut origins = BTreeMap::new();
    let mut roots = BTreeSet::new();
    for problem in problems {
        // A symptom that also has another cause stays a finding.
        match problem.symptoms.split_first().filter(|(first, _)| first.object.kind == "Pod") {
            Some((first, rest)) => {
                roots.insert(identity(first));
                origins.extend(rest.iter().map(|finding| (identity(finding), identity(first))));
            }
            None => roots.extend(problem.symptoms.iter().map(identity)),
        }
    }
    // A rollout can be stuck first, and its alert would then seem to recover.
    origins.retain(|own, _| !roots.contains(own) && own.0 != Cause::RolloutStuck);
    let is_effect = |entry: &mut Entry| origins.contains_key(&identity(&entry.finding));
    for Entry { finding, .. } in all.extract_if(.., is_effect).collect::<Vec<_>>() {
        let origin = origins.get(&identity(&finding));
        if let Some(entry) = all.iter_mut().find(|entry| Some(&identity(&entry.finding)) == origin)
        {
            entry.finding.severity = entry.finding.severity.min(finding.severity);
            if finding.cause == Cause::RouteFailing {
                entry.finding.evidence += &format!(
                    " {}",
                    finding.evidence.split_inclusive(". ").next().unwrap_or_default().trim()
                );
            }
            entry.effects.push(finding);
        }
    }
    all
}

fn entry(root: Option<&Key>, problem: &Problem, symptom: &Finding) -> Entry {
    let mut finding = symptom.clone();
    if finding.remedy.is_empty() {
        let is_repeated = symptom.cause == Cause::CrashLoop && problem.cause == Cause::CrashLoop;
        let summary = if is_repeated { "" } else { &problem.summary };
        finding.evidence = one_line(
            format!("{} {summary}", one_line(&symptom.evidence, LINE_MAX / 2)).trim(),
            LINE_MAX,
        );
        let question = root.map(|key| match &problem.service {
            Some(service) => format!("skiff why {service} -n {}", key.namespace),
            None => command("why", key),
        });
        let details = question.map(|line| format!("See `{line}`. ")).unwrap_or_default();
        finding.remedy = one_line(&format!("{details}{}", problem.fix), LINE_MAX);
    }
    let lead = problem.lead().into_iter().filter(|(_, line)| *line != problem.summary);
    let details = lead.map(|(label, line)| {
        one_line(&format!("{}: {line}", if label.is_empty() { "It says" } else { label }), LINE_MAX)
    });
    Entry {
        root_cause: Some(problem.cause),
        service: problem.service.clone(),
        details: details.collect(),
        ..finding.into()
    }
}
