//! Creates an object or patches it, so that it becomes as wanted and keeps the fields that others have set.

mod copy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::gateway::FIRST_ANSWER;
use skiff_api::json::{annotation, map_at};
use skiff_api::{Key, Kind, Reason};
use skiff_client::request::{collection_path, object_path};
use skiff_client::{Client, ClientError, Patch, WriteOptions};
use skiff_diagnosis::plan;
use skiff_objects::AnyObject as _;

pub(crate) use self::copy::copy;
use super::merge::{self, LAST_APPLIED};

/// The field manager of `kubectl apply`. Skiff uses it too, so both tools own the same fields.
const MANAGER: &str = "kubectl-client-side-apply";
/// Maximum number of attempts for an object that is being modified concurrently.
const CONFLICTS_MAX: usize = 5;

/// An object as it should be.
#[derive(Clone, Debug)]
pub struct Desired {
    /// Its kind, namespace and name.
    pub key: Key,
    /// Its fields.
    pub value: Value,
    /// What they are.
    pub form: Form,
    /// For a Deployment, the check of its new pods. It is no part of the manifest.
    pub first_answer: Option<String>,
    /// The annotations that it also gets if it is created. They are no part of the manifest either.
    pub by_hand: BTreeMap<String, String>,
}

/// What the fields of a [`Desired`] are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// A user's manifest, which is applied as by kubectl.
    Manifest,
    /// A manifest from a project. It replaces its variables and its strategy whole, whoever has changed them.
    Generated,
    /// A copy of the stored object at an earlier time. Fields that were added since are removed.
    Copy,
}

/// How far a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only reads the object.
    Client,
    /// The server checks the write, and stores nothing.
    Admission,
    /// The write is stored.
    Store,
}

/// The result of writing one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It did not exist.
    Created,
    /// It has changed.
    Configured,
    /// It had never been applied before.
    Adopted {
        /// Whether the server has stored a change.
        has_changed: bool,
    },
    /// It was as wanted.
    Unchanged,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stored {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

fn revision(object: &Value) -> String {
    let stored = Stored::deserialize(object).unwrap_or_default();
    stored.metadata.resource_version
}

impl Change {
    /// kubectl's word for it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Configured | Self::Adopted { has_changed: true } => "configured",
            Self::Unchanged | Self::Adopted { has_changed: false } => "unchanged",
        }
    }
}

impl Desired {
    /// An object without a check.
    #[must_use]
    pub const fn new(key: Key, value: Value, form: Form) -> Self {
        Self { key, value, form, first_answer: None, by_hand: BTreeMap::new() }
    }

    /// The manifest that the object will have in its annotation.
    pub(crate) fn last_applied(&self) -> String {
        match self.form {
            Form::Manifest | Form::Generated => merge::last_applied(&self.value),
            Form::Copy => annotation(&self.value, LAST_APPLIED).to_owned(),
        }
    }

    /// Whether writing it would change the stored object.
    #[must_use]
    pub fn differs_from(&self, live: &Value) -> bool {
        !is_empty(&self.own_patch(live))
    }

    fn own_patch(&self, live: &Value) -> Value {
        let schema = self.key.kind.schema();
        if self.form == Form::Copy {
            let original = copy(self.key.kind, live);
            return merge::patch(schema, Some(&original), &self.value, live);
        }
        let last = annotation(live, LAST_APPLIED);
        let desired = merge::with_last_applied(&self.value, last);
        let mut original: Option<Value> = serde_json::from_str(last).ok();
        if self.form == Form::Generated && self.key.kind == Kind::Deployment {
            copy::claim_alternatives(original.get_or_insert_default(), &desired, live);
        }
        merge::patch(schema, original.as_ref(), &desired, live)
    }

    /// The three-way patch for the stored object; `None` if that is as wanted.
    fn patch(&self, live: &Value) -> Option<Value> {
        let mut patch = self.own_patch(live);
        let wanted = self.first_answer.as_deref().unwrap_or_default();
        if self.form != Form::Manifest && annotation(live, FIRST_ANSWER) != wanted {
            self.annotate(&mut patch);
        }
        Some(patch).filter(|patch| !is_empty(patch))
    }

    fn creation(&self) -> Value {
        let mut object = match self.form {
            Form::Manifest | Form::Generated => merge::to_create(&self.value),
            Form::Copy => self.value.clone(),
        };
        if self.first_answer.is_some() {
            self.annotate(&mut object);
        }
        for (key, value) in &self.by_hand {
            object.metadata_mut().annotations_mut().insert(key, value);
        }
        object
    }

    fn annotate(&self, object: &mut Value) -> Option<Value> {
        map_at(object, "metadata")?;
        let annotations = map_at(object.get_mut("metadata")?, "annotations")?;
        annotations.insert(FIRST_ANSWER.into(), json!(self.first_answer))
    }

    /// The request that stands for the write in a plan; `None` if there would be none.
    #[must_use]
    pub fn request(&self, live: Option<&Value>) -> Option<plan::Request> {
        let key = &self.key;
        let options = format!("?fieldManager={MANAGER}&fieldValidation=Strict");
        let Some(live) = live else {
            let path = collection_path(key.kind, Some(&key.namespace)) + &options;
            return Some(plan::Request::new("POST", path, &self.creation()));
        };
        let path = object_path(key, None) + &options;
        let mut request = plan::Request::new("PATCH", path, &self.patch(live)?);
        if !key.kind.is_custom() {
            request.content_type = "application/strategic-merge-patch+json".into();
        }
        Some(request)
    }

    /// Creates or patches the object.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn write(&self, client: &Client, reach: Reach) -> Result<Change, ClientError> {
        for _ in 1..CONFLICTS_MAX {
            match self.attempt(client, reach).await {
                Err(error) if error.is(Reason::Conflict) || error.is(Reason::AlreadyExists) => {}
                result => return result,
            }
        }
        self.attempt(client, reach).await
    }

    async fn attempt(&self, client: &Client, reach: Reach) -> Result<Change, ClientError> {
        let key = &self.key;
        let options = WriteOptions {
            dry_run: reach == Reach::Admission,
            field_validation: Some("Strict"),
            ..WriteOptions::by(MANAGER)
        };
        let Some(live) = client.get_opt::<Value>(key).await? else {
            if reach != Reach::Client {
                let object = self.creation();
                let created = client.create(key.kind, Some(&key.namespace), &object, &options);
                let _: Value = created.await?;
            }
            return Ok(Change::Created);
        };
        let Some(mut patch) = self.patch(&live) else {
            return Ok(Change::Unchanged);
        };
        let change = |has_changed| match annotation(&live, LAST_APPLIED) {
            "" => Change::Adopted { has_changed },
            _ if has_changed => Change::Configured,
            _ => Change::Unchanged,
        };
        if reach == Reach::Client {
            return Ok(change(true));
        }
        // The patch replaces some lists entirely, so it is valid only for the revision that it was computed from.
        if let Some(meta) = map_at(&mut patch, "metadata") {
            meta.insert("resourceVersion".into(), revision(&live).into());
        }
        // Only built-in kinds support strategic merge patches.
        let patch =
            if key.kind.is_custom() { Patch::Merge(patch) } else { Patch::Strategic(patch) };
        let after: Value = client.patch(key, None, &patch, &options).await?;
        Ok(change(reach != Reach::Store || revision(&after) != revision(&live)))
    }
}

fn is_empty(patch: &Value) -> bool {
    patch.as_object().is_none_or(serde_json::Map::is_empty)
}
