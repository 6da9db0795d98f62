//! `skiff node remove`: deletes a Node, which also revokes its credentials. With `--server-role` it first removes the
//! server on the same host. Either may already be gone, so an interrupted command can be repeated.

use serde_json::{Value, json};
use skiff_api::volume::replicated::Record;
use skiff_api::{Key, Kind, protocol, volume};
use skiff_client::{DeleteOptions, ListOptions, Request};
use skiff_engine::policy::backup::points::{self, Point};
use skiff_objects::{Node, PersistentVolume, Pod, settings};
use skiff_operations::data::catalog;

use super::remove_server;
use crate::admin::cluster::post;
use crate::args::RemoveNodeArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Maximum number of pods or claims listed by name; the rest are only counted.
const NAMED_MAX: usize = 10;

/// Runs `skiff node remove`.
pub(super) async fn run(cluster: &Cluster, args: &RemoveNodeArgs) -> Result<(), CliError> {
    let name = args.node.strip_prefix("node/").unwrap_or(&args.node);
    if args.server_role {
        return Box::pin(remove_host(cluster, name, args)).await;
    }
    let key = Key::cluster(Kind::Node, name);
    let node: Node = cluster.client.get(&key).await?;
    let mut pods = Box::pin(describe(cluster, name)).await?;
    // A user who may delete nodes need not be allowed to see the servers.
    let status = cluster_status(cluster).await.unwrap_or_default();
    if let Some(server) = remove_server::find(&status, name, Some(&node)) {
        let server = json::text(server, "/name");
        pods += &format!("  the server {server} stays a member; --server-role removes it too\n");
    }
    if !args.yes {
        let drain = match remove_server::sign_of_life(None, Some(&node)) {
            Some(_) => format!(" To evict its pods gracefully first, run: skiff drain {name}"),
            None => String::new(),
        };
        return print::text(&format!(
            "node/{name} would be removed and its credentials revoked.\n{pods}Nothing was changed; use \
                 --yes to remove it.{drain}\n"
        ));
    }
    let options = DeleteOptions::default();
    cluster.client.delete(&key, &options).await?;
    print::text(&format!("node/{name} removed\n{pods}"))?;
    print::note(
        "The node's credentials are revoked within seconds. To remove Skiff and its data from that machine, run \
         `skiff uninstall --purge` there; if its agent was started by hand, stop it and run `skiff node clean --all`. \
         The machine can rejoin with any valid join token; see `skiff token list`.",
    );
    Ok(())
}

/// Removes the server and the node of one host.
async fn remove_host(cluster: &Cluster, name: &str, args: &RemoveNodeArgs) -> Result<(), CliError> {
    let key = Key::cluster(Kind::Node, name);
    let node: Option<Node> = cluster.client.get_opt(&key).await?;
    let status = cluster_status(cluster).await?;
    let server = remove_server::find(&status, name, node.as_ref());
    if node.is_none() && server.is_none() {
        return Err(CliError::Failed(format!(
            "there is no node and no server named {name:?}; see `skiff get nodes` and `skiff cluster status`"
        )));
    }
    if let Some(sign) = remove_server::sign_of_life(server, node.as_ref())
        && !args.force
    {
        return Err(CliError::Failed(format!(
            "{name} was not removed, because {sign}; move its pods with `skiff drain {name}` and power it off, or \
             use --force"
        )));
    }
    let details = Box::pin(describe(cluster, name)).await?;
    let done = if args.yes { "removed" } else { "would be removed" };
    if let Some(server) = server {
        // The server comes first, because its removal can be refused.
        if args.yes {
            let target = json!({"id": json::int(server, "/id")});
            post(cluster, protocol::CLUSTER_REMOVE, &target).await?;
        }
        print::line(&format!("server/{} {done}", json::text(server, "/name")))?;
    } else {
        print::note("No server of the cluster has this node's name or address.");
    }
    if node.is_some() {
        if args.yes {
            let options = DeleteOptions::default();
            cluster.client.delete(&key, &options).await?;
        }
        print::line(&format!("node/{name} {done}"))?;
    }
    print::text(&details)?;
    if !args.yes {
        return print::line("Nothing was changed; use --yes to remove the host.");
    }
    print::note(
        "Add a replacement, which may have the same name and address: skiff node add USER@HOST --server-role\n\
         The old host's disk holds the cluster's CA key. Erase it, or run `skiff cluster rotate-ca`.",
    );
    Ok(())
}

