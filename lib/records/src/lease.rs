//! The lease by which one command at a time works on a project, and the data that this command keeps pods away from.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_api::{Key, Kind, Millis};

/// The query parameter `NAME/HOLDER`. A write with it is refused unless that Lease of its namespace has that holder.
pub const LEASE_PARAMETER: &str = "lease";
/// How long a lease lasts after its last renewal.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);

/// A command's Lease.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Lease {
    spec: LeaseSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LeaseSpec {
    holder_identity: String,
    renew_time: String,
}

/// A Lease, as one command has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseId {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// See [`Lease::holder`].
    pub holder: String,
}

/// Data that is being copied, and with which no pod of the namespace is scheduled. It is an annotation of the command's
/// Lease, so it ends with that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Hold {
    /// The names of claims.
    pub claims: BTreeSet<String>,
    /// Directories on a node.
    pub paths: BTreeSet<String>,
}

impl Lease {
    /// The user, followed by `#` and the command's own random text.
    #[must_use]
    pub fn holder(&self) -> &str {
        &self.spec.holder_identity
    }

    /// When it expires, unless it is renewed.
    #[must_use]
    pub fn expiry(&self) -> Option<Millis> {
        Some(Millis::parse(&self.spec.renew_time)?.after(LEASE_DURATION))
    }

    /// Whether its command has renewed it in time.
    #[must_use]
    pub fn is_live(&self, now: Millis) -> bool {
        let renewed = Millis::parse(&self.spec.renew_time);
        renewed.is_some_and(|at| now.since(at).max(at.since(now)) < LEASE_DURATION)
    }
}

impl LeaseId {
    /// Reads the value of [`LEASE_PARAMETER`] in a request about a namespace.
    #[must_use]
    pub fn from_parameter(namespace: &str, parameter: &str) -> Self {
        let (name, holder) = parameter.split_once('/').unwrap_or_default();
        Self { namespace: namespace.to_owned(), name: name.to_owned(), holder: holder.to_owned() }
    }

    /// The value of [`LEASE_PARAMETER`].
    #[must_use]
    pub fn parameter(&self) -> String {
        format!("{}/{}", self.name, self.holder)
    }

    /// The Lease's key.
    #[must_use]
    pub fn key(&self) -> Key {
        Key::new(Kind::Lease, &self.namespace, &self.name)
    }
}

impl Hold {
    /// The annotation of a Lease with its hold, as JSON.
    pub const ANNOTATION: &str = "skiff.io/hold";

    /// Whether a host path is one of its directories, or lies in one.
    #[must_use]
    pub fn has_path(&self, path: &str) -> bool {
        self.paths.iter().any(|held| Path::new(path).starts_with(held))
    }
}
