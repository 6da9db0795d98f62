//! `skiff compose import`: copies the volumes that a project has in the user's Docker into its claims. It changes
//! nothing in that Docker, apart from a temporary image and container.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::Kind;
use skiff_engine::policy::{anonymous as anonymous_policy, volume::SELECTED_NODE};
use skiff_objects::AnyObject as _;
use skiff_operations::data::Session;
use skiff_operations::data::replace::{Goal, NewData, Pods, Replaced, Replacement};
use skiff_operations::data::restore::{Scope, check_users};
use skiff_operations::objects::write::{Desired, Reach};
use skiff_operations::release::{Leases, Stored};

use super::docker::output;
use super::hostnames::{self, Hostnames};
use super::packer::Packer;
use crate::args::ImportArgs;
use crate::client::connect::Cluster;
use crate::compose::convert::{VOLUME, anonymous, anonymous_claim};
use crate::compose::project::Project;
use crate::compose::{marks, placement, text};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::operation;

const SERVICE_LABEL: &str = "com.docker.compose.service";
const PROJECT_LABEL: &str = "com.docker.compose.project";

/// A container of Docker Compose.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Container {
    config: Config,
    mounts: Vec<Mount>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    hostname: String,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Mount {
    name: String,
    destination: String,
}

/// A volume of Docker, and the claim for it.
struct Import {
    volume: String,
    claim: Desired,
    /// Those of the containers that have used the volume.
    hostnames: Hostnames,
}

