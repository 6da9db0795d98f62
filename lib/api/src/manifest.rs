//! Parses YAML or JSON manifests into documents, each with its source location. Takes text and never reads files.
//!
//! Reads YAML as kubectl does, with two differences: a duplicate key is an error, and a field that must be a string may
//! hold an unquoted `yes` or `0400`. Alias bombs and excessive nesting produce an error.

mod aliases;
mod anchors;
mod body;
mod duplicate;
mod emit;
mod encoding;
mod nesting;
mod pieces;
mod read;
mod scalars;
mod slips;
mod value;
mod yaml;

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

pub use aliases::check_aliases;
pub use anchors::with_unique_anchors;
pub use body::RequestBody;
pub use emit::{to_yaml, to_yaml_with};
pub use encoding::to_text;
pub use nesting::{Costly, check_cost};
pub use read::{parse, parse_value};
pub use slips::{Slip, cause_of_error, misleading_space, warnings};

use crate::kind::Kind;

/// One object of a manifest.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// The source location of the document.
    pub place: Place,
    /// The object's `apiVersion`.
    pub api_version: String,
    /// The object's `kind`.
    pub kind: String,
    /// The complete object.
    pub value: Value,
}

impl Document {
    /// The kind, if it is one that Skiff serves.
    #[must_use]
    pub fn known_kind(&self) -> Option<Kind> {
        Kind::find(&self.api_version, &self.kind)
    }

    /// `metadata.name`, if there is one.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.meta("name")
    }

    /// `metadata.namespace`, if there is one.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        self.meta("namespace")
    }

    fn meta(&self, field: &str) -> Option<&str> {
        let text = self.value.get("metadata")?.get(field)?.as_str()?;
        Some(text).filter(|text| !text.is_empty())
    }
}

/// A source location in a manifest, such as `web.yaml:12` or `web.yaml:12:5`. Lines and columns start at 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file name as the user gave it.
    pub file: Arc<str>,
    /// The line number.
    pub line: usize,
    /// The column number, if known.
    pub column: Option<usize>,
}

impl Place {
    fn new(file: &Arc<str>, line: usize, column: Option<usize>) -> Self {
        let file = file.clone();
        Self { file, line, column }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)?;
        self.column.map_or(Ok(()), |column| write!(f, ":{column}"))
    }
}

/// An error from parsing a manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    /// The text is neither valid YAML nor JSON, or uses a YAML feature that is rejected.
    #[error("{place}: {message}")]
    Syntax {
        /// The location of the error.
        place: Place,
        /// The parser's message.
        message: String,
    },
    /// A document is not a Kubernetes object.
    #[error("{place}: {what}; every object needs apiVersion and kind")]
    NoObject {
        /// Where the document begins.
        place: Place,
        /// A description of the problem.
        what: &'static str,
    },
}

#[cfg(test)]
mod tests;
