//! What an explanation needs beyond the state. A lookup that finds nothing asks the caller to fetch it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use skiff_api::gateway::Known;
use skiff_api::{Key, Object};

use super::Why;

/// Something that only a node or another server knows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Inquiry {
    /// The last lines of a pod's container; with `true`, of its previous run.
    Log(Key, String, bool),
    /// The result of a test connection to a pod's TCP port.
    Port(Key, u16),
    /// The [`Denial`]s in a namespace, as JSON.
    Denials(String),
}

/// The inputs of a pass.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The answers so far; `None` if there was none in time.
    pub answers: BTreeMap<Inquiry, Option<String>>,
    /// Whether there is no time for further inquiries.
    pub is_final: bool,
    /// The gateways that report to the leader.
    pub gateways: Vec<Known>,
    /// If an Ingress is explained, what the gateway does not honour in it.
    pub ingress_warnings: Vec<String>,
}

/// An API request of a pod that RBAC has denied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    /// The pod's UID.
    pub pod: String,
    /// The ServiceAccount's user name.
    pub user: String,
    /// Its groups.
    pub groups: Vec<String>,
    /// The verb, API group, resource, subresource, namespace and name.
    pub request: [String; 6],
}

/// An agent's answer to [`Inquiry::Port`].
#[derive(Debug, Deserialize)]
pub(super) struct PortTest {
    pub(super) error: Option<String>,
    pub(super) listening: Vec<SocketAddr>,
}

impl<'a> Why<'a> {
    fn ask(&self, inquiry: Inquiry) -> Option<&'a str> {
        let found = self.evidence.answers.get(&inquiry);
        if found.is_none() {
            self.progress.borrow_mut().wanted.insert(inquiry);
        }
        found?.as_deref()
    }

    pub(super) fn log(&self, pod: &Object, container: &str, is_previous: bool) -> &'a str {
        let inquiry = self
            .viewer
            .may("get", pod.key(), "log")
            .then(|| Inquiry::Log(pod.key().clone(), container.into(), is_previous));
        inquiry
            .and_then(|inquiry| self.ask(inquiry))
            .unwrap_or_default()
    }

    /// The test's result, or why it was not made.
    pub(super) fn test_port(&self, pod: &Object, port: u16) -> Result<PortTest, &'static str> {
        if !self.viewer.may("create", pod.key(), "portforward") {
            return Err("that needs the right to port-forward");
        }
        let answer = self.ask(Inquiry::Port(pod.key().clone(), port));
        answer
            .and_then(|json| serde_json::from_str(json).ok())
            .ok_or("its node did not answer in time")
    }

    pub(super) fn denials(&self, pod: &Object) -> Vec<Denial> {
        let inquiry = self
            .viewer
            .may("get", pod.key(), "log")
            .then(|| Inquiry::Denials(pod.key().namespace.to_string()));
        let mut all: Vec<Denial> = inquiry
            .and_then(|inquiry| serde_json::from_str(self.ask(inquiry)?).ok())
            .unwrap_or_default();
        all.retain(|one| one.pod == pod.meta().uid.as_str());
        all
    }
}