/// The words that a command of Docker prints.
async fn words(args: &[&str]) -> Result<Vec<String>, CliError> {
    let failed = || CliError::Failed(format!("`docker {}` has failed", args.join(" ")));
    let printed = output(args).await.ok_or_else(failed)?;
    let text = String::from_utf8_lossy(&printed);
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

/// The first container of each of the project's services, by the service's name in the cluster.
async fn containers(project: &Project) -> Result<BTreeMap<String, Container>, CliError> {
    let label = format!("--filter=label={PROJECT_LABEL}={}", project.id.name);
    let filters = [
        &label,
        "--filter=label=com.docker.compose.container-number=1",
        "--filter=label=com.docker.compose.oneoff=False",
    ];
    let mut found = BTreeMap::new();
    for id in words(&[&["ps", "--all", "--quiet"], &filters[..]].concat()).await? {
        let printed = output(&["container", "inspect", &id]).await.unwrap_or_default();
        let parsed = serde_json::from_slice::<[Container; 1]>(&printed);
        let [container] =
            parsed.map_err(|source| CliError::process("cannot inspect a container", source))?;
        let service = container.config.labels.get(SERVICE_LABEL).map(|name| text::name(name));
        if let Some(service) = service.filter(|name| project.defines(name)) {
            found.insert(service, container);
        }
    }
    Ok(found)
}

/// The claims for the anonymous volumes of the containers, by Docker's name of each.
fn anonymous_volumes(
    project: &Project,
    containers: &BTreeMap<String, Container>,
) -> Vec<(String, Value)> {
    let is_generated = |mount: &&Mount| mount.name.len() == 64 && hex::decode(&mount.name).is_ok();
    let mut found = Vec::new();
    for (service, container) in containers {
        found.extend(container.mounts.iter().filter(is_generated).map(|mount| {
            let name = anonymous::volume_name(&project.id, service, &mount.destination);
            (mount.name.clone(), anonymous_claim(&name))
        }));
    }
    found
}

/// The hostnames of the containers that mount a volume.
fn users(volume: &str, containers: &BTreeMap<String, Container>) -> Hostnames {
    containers
        .iter()
        .filter(|(_, container)| container.mounts.iter().any(|mount| mount.name == volume))
        .map(|(service, container)| (service.clone(), container.config.hostname.clone()))
        .collect()
}

/// What there is to import. Refuses a volume that is in use.
async fn plan(
    namespace: &str,
    project: &Project,
    shared: &[Value],
) -> Result<Vec<Import>, CliError> {
    let existing = words(&["volume", "ls", "--quiet"]).await?;
    let containers = containers(project).await?;
    let mut all = anonymous_volumes(project, &containers);
    for claim in shared.iter().filter(|claim| anonymous_policy::Replacement::of(claim).is_none()) {
        match json::annotation(claim, VOLUME) {
            "" => {}
            name if existing.iter().any(|word| word == name) => {
                all.push((name.to_owned(), claim.clone()))
            }
            name => {
                print::warning(&format!("Docker has no volume {name}, so that is not imported"))
            }
        }
    }
    let mut imports = Vec::new();
    for (volume, claim) in all {
        if !words(&["ps", "--quiet", &format!("--filter=volume={volume}")]).await?.is_empty() {
            return Err(CliError::Usage(format!(
                "a running container uses the volume {volume}; run `docker compose stop` first"
            )));
        }
        for claim in marks::desired(&project.id, namespace, &[claim]) {
            let hostnames = users(&volume, &containers);
            imports.push(Import { volume: volume.clone(), claim, hostnames });
        }
    }
    Ok(imports)
}

/// Names the project's volumes that no import has.
async fn name_left_out(project: &Project, imports: &[Import]) -> Result<(), CliError> {
    let label = format!("--filter=label={PROJECT_LABEL}={}", project.id.name);
    for volume in words(&["volume", "ls", "--quiet", &label]).await? {
        if imports.iter().all(|import| import.volume != volume) {
            print::warning(&format!(
                "the volume {volume} is NOT imported, because no enabled service mounts it; `--profile '*'` enables all"
            ));
        }
    }
    Ok(())
}

/// Runs `skiff compose import`.
pub(crate) async fn run(cluster: &Cluster, args: &ImportArgs) -> Result<(), CliError> {
    let project = Project::read(&args.target.project)?;
    let deployed = marks::project(cluster, &project.id);
    let live = deployed.objects().await?;
    let known = placement::target(cluster, &project, &live, &args.target, &[]).await?;
    let shared = project.check(&known)?.shared;
    let imports = plan(&cluster.namespace, &project, &shared).await?;
    name_left_out(&project, &imports).await?;
    if imports.is_empty() {
        let name = &project.id.name;
        return Err(CliError::Failed(format!("Docker has no volume of the project {name}")));
    }
    // A user who may not restore fails here, before anything is created.
    cluster.list(Kind::PersistentVolume, None, &Default::default()).await?;
    if let Some(namespace) = super::missing_namespace(cluster).await? {
        namespace.write(&cluster.client, Reach::Store).await?;
    }
    let session = operation::session(cluster);
    let scope =
        Scope::Project { namespace: cluster.namespace.clone(), name: deployed.name.clone() };
    let leases = Box::pin(Leases::take(&session, &scope, args.timeout)).await?;
    let imported = async {
        let live = deployed.objects().await?;
        let mut replacement = replacement(cluster, &imports, &live, known.node, args).await?;
        replacement.leases = leases.ids();
        let replaced = Box::pin(copy(&session, &imports, &replacement)).await?;
        for Import { claim, volume, .. } in &imports {
            print::line(&format!("{} is imported from the volume {volume}", claim.key.name))?;
        }
        session.name_former_data(&replaced);
        Ok(session.until_restarted(&replaced, args.timeout).await?)
    };
    let imported = Box::pin(imported).await;
    leases.free().await;
    imported
}

/// Creates the missing claims. Refuses data that would be replaced by surprise, and a pod that would stay stopped.
async fn replacement(
    cluster: &Cluster,
    imports: &[Import],
    live: &[Stored],
    node: Option<String>,
    args: &ImportArgs,
) -> Result<Replacement, CliError> {
    let pods = if args.replace { Pods::Users } else { Pods::Refuse };
    let mut replacement = Replacement { pods, ..Replacement::default() };
    for Import { volume, claim, hostnames } in imports {
        let claim = claim.key.clone();
        let stored = cluster.client.get_opt::<Value>(&claim).await?;
        let is_bound = stored.as_ref().and_then(skiff_api::volume::volume_ref).is_some();
        if is_bound && !args.replace {
            return Err(CliError::Usage(format!(
                "the claim {} already has data; --replace imports {volume} in its place, and keeps that data",
                claim.name
            )));
        }
        if is_bound {
            check_users(&operation::session(cluster), &claim, true, &[]).await?;
        }
        replacement.writes.extend(hostnames::writes(cluster, &claim, hostnames, live));
        let node = if is_bound { None } else { node.clone() };
        replacement.claims.push(NewData { claim, node, goal: Goal::Restore });
    }
    for import in imports {
        create_unbound(cluster, &import.claim).await?;
    }
    Ok(replacement)
}

/// Creates a claim that waits for its data, unless it exists.
pub(super) async fn create_unbound(cluster: &Cluster, claim: &Desired) -> Result<(), CliError> {
    if cluster.client.get_opt::<Value>(&claim.key).await?.is_none() {
        // With a selected node, the claim would get an empty volume first.
        let mut claim = claim.clone();
        claim.value.metadata_mut().annotations_mut().remove(SELECTED_NODE);
        claim.write(&cluster.client, Reach::Store).await?;
    }
    Ok(())
}

async fn copy(
    session: &Session,
    imports: &[Import],
    replacement: &Replacement,
) -> Result<Vec<Replaced>, CliError> {
    let packer = &Packer::load(session).await?;
    let fill = |index: usize, copy| async move {
        if let Some(Import { volume, .. }) = imports.get(index) {
            session.note(format!("Copying the volume {volume}..."));
            packer.copy(&session.client, volume, &format!("pv/{copy}")).await?;
        }
        Ok::<_, CliError>(())
    };
    let copied = Box::pin(session.replace_data(replacement, fill)).await;
    packer.remove().await;
    Ok(copied?.1)
}
