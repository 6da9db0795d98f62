//! `skiff gateway status`: lists the gateways that report to the leader, and the nodes whose gateway is enabled but
//! does not report.

use serde::Serialize;
use serde_json::Value;
use skiff_api::Kind;
use skiff_api::gateway::{APPROVED, Heard, Host, Known, PATH};
use skiff_client::{ListOptions, Request};
use skiff_objects::AnyObject as _;

use crate::args::GatewayShowArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::Table;

/// Annotation of a node that runs a gateway. Its value is the listen address.
const GATEWAY: &str = "network.skiff.io/gateway";

/// The command's output.
#[derive(Debug, Serialize)]
struct StatusOutput {
    gateways: Vec<Known>,
    /// Nodes whose gateway does not report to the leader.
    silent: Vec<String>,
    /// Those of them that an administrator has not approved.
    #[serde(rename = "notApproved")]
    not_approved: Vec<String>,
}

/// Runs `skiff gateway status`.
pub(crate) async fn run(cluster: &Cluster, args: &GatewayShowArgs) -> Result<(), CliError> {
    let reported: Heard = cluster.client.json(Request::get(PATH)).await?;
    let all = ListOptions::default();
    let nodes = cluster.client.list::<Value>(Kind::Node, None, &all).await?;
    let shown = StatusOutput {
        silent: silent(&nodes.items, &reported.gateways),
        not_approved: not_approved(&nodes.items),
        gateways: reported.gateways,
    };
    match args.output {
        Some(format) => print::document(format, &serde_json::to_value(&shown).unwrap_or_default()),
        None if shown.gateways.is_empty() && shown.silent.is_empty() => {
            print::note(ABSENT);
            Ok(())
        }
        None => print::text(&text(&shown)),
    }
}

/// Whether the cluster definitely has no gateway. `false` if the user lacks permission to check.
pub async fn is_absent(cluster: &Cluster) -> bool {
    let reported = cluster.client.json::<Heard>(Request::get(PATH)).await;
    if !reported.is_ok_and(|reported| reported.gateways.is_empty()) {
        return false;
    }
    let all = ListOptions::default();
    let nodes = cluster.client.list::<Value>(Kind::Node, None, &all).await;
    nodes.is_ok_and(|nodes| silent(&nodes.items, &[]).is_empty())
}

/// The message for a cluster without a gateway.
pub const ABSENT: &str = "No gateway is running: start a server or an agent with --gateway";

/// The nodes that have the gateway annotation but whose gateway does not report.
fn silent(nodes: &[Value], reported: &[Known]) -> Vec<String> {
    let has_gateway = |node: &&Value| {
        let annotations = node.pointer("/metadata/annotations");
        annotations.is_some_and(|all| all.get(GATEWAY).is_some_and(Value::is_string))
    };
    let names = nodes.iter().filter(has_gateway).map(|node| node.metadata().name().to_owned());
    let has_reported = |name: &str| {
        reported
            .iter()
            .filter(|known| known.host == Host::Node)
            .any(|known| known.gateway.name == name)
    };
    names.filter(|name| !has_reported(name)).collect()
}

fn not_approved(nodes: &[Value]) -> Vec<String> {
    let lacks_label =
        |node: &&Value| node.metadata().labels().get(APPROVED).is_none_or(|value| value != "true");
    silent(&nodes.iter().filter(lacks_label).cloned().collect::<Vec<_>>(), &[])
}

fn text(shown: &StatusOutput) -> String {
    let mut table = Table::new(&[
        "GATEWAY",
        "ADDRESS",
        "HTTP",
        "HTTPS",
        "CONNECTIONS",
        "REQUESTS",
        "ERRORS",
        "STATUS",
    ]);
    let none = || "<none>".to_owned();
    for known in &shown.gateways {
        let gateway = &known.gateway;
        let host = match known.host {
            Host::Node => "node",
            Host::Server => "server",
        };
        table.row(vec![
            format!("{host}/{}", gateway.name),
            known.address.clone().unwrap_or_else(none),
            gateway.http.to_string(),
            gateway.https.map_or_else(none, |https| https.to_string()),
            gateway.connections.to_string(),
            gateway.requests.to_string(),
            gateway.errors.to_string(),
            "Ready".to_owned(),
        ]);
    }
    for node in &shown.silent {
        let unknown = std::iter::repeat_n("<unknown>".to_owned(), 6);
        let row = std::iter::once(format!("node/{node}")).chain(unknown);
        let status = if shown.not_approved.contains(node) { "NotApproved" } else { "Silent" };
        table.row(row.chain([status.to_owned()]).collect());
    }
    let hints = shown
        .not_approved
        .iter()
        .map(|node| format!("To approve it: skiff label node {node} {APPROVED}=true\n"));
    table.text(true) + &hints.collect::<String>()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use snapbox::{assert_data_eq, str};

    use super::*;

    #[test]
    fn gateways_are_listed_including_unresponsive_ones() {
        let node = |name: &str, listens: Option<&str>| json!({"metadata": {"name": name, "annotations": {GATEWAY: listens}}});
        let reported: Heard = serde_json::from_value(json!({"gateways": [
            {"host": "node", "name": "a", "http": "0.0.0.0:80", "https": "0.0.0.0:443",
                "address": "10.0.0.1", "connections": 3, "requests": 1200, "errors": 7,
                "heardMillisAgo": 900},
            {"host": "server", "name": "s1", "http": "127.0.0.1:8080", "https": null,
                "address": "127.0.0.1", "connections": 0, "requests": 0, "errors": 0,
                "heardMillisAgo": 10},
        ]}))
        .unwrap();
        let nodes = [
            node("a", Some("0.0.0.0:80,0.0.0.0:443")),
            node("b", None),
            node("c", Some("127.0.0.1:8080")),
            node("d", Some("127.0.0.1:8080")),
        ];
        let shown = StatusOutput {
            silent: silent(&nodes, &reported.gateways),
            not_approved: not_approved(&nodes[3..]),
            gateways: reported.gateways,
        };
        assert_data_eq!(
            text(&shown),
            str![[r#"
GATEWAY     ADDRESS     HTTP             HTTPS         CONNECTIONS   REQUESTS    ERRORS      STATUS
node/a      10.0.0.1    0.0.0.0:80       0.0.0.0:443   3             1200        7           Ready
server/s1   127.0.0.1   127.0.0.1:8080   <none>        0             0           0           Ready
node/c      <unknown>   <unknown>        <unknown>     <unknown>     <unknown>   <unknown>   Silent
node/d      <unknown>   <unknown>        <unknown>     <unknown>     <unknown>   <unknown>   NotApproved
To approve it: skiff label node d node-restriction.kubernetes.io/gateway=true

"#]]
        );
    }
}
