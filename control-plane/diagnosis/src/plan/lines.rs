//! The wording of a plan, which the CLI and the web UI share.

use skiff_api::finding::Reference;

use super::{Plan, Pods, Remark};

/// The most nodes that one line names.
const NODES_MAX: usize = 8;

/// A titled part of a plan.
#[derive(Debug)]
pub struct Section {
    /// The title.
    pub title: &'static str,
    /// Whether the user should look twice.
    pub is_warning: bool,
    /// The content.
    pub lines: Vec<String>,
}

fn pods(count: usize) -> String {
    format!("{count} pod{}", if count == 1 { "" } else { "s" })
}

fn line(object: &Reference, message: &str) -> String {
    format!("{object}: {message}")
}

fn remarks(all: &[Remark]) -> Vec<String> {
    all.iter().map(|remark| line(&remark.object, &remark.message)).collect()
}

fn by_workload(verb: &str, all: &[Pods]) -> Vec<String> {
    let line = |group: &[Pods]| {
        let mut nodes: Vec<_> = group
            .iter()
            .take(NODES_MAX)
            .map(|row| format!("{} on {}", row.count, row.node))
            .collect();
        if group.len() > NODES_MAX {
            nodes.push(format!("others on {} more nodes", group.len() - NODES_MAX));
        }
        Some(format!(
            "{}: {verb} {} ({})",
            group.first()?.workload,
            pods(group.iter().map(|row| row.count).sum()),
            nodes.join(", ")
        ))
    };
    all.chunk_by(|row, other| row.workload == other.workload).filter_map(line).collect()
}

impl Plan {
    /// The outcome in one sentence.
    #[must_use]
    pub fn headline(&self) -> String {
        let total = |all: &[Pods]| all.iter().map(|row| row.count).sum::<usize>();
        let (started, stopped) =
            (total(&self.started), total(&self.stopped) + total(&self.preempted));
        let counts = format!(
            "Objects to change: {}. Pods to start: {started}, to stop: {stopped}.",
            self.changes.len()
        );
        match (self.settled, self.has_problems(), self.has_changes()) {
            (false, ..) => format!(
                "The plan did not settle within its time and memory limits, and is incomplete. {counts}"
            ),
            (true, true, _) if self.pending.is_empty() && self.blocked.is_empty() => {
                format!("Something would break. {counts}")
            }
            (true, true, _) => format!("Something would not run. {counts}"),
            (true, false, true) => counts,
            (true, false, false) => "No changes.".to_owned(),
        }
    }

    /// Everything but the changes to objects. No section is empty.
    #[must_use]
    pub fn sections(&self) -> Vec<Section> {
        let pending = self
            .pending
            .iter()
            .map(|row| format!("{}: {} pending: {}", row.workload, pods(row.count), row.reason));
        let ready = self.availability.iter().map(|availability| {
            format!(
                "{}: {} now, {} at the lowest, {} afterwards",
                availability.workload, availability.before, availability.lowest, availability.after
            )
        });
        let outages = self.outages.iter().map(|outage| line(&outage.object, &outage.message));
        let outdated =
            self.outdated.iter().map(|outdated| line(&outdated.workload, &outdated.message));
        let has_outage = self
            .availability
            .iter()
            .any(|availability| availability.before > 0 && availability.lowest == 0);
        let all = [
            (
                "Pods",
                false,
                [by_workload("start", &self.started), by_workload("stop", &self.stopped)].concat(),
            ),
            ("Preemptions", true, by_workload("preempt", &self.preempted)),
            ("Ready pods", has_outage, ready.collect()),
            (
                "Would not run",
                true,
                pending.chain(remarks(&self.ports_taken)).chain(remarks(&self.blocked)).collect(),
            ),
            ("Would break", true, outages.collect()),
            ("Would keep old values", true, outdated.collect()),
            ("Data", true, remarks(&self.data)),
            ("Notes", false, self.notes.clone()),
            ("The plan cannot know", false, self.unknowns.clone()),
        ];
        all.into_iter()
            .filter(|(.., lines)| !lines.is_empty())
            .map(|(title, is_warning, lines)| Section { title, is_warning, lines })
            .collect()
    }
}
