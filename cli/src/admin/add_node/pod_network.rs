//! The last step of `skiff node add`: waits for the new node's network checks, and reports what they have observed.

use std::time::Duration;

use skiff_api::{BACK_WITHIN, Key, Kind};
use skiff_client::{Client, ListOptions};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_network::catalog::ADDRESS_TYPE;
use skiff_network::check::REACHED;
use skiff_objects::{AnyObject as _, Node};
use skiff_util::layout::Role;
use tokio::time::{Instant, sleep};

use super::ask;
use crate::args::AddNodeArgs;

/// Time limit for a result. The node checks two peers a second, so each adds `TIME_PER_PEER`.
const TIMEOUT: Duration = Duration::from_secs(90);
const TIME_PER_PEER: Duration = Duration::from_millis(500);

/// How long a bad result must last. A node clears a fault up to 16 seconds after it was repaired.
const CONFIRMATION: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What a node's conditions say about its pod network. Each text is the node's own.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    /// The other nodes have replied.
    Reached(String),
    Broken(String),
    /// The node cannot run its checks.
    Unchecked(String),
    /// No check fails, but the node does not report a reply from every peer.
    NoFault,
    Nothing,
}

/// Tests the path between the pods of the machine's node and those of the others.
pub(super) async fn test(client: &Client, args: &AddNodeArgs) -> Result<(), CliError> {
    let Some(name) = node_name(&ask(args, &name_script()).await?) else {
        return Ok(());
    };
    let peers = others(client, &name).await?;
    if !peers.iter().any(|peer| peer.is("Ready")) {
        print::note("The pod network was not tested, because no other node is ready");
        return Ok(());
    }
    print::note(&format!("Testing the pod network of node {name}"));
    let count = u32::try_from(peers.len()).unwrap_or(u32::MAX);
    let untested = match wait(client, &name, TIMEOUT + TIME_PER_PEER * count).await {
        Seen::Reached(routes) => {
            print::line(&routes)?;
            let mut peers = others(client, &name).await?;
            peers.retain(|peer| !has_probe(peer));
            let names: Vec<_> = peers.iter().map(|peer| peer.metadata().name()).collect();
            if names.is_empty() {
                return Ok(());
            }
            let names = names.join(", ");
            format!("the path to pods on {names} was not tested; see `skiff status`")
        }
        Seen::Unchecked(why) => format!("the pod network was not tested: {why}"),
        Seen::NoFault => format!(
            "the pod network was not tested: {name} reports no fault, but no replies from the other nodes either"
        ),
        Seen::Broken(why) => {
            return Err(CliError::Usage(format!(
                "{name} has joined, but its pod network does not work. {}. The node recovers by itself once that is \
                 fixed; repeat this command to test it again",
                why.trim_end_matches('.')
            )));
        }
        Seen::Nothing => {
            return Err(CliError::Usage(format!(
                "{name} has joined, but has not finished its network checks; see `skiff describe node {name}`"
            )));
        }
    };
    print::warning(&untested);
    Ok(())
}

/// Prints the machine's host name and its agent's setting `name`, or nothing if it has no agent.
fn name_script() -> String {
    let file = Role::Agent.config();
    let file = file.display();
    format!(
        r#"sudo=; [ "$(id -u)" = 0 ] || sudo="sudo -n"; echo; if $sudo test -e {file}; then echo "$(uname -n) $($sudo sed -n 's/^name://p' {file})"; fi"#
    )
}

/// The node's name, from the output of [`name_script`]. The default is that of the agent.
fn node_name(line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let host = words.next()?;
    Some(match words.next() {
        Some(name) => name.trim_matches(['"', '\'']).to_owned(),
        None => skiff_node_agent::AgentConfig::name_of_host(host),
    })
}

async fn others(client: &Client, name: &str) -> Result<Vec<Node>, CliError> {
    let options = ListOptions::default();
    let mut nodes = client.list::<Node>(Kind::Node, None, &options).await?.items;
    nodes.retain(|node| node.metadata().name() != name);
    Ok(nodes)
}

/// Waits until the node has reached its peers, a bad result is confirmed, or the time is up.
async fn wait(client: &Client, name: &str, limit: Duration) -> Seen {
    let key = Key::cluster(Kind::Node, name);
    let deadline = Instant::now() + limit;
    let mut bad_since = None;
    loop {
        // A request may fail while a new server takes its place.
        let node = client.get::<Node>(&key).await;
        let seen = node.map_or(Seen::Nothing, |node| seen(&node));
        let now = Instant::now();
        bad_since = match seen {
            Seen::Reached(_) => return seen,
            Seen::Broken(_) | Seen::Unchecked(_) => bad_since.or(Some(now)),
            Seen::NoFault | Seen::Nothing => None,
        };
        if now >= deadline || bad_since.is_some_and(|since| now >= since + CONFIRMATION) {
            return seen;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn seen(node: &Node) -> Seen {
    // The conditions of a node that is down or restarting are those of an earlier agent.
    if !is_running(node) {
        return Seen::Nothing;
    }
    let message = |type_, status: &str| {
        node.condition(type_)
            .filter(|found| found.status() == status)
            .map(|found| found.message().to_owned())
    };
    let broken = |type_| message(type_, "True").map(Seen::Broken);
    broken("NetworkUnavailable")
        .or_else(|| message(REACHED, "True").map(Seen::Reached))
        .or_else(|| broken("NetworkDegraded"))
        .or_else(|| message("NetworkDegraded", "Unknown").map(Seen::Unchecked))
        .or_else(|| message("NetworkDegraded", "False").map(|_| Seen::NoFault))
        .unwrap_or(Seen::Nothing)
}

fn is_running(node: &Node) -> bool {
    node.is("Ready") && !node.metadata().annotations().has(BACK_WITHIN)
}

/// Whether other nodes check this one.
fn has_probe(node: &Node) -> bool {
    is_running(node)
        && node.status().addresses().iter().any(|address| address.type_() == ADDRESS_TYPE)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_replies_from_the_other_nodes_are_a_pass() {
        let reached = Seen::Reached(REACHED.to_owned());
        let broken = |why: &str| Seen::Broken(why.to_owned());
        let cases = [
            ("Ready=True", Seen::Nothing),
            ("Ready=True NetworkDegraded=False", Seen::NoFault),
            ("Ready=True NetworkDegraded=False PeersReached=True", reached),
            ("Ready=Unknown PeersReached=True", Seen::Nothing),
            ("Ready=True NetworkDegraded=True", broken("NetworkDegraded")),
            ("Ready=True NetworkUnavailable=True PeersReached=True", broken("NetworkUnavailable")),
            ("Ready=True NetworkDegraded=Unknown", Seen::Unchecked("NetworkDegraded".to_owned())),
        ];
        for (conditions, expected) in cases {
            let pairs = conditions.split(' ').filter_map(|pair| pair.split_once('='));
            let all: Vec<_> = pairs
                .map(|(type_, status)| json!({"type": type_, "status": status, "message": type_}))
                .collect();
            let node = serde_json::from_value(json!({"status": {"conditions": all}})).unwrap();
            assert_eq!(seen(&node), expected, "{conditions}");
        }
    }

    #[test]
    fn the_node_has_the_configured_name_or_that_of_its_host() {
        let cases = [
            ("", None),
            ("Web-1 ", Some("web-1")),
            ("web_1 ", Some("node")),
            ("web-1  db", Some("db")),
            ("web-1  \"10\" # a comment", Some("10")),
        ];
        for (line, expected) in cases {
            assert_eq!(node_name(line).as_deref(), expected, "{line:?}");
        }
    }
}
