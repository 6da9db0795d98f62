//! Finds what a project has under Docker Compose, and refuses a first `up` that would start without that data. It changes
//! nothing in any Docker.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde::Deserialize;
use skiff_api::protocol;
use skiff_client::Request;
use skiff_node_contract::inspection::{
    DockerMount, DockerProject, ONE_OFF_LABEL, PROJECT_LABEL, SERVICE_LABEL,
};
use skiff_objects::AnyObject as _;
use skiff_operations::release::is_data_path;
use skiff_operations::release::view::Template;

use super::docker::output;
use crate::client::connect::Cluster;
use crate::compose::convert::{Conversion, Destination, VOLUME};
use crate::compose::project::ProjectName;
use crate::compose::text;
use crate::output::error::CliError;

/// How long a first `up` waits for the user's Docker, which may be asleep.
const DOCKER_WAIT: Duration = Duration::from_secs(20);

/// A container of Docker Compose.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    pub config: Config,
    pub mounts: Vec<Mount>,
    pub state: State,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    pub hostname: String,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct State {
    pub running: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mount {
    /// That of the volume; empty for a bind mount.
    pub name: String,
    pub source: String,
    pub destination: String,
    #[serde(rename = "RW")]
    pub is_written: bool,
}

/// The first container of each service, by the service's name in the cluster.
pub(super) type Containers = BTreeMap<String, Container>;

/// The words that a command of the user's Docker prints.
pub(super) async fn words(args: &[&str]) -> Result<Vec<String>, CliError> {
    let failed = || CliError::Failed(format!("`docker {}` has failed", args.join(" ")));
    let printed = output(args).await.ok_or_else(failed)?;
    let text = String::from_utf8_lossy(&printed);
    Ok(text.split_whitespace().map(str::to_owned).collect())
}

/// The project's containers in the user's Docker.
pub(super) async fn containers(project: &ProjectName) -> Result<Containers, CliError> {
    let label = format!("--filter=label={PROJECT_LABEL}={}", project.name);
    let lasting = format!("--filter=label={ONE_OFF_LABEL}=False");
    let first = "--filter=label=com.docker.compose.container-number=1";
    let mut found = BTreeMap::new();
    for id in words(&["ps", "--all", "--quiet", &label, &lasting, first]).await? {
        let printed = output(&["container", "inspect", &id]).await.unwrap_or_default();
        let parsed = serde_json::from_slice::<[Container; 1]>(&printed);
        let [container] =
            parsed.map_err(|source| CliError::process("cannot inspect a container", source))?;
        if let Some(service) = container.config.labels.get(SERVICE_LABEL) {
            found.insert(text::name(service), container);
        }
    }
    Ok(found)
}

/// The project's volumes in the user's Docker.
pub(super) async fn volumes(project: &ProjectName) -> Result<Vec<String>, CliError> {
    words(&["volume", "ls", "--quiet", &format!("--filter=label={PROJECT_LABEL}={}", project.name)])
        .await
}

/// Whether the user has a Docker that no node answers for. Without the command or its socket, there is none.
async fn has_own_docker(known: &Destination) -> bool {
    let context = words(&["context", "inspect", "--format={{.Endpoints.docker.Host}}"]).await;
    let Ok(endpoint) = context.map(|words| words.join(" ")) else {
        return false;
    };
    let Some(socket) = endpoint.strip_prefix("unix://") else {
        return true;
    };
    let is_on_node = known.paths.as_ref().is_some_and(|paths| paths.is_on_node);
    match UnixStream::connect(socket) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => !is_on_node,
        connected => connected.is_ok(),
    }
}

async fn in_own_docker(project: &ProjectName) -> Result<DockerProject, CliError> {
    let mut found = DockerProject { volumes: volumes(project).await?, mounts: Vec::new() };
    for (service, container) in containers(project).await? {
        found.mounts.extend(container.mounts.into_iter().map(|mount| DockerMount {
            service: service.clone(),
            target: mount.destination,
            is_running: container.state.running,
        }));
    }
    Ok(found)
}

