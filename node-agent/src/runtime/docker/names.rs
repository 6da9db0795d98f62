//! The names and labels of a node's containers. The labels are authoritative. The names are for humans, and make Docker
//! reject duplicates.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use crate::host::AgentId;
use crate::host::devices::Device;
use crate::identity::token::sha256_hex;
use crate::runtime::{Container, PodRef, SandboxId};

/// Identifies one node's containers on a Docker daemon that several agents may share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    /// The cluster's instance name, which distinguishes clusters on the same daemon.
    pub(super) instance: String,
    /// The node's name.
    pub(super) node: String,
    /// The agent's data directory. Cleanup uses it to tell whether the agent still exists.
    pub(super) home: Option<PathBuf>,
}

const INSTANCE: &str = "io.skiff.instance";
const NODE: &str = "io.skiff.node";
/// The label with the agent's data directory. Only on networks.
const DATA_DIR: &str = "io.skiff.data-dir";
const NAMESPACE: &str = "io.skiff.namespace";
const POD: &str = "io.skiff.pod";
/// The label that carries a pod's uid.
pub(super) const UID: &str = "io.skiff.uid";
const ATTEMPT: &str = "io.skiff.attempt";
/// The label with the container's name. Sandboxes are recognized by its absence.
const CONTAINER: &str = "io.skiff.container";
/// The label with the sandbox's ID. Only on containers.
pub(super) const SANDBOX: &str = "io.skiff.sandbox";
/// The label with the hash of the container's spec. Only on containers.
const SPEC_HASH: &str = "io.skiff.spec-hash";
/// The label with the devices assigned exclusively to a container.
const DEVICES: &str = "io.skiff.devices";
/// The labels with the fields of a [`Deferral`].
const ADDRESS: &str = "io.skiff.address";
const DEFERRED_TO: &str = "io.skiff.deferred-to";
const BOOT: &str = "io.skiff.boot";

/// Used as the container part of a sandbox's name. It cannot collide, because Kubernetes container names are lower
/// case.
const SANDBOX_NAME: &str = "POD";

/// Number of characters of the pod's UID in a container name: enough to distinguish pods that reuse a name.
const UID_DIGITS: usize = 8;

/// Hex digits of the hash in a bridge's name.
const BRIDGE_DIGITS: usize = 8;

/// Docker labels.
pub(super) type Labels = HashMap<String, String>;

/// What a Docker container is, according to its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Identity {
    /// A pod's sandbox.
    Sandbox { pod: PodRef, attempt: u32 },
    /// A pod's container.
    Container { container: Container, sandbox: SandboxId, spec_hash: Arc<str> },
}

/// What the labels of a deferred sandbox record. They have no meaning once it has been started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Deferral {
    /// The pod's address.
    pub(super) address: Ipv4Addr,
    /// The Docker name of the container that holds the namespaces instead.
    pub(super) container: String,
    /// The kernel's boot ID. A sandbox must not outlast a reboot, after which the pod's volumes are prepared again.
    pub(super) boot: String,
}

impl Deferral {
    pub(super) fn labels(&self) -> Labels {
        labels([
            (ADDRESS, &self.address.to_string()),
            (DEFERRED_TO, &self.container),
            (BOOT, &self.boot),
        ])
    }

    /// Parses a sandbox's labels. Returns `None` if it was not deferred.
    pub(super) fn parse(labels: &Labels) -> Option<Self> {
        Some(Self {
            address: labels.get(ADDRESS)?.parse().ok()?,
            container: labels.get(DEFERRED_TO)?.clone(),
            boot: labels.get(BOOT)?.clone(),
        })
    }
}

/// The ID of the machine's current boot.
pub(super) fn boot_id() -> Option<&'static str> {
    static ID: OnceLock<Option<String>> = OnceLock::new();
    let read = || std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok();
    ID.get_or_init(read).as_deref().map(str::trim)
}

