//! Finds the data for each of a project's claims: a volume or a directory of the user's Docker, or a directory of a node.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;
use skiff_engine::policy::anonymous::Replacement;

use crate::compose::convert::binds::{Directory, without_end};
use crate::compose::convert::{Conversion, DIRECTORY, VOLUME, anonymous, anonymous_claim};
use crate::compose::files::{expand_home, normalize_path};
use crate::compose::project::Project;
use crate::compose::text;
use crate::compose::up::former::{self, Container, Containers, Mount, words};
use crate::compose::up::hostnames::Hostnames;
use crate::compose::up::packer::Source;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Data of the user's Docker, and the claim for it.
pub(super) struct Import {
    pub source: Source,
    pub claim: Value,
    /// Those of the containers that have used the data.
    pub hostnames: Hostnames,
}

/// What there is to import.
#[derive(Default)]
pub(super) struct Plan {
    pub imports: Vec<Import>,
    /// The claims for directories that are deployed as host paths, by those.
    pub moves: BTreeMap<String, Value>,
}

/// The data that a command names.
struct Selection<'a> {
    project: &'a Project,
    /// Each name, and whether it has matched.
    names: Vec<(&'a str, bool)>,
}

impl Selection<'_> {
    fn is_all(&self) -> bool {
        self.names.is_empty()
    }

    fn is_met(&self) -> bool {
        self.names.iter().all(|(_, has_matched)| *has_matched)
    }

    /// Whether a name is that of a claim, of its volume, or of its directory on this machine.
    fn takes(&mut self, claim: &Value, directory: Option<&Directory>) -> bool {
        let volume = json::annotation(claim, VOLUME);
        let key = volume.strip_prefix(&format!("{}_", self.project.id.name)).unwrap_or(volume);
        let mut is_named = false;
        for (name, has_matched) in &mut self.names {
            let path = normalize_path(&self.project.dir.join(expand_home(Path::new(name))));
            if [json::name(claim), volume, key].contains(name)
                || directory.is_some_and(|own| own.local_path == path)
            {
                (*has_matched, is_named) = (true, true);
            }
        }
        // What is only read, and can be had from here or from the node, is more likely code than data.
        let is_data = |own: &Directory| own.is_written || !own.has_files && own.host_path.is_none();
        is_named || self.is_all() && directory.is_none_or(is_data)
    }
}

/// Finds the named data, or else all. Refuses what is in use.
pub(super) async fn find(
    project: &Project,
    conversion: &Conversion,
    names: &[String],
) -> Result<Plan, CliError> {
    let mut selection =
        Selection { project, names: names.iter().map(|name| (name.as_str(), false)).collect() };
    let mut plan = Plan::default();
    let mut wanted = Vec::new();
    for claim in &conversion.shared {
        let directory = conversion.directories.get(json::annotation(claim, DIRECTORY));
        let is_named =
            !json::annotation(claim, VOLUME).is_empty() && Replacement::of(claim).is_none();
        if !is_named || !selection.takes(claim, directory) {
            continue;
        }
        match directory.and_then(|directory| directory.host_path.clone()) {
            Some(path) => drop(plan.moves.insert(path, claim.clone())),
            None => wanted.push((claim.clone(), directory)),
        }
    }
    if wanted.is_empty() && !plan.moves.is_empty() && selection.is_met() {
        return Ok(plan);
    }
    let existing = words(&["volume", "ls", "--quiet"]).await?;
    let mut containers = former::containers(&project.id).await?;
    containers.retain(|service, _| project.defines(service));
    let mut found = anonymous_volumes(project, &containers);
    found.retain(|(_, claim)| selection.takes(claim, None));
    if let Some((name, _)) = selection.names.iter().find(|(_, has_matched)| !has_matched) {
        return Err(CliError::Usage(format!(
            "{name} is no volume or directory that an enabled service keeps data in"
        )));
    }
    for (claim, directory) in wanted {
        let volume = json::annotation(&claim, VOLUME);
        let source = match directory {
            Some(directory) => directory_source(directory, &containers),
            None => existing.iter().find(|name| *name == volume).cloned().map(Source::Volume),
        };
        match source {
            Some(source) => found.push((source, claim)),
            None if selection.is_all() => {
                print::warning(&format!("{}, so that is not imported", lack(&claim)))
            }
            None => return Err(CliError::Failed(lack(&claim))),
        }
    }
    for (source, claim) in found {
        let hostnames = users(&source, &containers).await?;
        plan.imports.push(Import { source, claim, hostnames });
    }
    if selection.is_all() {
        name_left_out(project, &plan.imports, &containers).await?;
    }
    Ok(plan)
}

