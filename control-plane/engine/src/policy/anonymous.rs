//! The claims of Compose's anonymous volumes. One without files must tie no service to a node, and must not interrupt an
//! update.

use serde_json::Value;
use skiff_api::json::annotation;
use skiff_api::volume::is_directory_name;
use skiff_api::{Key, Kind};

use crate::State;

/// What the name of an anonymous volume begins with, in its pod.
pub const PREFIX: &str = "anonymous-";
/// Claim annotation with a [`Replacement`].
pub const REPLACE: &str = "compose.skiff.io/replace";
/// Claim annotation `POD/NAME`: its first volume is the directory that this pod leaves under that name.
pub const CARRIED_FROM: &str = "compose.skiff.io/carried-from";
/// Annotation of a bound claim with [`REPLACE`]: `true` unless its volume is known to have no files.
pub const HAS_FILES: &str = "compose.skiff.io/has-files";
/// Annotation of such a claim's volume: `true` if it had no files when it was last measured.
pub const EMPTY: &str = "compose.skiff.io/empty";

/// When a claim gets a new volume, so that its service can run on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// If it has no files.
    IfEmpty,
    /// In any case.
    Always,
}

impl Replacement {
    /// The value of [`REPLACE`].
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::IfEmpty => "if-empty",
            Self::Always => "always",
        }
    }

    /// That of a claim, if it is anonymous.
    #[must_use]
    pub fn of(claim: &Value) -> Option<Self> {
        [Self::IfEmpty, Self::Always]
            .into_iter()
            .find(|replacement| replacement.text() == annotation(claim, REPLACE))
    }
}

/// Whether a claim is anonymous, and may hold files.
#[must_use]
pub fn has_files(claim: &Value) -> bool {
    annotation(claim, HAS_FILES) == "true"
}

/// Whether a claim is anonymous, and holds no files.
#[must_use]
pub fn is_empty(claim: &Value) -> bool {
    Replacement::of(claim).is_some() && !has_files(claim)
}

/// The directory of [`CARRIED_FROM`]. The pod must exist, so that a claim reaches only its own namespace's data.
pub(crate) fn carried_directory(state: &State, claim: &Value) -> Option<String> {
    let (pod, name) = annotation(claim, CARRIED_FROM).split_once('/')?;
    let namespace = skiff_api::json::namespace(claim);
    let pod = state.get(&Key::new(Kind::Pod, namespace, pod))?;
    Some(format!("{}-{name}", pod.meta().uid)).filter(|name| is_directory_name(name))
}
