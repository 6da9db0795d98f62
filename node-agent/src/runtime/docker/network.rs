//! The node's Docker network: a bridge with the node's pod CIDR.
//!
//! Docker creates the veth pairs, and assigns the addresses of sandboxes that are not deferred. Its masquerading is
//! disabled, so pods see each other's real addresses. The node's nftables rules masquerade traffic that leaves the
//! cluster.

use std::collections::HashMap;
use std::time::Duration;

use bollard::Docker;
use bollard::models::{Ipam, IpamConfig, Network, NetworkCreateRequest, NetworkDisconnectRequest};
use bollard::query_parameters::{InspectNetworkOptions, ListNetworksOptionsBuilder};
use skiff_util::Chain;

use super::error::{Subject, within};
use super::names::Owner;
use crate::runtime::{NetworkSpec, NodeNetwork, RuntimeError, RuntimeOperation};

/// Timeout for network calls and for loading the pause image. Creating a bridge takes about half a second on a loaded
/// machine.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);

const STEP: RuntimeOperation = RuntimeOperation::CreateNetwork;

const MTU: &str = "com.docker.network.driver.mtu";
const BRIDGE: &str = "com.docker.network.bridge.name";
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
const GATEWAY_MODE: &str = "com.docker.network.bridge.gateway_mode_ipv4";

/// The gateway mode in which Docker 28 and later lets other hosts reach containers by their own addresses.
const UNPROTECTED: &str = "nat-unprotected";
/// The API version of Docker 28.0, which introduced the `nat-unprotected` gateway mode.
const UNPROTECTED_SINCE: (u32, u32) = (1, 48);

/// The bridge driver's options.
type Options = HashMap<String, String>;

/// A network that was found to exist.
#[derive(Clone, Debug)]
pub(super) struct Ready {
    /// Docker's ID of the network. Unlike the name, it is unique.
    pub(super) network_id: String,
    /// The network's properties.
    pub(super) network: NodeNetwork,
}

/// How well an existing network matches the desired one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    /// It matches exactly.
    Same,
    /// An option such as the MTU differs, but pods can still use it.
    Usable,
    /// Its subnet, bridge name or masquerade option differs.
    Wrong,
}

/// Finds or creates the node's network, and removes the node's other networks.
pub(super) async fn ensure(
    docker: &Docker,
    owner: &Owner,
    wanted: &NetworkSpec,
) -> Result<Ready, RuntimeError> {
    let version = within(STEP, Subject::Daemon, PREPARE_TIMEOUT, docker.version()).await?;
    let options = options(owner, wanted, &version.api_version.unwrap_or_default());
    if let Some(ready) = keep_best(docker, owner, wanted, &options).await? {
        return Ok(ready);
    }
    let create = docker.create_network(request(owner, wanted, &options));
    within(STEP, Subject::Daemon, PREPARE_TIMEOUT, create).await?;
    let found = list(docker, owner).await?;
    let created = found.into_iter().find(|network| fit(wanted, &options, network) == Fit::Same);
    created.and_then(|network| ready(owner, wanted, network)).ok_or_else(|| RuntimeError::Refused {
        step: STEP,
        message: format!("the network {} is missing after it was created", owner.network()),
    })
}

/// Keeps the oldest of the node's Docker networks that matches `wanted`, so that every call chooses the same one, and
/// removes the others. A network with outdated options (`Fit::Usable`) is kept only if it cannot be removed.
async fn keep_best(
    docker: &Docker,
    owner: &Owner,
    wanted: &NetworkSpec,
    options: &Options,
) -> Result<Option<Ready>, RuntimeError> {
    let mut kept: Option<Network> = None;
    for network in list(docker, owner).await? {
        let id = network.id.clone().unwrap_or_default();
        match fit(wanted, options, &network) {
            Fit::Same if kept.is_none() => kept = Some(network),
            Fit::Same | Fit::Usable => match remove(docker, &id).await {
                Ok(()) => {}
                Err(error) if kept.is_none() => {
                    tracing::warn!(
                        error = %Chain(&error), network = owner.network(),
                        "the pod network has outdated options but is in use; keeping it"
                    );
                    kept = Some(network);
                }
                Err(error) => {
                    tracing::debug!(error = %Chain(&error), "cannot remove a duplicate Docker network for pods")
                }
            },
            Fit::Wrong => {
                disconnect_all(docker, &id).await?;
                remove(docker, &id).await?;
            }
        }
    }
    Ok(kept.and_then(|network| ready(owner, wanted, network)))
}

async fn list(docker: &Docker, owner: &Owner) -> Result<Vec<Network>, RuntimeError> {
    let options = ListNetworksOptionsBuilder::default().filters(&owner.filter()).build();
    let call = docker.list_networks(Some(options));
    let mut networks = within(STEP, Subject::Daemon, PREPARE_TIMEOUT, call).await?;
    networks.sort_by(|a, b| (&a.created, &a.id).cmp(&(&b.created, &b.id)));
    Ok(networks)
}

pub(super) async fn remove(docker: &Docker, id: &str) -> Result<(), RuntimeError> {
    let call = docker.remove_network(id);
    within(STEP, Subject::Existing(id), PREPARE_TIMEOUT, call).await
}