/// Says that Docker has no data for a claim.
fn lack(claim: &Value) -> String {
    match json::annotation(claim, DIRECTORY) {
        "" => format!("Docker has no volume {}", json::annotation(claim, VOLUME)),
        path => format!(
            "no container of the project mounts {path}, and it has no files here (after `down`, run `docker compose create` where the data is)"
        ),
    }
}

/// The claims for the anonymous volumes of the containers.
fn anonymous_volumes(project: &Project, containers: &Containers) -> Vec<(Source, Value)> {
    let is_generated = |mount: &&Mount| mount.name.len() == 64 && hex::decode(&mount.name).is_ok();
    let mut found = Vec::new();
    for (service, container) in containers {
        found.extend(container.mounts.iter().filter(is_generated).map(|mount| {
            let name = anonymous::volume_name(&project.id, service, &mount.destination);
            (Source::Volume(mount.name.clone()), anonymous_claim(&name))
        }));
    }
    found
}

/// Where the containers have a directory, which may be in another checkout on another machine. Else the one here.
fn directory_source(directory: &Directory, containers: &Containers) -> Option<Source> {
    let mounted = directory.mounts.iter().find_map(|own| {
        let mounts = &containers.get(&own.service)?.mounts;
        let mount =
            mounts.iter().find(|mount| mount.destination.trim_end_matches('/') == own.target)?;
        if mount.name.is_empty() {
            Some(Source::Directory(
                without_end(Path::new(&mount.source), &own.below)?.display().to_string(),
            ))
        } else {
            own.below.as_os_str().is_empty().then(|| Source::Volume(mount.name.clone()))
        }
    });
    mounted.or_else(|| directory.has_files.then(|| Source::Directory(directory.local_path.clone())))
}

fn is_mounted(source: &Source, mount: &Mount) -> bool {
    match source {
        Source::Volume(name) => mount.name == *name,
        Source::Directory(path) => {
            mount.name.is_empty() && Path::new(&mount.source).starts_with(path)
        }
    }
}

/// The hostnames of the containers that mount some data. Refuses if any container runs on it.
async fn users(source: &Source, containers: &Containers) -> Result<Hostnames, CliError> {
    let mounts =
        |container: &Container| container.mounts.iter().any(|mount| is_mounted(source, mount));
    let own: Vec<_> = containers.iter().filter(|(_, container)| mounts(container)).collect();
    let (Source::Volume(name) | Source::Directory(name)) = source;
    let running = words(&["ps", "--quiet", &format!("--filter=volume={name}")]).await?;
    let service = own
        .iter()
        .find(|(_, container)| container.state.running)
        .map(|(service, _)| service.as_str());
    if !running.is_empty() || service.is_some() {
        let user = service.unwrap_or("a container");
        return Err(CliError::Usage(format!(
            "{user} still runs, and uses {source}; run `docker compose stop` first"
        )));
    }
    Ok(own
        .into_iter()
        .map(|(service, container)| (service.clone(), container.config.hostname.clone()))
        .collect())
}

/// Names the project's volumes, and the directories that its containers write, which no import has.
async fn name_left_out(
    project: &Project,
    imports: &[Import],
    containers: &Containers,
) -> Result<(), CliError> {
    for volume in former::volumes(&project.id).await? {
        if imports.iter().all(|import| import.source != Source::Volume(volume.clone())) {
            print::warning(&format!(
                "the volume {volume} is NOT imported, because no enabled service mounts it; `--profile '*'` enables all"
            ));
        }
    }
    for (service, container) in containers {
        let is_left_out = |mount: &&Mount| {
            mount.name.is_empty()
                && mount.is_written
                && skiff_operations::release::is_data_path(mount.source.as_ref())
                && imports.iter().all(|import| !is_mounted(&import.source, mount))
        };
        for mount in container.mounts.iter().filter(is_left_out) {
            print::warning(&format!(
                "{} of {} is NOT imported; only the directories that the Compose file names by a relative path are",
                mount.source,
                project.written_name(&text::name(service)).unwrap_or(service)
            ));
        }
    }
    Ok(())
}
