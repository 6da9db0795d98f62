//! Applies network policies to a new pod before its containers start. The servers learn a pod's IP address only from
//! its status, which is too late. The agent therefore passes its own pods directly to the nftables syncer, and starts
//! the containers once the pod's rules are in the kernel. Host ports take the same path. A pod
//! with neither a policy nor a host port does not wait.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::Labels;
use skiff_api::isolation::MEMBER_OF;
use skiff_client::Client;
use skiff_network::catalog::ServiceKey;
use skiff_network::rules::{OwnPod, OwnPods, Policies, follow_policies};
use skiff_node_contract::compose::CLONE_CLASS;
use tokio::sync::watch;
use tokio::time::timeout;

use super::state::{NetworkComponent, NetworkState};
use crate::pod::container_config::host_ports;
use crate::pod::observed::ObservedPods;
use crate::pod::{DesiredPod, Pods, Role};

/// How long one attempt to start a pod waits for its network policy rules.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a pod may not start yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unenforced {
    #[error("the NetworkPolicies have not been received from the servers")]
    Unknown,
    #[error(
        "the pod has the priority class of a clone, and no NetworkPolicy limits its egress; clone again, or remove its priorityClassName"
    )]
    OpenClone,
    #[error(
        "the nftables rules for the pod are not in effect; see the node's condition NetworkUnavailable"
    )]
    NoRules,
}

/// Registers this node's pods with the nftables syncer and tracks which policies are enforced.
#[derive(Clone, Debug)]
pub struct Isolation {
    own: watch::Sender<OwnPods>,
    listed: watch::Sender<bool>,
    /// Whether a container of a pod runs.
    is_in_use: watch::Sender<bool>,
    pub(crate) policies: watch::Receiver<Arc<Policies>>,
    enforced: watch::Receiver<Option<Arc<Policies>>>,
}

/// The nftables syncer's ends of the channels in [`Isolation`].
#[derive(Debug)]
pub struct Enforcement {
    /// This node's pods with their IP addresses.
    pub own: watch::Receiver<OwnPods>,
    /// Whether `own` has been filled from Docker's list.
    listed: watch::Receiver<bool>,
    /// Publishes the current network policies.
    pub policies: watch::Sender<Arc<Policies>>,
    /// Publishes the policies whose rules are installed in the kernel.
    pub enforced: watch::Sender<Option<Arc<Policies>>>,
}

impl Enforcement {
    /// Publishes the policies until dropped. It first waits for the node's pods, since rules without them would close
    /// their host ports.
    pub(super) async fn follow(&self, client: Client) {
        let mut listed = self.listed.clone();
        listed.wait_for(|listed| *listed).await.ok();
        follow_policies(client, self.own.clone(), &self.policies).await;
    }
}

impl Isolation {
    /// Creates the `Isolation` and `Enforcement` ends of the channels, with no pods and with the policies unknown.
    #[must_use]
    pub fn new() -> (Self, Enforcement) {
        let own = watch::Sender::new(OwnPods::new());
        let (policies_sender, policies) = watch::channel(Arc::new(Policies::unknown()));
        let (enforced_sender, enforced) = watch::channel(None);
        let listed = watch::Sender::new(false);
        let enforcement = Enforcement {
            listed: listed.subscribe(),
            own: own.subscribe(),
            policies: policies_sender,
            enforced: enforced_sender,
        };
        let isolation =
            Self { own, listed, is_in_use: watch::Sender::new(false), policies, enforced };
        (isolation, enforcement)
    }

    /// Sends the pods that have a sandbox to the nftables syncer. A pod with a task in progress (`busy`) keeps its
    /// registered address even if no sandbox is listed, because the task may have created one since the listing.
    pub(crate) fn publish_pods(
        &self,
        desired: &Pods,
        observed_pods: &ObservedPods,
        busy: impl Fn(&str) -> bool,
    ) {
        self.own.send_if_modified(|own| {
            let address = |uid: &Arc<str>| {
                let sandbox = observed_pods.get(uid).and_then(|pod| pod.sandbox());
                let seen = sandbox.and_then(|sandbox| v4(sandbox.ip));
                let registered = || own.get(uid).filter(|_| busy(uid)).map(|pod| pod.address);
                seen.or_else(registered)
            };
            let wanted = desired.iter().filter_map(|(uid, pod)| {
                let pod = own_pod(pod, address(uid)?);
                Some((Arc::clone(uid), Arc::new(pod)))
            });
            // Pods that are gone from the API stay restricted until their sandboxes are gone.
            let orphans = own
                .iter()
                .filter(|(uid, _)| !desired.contains_key(*uid) && address(uid).is_some())
                .map(|(uid, pod)| (Arc::clone(uid), Arc::clone(pod)));
            let now: OwnPods = wanted.chain(orphans).collect();
            let differs = *own != now;
            *own = now;
            differs
        });
        self.listed.send_replace(true);
    }

