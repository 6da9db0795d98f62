//! `skiff cordon`, `uncordon` and `drain`. `drain` checks all pods before it evicts any, and reports every pod that it
//! skips.

use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Value, json};
use skiff_api::volume::replicated::Record;
use skiff_api::{Key, Kind, Reason, Subresource, volume};
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_engine::policy::backup::points::name_of;
use skiff_objects::{AnyObject as _, Node, PersistentVolume, Pod};
use tokio::time::{Instant, sleep};

use crate::args::{CordonArgs, DrainArgs, DryRun};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Delay before retrying an eviction that a disruption budget rejected.
const EVICTION_RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How often an eviction is sent again without an answer. A cordon moves the node's floating addresses, which breaks
/// the connections to them.
const LOSSES_MAX: u32 = 5;

/// Whether to mark a node as unschedulable or schedulable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// Mark it unschedulable.
    Cordon,
    /// Mark it schedulable.
    Uncordon,
}

/// Runs `skiff cordon` or `skiff uncordon`.
pub(crate) async fn cordon(
    cluster: &Cluster,
    args: &CordonArgs,
    mark: Mark,
) -> Result<(), CliError> {
    for name in node_names(&args.nodes) {
        let text = set_mark(cluster, name, mark, DryRun::None).await?;
        print::line(&format!("node/{name} {text}"))?;
    }
    Ok(())
}

/// The node names in `words`, which may be written as `n1` or `node/n1`.
pub(super) fn node_names(words: &[String]) -> impl Iterator<Item = &str> {
    words.iter().map(|word| match word.split_once('/') {
        Some((alias, name)) if Kind::by_alias(alias) == Some(Kind::Node) => name,
        _ => word.as_str(),
    })
}

async fn set_mark(
    cluster: &Cluster,
    name: &str,
    mark: Mark,
    dry_run: DryRun,
) -> Result<&'static str, CliError> {
    let key = Key::cluster(Kind::Node, name);
    let node: Node = cluster.client.get(&key).await?;
    let marked = node.spec().unschedulable();
    let (done, already, manager) = match mark {
        Mark::Cordon => ("cordoned", "already cordoned", "kubectl-cordon"),
        Mark::Uncordon => ("uncordoned", "already uncordoned", "kubectl-uncordon"),
    };
    if marked == (mark == Mark::Cordon) {
        return Ok(already);
    }
    if dry_run != DryRun::Client {
        let value = (mark == Mark::Cordon).then_some(true);
        let patch = Patch::Strategic(json!({"spec": {"unschedulable": value}}));
        let options = dry_run.options(manager);
        let _: Value = cluster.client.patch(&key, None, &patch, &options).await?;
    }
    Ok(done)
}

/// Runs `skiff drain`.
pub(crate) async fn drain(cluster: &Cluster, args: &DrainArgs) -> Result<(), CliError> {
    let deadline = (!args.timeout.is_zero()).then(|| Instant::now() + args.timeout);
    for name in node_names(&args.nodes) {
        let text = set_mark(cluster, name, Mark::Cordon, args.dry_run).await?;
        print::line(&format!("node/{name} {text}{}", args.dry_run.suffix()))?;
        drain_node(cluster, args, name, deadline).await?;
        // A user who may drain need not be allowed to list volumes.
        let all = ListOptions::default();
        let volumes = Box::pin(cluster.list(Kind::PersistentVolume, None, &all)).await;
        for sentence in data_warnings(&volumes.unwrap_or_default(), name) {
            print::warning(&sentence);
        }
        print::line(&format!("node/{name} drained{}", args.dry_run.suffix()))?;
    }
    Ok(())
}

