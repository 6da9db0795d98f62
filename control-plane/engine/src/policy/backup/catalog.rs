//! Describes backups in the labels of their snapshots, and reads them back without any cluster state.
//!
//! A backup is one snapshot of the objects and one for each claim. The first names the claims that must follow, so an
//! interrupted run is recognized as partial.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use skiff_api::Millis;

use super::unsaved::Unsaved;

/// The labels of a snapshot.
pub type Labels = BTreeMap<String, String>;

/// Replaces the label `backup` in the snapshot of images, which older versions would take for that of the objects.
pub const IMAGES_OF: &str = "images-of";
/// The same for the snapshot of the control plane.
pub const CONTROL_PLANE_OF: &str = "control-plane-of";

/// One run of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backup {
    /// Unique within the repository.
    pub id: String,
    /// When the run began, in RFC 3339.
    pub time: String,
    /// When its last snapshot was finished. It has no data from after that time.
    pub ended: String,
    /// The schedule's name.
    pub schedule: String,
    /// The cluster's instance name.
    pub cluster: String,
    /// Whether it has the objects, any images and all named namespaces, and no claim is [`Coverage::Missing`].
    pub complete: bool,
    /// The namespaces whose objects it has.
    pub namespaces: BTreeSet<String>,
    /// The snapshot of the objects.
    pub objects: Option<Data>,
    /// The claims, by `NAMESPACE/NAME`.
    pub claims: BTreeMap<String, Claim>,
    /// Whether it should have loaded images.
    pub includes_images: bool,
    /// Their snapshot.
    pub images: Option<Data>,
    /// The snapshot with the file of `skiff cluster backup`.
    pub control_plane: Option<Data>,
    /// The namespaces that the schedule names, and that did not exist.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_namespaces: BTreeSet<String>,
    /// What its workloads need besides claims, and it does not have.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unsaved: BTreeSet<Unsaved>,
}

/// A claim in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Whether the backup has its data.
    pub state: Coverage,
    /// The snapshot of its data.
    pub data: Option<Data>,
}

/// Whether a backup has a claim's data, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Coverage {
    /// It has the data.
    Saved,
    /// It should have the data, but the copy failed or has not finished.
    Missing,
    /// The claim had no data yet.
    Empty,
    /// An annotation excludes the data.
    Excluded,
    /// Skiff does not manage the claim's volume.
    Unsupported,
}

/// A snapshot in the repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Data {
    /// restic's ID.
    pub snapshot: String,
    /// When it was finished, in RFC 3339.
    pub ended: String,
    /// The size of its files.
    pub bytes: u64,
    /// What it added to the repository.
    pub added_bytes: u64,
    /// How long containers were paused for it.
    pub paused_millis: Option<u64>,
    /// Whether a hook ran instead of the pause.
    pub hook: bool,
    /// Defects, such as a file that shrank while it was read.
    pub warnings: Vec<String>,
}

impl Backup {
    /// When the run began.
    #[must_use]
    pub fn began(&self) -> Millis {
        Millis::parse(&self.time).unwrap_or_default()
    }

    /// The cluster and the schedule that took it.
    #[must_use]
    pub fn origin(&self) -> (&str, &str) {
        (&self.cluster, &self.schedule)
    }

    /// The snapshot of the claim `NAMESPACE/NAME`.
    #[must_use]
    pub fn data_of(&self, claim: &str) -> Option<&Data> {
        self.claims.get(claim)?.data.as_ref()
    }

    /// All its snapshots, that of the objects last.
    pub fn snapshots(&self) -> impl Iterator<Item = &Data> {
        self.claims
            .values()
            .filter_map(|claim| claim.data.as_ref())
            .chain(&self.images)
            .chain(&self.control_plane)
            .chain(&self.objects)
    }

    /// The claims in one state.
    pub fn claims_that_are(&self, state: Coverage) -> impl Iterator<Item = &str> {
        let found = self.claims.iter().filter(move |(_, claim)| claim.state == state);
        found.map(|(name, _)| name.as_str())
    }

    /// A sentence for each part that it does not have by design, and that the user has not excluded.
    #[must_use]
    pub fn omissions(&self) -> Vec<String> {
        let claims = self.claims_that_are(Coverage::Unsupported).map(|name| {
            format!(
                "the data of claim {name} is not backed up, because Skiff does not manage its volume; \
                 back it up in another way, and annotate the claim with skiff.io/backup=false"
            )
        });
        let others = self
            .unsaved
            .iter()
            .map(|unsaved| format!("{unsaved} is not backed up; {}", unsaved.remedy()));
        claims.chain(others).collect()
    }

