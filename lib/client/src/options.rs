//! Options for list, write and delete requests. This module sends nothing.

use serde_json::{Map, Value, json};

use crate::request::Request;

/// Selectors and page size for a list or watch.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Only objects with these labels.
    pub label_selector: Option<String>,
    /// Only objects with these field values.
    pub field_selector: Option<String>,
    /// Objects per request; more are fetched page by page.
    pub limit: Option<u32>,
}

impl ListOptions {
    /// Options with a field selector, such as `spec.nodeName=n1`.
    #[must_use]
    pub fn field(selector: impl Into<String>) -> Self {
        Self { field_selector: Some(selector.into()), ..Self::default() }
    }

    /// Options with a label selector.
    #[must_use]
    pub fn labels(selector: impl Into<String>) -> Self {
        Self { label_selector: Some(selector.into()), ..Self::default() }
    }

    /// Adds the selectors to a request.
    #[must_use]
    pub fn select(&self, request: Request) -> Request {
        request
            .query_opt("labelSelector", self.label_selector.as_deref())
            .query_opt("fieldSelector", self.field_selector.as_deref())
    }
}

/// Options for create, replace and patch requests.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// The field manager recorded in `managedFields`.
    pub field_manager: Option<&'static str>,
    /// Run all checks but store nothing.
    pub dry_run: bool,
    /// How unknown fields are handled: `Strict`, `Warn` or `Ignore`.
    pub field_validation: Option<&'static str>,
}

impl WriteOptions {
    /// Options with this field manager.
    #[must_use]
    pub fn by(field_manager: &'static str) -> Self {
        Self { field_manager: Some(field_manager), ..Self::default() }
    }

    pub(crate) fn options(&self, request: Request) -> Request {
        request
            .query_opt("fieldManager", self.field_manager)
            .query_opt("dryRun", self.dry_run.then_some("All"))
            .query_opt("fieldValidation", self.field_validation)
    }
}

/// A patch in one of the API's patch formats.
#[derive(Clone, Debug)]
pub enum Patch {
    /// JSON merge patch (RFC 7386): maps are merged, lists are replaced, and null removes a field.
    Merge(Value),
    /// Kubernetes' strategic merge patch: lists that have a merge key are merged by that key.
    Strategic(Value),
    /// JSON patch (RFC 6902): a list of operations.
    Json(Value),
}

impl Patch {
    pub(crate) fn content_type(&self) -> &'static str {
        match self {
            Self::Merge(_) => "application/merge-patch+json",
            Self::Strategic(_) => "application/strategic-merge-patch+json",
            Self::Json(_) => "application/json-patch+json",
        }
    }

    pub(crate) fn body(&self) -> &Value {
        match self {
            Self::Merge(body) | Self::Strategic(body) | Self::Json(body) => body,
        }
    }
}

/// What happens to the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// Dependents are deleted after their owner.
    Background,
    /// Dependents are deleted before their owner.
    Foreground,
    /// Dependents are kept.
    Orphan,
}

/// Options for delete requests.
#[derive(Clone, Debug, Default)]
pub struct DeleteOptions {
    /// What happens to dependents. `None` uses the kind's default.
    pub propagation: Option<Propagation>,
    /// Grace period in seconds. `None` uses the object's own.
    pub grace_seconds: Option<u32>,
    /// Precondition: delete only if the object has this UID.
    pub uid: Option<String>,
    /// Run all checks but delete nothing.
    pub dry_run: bool,
}

impl DeleteOptions {
    /// The `DeleteOptions` request body.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let mut body = Map::new();
        let mut set = |name: &str, value: Value| body.insert(name.to_owned(), value);
        set("kind", json!("DeleteOptions"));
        set("apiVersion", json!("v1"));
        if let Some(propagation) = self.propagation {
            set("propagationPolicy", json!(format!("{propagation:?}")));
        }
        if let Some(seconds) = self.grace_seconds {
            set("gracePeriodSeconds", json!(seconds));
        }
        if let Some(uid) = &self.uid {
            set("preconditions", json!({ "uid": uid }));
        }
        if self.dry_run {
            set("dryRun", json!(["All"]));
        }
        Value::Object(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delete_options_contain_only_the_requested_fields() {
        let options = DeleteOptions {
            propagation: Some(Propagation::Foreground),
            grace_seconds: Some(0),
            ..DeleteOptions::default()
        };
        let expected = json!({"kind": "DeleteOptions", "apiVersion": "v1",
            "propagationPolicy": "Foreground", "gracePeriodSeconds": 0});
        assert_eq!(options.to_json(), expected);
    }
}