async fn drain_node(
    cluster: &Cluster,
    args: &DrainArgs,
    node: &str,
    deadline: Option<Instant>,
) -> Result<(), CliError> {
    let options = ListOptions::field(format!("spec.nodeName={node}"));
    let pods = cluster.list(Kind::Pod, None, &options).await?;
    let steps = actions(&pods, args);
    if !steps.refused.is_empty() {
        return Err(CliError::Usage(format!(
            "unable to drain node {node:?}, nothing was evicted: {}",
            steps.refused.join("; ")
        )));
    }
    steps.notes.iter().for_each(|note| print::warning(note));
    for pod in &steps.evict {
        let shown = format!("{}/{}", json::namespace(pod), json::name(pod));
        print::line(&format!("evicting pod {shown}{}", args.dry_run.suffix()))?;
    }
    if args.dry_run != DryRun::Client {
        // A pod that must wait does not hold up the others.
        let evictions = steps.evict.iter().map(|pod| evict(cluster, args, pod, deadline));
        try_join_all(evictions).await?;
    }
    if args.dry_run != DryRun::None {
        return Ok(());
    }
    for pod in &steps.evict {
        let key = json::key(Kind::Pod, pod);
        skiff_operations::objects::delete::until_gone(
            &cluster.client,
            &key,
            pod.metadata().uid(),
            deadline,
        )
        .await?;
        print::line(&format!("pod/{} evicted", key.name))?;
    }
    Ok(())
}

/// The pods to evict from a node, the warnings to print, and the reasons that prevent the drain.
#[derive(Debug, Default)]
struct DrainActions<'a> {
    evict: Vec<&'a Value>,
    notes: Vec<String>,
    refused: Vec<String>,
}

fn actions<'a>(pods: &'a [Value], args: &DrainArgs) -> DrainActions<'a> {
    let mut steps = DrainActions::default();
    for pod in pods {
        let pod = Pod::of(pod);
        let shown = format!("{}/{}", json::namespace(pod), json::name(pod));
        let over = pod.has_ended();
        let controller = json::controller(pod).map(|(kind, _)| kind);
        let mirror = !json::annotation(pod, "kubernetes.io/config.mirror").is_empty();
        let has_data = pod.spec().volumes().iter().any(|volume| volume.get("emptyDir").is_some());
        if mirror {
            steps.notes.push(format!("skipping static pod {shown}; its node would restart it"));
        } else if controller == Some("DaemonSet") && !over {
            if args.ignore_daemonsets {
                steps.notes.push(format!("skipping DaemonSet pod {shown}"));
            } else {
                steps.refused.push(format!(
                    "pod {shown} belongs to a DaemonSet (use --ignore-daemonsets to skip it)"
                ));
            }
        } else if has_data && !over && !args.delete_emptydir_data {
            steps.refused.push(format!(
                "pod {shown} has local data (use --delete-emptydir-data to discard it)"
            ));
        } else if controller.is_none() && !over && !args.force {
            steps
                .refused
                .push(format!("pod {shown} has no controller (use --force to delete it anyway)"));
        } else {
            if controller.is_none() && !over {
                steps.notes.push(format!("pod {shown} has no controller and will not be replaced"));
            }
            steps.evict.push(pod);
        }
    }
    steps
}