/// Refuses to start empty what Docker Compose has data for, and to write a host path beside its containers.
pub(super) async fn check(
    cluster: &Cluster,
    project: &ProjectName,
    conversion: &Conversion,
    known: &Destination,
) -> Result<(), CliError> {
    let mut uses = Uses::of(conversion, known);
    if known.starts_empty {
        uses.empty_claims.clear();
        uses.filled_claims.clear();
    }
    let mut request = Request::get(protocol::VOLUMES_COMPOSE)
        .query("project", &project.name)
        .query("namespace", &cluster.namespace);
    if uses.empty_claims.is_empty() && uses.filled_claims.is_empty() {
        match &known.node {
            Some(node) if !uses.host_paths.is_empty() => request = request.query("node", node),
            _ => return Ok(()),
        }
    }
    let on_nodes: BTreeMap<String, DockerProject> = cluster.client.json(request).await?;
    for (node, found) in &on_nodes {
        if known.node.as_ref() == Some(node)
            && let Some(service) = running_at(found, &uses.host_paths)
        {
            return Err(CliError::Usage(format!(
                "{service} still runs under Docker Compose on node {node}, and both would write the same directory; run `docker compose stop` there first"
            )));
        }
        if let Some(service) = running_at(found, &uses.filled_claims) {
            return Err(CliError::Usage(format!(
                "{service} runs under Docker Compose on node {node}, so its imported data may be out of date; run `docker compose stop` there and `skiff compose import --replace`, or pass --start-empty to go on with the volumes as they are"
            )));
        }
        let docker = format!("Docker on node {node}");
        uses.check_claims(found, &docker, "DOCKER_HOST=ssh://THAT-NODE ")?;
    }
    if uses.empty_claims.is_empty() || !has_own_docker(known).await {
        return Ok(());
    }
    let Ok(Ok(found)) = tokio::time::timeout(DOCKER_WAIT, in_own_docker(project)).await else {
        return Err(CliError::Usage(
            "your Docker does not say whether it has data of this project; make `docker volume ls` work, or pass --start-empty to `up`".to_owned(),
        ));
    };
    uses.check_claims(&found, "your Docker", "")
}

/// A service, and a path in its container.
type Place = (String, String);

/// A claim that has no data yet.
#[derive(Debug, Default)]
struct EmptyClaim {
    /// Its name in Docker.
    volume: String,
    places: BTreeSet<Place>,
}

/// Where a project's services would keep data.
#[derive(Debug, Default)]
struct Uses {
    /// By the name with which `import` selects each.
    empty_claims: BTreeMap<String, EmptyClaim>,
    filled_claims: BTreeSet<Place>,
    host_paths: BTreeSet<Place>,
}

impl Uses {
    fn of(conversion: &Conversion, known: &Destination) -> Self {
        let mut uses = Self::default();
        let is_empty = |claim: &str| {
            !known.bound_claims.contains(claim)
                && conversion.moves.values().all(|moved| moved != claim)
        };
        for claim in
            conversion.shared.iter().filter(|object| object.kind() == "PersistentVolumeClaim")
        {
            let name = claim.metadata().name();
            if is_empty(name) {
                let volume = claim.metadata().annotations().text(VOLUME);
                uses.empty_claims.entry(name.to_owned()).or_default().volume = volume.to_owned();
            }
        }
        for unit in conversion.steps.iter().map(|step| &step.unit) {
            let template = unit.objects.first().map(Template::of).unwrap_or_default();
            for mount in template.container().volume_mounts() {
                let place = (unit.name.clone(), mount.mount_path().to_owned());
                let Some(volume) =
                    template.spec().volumes().iter().find(|volume| volume.name() == mount.name())
                else {
                    continue;
                };
                if let Some(claim) =
                    uses.empty_claims.get_mut(volume.persistent_volume_claim().claim_name())
                {
                    claim.places.insert(place);
                } else if volume.has_persistent_volume_claim() {
                    uses.filled_claims.insert(place);
                } else if !mount.read_only() && is_data_path(volume.host_path().path().as_ref()) {
                    uses.host_paths.insert(place);
                }
            }
        }
        for (path, directory) in &conversion.directories {
            let claim = text::distinct_name(&directory.volume);
            uses.empty_claims.remove(&claim);
            if is_empty(&claim) {
                let places = directory
                    .mounts
                    .iter()
                    .map(|mount| (mount.service.clone(), mount.target.clone()));
                uses.empty_claims.insert(
                    path.clone(),
                    EmptyClaim { volume: String::new(), places: places.collect() },
                );
            }
        }
        uses
    }

    /// `docker` says which one it is, and `prefix` how a command reaches it.
    fn check_claims(
        &self,
        found: &DockerProject,
        docker: &str,
        prefix: &str,
    ) -> Result<(), CliError> {
        let has_data = |claim: &EmptyClaim| {
            found.volumes.contains(&claim.volume)
                || found.mounts.iter().any(|mount| claim.places.contains(&place(mount)))
        };
        let names: Vec<_> = self
            .empty_claims
            .iter()
            .filter(|(_, claim)| has_data(claim))
            .map(|(name, _)| crate::output::print::quote(name))
            .collect();
        if names.is_empty() {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "{docker} has data of this project, and the services would start without it; copy it with `{prefix}skiff compose import {}`, or pass --start-empty to `up`",
            names.join(" ")
        )))
    }
}

fn place(mount: &DockerMount) -> Place {
    (text::name(&mount.service), mount.target.clone())
}

/// A service of Docker Compose that runs with a mount at one of these places.
fn running_at<'a>(found: &'a DockerProject, places: &BTreeSet<Place>) -> Option<&'a str> {
    let mut running = found.mounts.iter().filter(|mount| mount.is_running);
    Some(&running.find(|mount| places.contains(&place(mount)))?.service)
}
