//! Changes the variables that a project has in the cluster.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_api::Kind;
use skiff_client::ClientError;
use skiff_client::request::{collection_path, object_path};
use skiff_records::request::Request;
use skiff_records::variables::{self, CHANGES, Change, LABEL};

use super::project::Project;
use crate::objects::variables::Variables;
use crate::{Error, Refusal};

/// The longest key of a Secret.
const NAME_BYTES_MAX: usize = 253;
/// Linux starts no program with a longer `NAME=VALUE`.
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;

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