impl Owner {
    /// The labels that all of this node's containers and its network carry.
    pub(super) fn labels(&self) -> Labels {
        labels([(INSTANCE, &self.instance), (NODE, &self.node)])
    }

    /// The Docker API filter for this node's labels.
    pub(super) fn filter(&self) -> HashMap<&'static str, Vec<String>> {
        let wanted = vec![format!("{INSTANCE}={}", self.instance), format!("{NODE}={}", self.node)];
        HashMap::from([("label", wanted)])
    }

    /// The Docker API filter for the labels of any agent.
    pub(super) fn any_agent_filter() -> HashMap<&'static str, Vec<String>> {
        HashMap::from([("label", vec![INSTANCE.to_owned(), NODE.to_owned()])])
    }

    /// The labels of the node's network.
    pub(super) fn network_labels(&self) -> Labels {
        let home = self.home.as_ref().and_then(|home| home.to_str());
        let home = home.map(|home| (DATA_DIR.to_owned(), home.to_owned()));
        self.labels().into_iter().chain(home).collect()
    }

    pub(super) fn network(&self) -> String {
        format!("{}-{}", self.instance, self.node)
    }

    /// The interface name of the node's bridge. It uses a hash, because the kernel allows only 15 characters.
    pub(super) fn bridge(&self) -> String {
        let hash = sha256_hex(self.network().as_bytes());
        format!("sk{}", hash.get(..BRIDGE_DIGITS).unwrap_or_default())
    }

    pub(super) fn sandbox_name(&self, pod: &PodRef, attempt: u32) -> String {
        self.name(pod, SANDBOX_NAME, attempt)
    }

    pub(super) fn container_name(&self, container: &Container) -> String {
        self.name(&container.pod, &container.name, container.attempt)
    }

    /// Builds a Docker container name such as `skiff_n1_shop_front-7x2kq_web_0f3a9c1d_0`. Kubernetes names never
    /// contain the `_` separator.
    fn name(&self, pod: &PodRef, container: &str, attempt: u32) -> String {
        let Self { instance, node, .. } = self;
        let PodRef { namespace, name, uid } = pod;
        let uid = uid.get(..UID_DIGITS).unwrap_or(uid);
        format!("{instance}_{node}_{namespace}_{name}_{container}_{uid}_{attempt}")
    }

    pub(super) fn sandbox_labels(&self, pod: &PodRef, attempt: u32) -> Labels {
        let mut all = self.labels();
        all.extend(labels([
            (NAMESPACE, &pod.namespace),
            (POD, &pod.name),
            (UID, &pod.uid),
            (ATTEMPT, &attempt.to_string()),
        ]));
        all
    }

    pub(super) fn container_labels(
        &self,
        container: &Container,
        sandbox: &SandboxId,
        spec_hash: &str,
    ) -> Labels {
        let mut all = self.sandbox_labels(&container.pod, container.attempt);
        all.extend(labels([
            (CONTAINER, &container.name),
            (SANDBOX, &sandbox.0),
            (SPEC_HASH, spec_hash),
        ]));
        all
    }
}

impl Identity {
    /// Parses labels. Returns `None` if a required one is missing or the attempt is not a number.
    pub(super) fn parse(labels: &Labels) -> Option<Self> {
        let get = |label: &str| Some(Arc::<str>::from(labels.get(label)?.as_str()));
        let pod = PodRef { namespace: get(NAMESPACE)?, name: get(POD)?, uid: get(UID)? };
        let attempt = labels.get(ATTEMPT)?.parse().ok()?;
        let Some(name) = get(CONTAINER) else {
            return Some(Self::Sandbox { pod, attempt });
        };
        Some(Self::Container {
            container: Container { pod, name, attempt },
            sandbox: SandboxId(get(SANDBOX)?),
            spec_hash: get(SPEC_HASH)?,
        })
    }
}

