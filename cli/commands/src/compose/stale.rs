//! Refuses a `restart` that would not show a service its edited files. Under Docker it does, but here a service has a copy
//! of them, which belongs to its release.

use skiff_api::Kind;
use skiff_operations::release::view::Template;

use super::convert::Destination;
use super::inspect::Deployed;
use super::{variables, versions};
use crate::args::ProjectArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;

/// Without the project's files there is nothing to compare.
pub(super) async fn check(
    cluster: &Cluster,
    args: &ProjectArgs,
    deployed: &Deployed,
) -> Result<(), CliError> {
    let Ok(project) = variables::read_project(cluster, args).await else {
        return Ok(());
    };
    let known =
        Destination { namespace: cluster.namespace.clone(), is_up: true, ..Destination::default() };
    let shared = project.with_all_profiles().try_convert(&known).0.shared;
    let mut outdated = Vec::new();
    for (key, workload) in deployed.selected().filter(|(key, _)| key.kind == Kind::Deployment) {
        let is_outdated = |(_, mounted): &(Kind, String)| {
            let local: Vec<_> = shared
                .iter()
                .filter(|copy| versions::is_version_of(mounted, copy))
                .filter_map(versions::name)
                .collect();
            !local.is_empty() && !local.contains(mounted)
        };
        if Template::of(workload).references().iter().any(is_outdated) {
            outdated.push(&*key.name);
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    let names = outdated.join(" ");
    Err(CliError::Usage(format!(
        "the files that are mounted into {names} have changed here, and a restart would keep the deployed ones; \
         deploy them with `skiff compose up --no-deps {names}`, or pass --keep-files"
    )))
}