/// Disconnects all containers from a network. Only this node's pods use it, and their old addresses are unreachable
/// anyway.
async fn disconnect_all(docker: &Docker, id: &str) -> Result<(), RuntimeError> {
    let call = docker.inspect_network(id, None::<InspectNetworkOptions>);
    let found = within(STEP, Subject::Existing(id), PREPARE_TIMEOUT, call).await?;
    for container in found.containers.unwrap_or_default().into_keys() {
        let request = NetworkDisconnectRequest { container, force: Some(true) };
        let call = docker.disconnect_network(id, request);
        within(STEP, Subject::Existing(id), PREPARE_TIMEOUT, call).await?;
    }
    Ok(())
}

fn request(owner: &Owner, wanted: &NetworkSpec, options: &Options) -> NetworkCreateRequest {
    NetworkCreateRequest {
        name: owner.network(),
        driver: Some("bridge".to_owned()),
        labels: Some(owner.network_labels()),
        ipam: Some(Ipam {
            config: Some(vec![IpamConfig {
                subnet: Some(wanted.subnet.to_string()),
                gateway: Some(wanted.subnet.gateway().to_string()),
                ..IpamConfig::default()
            }]),
            ..Ipam::default()
        }),
        options: Some(options.clone()),
        ..NetworkCreateRequest::default()
    }
}

fn options(owner: &Owner, wanted: &NetworkSpec, api_version: &str) -> Options {
    let mut options = HashMap::from([
        (MTU.to_owned(), wanted.mtu.to_string()),
        (BRIDGE.to_owned(), owner.bridge()),
        (MASQUERADE.to_owned(), "false".to_owned()),
    ]);
    // Set the gateway mode only on Docker 28 and later. Docker 27 rejects it. Older versions store it but never apply
    // it to that network, even after an upgrade.
    let version = api_version.split_once('.');
    let version = version.and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok()));
    if version >= Some(UNPROTECTED_SINCE) {
        options.insert(GATEWAY_MODE.to_owned(), UNPROTECTED.to_owned());
    }
    options
}

fn fit(wanted: &NetworkSpec, options: &Options, found: &Network) -> Fit {
    let ranges = found.ipam.as_ref().and_then(|ipam| ipam.config.as_ref());
    let subnets = ranges.into_iter().flatten().map(|range| &range.subnet);
    if !subnets.eq([&Some(wanted.subnet.to_string())]) {
        return Fit::Wrong;
    }
    let found = found.options.clone().unwrap_or_default();
    let is_as_wanted = |(key, value): (&String, &String)| found.get(key) == Some(value);
    // The nftables rules depend on the bridge name and on Docker not masquerading.
    let named = |key: &str| found.get(key) == options.get(key);
    match () {
        () if options.iter().all(is_as_wanted) => Fit::Same,
        () if named(BRIDGE) && named(MASQUERADE) => Fit::Usable,
        () => Fit::Wrong,
    }
}

fn ready(owner: &Owner, wanted: &NetworkSpec, found: Network) -> Option<Ready> {
    let options = found.options.unwrap_or_default();
    let mtu = options.get(MTU).and_then(|mtu| mtu.parse().ok());
    Some(Ready {
        network_id: found.id?,
        network: NodeNetwork {
            name: found.name?,
            bridge: owner.bridge(),
            subnet: wanted.subnet,
            mtu: mtu.unwrap_or(wanted.mtu),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner() -> Owner {
        Owner { instance: "skiff-a1b2c3".into(), node: "n1".into(), home: None }
    }

    fn spec(subnet: &str, mtu: u32) -> NetworkSpec {
        let subnet = subnet.parse().expect("a range");
        NetworkSpec { subnet, mtu }
    }

    #[test]
    fn a_network_is_kept_only_if_pods_can_live_with_it() {
        let made_on = |spec: &NetworkSpec, api_version| {
            let request = request(&owner(), spec, &options(&owner(), spec, api_version));
            Network { ipam: request.ipam, options: request.options, ..Network::default() }
        };
        let created = |spec: &NetworkSpec| made_on(spec, "1.51");
        let wanted = spec("10.42.3.0/24", 1500);
        let mut foreign = created(&wanted);
        foreign.options = None;
        let cases = [
            ("the same", created(&wanted), Fit::Same),
            ("other packets", created(&spec("10.42.3.0/24", 1450)), Fit::Usable),
            ("another range", created(&spec("10.42.4.0/24", 1500)), Fit::Wrong),
            ("made on Docker 26", made_on(&wanted, "1.45"), Fit::Usable),
            ("made by an older agent", foreign, Fit::Wrong),
            ("no range at all", Network::default(), Fit::Wrong),
        ];
        let options = options(&owner(), &wanted, "1.51");
        for (case, network, expected) in cases {
            assert_eq!(fit(&wanted, &options, &network), expected, "{case}");
        }
    }

    #[test]
    fn the_gateway_mode_is_set_from_docker_28_on() {
        let cases = [
            ("1.41", false),
            ("1.47", false),
            ("1.48", true),
            ("1.100", true),
            ("2.0", true),
            ("", false),
        ];
        for (api_version, expected) in cases {
            let options = options(&owner(), &spec("10.42.3.0/24", 1500), api_version);
            assert_eq!(options.contains_key(GATEWAY_MODE), expected, "{api_version}");
        }
    }
}
