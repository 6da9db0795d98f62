//! Moves the directories of a node into claims: those that `import` is given, and once the named volumes that an early
//! version has kept there. The directories stay.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use skiff_api::{Key, Kind};
use skiff_client::request::object_path;
use skiff_objects::AnyObject as _;
use skiff_operations::data::replace::{Goal, NewData, Pods, Replacement};
use skiff_operations::release::carried::{self, MOVED_FROM};
use skiff_operations::release::{Attempt, Stored, Target};
use skiff_records::lease::Hold;
use skiff_records::request::Request;

use super::{claims, import};
use crate::client::connect::Cluster;
use crate::compose::convert::{Conversion, DIRECTORY, Destination};
use crate::compose::host_data::HostData;
use crate::compose::marks;
use crate::compose::project::ProjectName;
use crate::output::error::CliError;
use crate::output::print;

/// Directories of one node that get claims.
pub(super) struct Moves<'a> {
    pub project: &'a ProjectName,
    pub node: &'a str,
    /// The claim of each directory.
    pub claims: &'a BTreeMap<String, String>,
    /// The project's objects.
    pub live: &'a [Stored],
}

impl Moves<'_> {
    /// Refuses a directory that something else would go on using.
    pub(super) async fn check_others(&self, cluster: &Cluster) -> Result<(), CliError> {
        for (key, workload) in
            marks::project(cluster, self.project).other_workloads(self.live).await?
        {
            let spec = workload.pod(key.kind).map(|pod| pod.spec());
            let volumes = spec.iter().flat_map(|spec| spec.volumes());
            let is_moved =
                |path: &&str| self.claims.keys().any(|moved| Path::new(path).starts_with(moved));
            if let Some(path) = volumes.map(|volume| volume.host_path().path()).find(is_moved) {
                return Err(CliError::Usage(format!(
                    "{path} moves into a volume, but {} of another project mounts it too; take that project down first, and up again afterwards",
                    key.name
                )));
            }
        }
        Ok(())
    }

    /// Makes them the last claims of a replacement, whose first lease is the project's. The services stop meanwhile, and
    /// mount the claims with the write that fills those. Returns each claim with the location of its data.
    pub(super) async fn add_to(
        &self,
        cluster: &Cluster,
        replacement: &mut Replacement,
    ) -> Result<Vec<(Key, String)>, CliError> {
        let Self { node, claims, .. } = *self;
        let hold = Hold { paths: claims.keys().cloned().collect(), ..Hold::default() };
        replacement.pods = Pods::Users;
        replacement.hold = replacement.leases.first().map(|lease| (lease.clone(), hold));
        replacement.writes.push(HostData::note_moved(cluster, self.project, node, claims).await?);
        let mut sources = Vec::new();
        for (path, name) in claims {
            let claim = cluster.key(Kind::PersistentVolumeClaim, name);
            let moved = json!({"metadata": {"annotations": {MOVED_FROM: path}}});
            replacement.writes.push(Request::new("PATCH", object_path(&claim, None), &moved));
            sources.push((claim.clone(), format!("node/{node}{path}")));
            replacement.claims.push(NewData {
                claim,
                node: Some(node.into()),
                goal: Goal::Restore,
            });
        }
        for (key, mut workload) in self.live.iter().cloned() {
            if key.kind != Kind::Pod && carried::mount_claims(key.kind, &mut workload, claims) {
                // Its status changes while the data is copied.
                workload.metadata_mut().set_resource_version("");
                // Other writes may patch it.
                replacement
                    .writes
                    .insert(0, Request::new("PUT", object_path(&key, None), &workload));
            }
        }
        Ok(sources)
    }

    pub(super) fn announce(&self) {
        for (path, claim) in self.claims {
            print::note(&format!(
                "The volume {claim} has the data of {path}, which you can now delete on node {}.",
                self.node
            ));
        }
    }
}

/// Makes the moves of a target.
pub(super) async fn move_into_claims(
    cluster: &Cluster,
    attempt: &Attempt,
    (project, node): (&ProjectName, &str),
    target: &Target,
    timeout: Duration,
) -> Result<(), CliError> {
    let moves = Moves { project, node, claims: &target.moves, live: &attempt.basis().live };
    // A user who may not copy data fails here, before a claim is created.
    cluster.list(Kind::PersistentVolume, None, &Default::default()).await?;
    moves.check_others(cluster).await?;
    let mut replacement =
        Replacement { leases: vec![attempt.lease().clone()], timeout, ..Replacement::default() };
    let sources = moves.add_to(cluster, &mut replacement).await?;
    for wanted in &target.shared {
        if sources.iter().any(|(claim, _)| *claim == wanted.key) {
            import::create_unbound(cluster, wanted).await?;
        }
    }
    Box::pin(claims::copy(cluster, &replacement, &sources)).await?;
    moves.announce();
    Ok(())
}

/// Says which directories get a claim.
pub(super) fn name_new(conversion: &Conversion, known: &Destination) {
    for claim in &conversion.shared {
        let name = claim.metadata().name();
        if let Some(path) = claim.metadata().annotations().get(DIRECTORY)
            && !known.claims.contains(name)
        {
            print::note(&format!("{path} is stored in the volume {name}, which starts empty."));
        }
    }
}