async fn cluster_status(cluster: &Cluster) -> Result<Value, CliError> {
    let request = Request::get(protocol::CLUSTER_STATUS);
    Ok(cluster.client.json(request).await?)
}

/// Describes what happens to the pods and volumes of a removed node.
async fn describe(cluster: &Cluster, node: &str) -> Result<String, CliError> {
    let options = ListOptions::field(format!("spec.nodeName={node}"));
    let pods = cluster.list_as(Kind::Pod, None, &options).await?;
    let (kind, all) = (Kind::PersistentVolume, ListOptions::default());
    let volumes = cluster.list_as(kind, None, &all).await.unwrap_or_default();
    let mut text = consequences(&pods) + &data_left(&volumes, node) + &copies_lost(&volumes, node);
    if let Ok(catalog) = catalog::read(&cluster.client, None).await {
        text += &restores(&volumes, catalog.points, node);
    }
    Ok(text)
}

/// Says how to restore each claim that loses its data with the node.
fn restores(volumes: &[PersistentVolume], mut points: Vec<Point>, node: &str) -> String {
    points::lose_nodes(&mut points, |other| other == node);
    let is_lost = |volume: &&PersistentVolume| match Record::of(volume) {
        Some(record) => record.placement.in_sync().eq([node]),
        None => volume::node(volume) == Some(node) && volume::directory(volume).is_some(),
    };
    let bound = volumes.iter().filter(|volume| volume.status().phase() == "Bound");
    let mut text = String::new();
    for claim in bound.filter(is_lost).filter_map(|volume| volume::claim_ref(volume)) {
        text += &format!("  without the node, {}\n", points::advice_from(&points, &claim));
    }
    text
}

/// Describes the replicated claims that have a copy on a removed node.
fn copies_lost(volumes: &[PersistentVolume], node: &str) -> String {
    let (mut rebuilt, mut last) = (Vec::new(), Vec::new());
    for volume in volumes.iter().filter(|volume| volume.status().phase() == "Bound") {
        if let Some(record) =
            Record::of(volume).filter(|record| record.nodes().any(|own| own == node))
        {
            let has_other = record.placement.in_sync().any(|other| other != node);
            let list = if has_other { &mut rebuilt } else { &mut last };
            list.push(volume.spec().claim_ref());
        }
    }
    let outcomes = [
        (rebuilt, "a copy, which is rebuilt if another node can take it"),
        (last, "their ONLY in-sync copy, and their pods wait"),
    ];
    let lines =
        outcomes.into_iter().filter(|(claims, _)| !claims.is_empty()).map(|(claims, what)| {
            format!(
                "  {} replicated claim(s) lose {what} ({})\n",
                claims.len(),
                names(claims.iter().map(|reference| (reference.namespace(), reference.name())))
            )
        });
    lines.collect()
}

/// Describes the volumes whose data is on a removed node.
fn data_left(volumes: &[PersistentVolume], node: &str) -> String {
    let here = volumes.iter().filter(|volume| volume::node(volume) == Some(node));
    let (bound, others): (Vec<&PersistentVolume>, Vec<_>) =
        here.partition(|volume| volume.status().phase() == "Bound");
    let mut text = String::new();
    if !bound.is_empty() {
        let claims = bound.iter().map(|volume| volume.spec().claim_ref());
        text += &format!(
            "  the data of {} claim(s) stays on {node}, and their pods wait ({}); use `skiff volume move` while \
             the node runs\n",
            bound.len(),
            names(claims.map(|reference| (reference.namespace(), reference.name())))
        );
    }
    if !others.is_empty() {
        let copies = others.len();
        text += &format!("  lost with the node: {copies} backup(s) or unused volume(s)\n");
    }
    text
}