/// Evicts a pod, retrying while a disruption budget blocks the eviction.
async fn evict(
    cluster: &Cluster,
    args: &DrainArgs,
    pod: &Value,
    deadline: Option<Instant>,
) -> Result<(), CliError> {
    let key = json::key(Kind::Pod, pod);
    let mut options = json!({"preconditions": {"uid": pod.metadata().uid()}});
    if let (Some(seconds), Some(fields)) = (args.grace_period, options.as_object_mut()) {
        fields.insert("gracePeriodSeconds".into(), seconds.into());
    }
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": &*key.name, "namespace": &*key.namespace}, "deleteOptions": options,
    });
    let dry_run = args.dry_run == DryRun::Server;
    let write = WriteOptions { dry_run, ..WriteOptions::default() };
    let mut losses = 0;
    loop {
        let sent: Result<Value, _> =
            cluster.client.create_subresource(&key, Subresource::Eviction, &eviction, &write).await;
        match sent {
            Ok(_) => return Ok(()),
            // The pod is gone, or a new pod has taken its name and must not be evicted.
            Err(error) if error.is_not_found() || error.is(Reason::Conflict) => return Ok(()),
            Err(error) if error.is(Reason::TooManyRequests) => {
                if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                    let message = format!("timed out evicting pod {:?}: {error}", key.name);
                    return Err(CliError::Timeout { message, code: 1 });
                }
                let name = &key.name;
                print::note(&format!("pod {name:?} cannot be evicted yet: {error}"));
                sleep(EVICTION_RETRY_INTERVAL).await;
            }
            Err(error) if is_unanswered(&error) && losses < LOSSES_MAX => {
                losses += 1;
                sleep(EVICTION_RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Whether a request has reached no leader, or has lost its answer.
fn is_unanswered(error: &skiff_client::ClientError) -> bool {
    error.status().is_none() || error.is(Reason::ServiceUnavailable)
}

/// The warnings about claims whose data is only on `node`.
fn data_warnings(volumes: &[Value], node: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut local = Vec::new();
    for volume in volumes {
        let is_bound = PersistentVolume::of(volume).status().phase() == "Bound";
        if !is_bound {
            continue;
        }
        let Some(claim) = volume::claim_ref(volume) else {
            continue;
        };
        let claim = name_of(&claim);
        match Record::of(volume) {
            Some(record) if record.healthy().eq([node]) => warnings.push(format!(
                "{node} has the only in-sync copy of claim {claim}; keep it running until `skiff volume ls` shows the claim as in sync"
            )),
            None if json::annotation(volume, skiff_engine::policy::anonymous::EMPTY) == "true" => {}
            None if volume::node(volume) == Some(node) => local.push(claim),
            Some(_) | None => {}
        }
    }
    if !local.is_empty() {
        warnings.push(format!(
            "the data of {} volume(s) stays on {node} ({}), so the pods that use them cannot run on another node; move the data with `skiff volume move`",
            local.len(),
            local.join(", ")
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{ApiCommand, Cli, Command};
    use clap::Parser;

    fn args(flags: &str) -> DrainArgs {
        let words = ["skiff", "drain", "n1"].into_iter().chain(flags.split_whitespace());
        let Command::Api(ApiCommand::Drain(args)) = Cli::parse_from(words).command else {
            panic!("the words are those of drain");
        };
        args
    }

    fn pod(owner: Option<&str>, more: Value) -> Value {
        let owners: Vec<Value> =
            owner.iter().map(|kind| json!({"controller": true, "kind": kind})).collect();
        let mut pod =
            json!({"metadata": {"name": "p", "namespace": "d", "ownerReferences": owners}});
        if let (Some(pod), Some(more)) = (pod.as_object_mut(), more.as_object()) {
            pod.extend(more.clone());
        }
        pod
    }

    #[test]
    fn a_claim_whose_data_stays_is_named() {
        let term =
            json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n1"]}]});
        let local = json!({"status": {"phase": "Bound"}, "spec": {"claimRef": {"namespace": "d", "name": "db"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}});
        let volumes = [local];
        assert!(data_warnings(&volumes, "n1")[0].contains("stays on n1 (d/db)"));
        assert!(data_warnings(&volumes, "n2").is_empty());
    }

    #[test]
    fn drain_skips_or_loses_no_pod_without_reporting_it() {
        let data = json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}});
        let over = json!({"status": {"phase": "Succeeded"}});
        // The last column counts the pods that are evicted, warned about and refused.
        let cases = [
            ("a replaceable pod goes", pod(Some("ReplicaSet"), json!({})), "", (1, 0, 0)),
            ("a bare pod is refused", pod(None, json!({})), "", (0, 0, 1)),
            (
                "a bare pod goes with force, and it is said",
                pod(None, json!({})),
                "--force",
                (1, 1, 0),
            ),
            ("a finished bare pod goes", pod(None, over), "", (1, 0, 0)),
            ("data is refused", pod(Some("ReplicaSet"), data.clone()), "", (0, 0, 1)),
            (
                "data goes when asked",
                pod(Some("ReplicaSet"), data),
                "--delete-emptydir-data",
                (1, 0, 0),
            ),
            ("a daemon is refused", pod(Some("DaemonSet"), json!({})), "--force", (0, 0, 1)),
            (
                "a daemon stays when asked, and it is said",
                pod(Some("DaemonSet"), json!({})),
                "--ignore-daemonsets",
                (0, 1, 0),
            ),
        ];
        for (name, pod, flags, expected) in cases {
            let pods = [pod];
            let steps = actions(&pods, &args(flags));
            let found = (steps.evict.len(), steps.notes.len(), steps.refused.len());
            assert_eq!(found, expected, "{name}");
        }
    }
}
