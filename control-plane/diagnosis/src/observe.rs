//! What a diagnosis needs beyond the replicated state: what the leader has in memory, and what it must ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use skiff_api::gateway::Known;
use skiff_api::observation::{
    Activity, ContainerFacts, IngressReview, NodeHealth, PortTest, RouteFailures, RouteRequests,
    Span,
};
use skiff_api::{Key, Millis, Object};
use skiff_engine::Viewer;
use skiff_engine::controllers::Panicked;
use skiff_engine::controllers::network::addresses::Problems;
use skiff_engine::journal::EditView;
use skiff_engine::policy::servers;

/// The inputs of a diagnosis.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The user and the state. A diagnosis shows nothing that the user could not read directly.
    pub viewer: &'a Viewer,
    /// What the leader has in memory.
    pub observed: &'a Observations,
    /// Where to ask for the rest.
    pub observer: &'a dyn Observer,
    /// The current time.
    pub now: Millis,
}

/// What the leader has in memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Observations {
    /// The voting servers by name, and whether each responds to the leader.
    pub voters: BTreeMap<String, bool>,
    /// The same for the servers that do not vote.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub learners: BTreeMap<String, bool>,
    /// The address that each server advertises.
    pub server_addresses: BTreeMap<String, String>,
    /// The gateways that report to the leader.
    pub gateways: Vec<Known>,
    /// The failed requests at each of them.
    pub route_failures: Vec<(String, RouteFailures)>,
    /// The latest requests of the routes, at all of them.
    pub route_requests: Vec<RouteRequests>,
    /// How pods have spent their time while requests were slow, by their UID.
    pub activity: BTreeMap<String, Vec<Activity>>,
    /// The version of an upgrade that has been neither confirmed nor rolled back.
    #[serde(skip)]
    pub unconfirmed_upgrade: Option<String>,
    /// When the cluster's CA expires.
    #[serde(skip)]
    pub ca_expires: Option<Millis>,
    /// The nodes that are refused because their certificates have expired.
    #[serde(skip)]
    pub expired_nodes: BTreeSet<String>,
    /// The result of the address controller's latest pass.
    #[serde(skip)]
    pub address_problems: Problems,
    /// The controllers and loops that panic.
    #[serde(skip)]
    pub panics: Vec<Panicked>,
}

impl Observations {
    /// Whether a server runs on a node's machine.
    pub(crate) fn shares_machine(&self, server: &str, node: &Object) -> bool {
        let address = self.server_addresses.get(server).map_or("", String::as_str);
        servers::shares_machine(server, address, node)
    }

    /// The names of all servers.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &String> {
        self.voters.keys().chain(self.learners.keys())
    }

    /// A responding server with which `skiff cluster recover` can go on when the only voter is lost.
    pub(crate) fn standby(&self) -> Option<&String> {
        let up = self.learners.iter().find(|(_, is_up)| **is_up);
        up.map(|(name, _)| name).filter(|_| self.voters.len() == 1)
    }
}

/// Answers inquiries.
pub trait Observer {
    /// One answer for each inquiry, in order; `None` if there was none in time.
    fn answer(&self, inquiries: &[Inquiry]) -> Vec<Option<Answer>>;
}

/// Answers by [`Inquiry::id`].
pub type Answers = BTreeMap<String, Answer>;

impl Observer for Answers {
    fn answer(&self, inquiries: &[Inquiry]) -> Vec<Option<Answer>> {
        inquiries.iter().map(|inquiry| self.get(&inquiry.id()).cloned()).collect()
    }
}

/// All that a diagnosis has observed. With the state, it reproduces the diagnosis.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recording {
    /// Its time.
    pub now_millis: i64,
    /// What the leader had in memory.
    pub observed: Observations,
    /// What it was told.
    pub answers: Answers,
}

/// Which output of a container is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    /// The end of its newest run.
    Newest,
    /// The end of the run before.
    Previous,
    /// The end of a container that seems to work, from this time at most.
    Since(Millis),
    /// What it has printed in this time.
    During(Span),
}

