//! Lists the ports that other machines can reach on this one, and what opens each. It does not evaluate firewalls or
//! NetworkPolicies.

mod published;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::{Client, ClientError, ListOptions};
use skiff_commands::output::table::Table;
use skiff_network::catalog::Cidr;
use skiff_network::{floating, routes};
use skiff_node_agent::AgentConfig;
use skiff_objects::{ConfigMap, Ingress, Node, Pod, Service};
use skiff_util::layout::Role;
use tokio::time::timeout;

use super::plan::Machine;
use super::ready::{cause, node_client};
use crate::args::{AgentArgs, ServerArgs};

const API_TIMEOUT: Duration = Duration::from_secs(15);

/// A port's number and protocol.
type Port = (u16, String);

/// A port on one address. An unspecified address stands for all of its family.
#[derive(Debug)]
struct Exposed {
    port: Port,
    address: IpAddr,
    reason: String,
}

/// The objects that can open something on this machine.
#[derive(Debug, Default)]
struct Objects {
    node: Node,
    settings: ConfigMap,
    pods: Vec<Pod>,
    services: Vec<Service>,
    ingresses: Vec<Ingress>,
}

/// The table for an installed machine; empty for any other.
pub(super) async fn report(machine: &Machine) -> String {
    let server: Option<ServerArgs> = machine.args(Role::Server);
    let agent: Option<AgentArgs> = machine.args(Role::Agent);
    let (objects, footer) = match &agent {
        None if server.is_none() => return String::new(),
        None => Default::default(),
        Some(agent) => match fetch(agent).await {
            Ok(objects) => {
                let footer = pod_access(agent, &objects.settings);
                (objects, footer)
            }
            Err(why) => (
                Objects::default(),
                format!("The ports of Services and pods were not checked: {why}\n"),
            ),
        },
    };
    let mut all = published::by_rules(&objects);
    let mut owners = published::by_sockets(&objects);
    owners.extend(own_ports(server.as_ref(), agent.as_ref(), &objects));
    match sockets(&owners, objects.settings.data().text("podCIDR").parse().ok()) {
        Ok(sockets) => all.extend(sockets),
        Err(error) => return format!("\nThe open ports were not checked: {error}\n"),
    }
    format!("\n{}{footer}", table(all))
}

async fn fetch(agent: &AgentArgs) -> Result<Objects, String> {
    let name = agent.name.clone().unwrap_or_else(AgentConfig::default_name);
    let client = node_client(agent, &name)?;
    let fetched = timeout(API_TIMEOUT, Box::pin(read(&client, &name))).await;
    fetched.map_err(|_| "the API does not respond")?.map_err(cause)
}

async fn read(client: &Client, node: &str) -> Result<Objects, ClientError> {
    let all = ListOptions::default();
    let own = ListOptions::field(format!("spec.nodeName={node}"));
    let settings =
        client.get_opt(&Key::new(Kind::ConfigMap, "kube-system", "skiff-network")).await?;
    Ok(Objects {
        node: client.get(&Key::cluster(Kind::Node, node)).await?,
        settings: settings.unwrap_or_default(),
        pods: client.list(Kind::Pod, None, &own).await?.items,
        services: client.list(Kind::Service, None, &all).await?.items,
        // Only a node with an approved gateway may read them.
        ingresses: client
            .list(Kind::Ingress, None, &all)
            .await
            .map(|list| list.items)
            .unwrap_or_default(),
    })
}

fn is_closed(settings: &Value) -> bool {
    skiff_objects::settings::NETWORK_CLOSED.of(settings)
}

fn pod_access(agent: &AgentArgs, settings: &Value) -> String {
    let allowed = agent.allow_pod_access_from.iter().map(|range| format!(", and {range}"));
    let who = match agent.network {
        routes::Mode::Wireguard => "only the cluster".to_owned(),
        _ if is_closed(settings) => {
            format!("only the cluster{}", allowed.into_iter().collect::<String>())
        }
        routes::Mode::Auto | routes::Mode::Direct | routes::Mode::Vxlan => {
            "ANY machine with a route to them; see `skiff status`".to_owned()
        }
    };
    format!("Pod addresses and ClusterIPs accept {who}.\n")
}

/// The ports of Skiff's own processes.
fn own_ports(
    server: Option<&ServerArgs>,
    agent: Option<&AgentArgs>,
    objects: &Objects,
) -> BTreeMap<Port, String> {
    let tcp = |port: u16, reason: &str| ((port, "tcp".to_owned()), reason.to_owned());
    let udp = |port: u16, reason: &str| ((port, "udp".to_owned()), reason.to_owned());
    let vxlan = if is_closed(&objects.settings) { "VXLAN, only from nodes" } else { "VXLAN" };
    let mut ports =
        BTreeMap::from([udp(routes::VXLAN_PORT, vxlan), udp(routes::wireguard::PORT, "WireGuard")]);
    ports.extend(server.map(|server| tcp(server.listen().port(), "the API")));
    ports.extend(agent.map(|agent| tcp(agent.replication_port, "replicated volumes")));
    let reason = published::gateway(&objects.ingresses);
    let gateways = [server.map(|server| &server.gateway), agent.map(|agent| &agent.gateway)];
    for gateway in gateways.into_iter().flatten() {
        let addresses =
            gateway.gateway.iter().flat_map(|listen| listen.https.into_iter().chain([listen.http]));
        ports.extend(addresses.map(|address| tcp(address.port(), &reason)));
        ports.extend(
            gateway.gateway_admin.map(|address| tcp(address.port(), "the gateway's metrics")),
        );
    }
    ports
}

/// The listening sockets, except those on loopback and on the pod network.
fn sockets(owners: &BTreeMap<Port, String>, pods: Option<Cidr>) -> std::io::Result<Vec<Exposed>> {
    let mut all = floating::listening()?;
    all.retain(|(_, socket)| {
        !socket.ip().is_loopback() && pods.is_none_or(|pods| !pods.contains(socket.ip()))
    });
    let exposed = all.into_iter().map(|(protocol, socket)| {
        let port = (socket.port(), protocol.as_str().to_owned());
        let reason = owners.get(&port).map_or("another program; see `ss -ltunp`", String::as_str);
        Exposed { address: socket.ip(), reason: reason.to_owned(), port }
    });
    Ok(exposed.collect())
}

fn table(all: Vec<Exposed>) -> String {
    let mut rows = BTreeMap::<(Port, String), BTreeSet<IpAddr>>::new();
    for exposed in all {
        rows.entry((exposed.port, exposed.reason)).or_default().insert(exposed.address);
    }
    let mut table = Table::new(&["EXPOSED PORT", "ADDRESSES", "BECAUSE OF"]);
    for (((number, protocol), reason), addresses) in rows {
        let addresses = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        table.row(vec![format!("{number}/{protocol}"), addresses, reason]);
    }
    table.text(true)
}
