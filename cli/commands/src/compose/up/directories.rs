//! Moves the named volumes that an early version has kept in a node's directories into claims, once. The directories stay.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Kind, json};
use skiff_client::request::object_path;
use skiff_objects::{AnyObject as _, Pod};
use skiff_operations::data::replace::{Goal, NewData, Pods, Replacement};
use skiff_operations::release::carried::{self, MOVED_FROM};
use skiff_operations::release::{Attempt, Stored, Target};
use skiff_records::lease::Hold;
use skiff_records::request::Request;

use super::{claims, import};
use crate::client::connect::Cluster;
use crate::compose::placement::HostData;
use crate::compose::project::ProjectName;
use crate::output::error::CliError;
use crate::output::print;

/// Makes the moves of a target. The services stop meanwhile, and mount the claims with the write that fills those.
pub(super) async fn move_into_claims(
    cluster: &Cluster,
    attempt: &Attempt,
    (project, node): (&ProjectName, &str),
    target: &Target,
    timeout: Duration,
) -> Result<(), CliError> {
    let moves = &target.moves;
    // A user who may not copy data fails here, before a claim is created.
    cluster.list(Kind::PersistentVolume, None, &Default::default()).await?;
    check_others(cluster, moves, &attempt.basis().live).await?;
    let hold = Hold { paths: moves.keys().cloned().collect(), ..Hold::default() };
    let mut replacement = Replacement {
        pods: Pods::Users,
        hold: Some((attempt.lease().clone(), hold)),
        writes: vec![HostData::note_moved(cluster, project, node, moves.keys()).await?],
        leases: vec![attempt.lease().clone()],
        timeout,
        ..Replacement::default()
    };
    let mut sources = Vec::new();
    for (path, name) in moves {
        let claim = cluster.key(Kind::PersistentVolumeClaim, name);
        for wanted in target.shared.iter().filter(|wanted| wanted.key == claim) {
            import::create_unbound(cluster, wanted).await?;
        }
        let moved = json!({"metadata": {"annotations": {MOVED_FROM: path}}});
        replacement.writes.push(Request::new("PATCH", object_path(&claim, None), &moved));
        sources.push((claim.clone(), format!("node/{node}{path}")));
        replacement.claims.push(NewData { claim, node: Some(node.into()), goal: Goal::Restore });
    }
    for (key, mut workload) in attempt.basis().live.clone() {
        if key.kind != Kind::Pod && carried::mount_claims(key.kind, &mut workload, moves) {
            // Its status changes while the data is copied.
            workload.metadata_mut().set_resource_version("");
            replacement.writes.push(Request::new("PUT", object_path(&key, None), &workload));
        }
    }
    Box::pin(claims::copy(cluster, &replacement, &sources)).await?;
    for (path, claim) in moves {
        print::note(&format!(
            "The claim {claim} has the data of {path}, which you can now delete on node {node}."
        ));
    }
    Ok(())
}

/// Refuses a directory that something else would go on using.
async fn check_others(
    cluster: &Cluster,
    moves: &BTreeMap<String, String>,
    own: &[Stored],
) -> Result<(), CliError> {
    for kind in [Kind::Deployment, Kind::CronJob, Kind::StatefulSet, Kind::DaemonSet] {
        let all: Vec<Value> =
            cluster.list(kind, Some(&cluster.namespace), &Default::default()).await?;
        for workload in &all {
            if own.iter().any(|(key, _)| *key == json::key(kind, workload)) {
                continue;
            }
            let volumes = Pod::of(crate::compose::marks::pod(workload)).spec().volumes();
            let mut paths = volumes.iter().map(|volume| volume.host_path().path());
            if let Some(path) = paths.find(|path| moves.contains_key(*path)) {
                return Err(CliError::Usage(format!(
                    "the volume {path} moves into a claim, but {} of another project mounts it too; take that project down first, and up again afterwards",
                    json::name(workload)
                )));
            }
        }
    }
    Ok(())
}
