//! `skiff compose import`: copies the volumes that a project has in the user's Docker into its claims. It changes
//! nothing in that Docker, apart from a temporary image and container.

use std::collections::BTreeMap;
use std::process::Stdio;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::Kind;
use skiff_engine::policy::anonymous::Replacement;
use skiff_operations::objects::write::{Desired, Reach};

use super::claims;
use super::docker::{docker, input, output};
use super::hostnames::{self, Hostnames};
use crate::admin::volume::Claim;
use crate::args::ImportArgs;
use crate::client::connect::Cluster;
use crate::client::images::scratch;
use crate::compose::convert::{VOLUME, anonymous, anonymous_claim};
use crate::compose::project::Project;
use crate::compose::{marks, placement, text};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

const SERVICE_LABEL: &str = "com.docker.compose.service";
/// An empty tar archive.
const EMPTY_ARCHIVE_BYTES: usize = 1024;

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
    /// Whether that claim is bound, and so has data.
    replaces: bool,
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
    let label = format!("--filter=label=com.docker.compose.project={}", project.id.name);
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

/// What there is to import. Refuses a volume that is in use, and data that would be replaced by surprise.
async fn plan(
    cluster: &Cluster,
    project: &Project,
    shared: &[Value],
    replaces: bool,
) -> Result<Vec<Import>, CliError> {
    let existing = words(&["volume", "ls", "--quiet"]).await?;
    let containers = containers(project).await?;
    let mut all = anonymous_volumes(project, &containers);
    for claim in shared.iter().filter(|claim| Replacement::of(claim).is_none()) {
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
        for claim in marks::desired(&project.id, &cluster.namespace, &[claim]) {
            let stored = cluster.client.get_opt::<Value>(&claim.key).await?;
            let is_bound = stored.as_ref().and_then(skiff_api::volume::volume_ref).is_some();
            if is_bound && !replaces {
                return Err(CliError::Usage(format!(
                    "the claim {} already has data; --replace imports {volume} in its place, and keeps that data",
                    claim.key.name
                )));
            }
            imports.push(Import {
                volume: volume.clone(),
                claim,
                replaces: is_bound,
                hostnames: users(&volume, &containers),
            });
        }
    }
    Ok(imports)
}

/// Runs `skiff compose import`.
pub(crate) async fn run(cluster: &Cluster, args: &ImportArgs) -> Result<(), CliError> {
    let project = Project::read(&args.target.project)?;
    let live = marks::project(cluster, &project.id).objects().await?;
    let known = placement::target(cluster, &project, &live, &args.target, &[]).await?;
    let shared = project.check(&known)?.shared;
    let imports = plan(cluster, &project, &shared, args.replace).await?;
    if imports.is_empty() {
        let name = &project.id.name;
        return Err(CliError::Failed(format!("Docker has no volume of the project {name}")));
    }
    if let Some(namespace) = super::missing_namespace(cluster).await? {
        namespace.write(&cluster.client, Reach::Store).await?;
    }
    // A user who may not restore fails here, before anything stops.
    cluster.list(Kind::PersistentVolume, None, &Default::default()).await?;
    let work = async {
        for import in &imports {
            Box::pin(import.run(cluster, known.node.clone())).await?;
            hostnames::record(cluster, &import.claim.key, &import.hostnames, &live).await?;
        }
        Ok(())
    };
    let replaced: Vec<_> = imports
        .iter()
        .filter(|import| import.replaces)
        .map(|import| &*import.claim.key.name)
        .collect();
    Box::pin(claims::while_unused(cluster, &replaced, &live, args.timeout, work)).await
}

impl Import {
    async fn run(&self, cluster: &Cluster, node: Option<String>) -> Result<(), CliError> {
        let archive = tempfile::NamedTempFile::new_in(scratch());
        let archive = archive.map_err(CliError::file("create a temporary file in", &scratch()))?;
        let file = archive.reopen().map_err(CliError::file("open", archive.path()))?;
        export(&self.volume, file).await?;
        let key = &self.claim.key;
        if cluster.client.get_opt::<Value>(key).await?.is_none() {
            // With a selected node, the claim would get an empty volume first.
            let mut claim = self.claim.clone();
            if let Some(Value::Object(all)) = claim.value.pointer_mut("/metadata/annotations") {
                all.remove(skiff_engine::policy::volume::SELECTED_NODE);
            }
            claim.write(&cluster.client, Reach::Store).await?;
        }
        let claim = Claim::at(&cluster.client, key.clone()).await?;
        let path = archive.path().to_string_lossy();
        claim.import(&path, node.filter(|_| !self.replaces)).await?;
        print::line(&format!("{} is imported from the volume {}", key.name, self.volume))
    }
}

/// Writes a volume to a tar archive, through a container that has no files and never runs.
async fn export(volume: &str, to: std::fs::File) -> Result<(), CliError> {
    let failed = || CliError::Failed(format!("Docker cannot export the volume {volume}"));
    let name = format!("skiff-import-{}", std::process::id());
    let empty = input(&"\0".repeat(EMPTY_ARCHIVE_BYTES))?;
    let mount =
        format!("--mount=type=volume,source={volume},target=/volume,readonly,volume-nocopy");
    let mut steps = [
        docker(&["import", "-", &name]),
        docker(&["create", "--name", &name, "--network=none", &mount, &name, "/"]),
        docker(&["cp", &format!("{name}:/volume/."), "-"]),
    ];
    let [import, create, copy] = &mut steps;
    import.stdin(empty).stdout(Stdio::null());
    create.stdout(Stdio::null());
    copy.stdout(to);
    let mut is_good = true;
    for step in &mut steps {
        is_good = is_good && step.status().await.is_ok_and(|status| status.success());
    }
    output(&["rm", &name]).await;
    output(&["rmi", &name]).await;
    is_good.then_some(()).ok_or_else(failed)
}
