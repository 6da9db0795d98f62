//! Asks the cluster about its network before a machine joins, and refuses a machine that does not fit. Changes nothing.

use std::path::Path;
use std::time::Duration;

use skiff_api::protocol;
use skiff_api::routing::JoinNetwork;
use skiff_client::Server;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_network::catalog::Cidr;
use skiff_node_agent::agent::cleanup::ranges;
use skiff_node_agent::identity::join::{self, JoinError};
use skiff_node_agent::identity::token::JoinToken;
use skiff_util::layout::Role;
use tokio::time::{sleep, timeout};

use super::plan::{Request, Service};
use crate::args::config;

/// How long the servers may take to respond. They may be starting at the same time.
const REACH_MAX: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);

/// `None` if the machine joins no cluster, or if the servers refuse its token.
pub(super) async fn survey(
    request: &Request,
    services: &[Service],
) -> Result<Option<JoinNetwork>, CliError> {
    let first = services.first().filter(|service| request.is_new(service));
    let Some((servers, path, token)) = first.and_then(invitation) else {
        return Ok(None);
    };
    let described = timeout(REACH_MAX, describe(&servers, path, &token)).await;
    let Some(mut network) = described.map_err(|_| unreachable(&servers))? else {
        return Ok(None);
    };
    // Through a load balancer, the servers may see its address instead.
    let is_direct = servers.iter().all(|server| network.servers.contains(&server.authority()));
    network.client.take_if(|_| !is_direct);
    if services.iter().any(|service| service.role == Role::Agent && request.is_new(service)) {
        let wanted: Vec<_> = network.ranges.iter().filter_map(|range| range.parse().ok()).collect();
        check_ranges(&wanted, &ranges::of_kernel().await)?;
    }
    Ok(Some(network))
}

/// The servers that a service joins, the route that takes its token, and the token.
fn invitation(service: &Service) -> Option<(Vec<Server>, &'static str, JoinToken)> {
    let (key, path) = match service.role {
        Role::Server => ("join", protocol::SERVER_JOIN),
        Role::Agent => ("server", protocol::JOIN),
    };
    let urls = service.settings.0.get(key)?.iter().flat_map(|list| list.split(','));
    let servers = urls.map(|url| url.parse().ok()).collect::<Option<_>>()?;
    let token = match service.settings.get("token") {
        Some(token) => token.to_owned(),
        None => config::read_text(Path::new(service.settings.get("token-file")?)).ok()?,
    };
    Some((servers, path, token.trim().parse().ok()?))
}

/// Repeats the request until a server responds. The service reports a refusal itself, when it tries to join.
async fn describe(servers: &[Server], path: &str, token: &JoinToken) -> Option<JoinNetwork> {
    loop {
        let asked = async {
            let client = join::connect(servers, token).await?;
            client.json(skiff_client::Request::get(path)).await.map_err(JoinError::Ask)
        };
        match Box::pin(asked).await {
            Err(JoinError::Ask(error))
                if error.status().is_none_or(|status| status.code >= 500) =>
            {
                sleep(RETRY).await
            }
            result => return result.ok(),
        }
    }
}

fn unreachable(servers: &[Server]) -> CliError {
    let urls = servers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    CliError::Usage(format!(
        "nothing was changed: this machine cannot reach {urls}. Check the firewalls, and that the servers' certificates have these \
         addresses. If the machines share no private network, as behind NAT, run this on each server with its public IP: \
         skiff install server --advertise IP --node-ip IP --network wireguard"
    ))
}

/// Refuses a network inside the cluster's ranges. Warns of a wider route, which may lead to nothing in them.
fn check_ranges(cluster: &[Cidr], used: &[Cidr]) -> Result<(), CliError> {
    for range in cluster {
        if let Some(own) = used.iter().find(|own| range.covers(own)) {
            return Err(CliError::Usage(format!(
                "nothing was changed: this machine's network {own} overlaps the cluster's range {range}. Give that network other \
                 addresses, or create the cluster with another --pod-cidr and --service-cidr. If an earlier agent left it, run \
                 `skiff node clean`"
            )));
        }
        if let Some(own) = used.iter().find(|own| own.covers(range)) {
            print::warning(&format!(
                "the cluster uses {range}, so this machine will no longer reach that part of {own}"
            ));
        }
    }
    Ok(())
}
