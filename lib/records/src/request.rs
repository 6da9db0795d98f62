//! A write as data: the input of a plan, the content of a fix, and a part of an exchange.

use serde::{Deserialize, Serialize};

/// An API request that creates, changes or deletes one object.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The path, with its query.
    pub path: String,
    /// The body's media type.
    pub content_type: String,
    /// The body.
    pub body: String,
}

impl Request {
    /// The media type of a JSON merge patch.
    pub const MERGE_PATCH: &str = "application/merge-patch+json";

    /// The media type of a JSON patch.
    pub const JSON_PATCH: &str = "application/json-patch+json";

    /// A request with a JSON body, which for PATCH is a merge patch.
    #[must_use]
    pub fn new(method: &str, path: String, body: &serde_json::Value) -> Self {
        let content_type = if method == "PATCH" { Self::MERGE_PATCH } else { "application/json" };
        Self {
            method: method.into(),
            path,
            content_type: content_type.into(),
            body: body.to_string(),
        }
    }
}
