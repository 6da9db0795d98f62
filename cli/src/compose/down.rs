//! `skiff compose down`: deletes the objects that `up` created. Data is deleted only with `--volumes`, and then only
//! that of claims. The releases stay.

use skiff_api::Kind;
use skiff_node_contract::host::VOLUMES;
use skiff_operations::release::{DOWN_PROGRAM, Stored};

use super::convert::EXTERNAL;
use super::marks;
use super::placement::HostData;
use super::project::ProjectName;
use crate::args::DownArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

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
    let data = HostData::of(existing.iter().map(|(_, object)| object), namespace);
    data.record(&cluster, id).await?;
    let is_kept = |(key, object): &Stored| {
        key.kind == Kind::PersistentVolumeClaim
            && !(args.volumes && json::annotation(object, EXTERNAL).is_empty())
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
    for name in data.directories {
        print::note(&format!(
            "The volume {VOLUMES}/{namespace}/{name} stays on its node."
        ));
    }
    Ok(())
}
