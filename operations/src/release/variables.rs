//! Reads and changes the variables that a project has in the cluster.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Kind, Millis};
use skiff_client::request::{collection_path, object_path};
use skiff_client::{Client, ClientError};
use skiff_objects::Secret;
use skiff_records::release::Record;
use skiff_records::request::Request;
use skiff_records::variables::{self, CHANGES, Change, LABEL};

use super::project::Project;
use crate::objects::with_retries;
use crate::{Error, Refusal};

/// The longest key of a Secret.
const NAME_BYTES_MAX: usize = 253;
/// Linux starts no program with a longer `NAME=VALUE`.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

/// The variables that `skiff env` has set.
#[derive(Clone, Debug, Default)]
pub struct Variables {
    /// By name.
    pub values: BTreeMap<String, String>,
    /// The last change of each, also of those that were removed.
    pub changes: BTreeMap<String, Change>,
    /// The version of their Secret, if it exists.
    version: Option<String>,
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

fn check(name: &str, value: &str) -> Result<(), Refusal> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if name.len() > NAME_BYTES_MAX
        || !name.bytes().all(is_valid)
        || name.bytes().next().is_none_or(|first| first.is_ascii_digit())
    {
        Err(Refusal::VariableName)
    } else if name.starts_with("COMPOSE_") {
        Err(Refusal::ComposeVariable(name.to_owned()))
    } else if value.contains('\0') || name.len() + 1 + value.len() > VARIABLE_BYTES_MAX {
        Err(Refusal::VariableValue(name.to_owned()))
    } else {
        Ok(())
    }
}

impl Project {
    /// Its variables.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn variables(&self) -> Result<Variables, ClientError> {
        Variables::read(&self.client, &self.namespace, &self.name).await
    }

    /// The write that sets variables, and removes those without a value; `None` if they are as wanted. The server refuses it
    /// if another has come first.
    ///
    /// # Errors
    /// If a name or a value is invalid, a variable to remove is not set, or a request fails.
    pub async fn change_variables(
        &self,
        wanted: &BTreeMap<String, Option<String>>,
    ) -> Result<Option<Request>, Error> {
        let Variables { mut values, mut changes, version } = self.variables().await?;
        let last = self.record().await?.items.iter().map(|release| release.number).max();
        let change = Change { time: self.now().await?.rfc3339(), after_release: last.unwrap_or(0) };
        let mut has_changed = false;
        for (name, value) in wanted {
            let former = match value {
                Some(value) => {
                    check(name, value)?;
                    values.insert(name.clone(), value.clone())
                }
                None => Some(values.remove(name).ok_or_else(|| Refusal::NoVariable(name.clone()))?),
            };
            if former != *value {
                changes.insert(name.clone(), change.clone());
                has_changed = true;
            }
        }
        let key = variables::key(&self.namespace, &self.name);
        let data: BTreeMap<_, _> =
            values.iter().map(|(name, value)| (name, STANDARD.encode(value))).collect();
        let metadata = json!({
            "name": key.name,
            "resourceVersion": version,
            "labels": {LABEL: self.name},
            "annotations": {CHANGES: json!(changes).to_string()},
        });
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data});
        Ok(has_changed.then(|| match version {
            Some(_) => Request::new("PUT", object_path(&key, None), &secret),
            None => {
                Request::new("POST", collection_path(Kind::Secret, Some(&self.namespace)), &secret)
            }
        }))
    }
}
