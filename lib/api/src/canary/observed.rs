//! The canary statistics that a gateway reports to the leader.

use serde::{Deserialize, Serialize};

use super::{Counts, Step};

/// Response counts for the canary and the stable version of one Ingress, since the gateway began to serve the canary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observed {
    /// The namespace of the Ingress.
    pub namespace: String,
    /// The name of the Ingress.
    pub name: String,
    /// The uid of the Ingress.
    pub uid: String,
    /// The step that the gateway is currently serving.
    pub step: Step,
    /// Counts for requests that were eligible for the canary but went to the stable version.
    pub stable: Counts,
    /// Counts for requests that went to the canary.
    pub canary: Counts,
}
