//! `skiff compose down`: deletes the objects that `up` created. Data is deleted only with `--volumes`, and then only
//! that of claims. The releases stay, except with `--purge`.

use std::collections::BTreeSet;

use skiff_api::Kind;
use skiff_client::{Request, request::collection_path};
use skiff_node_contract::host::VOLUMES;
use skiff_operations::release::{DOWN_PROGRAM, Project, Stored};

use super::convert::EXTERNAL;
use super::marks;
use super::placement::HostData;
use super::project::ProjectName;
use crate::args::DownArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::non_empty_or;

/// Runs `skiff compose down`.
pub(super) async fn run(
    mut cluster: Cluster,
    id: &ProjectName,
    args: &DownArgs,
) -> Result<(), CliError> {
    cluster.client = cluster.client.for_command(DOWN_PROGRAM);
    let namespace = &cluster.namespace;
    let project = marks::project(&cluster, id);
    let mut existing = project.objects().await?;
    let purged = match args.purge {
        true => Some(confirm_purge(&cluster, &project, &existing, args).await?),
        false => None,
    };
    let data = HostData::of(existing.iter().map(|(_, object)| object), namespace);
    data.record(&cluster, id).await?;
    let is_kept = |(key, object): &Stored| {
        key.kind == Kind::PersistentVolumeClaim
            && !((args.volumes || args.purge) && json::annotation(object, EXTERNAL).is_empty())
    };
    if existing.iter().all(is_kept) {
        print::note(&format!(
            "No objects of project {} found in namespace {namespace}.",
            id.name
        ));
    } else {
        existing = Box::pin(project.remove(args.timeout, is_kept)).await?;
    }
    for (key, _) in existing.iter().filter(|one| is_kept(one)) {
        print::note(&format!("The claim {} stays.", key.name));
    }
    if let Some(claims) = purged {
        for backup in Box::pin(project.purge(&claims, args.timeout)).await? {
            print::note(&format!("The backups of {backup} still have its data."));
        }
        print::note(&format!(
            "Project {} is removed for good. Its namespace stays.",
            id.name
        ));
    }
    for name in data.directories {
        print::note(&format!(
            "The volume {VOLUMES}/{namespace}/{name} stays on its node."
        ));
    }
    Ok(())
}

/// Returns the claims whose data is deleted for good.
async fn confirm_purge(
    cluster: &Cluster,
    project: &Project,
    existing: &[Stored],
    args: &DownArgs,
) -> Result<BTreeSet<String>, CliError> {
    // A user who cannot purge must not delete the claims first.
    let one = Request::get(collection_path(Kind::PersistentVolume, None)).query("limit", "1");
    cluster.client.bytes(one).await?;
    let mut claims = project.former_claims().await?;
    for (key, _) in existing
        .iter()
        .filter(|(_, one)| !json::annotation(one, EXTERNAL).is_empty())
    {
        claims.remove(&*key.name);
    }
    let names = Vec::from_iter(claims.iter().map(String::as_str)).join(", ");
    let question = format!(
        "Delete project {} in namespace {} for good, with its releases and all data of its claims ({})?",
        project.name,
        project.namespace,
        non_empty_or(&names, "none")
    );
    match args.yes || print::confirm(&question, "nothing was deleted")? {
        true => Ok(claims),
        false => Err(CliError::usage("nothing was deleted")),
    }
}
