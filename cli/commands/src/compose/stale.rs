//! Refuses a `restart` that would not show a service its edited files. Under Docker it does, but here a service has a copy
//! of them, which belongs to its release.

use skiff_api::Kind;
use skiff_operations::release::view::Template;

use super::convert::Destination;
use super::inspect::Deployed;
use super::marks;
use super::project::Project;
use crate::args::ProjectArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;

/// Without the project's files there is nothing to compare.
pub(super) async fn check(
    cluster: &Cluster,
    args: &ProjectArgs,
    deployed: &Deployed,
) -> Result<(), CliError> {
    let Ok(project) = Project::read(args) else {
        return Ok(());
    };
    let known =
        Destination { namespace: cluster.namespace.clone(), is_up: true, ..Destination::default() };
    let shared = project.with_all_profiles().try_convert(&known).0.shared;
    let local = marks::desired(&deployed.id, &cluster.namespace, &shared);
    let mut outdated = Vec::new();
    for (key, workload) in deployed.selected().filter(|(key, _)| key.kind == Kind::Deployment) {
        let mut template = Template::of(workload);
        // Variables are no files.
        template.0.spec_mut().remove_containers();
        let mounted = template.references();
        for wanted in local.iter().filter(|wanted| wanted.key.kind != Kind::PersistentVolumeClaim) {
            if mounted.contains(&(wanted.key.kind, wanted.key.name.to_string()))
                && let Some(stored) = cluster.client.get_opt(&wanted.key).await?
                && wanted.differs_from(&stored)
            {
                outdated.push(&*key.name);
                break;
            }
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
