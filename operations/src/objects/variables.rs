//! Reads the variables that a project has in the cluster.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_api::Millis;
use skiff_client::{Client, ClientError};
use skiff_objects::Secret;
use skiff_records::release::Record;
use skiff_records::variables::{self, CHANGES, Change};

use super::with_retries;

/// The variables that `skiff env` has set.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    /// By name.
    pub values: BTreeMap<String, String>,
    /// The last change of each, also of those that were removed.
    pub changes: BTreeMap<String, Change>,
    /// The version of their Secret, if it exists.
    pub(crate) version: Option<String>,
}

impl Variables {
    pub(crate) async fn read(
        client: &Client,
        namespace: &str,
        project: &str,
    ) -> Result<Self, ClientError> {
        let key = variables::key(namespace, project);
        let Some(secret) = with_retries(|| client.get_opt::<Secret>(&key)).await? else {
            return Ok(Self::default());
        };
        let decode = |(name, encoded): (&str, &Value)| {
            let value = String::from_utf8(STANDARD.decode(encoded.as_str()?).ok()?).ok()?;
            Some((name.to_owned(), value))
        };
        let changes = secret.metadata().annotations().text(CHANGES);
        Ok(Self {
            values: secret.data().entries().filter_map(decode).collect(),
            changes: serde_json::from_str(changes).unwrap_or_default(),
            version: Some(secret.metadata().resource_version().to_owned()),
        })
    }

    /// Whether a variable was set or removed after the current release began.
    #[must_use]
    pub fn is_pending(&self, name: &str, record: &Record) -> bool {
        let current = record.current().map_or(0, |release| release.number);
        self.changes.get(name).is_some_and(|change| change.after_release >= current)
    }

    /// A sentence about those that have changed since the time of some data, if any have.
    pub(crate) fn changed_since(&self, time: Millis) -> Option<String> {
        let is_later = |(_, change): &(&String, &Change)| Millis::parse(&change.time) > Some(time);
        let names: Vec<&str> =
            self.changes.iter().filter(is_later).map(|(name, _)| &**name).collect();
        let names = Some(names.join(", ")).filter(|names| !names.is_empty())?;
        Some(format!(
            "These variables have changed since, and the data may need their former values: {names}"
        ))
    }
}
