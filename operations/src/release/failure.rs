//! Says what runs after a failed release, and what its user can do. Pure.

use std::collections::BTreeSet;

use skiff_util::Chain;

use super::ledger::Ledger;
use crate::Error;

/// A failed release.
#[derive(Debug)]
pub struct Failure {
    /// Its number.
    pub number: u32,
    /// Why it has failed.
    pub error: Error,
    /// What runs now.
    pub aftermath: Aftermath,
    /// The one-time steps that have succeeded or may still do so. Their changes stay.
    pub migrations: Vec<String>,
    /// The command that brings the previous release back.
    pub rollback: String,
    /// Whether it has taken a restore point.
    pub has_point: bool,
}

/// What runs after a failed release.
#[derive(Debug)]
pub enum Aftermath {
    /// It has changed nothing.
    Unchanged,
    /// Nothing ran before, so it stays for inspection.
    First,
    /// The previous release runs again.
    TakenBack {
        /// That release.
        to: u32,
        /// The services that keep their new image.
        kept: BTreeSet<String>,
        /// The services that did not run meanwhile.
        stopped: Vec<String>,
        /// A service that ran before the migrations, and fails since.
        broken: Option<String>,
    },
    /// It serves visitors after a migration, with which the previous release may not work.
    Stays,
    /// A rollback with data has begun to write. It is not taken back, because the data may have been exchanged.
    Unfinished,
    /// Taking it back has failed too.
    NotTakenBack(Box<Error>),
    /// Someone else has changed the project, or the servers do not answer.
    Unknown,
}

impl Failure {
    pub(super) fn new(ledger: &Ledger, error: Error, aftermath: Aftermath) -> Box<Self> {
        let Ledger { project, basis, release } = ledger;
        let current = basis.record.current().map_or(0, |release| release.number);
        Box::new(Self {
            number: release.number,
            error,
            aftermath,
            migrations: release
                .migrations
                .iter()
                .filter(|migration| migration.succeeded != Some(false))
                .map(|migration| migration.name.clone())
                .collect(),
            rollback: format!("skiff rollback {current} -p {project} -n {}", release.namespace),
            has_point: false,
        })
    }

    /// That of a command that could not open the project.
    pub(super) fn before_lease(error: Error) -> Box<Self> {
        Box::new(Self {
            number: 0,
            error,
            aftermath: Aftermath::Unchanged,
            migrations: Vec::new(),
            rollback: String::new(),
            has_point: false,
        })
    }

    /// Whether the previous release may be unable to start on the present data.
    fn may_need_its_data(&self) -> bool {
        matches!(&self.aftermath, Aftermath::TakenBack { kept, broken: None, .. } if !kept.is_empty())
            || matches!(self.aftermath, Aftermath::NotTakenBack(_))
    }

    /// What runs now, and what the user can do, in sentences.
    #[must_use]
    pub fn advice(&self) -> Vec<String> {
        let Self { number, rollback, .. } = self;
        let mut lines = match &self.aftermath {
            Aftermath::Unchanged | Aftermath::Unknown => Vec::new(),
            Aftermath::First => vec![format!(
                "Release {number} stays for inspection, because nothing ran before it."
            )],
            Aftermath::TakenBack { to, broken: Some(service), .. } => vec![format!(
                "Release {number} was taken back, but {service} of release {to} FAILS since the migration. Deploy a fix, or restore the data: {rollback} --with-data --data-before {number}"
            )],
            Aftermath::TakenBack { to, kept, stopped, .. }
                if kept.is_empty() && !stopped.is_empty() =>
            {
                vec![format!(
                    "Release {number} was taken back. The previous version keeps serving: release {to}. Down meanwhile: {}.",
                    stopped.join(", ")
                )]
            }
            Aftermath::TakenBack { to, kept, .. } if kept.is_empty() => vec![format!(
                "Release {number} was taken back. The previous version keeps serving: release {to}."
            )],
            Aftermath::TakenBack { to, kept, .. } => {
                let kept = kept.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
                vec![
                    format!("Release {number} was taken back to release {to}, except for {kept}."),
                    format!(
                        "The failed version stays for {kept}, which may be DOWN. A new image may have changed a service's files, or replaced the older image. To go back anyway: {rollback}"
                    ),
                ]
            }
            Aftermath::Stays => vec![format!(
                "Release {number} stays, because it serves visitors after a migration. If the previous code works with the migrated data: {rollback}"
            )],
            Aftermath::Unfinished => vec![format!(
                "The rollback is unfinished. Repeat it to finish it. If it has restored the data, this returns to before it: {rollback} --with-data"
            )],
            Aftermath::NotTakenBack(error) => vec![format!(
                "Taking release {number} back has failed too: {}. To try again: {rollback}",
                Chain(&**error)
            )],
        };
        if self.has_point && self.may_need_its_data() {
            lines.push(format!(
                "To return the data too, and lose all writes since release {number} began: {rollback} --with-data --data-before {number}"
            ));
        }
        if !self.migrations.is_empty() && !lines.is_empty() {
            let names = self.migrations.join(", ");
            lines.push(format!("The data keeps the changes of {names}."));
        }
        lines
    }
}