    /// `partial`, or `complete` with the number of parts that it leaves out.
    #[must_use]
    pub fn verdict(&self) -> String {
        let excluded = self.claims_that_are(Coverage::Excluded).count();
        match (self.complete, self.omissions().len() + excluded) {
            (false, _) => "partial".to_owned(),
            (true, 0) => "complete".to_owned(),
            (true, 1) => "complete, without 1 part".to_owned(),
            (true, count) => format!("complete, without {count} parts"),
        }
    }

    fn labels(&self) -> Labels {
        let all = [
            ("backup", &self.id),
            ("began", &self.time),
            ("schedule", &self.schedule),
            ("cluster", &self.cluster),
        ];
        all.map(|(key, value)| (key.to_owned(), value.clone())).into()
    }

    /// The labels for the snapshot of the objects.
    #[must_use]
    pub fn labels_of_objects(&self) -> Labels {
        let mut labels = self.labels();
        labels.extend(
            self.namespaces.iter().map(|name| (format!("namespace/{name}"), "included".into())),
        );
        if self.includes_images {
            labels.insert("images".into(), "included".into());
        }
        for name in &self.missing_namespaces {
            labels.insert(format!("missing/{name}"), "namespace".into());
        }
        for (index, unsaved) in self.unsaved.iter().enumerate() {
            labels.insert(format!("unsaved/{index}"), unsaved.label());
        }
        for (name, claim) in &self.claims {
            let word = match claim.state {
                Coverage::Saved | Coverage::Missing => "included",
                Coverage::Empty => "empty",
                Coverage::Excluded => "excluded",
                Coverage::Unsupported => "unsupported",
            };
            labels.insert(format!("claim/{name}"), word.into());
        }
        labels
    }

    /// The labels for the snapshot of a claim.
    #[must_use]
    pub fn labels_of_claim(&self, claim: &str, after_hook: bool) -> Labels {
        let mut labels = self.labels();
        labels.insert("claim".into(), claim.into());
        if after_hook {
            labels.insert("hook".into(), "true".into());
        }
        labels
    }

    /// The labels for the snapshot of a part: [`IMAGES_OF`] or [`CONTROL_PLANE_OF`].
    #[must_use]
    pub fn labels_of_part(&self, part: &str) -> Labels {
        let mut labels = self.labels();
        labels.remove("backup");
        labels.insert(part.into(), self.id.clone());
        labels
    }

    /// Adds one of its snapshots.
    pub fn add(&mut self, labels: &Labels, mut data: Data) {
        self.ended = (&self.ended).max(&data.ended).clone();
        data.hook = labels.contains_key("hook");
        match labels.get("claim") {
            Some(name) => drop(
                self.claims
                    .insert(name.clone(), Claim { state: Coverage::Saved, data: Some(data) }),
            ),
            None if labels.contains_key(IMAGES_OF) => self.images = Some(data),
            None if labels.contains_key(CONTROL_PLANE_OF) => self.control_plane = Some(data),
            None => self.objects = Some(data),
        }
        for (key, value) in labels {
            self.namespaces.extend(key.strip_prefix("namespace/").map(str::to_owned));
            self.missing_namespaces.extend(key.strip_prefix("missing/").map(str::to_owned));
            if key.starts_with("unsaved/") {
                self.unsaved.extend(Unsaved::from_label(value));
            }
            if let Some(name) = key.strip_prefix("claim/") {
                let state = serde_json::from_value(json!(value)).unwrap_or(Coverage::Missing);
                self.claims.entry(name.to_owned()).or_insert(Claim { state, data: None });
            }
        }
        self.includes_images |= labels.contains_key("images");
        self.complete = self.objects.is_some()
            && self.missing_namespaces.is_empty()
            && self.includes_images == self.images.is_some()
            && self.claims_that_are(Coverage::Missing).next().is_none();
    }
}

/// Groups snapshots into backups, oldest first. Snapshots that belong to no backup are ignored.
pub fn backups(snapshots: impl IntoIterator<Item = (Labels, Data)>) -> Vec<Backup> {
    let mut all = BTreeMap::new();
    for (labels, data) in snapshots {
        let id = [IMAGES_OF, CONTROL_PLANE_OF]
            .into_iter()
            .find(|part| labels.contains_key(*part))
            .unwrap_or("backup");
        let found = [id, "began", "schedule", "cluster"].map(|key| labels.get(key).cloned());
        if let [Some(id), Some(time), Some(schedule), Some(cluster)] = found {
            let new = Backup { id, time, schedule, cluster, ..Backup::default() };
            all.entry((new.began(), new.id.clone())).or_insert(new).add(&labels, data);
        }
    }
    all.into_values().collect()
}
