//! Chooses the addresses of a new machine, and whether its pod traffic is encrypted. A flag overrides each choice, and a
//! machine that is in a cluster keeps its settings.

use std::net::{IpAddr, SocketAddr};

use skiff_api::routing::is_public;
use skiff_client::Server;
use skiff_util::route::ANYWHERE;

use super::plan::{Request, Service};
use crate::args::{AgentArgs, ServerArgs};

/// How the names of bridges for containers and virtual machines start. They lead to no other machine.
const LOCAL_LINKS: [&str; 10] =
    ["docker", "br-", "sk", "veth", "virbr", "lxdbr", "lxcbr", "cni", "flannel", "podman"];

/// This machine's address on its first private link. A private address beside a public one is on the public link.
pub(crate) fn private() -> Option<IpAddr> {
    let all = skiff_network::floating::own_addresses().ok()?;
    let is_private = |link: &str| {
        all.iter().all(|(name, address)| name != link || !is_public((*address).into()))
    };
    let is_local = |link: &str| LOCAL_LINKS.iter().any(|start| link.starts_with(start));
    let found = all
        .iter()
        .find(|(link, address)| is_private(link) && !is_local(link) && !address.is_link_local());
    found.map(|(_, address)| (*address).into())
}

impl Request {
    fn source_toward(&self, to: &str) -> Option<IpAddr> {
        (self.source)(to).map(|route| route.from)
    }

    fn lacks(&self, address: IpAddr) -> bool {
        self.source_toward(&SocketAddr::new(address, 1).to_string()) != Some(address)
    }

    /// The address to which NAT translates this machine's, if the cluster's nodes meet at such addresses.
    fn translated(&self) -> Option<IpAddr> {
        let cluster = self.cluster.as_ref().filter(|cluster| cluster.meets_externally)?;
        cluster.client.filter(|client| self.lacks(*client))
    }
}

/// The address that a new server advertises, unless it is that of the default route. `agent` is installed already.
pub(super) fn to_advertise(
    request: &Request,
    args: &ServerArgs,
    agent: Option<AgentArgs>,
) -> Option<SocketAddr> {
    let of_node = agent.and_then(|agent| agent.node_ip).filter(|address| request.lacks(*address));
    let listen = Some(args.listen()).filter(|listen| listen.ip().is_unspecified())?;
    let default = request.source_toward(ANYWHERE);
    let own = match args.join.first() {
        Some(url) => of_node
            .or_else(|| request.translated())
            .or_else(|| request.source_toward(&url.parse::<Server>().ok()?.authority())),
        None => request.private.filter(|_| default.is_none_or(is_public)),
    };
    (own != default).then_some(SocketAddr::new(own?, listen.port()))
}

/// Completes the settings of a new agent. `server` is installed with it.
pub(super) fn configure(
    request: &Request,
    server: Option<&Service>,
    agent: &mut Service,
) -> Result<(), String> {
    let advertised = server.and_then(|server| server.settings.get("advertise"));
    let advertised = advertised.and_then(|host| skiff_util::dial::host_of(host).parse().ok());
    let translated = advertised.filter(|address| is_public(*address) && request.lacks(*address));
    if let Some(address) = translated.or_else(|| request.translated()) {
        agent.settings.set_default("node-ip", address.to_string());
        agent.settings.set_default("node-external-ip", address.to_string());
    }
    let is_exposed = node_address(request, &agent.args()?).is_some_and(is_public);
    // Routers that reach pods cannot do so through the tunnel.
    let can_encrypt = (request.has_wireguard)() && !agent.settings.has("allow-pod-access-from");
    let is_encrypted = match &request.cluster {
        Some(cluster) => cluster.is_encrypted.unwrap_or(is_exposed || can_encrypt),
        None => {
            (is_exposed || can_encrypt)
                && server
                    .is_some_and(|server| request.is_new(server) && !server.settings.has("join"))
        }
    };
    if is_encrypted {
        agent.settings.set_default("network", "wireguard");
    }
    let is_private_cluster =
        request.cluster.as_ref().is_some_and(|cluster| !cluster.meets_externally);
    if is_exposed && is_private_cluster && !agent.settings.has("network") {
        return Err("nothing was changed: this machine would send unencrypted pod traffic from its public address. Join at a server's \
            private address, switch the cluster to --network wireguard first, or accept that with --network auto".to_owned());
    }
    Ok(())
}

/// The address that an agent with these settings takes.
fn node_address(request: &Request, args: &AgentArgs) -> Option<IpAddr> {
    let found = args.server.iter().find_map(|server| request.source_toward(&server.authority()));
    let found = found.filter(|address| !address.is_loopback());
    args.node_ip.or(found).or_else(|| request.source_toward(ANYWHERE))
}

/// Tells the user how other nodes reach this one.
pub(super) fn describe(request: &Request, agent: &Service) -> Option<String> {
    let address = node_address(request, &agent.args().ok()?)?;
    let link = if request.lacks(address) {
        "an address behind NAT"
    } else if is_public(address) {
        "a public address"
    } else {
        "a private address"
    };
    let traffic = match agent.settings.get("network") {
        Some("wireguard") => "encrypted with WireGuard",
        _ => "not encrypted",
    };
    Some(format!("Other nodes reach this one at {address}, {link}; pod traffic is {traffic}"))
}