    /// Records whether any container runs. That is known without a server.
    pub(crate) fn observe(&self, pods: &ObservedPods) {
        let runs = pods.values().any(|pod| pod.running_ids().next().is_some());
        self.is_in_use.send_replace(runs);
    }

    /// Waits until a container of a pod runs. An agent has then installed the rules since the machine has booted.
    pub(crate) async fn until_a_container_runs(&self) {
        self.is_in_use.subscribe().wait_for(|runs| *runs).await.ok();
    }

    /// Waits until this agent has installed its rules, or has failed to.
    pub(crate) async fn until_installed(&self, mut network: watch::Receiver<NetworkState>) {
        let mut enforced = self.enforced.clone();
        let has_failed = |state: &NetworkState| state.errors.contains_key(&NetworkComponent::Rules);
        tokio::select! {
            _ = enforced.wait_for(Option::is_some) => {}
            _ = network.wait_for(has_failed) => {}
            () = tokio::time::sleep(WAIT_TIMEOUT) => {}
        }
    }

    /// Registers the address of a pod's new sandbox.
    pub(crate) fn register(&self, pod: &DesiredPod, address: Ipv4Addr) {
        let own_pod = Arc::new(own_pod(pod, address));
        let uid = Arc::clone(&pod.pod.uid);
        self.own.send_if_modified(|own| {
            own.insert(uid, Arc::clone(&own_pod)).as_ref() != Some(&own_pod)
        });
    }

    /// Whether the pod has a host port, or any known policy selects it.
    pub(crate) fn selects(&self, pod: &DesiredPod) -> bool {
        selects(&self.policies.borrow(), pod)
    }

    /// Waits until the policies are loaded, and returns whether the pod needs rules.
    ///
    /// # Errors
    /// The wait timed out.
    pub(crate) async fn known(&self, pod: &DesiredPod) -> Result<bool, Unenforced> {
        let labels = labels(pod);
        let is_clone = pod.spec().priority_class_name.as_deref() == Some(CLONE_CLASS);
        let is_confined = |policies: &Policies| {
            !is_clone || policies.restrict_egress(&pod.pod.namespace, &labels)
        };
        // Policies are written before their pods, but arrive through another watch.
        let have_arrived = |policies: &Arc<Policies>| {
            policies.is_known()
                && is_confined(policies)
                && (labels.get(MEMBER_OF).is_none()
                    || policies.restrict(&pod.pod.namespace, &labels))
        };
        timeout(WAIT_TIMEOUT, self.policies.clone().wait_for(have_arrived)).await.ok();
        let policies = self.policies.borrow();
        if !policies.is_known() {
            return Err(Unenforced::Unknown);
        }
        if !is_confined(&policies) {
            return Err(Unenforced::OpenClone);
        }
        Ok(selects(&policies, pod))
    }

    /// Waits until the kernel enforces the pod's policies for address `at`, or until no policy selects the pod.
    ///
    /// # Errors
    /// The wait timed out.
    pub(crate) async fn enforced(&self, pod: &DesiredPod, at: Ipv4Addr) -> Result<(), Unenforced> {
        let (mut policies, mut enforced) = (self.policies.clone(), self.enforced.clone());
        let holds = |enforced: &Option<Arc<Policies>>| {
            let enforced = enforced.as_ref();
            enforced.is_some_and(|policies| policies.has_own(&pod.pod.uid, at))
        };
        let settled = async {
            tokio::select! {
                held = enforced.wait_for(holds) => held.is_ok(),
                free = policies.wait_for(|policies| !selects(policies, pod)) => free.is_ok(),
            }
        };
        match timeout(WAIT_TIMEOUT, settled).await {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => Err(Unenforced::NoRules),
        }
    }
}

fn selects(policies: &Policies, pod: &DesiredPod) -> bool {
    policies.restrict(&pod.pod.namespace, &labels(pod)) || !host_ports(pod).is_empty()
}

fn labels(pod: &DesiredPod) -> Labels {
    pod.wire.metadata.labels.iter().flatten().collect()
}

fn own_pod(pod: &DesiredPod, address: Ipv4Addr) -> OwnPod {
    // Ports of sidecars count; those of ordinary init containers do not.
    let serves = |name: &str| pod.part(name).is_some_and(|part| part.role != Role::Init);
    let containers = pod.containers().filter(|container| serves(&container.name));
    let ports =
        containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
            let protocol = crate::pod::protocol(port);
            let number = u16::try_from(port.container_port).ok()?;
            Some((port.name.as_deref()?.into(), protocol, number))
        });
    OwnPod {
        key: ServiceKey::new(&pod.pod.namespace, &pod.pod.name),
        labels: labels(pod),
        address,
        ports: ports.collect(),
        host_ports: host_ports(pod),
    }
}

fn v4(address: Option<IpAddr>) -> Option<Ipv4Addr> {
    match address? {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
