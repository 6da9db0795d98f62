//! The result of a restore or a clone.

use std::collections::BTreeSet;

use serde::Serialize;
use skiff_api::Key;

use super::expect::Expectation;
use skiff_api::quantity::size;

/// The result, as `-o json` prints it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The backup's ID.
    pub backup: String,
    pub(super) time: String,
    pub(super) dry_run: bool,
    pub(super) created: BTreeSet<String>,
    pub(super) replaced: BTreeSet<String>,
    /// Objects that existed, and were left unchanged.
    pub(super) kept: BTreeSet<String>,
    /// The claims whose data was restored.
    pub claims: Vec<Filled>,
    /// The loaded images that the cluster lacked.
    pub(super) images: Vec<String>,
    /// What workloads need, and neither the backup nor the cluster has. It was reported before the first change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unsaved: Vec<String>,
    /// The workloads that were started again, and are ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) restarted: Vec<String>,
    /// The host names of a clone.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) hosts: BTreeSet<String>,
    /// The `USER:PASSWORD` of a clone whose sites ask for one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) login: Option<String>,
    /// What the user should know.
    pub warnings: Vec<String>,
    /// What has failed.
    pub errors: Vec<String>,
    /// The workloads whose pods were replaced.
    #[serde(skip)]
    pub(super) awaited: BTreeSet<Key>,
    /// For a drill.
    #[serde(skip)]
    pub(in crate::data) expectation: Expectation,
}

/// A claim whose data was restored.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Filled {
    pub(super) claim: String,
    pub(super) backup: String,
    pub(super) bytes: u64,
    /// The PersistentVolume with the data that the claim had before.
    pub(super) previous_data: Option<String>,
}

impl Report {
    /// What was done, in lines for people.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines: Vec<_> =
            self.images.iter().map(|image| format!("image {image} restored")).collect();
        for (objects, verb) in [(&self.created, "created"), (&self.replaced, "replaced")] {
            lines.extend(objects.iter().map(|object| format!("{object} {verb}")));
        }
        for filled in &self.claims {
            let previous = filled.previous_data.as_ref();
            let previous = previous.map(|copy| format!("; its previous data is kept as pv/{copy}"));
            lines.push(format!(
                "Data of claim {} restored, {}{}",
                filled.claim,
                size(filled.bytes),
                previous.unwrap_or_default()
            ));
        }
        lines.extend(self.restarted.iter().map(|workload| format!("{workload} ready")));
        lines.push(format!(
            "Objects: {} created, {} replaced, {} existed and are unchanged. Claims filled: {}",
            self.created.len(),
            self.replaced.len(),
            self.kept.len(),
            self.claims.len()
        ));
        lines.extend(
            self.login
                .iter()
                .map(|login| format!("The clone's protected sites ask for the login {login}")),
        );
        for line in lines.iter_mut().filter(|_| self.dry_run) {
            line.push_str(" (dry run)");
        }
        lines
    }
}
