//! Sets up name resolution for a container: its `/etc/resolv.conf`, its `/etc/hosts` and the Service environment
//! variables.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::k8s_openapi::api::core::v1::Container;
use skiff_network::dns::clients::{Client, Clients};
use skiff_network::dns::resolv_conf::ResolvConf;
use skiff_node_contract::compose::is_service;
use skiff_util::Chain;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{ActionError, PodServices, on_disk};
use crate::pod::hosts::{self, Hostname};
use crate::pod::resolv_conf::{ClusterDns, of_pod};
use crate::pod::transient::FailureKind;
use crate::pod::{DesiredPod, env};
use crate::runtime::{Mount, SandboxId};

/// The name of the resolver configuration file in `/etc`.
const RESOLV_CONF: &str = "resolv.conf";

/// The name of the hosts file in `/etc`.
const HOSTS: &str = "hosts";

/// How long a container's start waits for the initial list of Services. After that the start fails and is retried.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(5);

/// The inputs for pods' `resolv.conf` and `hosts` files.
#[derive(Clone, Debug)]
pub struct NameResolution {
    /// The node's DNS server, once it has an address.
    pub cluster: watch::Receiver<Option<ClusterDns>>,
    /// The path of the host's `resolv.conf`.
    pub host_file: PathBuf,
    /// The path of the host's hosts file.
    pub hosts: PathBuf,
    /// Tells the DNS server which pods get short names.
    pub clients: Clients,
}

/// What to do if the pod's `resolv.conf` already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfExists {
    /// Rewrite it. Used for a new sandbox.
    Overwrite,
    /// Keep it: the containers of a sandbox share the file and may have edited it.
    Keep,
}

impl PodServices {
    /// Writes the file that a pod's containers get as `/etc/resolv.conf`.
    pub(super) async fn write_resolv_conf(
        &self,
        pod: &Arc<DesiredPod>,
        existing: IfExists,
    ) -> Result<(), ActionError> {
        let (volumes, pod) = (self.volumes.clone(), Arc::clone(pod));
        let host_file = self.names.host_file.clone();
        let cluster = self.names.cluster.borrow().clone();
        let made = on_disk(move || {
            let known = volumes.shared_file(&pod.pod.uid, RESOLV_CONF);
            if existing == IfExists::Keep && known.is_file() {
                return Ok(Ok(()));
            }
            let host = read(&host_file);
            match of_pod(&pod.spec(), &pod.pod.namespace, &host, cluster.as_ref()) {
                Ok(file) => {
                    volumes.write_shared_file(&pod.pod.uid, RESOLV_CONF, &file.to_string()).map(Ok)
                }
                Err(none) => Ok(Err(none)),
            }
        });
        made.await?.map_err(|none| ActionError::Retry(none.to_string()))
    }

    fn derive_hostname(&self, pod: &DesiredPod) -> Result<Hostname, ActionError> {
        let name = Hostname::of(pod, self.names.cluster.borrow().as_ref());
        name.map_err(|error| ActionError::Retry(error.to_string()))
    }

    /// The host name of a pod's sandbox.
    pub(super) fn hostname(&self, pod: &DesiredPod) -> Result<String, ActionError> {
        let name = self.derive_hostname(pod)?.of_kernel(&pod.spec());
        name.map_err(|why| ActionError::failed(FailureKind::Sandbox, why))
    }

    /// Writes the file that a pod's containers get as `/etc/hosts`, using the pod's current IP address, and tells the
    /// DNS server whose address that is.
    pub(super) async fn write_hosts(
        &self,
        pod: &Arc<DesiredPod>,
        address: Option<IpAddr>,
    ) -> Result<(), ActionError> {
        let own = if pod.host_network() {
            None
        } else {
            let name = self.derive_hostname(pod)?;
            let address = address
                .ok_or_else(|| ActionError::Retry("the pod has no IP address yet".to_owned()))?;
            Some(hosts::of_pod(&pod.spec(), address, &name))
        };
        let (volumes, pod) = (self.volumes.clone(), Arc::clone(pod));
        let (machine, clients) = (self.names.hosts.clone(), self.names.clients.clone());
        let more = hosts::of_compose(&pod, address, self.node.host_ip);
        on_disk(move || {
            let labels = pod.wire.metadata.labels.iter().flat_map(|all| all.keys());
            let networks = skiff_api::isolation::shared_networks(labels);
            let client = is_service(&pod.wire)
                .then(|| Client { namespace: pod.pod.namespace.to_string(), networks });
            if let (Some(_), Some(address)) = (&own, address)
                && let Err(error) = clients.set(address, client.as_ref())
            {
                tracing::warn!(%error, pod = %pod.pod, "cannot record a pod's namespace for the DNS server");
            }
            let text = own.unwrap_or_else(|| {
                let machine = std::fs::read_to_string(&machine).unwrap_or_default();
                hosts::of_machine(&pod.spec(), &machine)
            });
            volumes.write_shared_file(&pod.pod.uid, HOSTS, &(text + &more))
        })
        .await
    }

    /// Lets the node's DNS server answer at Docker's address in the pod of a Compose service. Returns `false` if that must
    /// be repeated after the container's start, because the pod has no network namespace before.
    pub(super) async fn redirect_docker_dns(&self, pod: &DesiredPod, sandbox: &SandboxId) -> bool {
        let server = self.names.cluster.borrow().as_ref().map(|dns| dns.address);
        let (Some(server), true) = (server, is_service(&pod.wire) && !pod.host_network()) else {
            return true;
        };
        let redirected = self.runtime.redirect_dns(sandbox, server).await;
        redirected.unwrap_or_else(|error| {
            tracing::warn!(error = %Chain(&error), pod = %pod.pod, "cannot redirect Docker's DNS address");
            true
        })
    }

    /// The mounts of `/etc/resolv.conf` and `/etc/hosts`.
    pub(super) fn name_files(&self, pod: &DesiredPod, wire: &Container) -> [Mount; 2] {
        let mount = |name| {
            let source = self.volumes.shared_file(&pod.pod.uid, name);
            Mount::new(source, format!("/etc/{name}"))
        };
        let context = wire.security_context.as_ref();
        let resolv_conf = Mount {
            read_only: context.is_some_and(|own| own.read_only_root_filesystem == Some(true)),
            ..mount(RESOLV_CONF)
        };
        [resolv_conf, mount(HOSTS)]
    }

    /// Waits for the list of Services, and returns the pod's Service environment variables.
    pub(super) async fn service_env(
        &self,
        pod: &DesiredPod,
    ) -> Result<Vec<(String, String)>, ActionError> {
        let mut catalog = self.catalog.clone();
        let known = timeout(SERVICES_TIMEOUT, catalog.wait_for(|catalog| catalog.synced)).await;
        let Ok(Ok(catalog)) = known else {
            return Err(ActionError::Retry(
                "the list of Services has not been received yet".into(),
            ));
        };
        Ok(env::services(&catalog, &pod.pod.namespace, &pod.spec()))
    }
}

/// Reads the host's `resolv.conf`. A missing file means no name servers.
fn read(path: &Path) -> ResolvConf {
    let text = std::fs::read_to_string(path);
    text.map(|text| ResolvConf::parse(&text)).unwrap_or_default()
}