/// The label with a container's exclusive devices. It is set even if empty, because the container would otherwise
/// inherit the image's label.
pub(super) fn devices_label(devices: &[Device]) -> (String, String) {
    let names: Vec<String> = devices.iter().map(ToString::to_string).collect();
    (DEVICES.to_owned(), names.join(","))
}

/// Parses the label with a container's exclusive devices.
pub(super) fn devices(labels: &Labels) -> Vec<Device> {
    let names = labels.get(DEVICES).into_iter();
    names.flat_map(|names| names.split(',')).filter_map(|name| name.parse().ok()).collect()
}

/// The agent that created the object with these labels.
pub(super) fn agent_of(labels: &Labels) -> Option<AgentId> {
    Some(AgentId { instance: labels.get(INSTANCE)?.clone(), node: labels.get(NODE)?.clone() })
}

/// The data directory of the agent that created a network.
pub(super) fn home(labels: &Labels) -> Option<PathBuf> {
    labels.get(DATA_DIR).map(PathBuf::from)
}

/// Whether a container is the sandbox of a pod.
pub(super) fn is_sandbox(labels: &Labels) -> bool {
    !labels.contains_key(CONTAINER)
}

fn labels<const N: usize>(pairs: [(&str, &str); N]) -> Labels {
    Labels::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn owner() -> Owner {
        Owner { instance: "skiff".into(), node: "n1".into(), home: Some("/data/n1".into()) }
    }

    fn container(attempt: u32) -> Container {
        let pod = PodRef {
            namespace: "shop".into(),
            name: "front-7x2kq".into(),
            uid: "0f3a9c1d-7e52-4a86-9d0e-5b1c2d3e4f50".into(),
        };
        Container { pod, name: "web".into(), attempt }
    }

    #[test]
    fn names_go_from_general_to_specific() {
        let web = container(3);
        assert_eq!(owner().container_name(&web), "skiff_n1_shop_front-7x2kq_web_0f3a9c1d_3");
        assert_eq!(owner().sandbox_name(&web.pod, 0), "skiff_n1_shop_front-7x2kq_POD_0f3a9c1d_0");
        assert_eq!(owner().network(), "skiff-n1");
    }

    #[test]
    fn a_network_records_its_owner_and_the_agents_location() {
        let labels = owner().network_labels();
        let made_by = agent_of(&labels).map(|whose| whose.to_string());
        assert_eq!(made_by.as_deref(), Some("skiff-n1"));
        assert_eq!(home(&labels), Some("/data/n1".into()));
        assert_eq!(agent_of(&Labels::new()), None);
    }

    #[test]
    fn unlabelled_resources_are_ignored() {
        let full = owner().container_labels(&container(1), &SandboxId("abc".into()), "h1");
        for label in [NAMESPACE, POD, UID, ATTEMPT, SANDBOX, SPEC_HASH] {
            let mut labels = full.clone();
            labels.remove(label);
            assert_eq!(Identity::parse(&labels), None, "without {label}");
        }
        let mut labels = full;
        labels.insert(ATTEMPT.into(), "-1".into());
        assert_eq!(Identity::parse(&labels), None, "with a negative attempt");
    }

    proptest! {
        #[test]
        fn labels_are_read_as_they_were_written(
            namespace in ".{1,20}", name in ".{1,20}", uid in ".{1,40}", of in ".{1,20}",
            sandbox in "[0-9a-f]{64}", hash in ".{0,64}", attempt: u32,
        ) {
            let pod = PodRef { namespace: namespace.into(), name: name.into(), uid: uid.into() };
            prop_assert_eq!(
                Identity::parse(&owner().sandbox_labels(&pod, attempt)),
                Some(Identity::Sandbox { pod: pod.clone(), attempt })
            );
            let container = Container { pod, name: of.into(), attempt };
            let sandbox = SandboxId(sandbox.into());
            prop_assert_eq!(
                Identity::parse(&owner().container_labels(&container, &sandbox, &hash)),
                Some(Identity::Container { container, sandbox, spec_hash: hash.into() })
            );
        }
    }
}
