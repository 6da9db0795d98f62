//! `skiff cluster rotate-ca`: rotates the CA of a running cluster. It takes two steps, so that users can get new
//! kubeconfigs in between.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use skiff_api::protocol;
use skiff_client::{Request, Trust};

use super::change::post;
use crate::args::{Connection, RotateArgs};
use crate::client::connect::{self, Cluster};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff cluster rotate-ca`.
pub(crate) async fn run(connection: &Connection, args: &RotateArgs) -> Result<(), CliError> {
    let cluster = connect::connect(connection)?;
    if args.finish {
        check_kubeconfig(connection, &cluster).await?;
    }
    let view = match (args.status, args.finish) {
        (true, _) => status(&cluster).await?,
        (false, false) => post(&cluster, protocol::CLUSTER_CA, &json!({"do": "begin"})).await?,
        (false, true) => {
            let finish = json!({"do": "finish", "force": args.force});
            post(&cluster, protocol::CLUSTER_CA, &finish).await?
        }
    };
    print::text(&format_status(&view))
}

async fn status(cluster: &Cluster) -> Result<Value, CliError> {
    let request = Request::get(protocol::CLUSTER_CA);
    Ok(cluster.client.json(request).await?)
}

/// Fails if the current kubeconfig does not trust the new CA, because finishing the rotation would lock the user out.
async fn check_kubeconfig(connection: &Connection, cluster: &Cluster) -> Result<(), CliError> {
    let Trust::Roots(known) = connect::config(connection)?.trust else {
        return Ok(());
    };
    let view = status(cluster).await?;
    let newest = json::text(&view, "/ca");
    if known.iter().any(|ca| hex::encode(digest(&SHA256, ca)) == newest) {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "this kubeconfig uses the old CA and would stop working after the rotation: {COPY_KUBECONFIG}"
    )))
}

const COPY_KUBECONFIG: &str = "copy the new admin.kubeconfig from a server's data directory";

/// Formats the rotation's stage, the servers and nodes that it waits for, and the next step.
fn format_status(view: &Value) -> String {
    let servers = format_progress(view, "/servers");
    let nodes = format_progress(view, "/nodes");
    match json::text(view, "/stage") {
        "introduced" => format!(
            "The cluster has a new CA; the old one is still trusted.\n  servers with the new CA:      \
                 {servers}\n  nodes with a new certificate: {nodes}\nBefore you finish, {COPY_KUBECONFIG} and give it to \
                 everyone who has an old one. Finishing invalidates old kubeconfigs and all join tokens. Then \
                 run:\n  skiff cluster rotate-ca --finish\n"
        ),
        "in-use" => format!(
            "The servers are switching to the new CA; the old one is trusted until all have switched.\n  \
                 servers using the new CA: {servers}\n"
        ),
        _ => format!("The cluster has one CA, valid until {}.\n", json::text(view, "/expires")),
    }
}

/// Formats how many of the servers or nodes at the JSON pointer `list` are ready, as in `2 of 3; waiting for b`.
fn format_progress(view: &Value, list: &str) -> String {
    let all = json::items(view, list);
    let late: Vec<&str> = all
        .iter()
        .filter(|member| !json::flag(member, "/ready"))
        .map(|member| json::text(member, "/name"))
        .collect();
    let count = format!("{} of {}", all.len() - late.len(), all.len());
    if late.is_empty() { count } else { format!("{count}; waiting for {}", late.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rotation_stage_names_what_it_waits_for() {
        let party = |name: &str, ready: bool| json!({"name": name, "ready": ready});
        let view = |stage: &str| {
            json!({"stage": stage, "ca": "ab", "expires": "2036-01-01T00:00:00Z",
                "servers": [party("a", true), party("b", false)],
                "nodes": [party("n1", true), party("n2", true)]})
        };
        let cases = [
            ("introduced", "with the new CA:      1 of 2; waiting for b\n"),
            ("introduced", "new certificate: 2 of 2\n"),
            ("in-use", "using the new CA: 1 of 2; waiting for b\n"),
            ("settled", "valid until 2036-01-01T00:00:00Z."),
        ];
        for (stage, words) in cases {
            let told = format_status(&view(stage));
            assert!(told.contains(words), "{stage}: {told}");
        }
    }
}