/// Lists `NAMESPACE/NAME` of the first objects. `at` points to the field that holds both.
fn names<'a>(objects: impl ExactSizeIterator<Item = (&'a str, &'a str)>) -> String {
    let more = if objects.len() > NAMED_MAX { ", …" } else { "" };
    let named = objects.take(NAMED_MAX).map(|(namespace, name)| format!("{namespace}/{name}"));
    named.collect::<Vec<_>>().join(", ") + more
}

/// Describes what happens to the pods of a removed node, one line per outcome.
fn consequences(pods: &[Pod]) -> String {
    let is_active = |pod: &&Pod| {
        let phase = pod.status().phase();
        !matches!(phase, "Succeeded" | "Failed")
    };
    let running = pods.iter().filter(is_active);
    let (owned, alone): (Vec<&Pod>, Vec<_>) =
        running.partition(|pod| json::controller(pod).is_some());
    let mut text = String::new();
    if !owned.is_empty() {
        text += &format!("  replaced on other nodes: {}\n", count(owned.len()));
    }
    if !alone.is_empty() {
        text += &format!(
            "  lost, because no controller recreates them: {} ({})\n",
            count(alone.len()),
            names(alone.iter().map(|pod| (json::namespace(pod), json::name(pod))))
        );
    }
    let is_fenced = |pod: &&Pod| settings::FENCED.of(pod);
    let fenced = owned.iter().copied().filter(is_fenced).count();
    if fenced > 0 {
        text += &format!(
            "  fenced, but replaced at once, so make sure that the machine is off: {}\n",
            count(fenced)
        );
    }
    text
}

fn count(pods: usize) -> String {
    match pods {
        1 => "1 pod".to_owned(),
        pods => format!("{pods} pods"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_named_and_other_volumes_are_counted() {
        let volume = |node: &str, phase: &str| {
            let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
            json!({"status": {"phase": phase}, "spec": {"claimRef": {"namespace": "d", "name": "db"},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}}}})
        };
        let all = [volume("a", "Bound"), volume("a", "Released"), volume("b", "Bound")];
        let all = all.map(PersistentVolume);
        let text = data_left(&all, "a");
        assert!(text.contains("1 claim(s) stays on a"), "{text}");
        assert!(text.contains("(d/db)") && text.contains("1 backup(s)"), "{text}");
        assert_eq!(data_left(&all, "c"), "");

        let mut managed = volume("a", "Bound");
        managed["spec"]["local"] = json!({"path": "volumes/db"});
        let backup = |node, taken| json!({"claim": "d/db", "location": "schedule/s", "role": "backup", "taken": taken, "node": node, "standing": "eligible"});
        let points = json!([backup("a", "today"), backup("b", "yesterday")]);
        let text = restores(
            &[skiff_objects::PersistentVolume(managed)],
            serde_json::from_value(points).unwrap(),
            "a",
        );
        assert!(text.contains("restore db -n d` for the backup of yesterday"), "{text}");
    }

    #[test]
    fn the_output_explains_what_happens_to_the_pods() {
        let pod = |name: &str, owned: bool, phase: &str| {
            let owners = json!([{"kind": "ReplicaSet", "name": "r", "controller": true}]);
            let owners = if owned { owners } else { json!([]) };
            json!({"metadata": {"namespace": "d", "name": name, "ownerReferences": owners},
                "status": {"phase": phase}})
        };
        let pods = [
            pod("a", true, "Running"),
            pod("b", true, "Pending"),
            pod("solo", false, "Running"),
            pod("done", false, "Succeeded"),
        ];
        let pods = pods.map(Pod);
        assert_eq!(
            consequences(&pods),
            "  replaced on other nodes: 2 pods\n  \
             lost, because no controller recreates them: 1 pod (d/solo)\n"
        );
        assert_eq!(consequences(&pods[3..]), "");
    }
}
