//! Provides what the suites of a test run need, and records which suites cannot run. Each need is tried once.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::plan::Plan;
use crate::runner::Listing;
use crate::shell::{Done, TaskError};
use crate::suites::{BINARIES, SUITES};
use crate::tools::{self, Need};

/// The suites that cannot run here, each with its first missing prerequisite.
pub(crate) type Skipped = BTreeMap<&'static str, String>;

/// The prerequisites of one test run.
#[derive(Clone)]
pub(crate) struct Prerequisites {
    /// Each suite of the run, with its needs.
    suites: Vec<(&'static str, Vec<Need>)>,
    /// For each need that was tried, why it is not met.
    verdicts: BTreeMap<Need, Option<String>>,
}

impl Prerequisites {
    /// Those of the rows of `SUITES` and `BINARIES` for which `is_selected` holds.
    pub(crate) fn new(is_selected: impl Fn(&str) -> bool) -> Self {
        let selected = SUITES.iter().copied().chain(BINARIES).filter(|(name, _)| is_selected(name));
        Self {
            suites: selected.map(|(name, needs)| (name, needs.to_vec())).collect(),
            verdicts: BTreeMap::new(),
        }
    }

    /// Those of the listed tests.
    pub(crate) fn of(listing: &Listing) -> Self {
        Self::new(|row| !listing.tests_of(row).is_empty())
    }

    /// Adds a need to every suite.
    pub(crate) fn add(&mut self, need: Need) {
        for (_, needs) in &mut self.suites {
            needs.push(need);
        }
    }

    /// What [`Self::install`] would do, and the installation of nextest.
    pub(crate) fn plan(&self, with_nextest: bool) -> Plan {
        Plan::of(|| {
            if with_nextest {
                tools::provide(Need::Nextest)?;
            }
            self.clone().install()
        })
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
        Err(TaskError::Missing(why)) => Ok(Some(why)),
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
        needs.iter().any(|need| need == basic || parts.contains(need))
    };
    includes.into_iter().filter(is_needed).map(|(basic, _)| basic).collect()
}
