//! Provides what the suites of a test run need, and records which suites cannot run. Each need is tried once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::shell::{Done, Failure};
use crate::suites::{BINARIES, SUITES, Suite, is_full_only};
use crate::tools::{self, Need};

/// The suites that cannot run here, each with its first missing prerequisite.
pub(crate) type Skipped = BTreeMap<&'static str, String>;

/// The prerequisites of one test run.
pub(crate) struct Prerequisites {
    /// Each suite of the run, with its needs.
    suites: Vec<(&'static str, Vec<Need>)>,
    /// For each need that was tried, why it is not met.
    verdicts: BTreeMap<Need, Option<String>>,
}

impl Prerequisites {
    /// Those of the gate, or of the full run.
    pub(crate) fn new(is_full: bool) -> Self {
        let with_needs = |(name, needs): Suite| {
            let older = (is_full && needs.contains(&Need::Nodes)).then_some(Need::Docker26);
            (name, needs.iter().copied().chain(older).collect())
        };
        let all = SUITES.iter().copied().chain(BINARIES);
        let selected = all.filter(|(name, _)| is_full || !is_full_only(name));
        Self {
            suites: selected.map(with_needs).collect(),
            verdicts: BTreeMap::new(),
        }
    }

    /// Leaves only the suites for which `is_selected` holds.
    pub(crate) fn retain(&mut self, is_selected: impl Fn(&str) -> bool) {
        self.suites.retain(|(name, _)| is_selected(name));
    }

    /// The number of suites in the run.
    pub(crate) const fn suites(&self) -> usize {
        self.suites.len()
    }

    /// Checks what no download can provide: root, a running Docker and loop devices.
    pub(crate) fn check_machine(&mut self) -> Done<Skipped> {
        self.provide(of_machine)
    }

    /// Provides everything, except for the suites that this machine cannot run anyway.
    pub(crate) fn install(&mut self) -> Done<Skipped> {
        self.provide(|needs| [of_machine(needs), needs.to_vec()].concat())
    }

    /// For each suite, provides the needs that `select` returns, up to the first one that is missing.
    fn provide(&mut self, select: fn(&[Need]) -> Vec<Need>) -> Done<Skipped> {
        let mut skipped = Skipped::new();
        for (name, needs) in &self.suites {
            for need in select(needs) {
                let verdict = match self.verdicts.entry(need) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(why_missing(need)?),
                };
                if let Some(why) = verdict {
                    skipped.insert(name, why.clone());
                    break;
                }
            }
        }
        Ok(skipped)
    }
}

fn why_missing(need: Need) -> Done<Option<String>> {
    match tools::provide(need) {
        Ok(()) => Ok(None),
        Err(Failure::Missing(why)) => Ok(Some(why)),
        Err(failure) => Err(failure),
    }
}

/// The properties of the machine that these needs include.
fn of_machine(needs: &[Need]) -> Vec<Need> {
    let includes = [
        (Need::Hosts, &[Need::Nodes, Need::Machines][..]),
        (Need::Network, &[]),
        (Need::SecondDocker, &[]),
        (Need::Mounts, &[Need::PowerCuts]),
        (Need::Docker, &[Need::Nodes, Need::Machines, Need::Shop]),
    ];
    let is_needed = |(basic, parts): &(Need, &[Need])| {
        needs
            .iter()
            .any(|need| need == basic || parts.contains(need))
    };
    let needed = includes.into_iter().filter(is_needed);
    needed.map(|(basic, _)| basic).collect()
}