/// How a port is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    /// With a connection.
    Connect,
    /// With a connection only if the pod's sockets leave doubt. Some databases block a host that keeps connecting
    /// without logging in.
    Passive,
}

/// Something that only a node, another server or the journal knows, or that needs a parser which this crate lacks.
#[derive(Clone, Debug)]
pub enum Inquiry {
    /// A node's disks, and its containers that reach their limits.
    Node(Arc<str>),
    /// Whether a node has an image.
    Image(Arc<str>, String),
    /// A server's disks.
    Server(String),
    /// The output of a pod's container.
    Log(Object, String, Run),
    /// What a pod's container was started with.
    Container(Object, String),
    /// A test of a pod's port.
    Port(Object, u16, Contact),
    /// The denied API requests of pods, on all servers.
    Denials,
    /// The certificate in a Secret.
    Certificate(Object),
    /// What the gateway would not honour in an Ingress.
    Ingress(Object),
    /// The latest changes to these objects, newest first.
    Changes(Vec<Key>),
    /// The command of Helm that takes back the change with this revision.
    Rollback(u64),
}

impl Inquiry {
    /// Inquiries with the same ID have the same answer.
    #[must_use]
    pub fn id(&self) -> String {
        let run =
            |pod: &Object| format!("{} {}", pod.meta().uid, pod.last_exit().unwrap_or_default().0);
        let version = |object: &Object| format!("{} {}", object.key(), object.revision());
        match self {
            Self::Node(name) => format!("node {name}"),
            Self::Image(node, image) => format!("image {node} {image}"),
            Self::Server(name) => format!("server {name}"),
            Self::Log(pod, container, Run::Since(_)) => {
                format!("log {} {container} Recent", run(pod))
            }
            // A gateway's reports of one time differ by a millisecond.
            Self::Log(pod, container, Run::During(Span { from, until })) => {
                format!("log {} {container} {} {}", run(pod), from / 100, until / 100)
            }
            Self::Log(pod, container, which) => format!("log {} {container} {which:?}", run(pod)),
            Self::Container(pod, container) => format!("container {} {container}", run(pod)),
            Self::Port(pod, port, _) => format!("port {} {port}", run(pod)),
            Self::Denials => "denials".to_owned(),
            Self::Certificate(secret) => format!("certificate {}", version(secret)),
            Self::Ingress(ingress) => format!("ingress {}", version(ingress)),
            Self::Rollback(revision) => format!("rollback {revision}"),
            Self::Changes(keys) => format!("changes {keys:?}"),
        }
    }

    /// The node that must answer, if any.
    #[must_use]
    pub fn node(&self) -> Option<&Arc<str>> {
        match self {
            Self::Node(name) | Self::Image(name, _) => Some(name),
            Self::Log(pod, ..) | Self::Container(pod, _) | Self::Port(pod, ..) => {
                pod.pod()?.node.as_ref()
            }
            Self::Server(_)
            | Self::Denials
            | Self::Certificate(_)
            | Self::Ingress(_)
            | Self::Changes(_)
            | Self::Rollback(_) => None,
        }
    }
}

/// The answer to the [`Inquiry`] of the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the inquiries describe them")]
pub enum Answer {
    Node(NodeHealth),
    Image(bool),
    Server(NodeHealth),
    Log(String),
    Container(Arc<ContainerFacts>),
    Port(PortTest),
    Denials(Arc<[Denial]>),
    /// `None` if `tls.crt` holds no certificate.
    Certificate(Option<Certificate>),
    Ingress(IngressReview),
    Changes(Vec<EditView>),
    Rollback(String),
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

/// The first certificate in a Secret's `tls.crt`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// The start of its validity.
    pub not_before_millis: i64,
    /// The end.
    pub not_after_millis: i64,
    /// The DNS names for which it is valid.
    pub names: Vec<String>,
    /// Whether `tls.key` is its private key.
    pub has_key: bool,
}
