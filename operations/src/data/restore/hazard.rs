//! What a restore does only on the user's word. It refuses before its first write, or leaves the dangerous part out.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::{Key, Millis, Reason};
use skiff_objects::{AnyObject as _, PersistentVolumeClaim};
use skiff_records::release::COMPOSE_PROJECT;
use skiff_records::variables;

use super::{Plan, Restore, fill};
use crate::Error;
use crate::data::DataFailure;
use crate::objects::variables::Variables;

/// A way in which a restore can lose or expose data, or take a site down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hazard {
    /// A claim's data is replaced by a backup that is unfinished, or whose files changed while they were read.
    IncompleteData,
    /// It is replaced by that of an earlier backup than the chosen one.
    OlderData,
    /// A workload is replaced by one whose image or node is missing.
    Downtime,
    /// The copy of a namespace names a Service of its original, and may write to it.
    SharedServices,
    /// People get rights again that were taken from them since the backup.
    FormerRights,
    /// A project's data returns to a time before one of its variables, such as a password, was changed.
    FormerValues,
}

/// A hazard in a plan.
pub(super) struct Danger {
    pub hazard: Hazard,
    /// The object that would be harmed, if it exists.
    pub victim: Key,
    /// What would happen, for people.
    pub text: String,
}

impl Hazard {
    /// All of them.
    pub const ALL: [Self; 6] = [
        Self::IncompleteData,
        Self::OlderData,
        Self::Downtime,
        Self::SharedServices,
        Self::FormerRights,
        Self::FormerValues,
    ];

    /// Its name after `--accept`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::IncompleteData => "incomplete-data",
            Self::OlderData => "older-data",
            Self::Downtime => "downtime",
            Self::SharedServices => "shared-services",
            Self::FormerRights => "former-rights",
            Self::FormerValues => "former-values",
        }
    }

    /// What to do instead, and how to go on.
    #[must_use]
    pub fn advice(self) -> String {
        let instead = match self {
            Self::IncompleteData | Self::OlderData => "choose another backup, or ",
            Self::Downtime => "repair that, or ",
            Self::SharedServices => "make an isolated copy with `skiff clone`, or ",
            Self::FormerRights | Self::FormerValues => "",
        };
        format!("{instead}go on with --accept {}", self.name())
    }
}

impl Restore<'_> {
    /// Adds a danger for each project that gets data from before a change of its variables.
    pub(super) async fn compare_variables(
        &self,
        plan: &mut Plan<'_>,
        time: &str,
    ) -> Result<(), Error> {
        if self.clone.is_some() {
            return Ok(());
        }
        let mut projects = BTreeSet::new();
        for item in plan.items.iter().filter(|item| item.fill.is_some()) {
            let project = item.object.metadata().labels().get(COMPOSE_PROJECT);
            projects.extend(project.map(|name| (item.key.namespace.to_string(), name.to_owned())));
        }
        for (namespace, name) in projects {
            let today = match Variables::read(self.client, &namespace, &name).await {
                Err(error) if error.is(Reason::Forbidden) => continue,
                read => read?,
            };
            if let Some(sentence) = today.changed_since(Millis::parse(time).unwrap_or_default()) {
                let text = format!("project {name} gets its data of {time}. {sentence}");
                plan.warn(Some(Hazard::FormerValues), &variables::key(&namespace, &name), text);
            }
        }
        Ok(())
    }

    /// Refuses if a danger has a victim, and is not accepted. A clone replaces nothing, and reaches nothing.
    pub(super) async fn avoid(&self, danger: &Danger) -> Result<(), Error> {
        let Danger { hazard, victim, text } = danger;
        if self.clone.is_some() || self.args.accepted.contains(hazard) {
            return Ok(());
        }
        let Some(live) = self.client.get_opt::<Value>(victim).await? else {
            return Ok(());
        };
        let does_harm = match hazard {
            Hazard::IncompleteData | Hazard::OlderData => {
                self.replaces_data() && fill::is_bound(PersistentVolumeClaim::of(&live))
            }
            Hazard::Downtime => self.args.overwrites(self.scope),
            Hazard::FormerValues => self.replaces_data(),
            Hazard::SharedServices | Hazard::FormerRights => true,
        };
        if does_harm { Err(DataFailure::Hazardous(text.clone(), *hazard).into()) } else { Ok(()) }
    }
}
