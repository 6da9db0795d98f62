//! `skiff compose config`: checks a project as `up` would, and prints its files as one. It does not ask the cluster.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Map, Value};
use skiff_operations::release::view::Template;

use super::convert::Destination;
use super::load::ORIGINS;
use super::project::Project;
use super::text;
use crate::args::{ConfigArgs, VersionFormat};
use crate::output::error::CliError;
use crate::output::print;

pub(super) fn run(args: &ConfigArgs) -> Result<(), CliError> {
    let project = Project::read(&args.of.project)?;
    let known = Destination {
        is_up: true,
        selected: text::names(&args.of.services),
        // `up` finds the node of the project's data.
        node: Some(String::new()),
        ..Destination::default()
    };
    let steps = project.convert(&known)?.steps;
    if args.quiet {
        return Ok(());
    }
    let mut file = project.merged().as_object().cloned().unwrap_or_default();
    file.insert("name".to_owned(), project.id.name.clone().into());
    let mut profiles = BTreeSet::new();
    if let Some(Value::Object(services)) = file.get_mut("services") {
        services.retain(|name, service| {
            let listed = service.get("profiles").and_then(Value::as_array).into_iter().flatten();
            profiles.extend(listed.filter_map(Value::as_str).map(str::to_owned));
            service.as_object_mut().map(|fields| fields.remove(ORIGINS));
            steps.iter().any(|step| step.unit.name == text::name(name))
        });
    }
    let keys = |section: &str| {
        file.get(section)
            .and_then(Value::as_object)
            .into_iter()
            .flat_map(Map::keys)
            .cloned()
            .collect()
    };
    let workloads = steps.iter().filter_map(|step| step.unit.objects.first());
    let names: Option<BTreeSet<String>> = match args {
        ConfigArgs { only_services: true, .. } => Some(keys("services")),
        ConfigArgs { volumes: true, .. } => Some(keys("volumes")),
        ConfigArgs { networks: true, .. } => Some(keys("networks")),
        ConfigArgs { only_profiles: true, .. } => Some(profiles),
        ConfigArgs { images: true, .. } => {
            Some(workloads.map(|workload| Template::of(workload).image().name).collect())
        }
        _ => None,
    };
    let printed = match (names, args.format) {
        (Some(names), _) => names.into_iter().map(|name| name + "\n").collect(),
        // The result is a Compose file, whose values are interpolated again.
        (None, VersionFormat::Json) => print::pretty_json(&file.into()).replace('$', "$$"),
        (None, VersionFormat::Yaml) => {
            skiff_api::manifest::to_yaml(&file.into()).replace('$', "$$")
        }
    };
    match &args.output {
        Some(path) => fs::write(path, printed).map_err(CliError::file("write", path)),
        None => print::text(&printed),
    }
}
