//! The error of an admission check: a code for the diagnosis, and a message for people.

use skiff_api::fault::Refusal;
use skiff_api::{Kind, Status};

/// Why admission refuses an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The check that refuses it.
    pub code: Refusal,
    /// The explanation, in Kubernetes' wording.
    pub message: String,
}

impl Refused {
    /// A refusal that has no code of its own.
    #[must_use]
    pub const fn other(message: String) -> Self {
        Self { code: Refusal::Other, message }
    }

    /// The 403 response for the refused object.
    pub(crate) fn status(&self, kind: Kind, name: &str) -> Status {
        Status::forbidden(kind, name, &self.message)
    }

    /// Names the refused object in the message, as the 403 response does.
    pub(crate) fn about(mut self, kind: Kind, name: &str) -> Self {
        self.message = self.status(kind, name).message;
        self
    }
}
