//! `skiff deploy`: runs a directory with a Dockerfile as a Compose project of one service. What the flags leave out is
//! taken from the current release.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_objects::{EnvVar, Secret};
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::release::Basis;
use skiff_operations::release::view::{Route, Template, is_workload};

use super::convert::PRECEDES;
use super::load::Variables;
use super::project::{self, Project, ProjectName};
use super::{marks, text, up};
use crate::args::{Connection, DeployArgs, UpArgs};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Pod annotation that marks the pods of this command. Its value is the last `--port`, if there was one.
const GIVEN_PORT: &str = "compose.skiff.io/deploy-port";
/// A command with one of these needs a shell.
const SHELL_CHARACTERS: [char; 10] = ['&', '|', ';', '<', '>', '$', '`', '*', '(', '\n'];

/// Runs `skiff deploy`.
pub(crate) async fn run(connection: &Connection, args: &DeployArgs) -> Result<(), CliError> {
    let up = UpArgs { build: true, release: args.release.clone(), ..UpArgs::default() };
    let read = || {
        let dir = directory(&args.dir)?;
        Ok((name(args, &dir)?, dir, given_variables(&args.env)?))
    };
    let (name, dir, given) = up::or_refused(connection, &up, read()).await?;
    let id = ProjectName::new(&name, &name);
    let project = |basis: &Basis| {
        check_origin(basis, &name)?;
        let mut variables = match args.env_files[..] {
            [] => variables(basis, &name)?,
            _ => Variables::new(),
        };
        variables.extend(given.clone());
        let inherited = basis.inherited().map(|release| release.migrate.clone());
        let migrate = args.migrate.clone().or(inherited).unwrap_or_default();
        if args.migrate.is_none() {
            warn_of_dropped_migration(basis, &migrate);
        }
        let service = service(args, &name, basis, &migrate)?;
        let mut project = Project::single(id.clone(), dir.clone(), service, variables);
        project.migrate = migrate;
        Ok(project)
    };
    let request =
        up::Request { id: &id, dir: &dir, files: Vec::new(), args: &up, project: &project };
    Box::pin(request.run(connection)).await
}

/// A failed release's flags are not kept, and a user who has fixed its migration may not know that.
fn warn_of_dropped_migration(basis: &Basis, used: &str) {
    let mut attempts = basis.record.attempts();
    if let Some(failed) =
        attempts.find(|release| !release.migrate.is_empty() && release.migrate != used)
    {
        print::warning(&format!(
            "release {} has failed, so its --migrate {:?} does not run; pass the flag again to keep it",
            failed.number, failed.migrate
        ));
    }
}

fn check_origin(basis: &Basis, name: &str) -> Result<(), CliError> {
    let is_from_file = |(key, object): &(Key, Value)| {
        is_workload(key)
            && marks::label(object, PRECEDES).is_none()
            && !Template::of(object).annotations().has(GIVEN_PORT)
    };
    if basis.live.iter().any(is_from_file) {
        return Err(CliError::Usage(format!(
            "{name} runs from a Compose file; update it with `skiff compose up --build`, or choose another --name"
        )));
    }
    Ok(())
}

/// The variables of `--env`.
pub(super) fn given_variables(words: &[String]) -> Result<Variables, CliError> {
    let read = |word: &String| match word.split_once('=') {
        Some(("", _)) => Err(CliError::usage("--env needs a name before the =")),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => match std::env::var(word) {
            Ok(value) => Ok((word.clone(), value)),
            Err(_) => Err(CliError::Usage(format!(
                "--env {word} has no value, and this shell has no such variable"
            ))),
        },
    };
    words.iter().map(read).collect()
}

fn directory(given: &Path) -> Result<PathBuf, CliError> {
    let dir = given.canonicalize().map_err(CliError::file("find", given))?;
    if let Some(file) = project::NAMES.iter().find(|name| dir.join(name).is_file()) {
        print::note(&format!("{file} is not used; `skiff compose up --build` deploys it."));
    }
    if !["Dockerfile", "dockerfile"].iter().any(|name| dir.join(name).is_file()) {
        return Err(CliError::Usage(format!(
            "{} is not a directory with a Dockerfile",
            dir.display()
        )));
    }
    Ok(dir)
}

/// The name of a directory's application without `--name`.
pub(super) fn default_name(dir: &Path) -> Option<String> {
    let own = dir.file_name()?.to_string_lossy();
    (own.is_ascii() && own.contains(char::is_alphanumeric)).then(|| text::name(&own))
}

fn name(args: &DeployArgs, dir: &Path) -> Result<String, CliError> {
    let name = match &args.name {
        Some(name) => Some(name.clone()).filter(|name| text::name(name) == *name),
        None => default_name(dir),
    };
    name.ok_or_else(|| {
        CliError::usage("give a --name of at most 63 lowercase letters, digits and inner dashes")
    })
}

/// The service, as a Compose file would have it.
fn service(args: &DeployArgs, name: &str, basis: &Basis, migrate: &str) -> Result<Value, CliError> {
    let object = |kind| basis.object(kind, name).unwrap_or(&Value::Null);
    let route = Route::of(object(Kind::Ingress));
    let (mut hosts, https) = match args.hosts[..] {
        [] => (route.hosts, !args.no_https && !route.certified.is_empty()),
        _ => (args.hosts.clone(), !args.no_https),
    };
    hosts.retain(|host| !host.is_empty());
    let template = Template::of(object(Kind::Deployment));
    let port = args.port.or_else(|| template.annotations().get(GIVEN_PORT)?.parse().ok());
    let replicas = args.replicas.map(i64::from).or(basis.replicas(name).map(i64::from));
    let mut files = Vec::new();
    for file in &args.env_files {
        let path = std::path::absolute(file).map_err(CliError::file("find", file))?;
        files.push(path.display().to_string());
    }
    let steps = match migrate.trim() {
        "" => json!([]),
        _ if migrate.contains(SHELL_CHARACTERS) => json!([{"command": ["/bin/sh", "-c", migrate]}]),
        _ => json!([{"command": migrate}]),
    };
    Ok(json!({
        // The name alone could be that of the base image.
        "image": format!("skiff-deploy/{name}"),
        "build": {"context": "."},
        "platform": args.platform,
        "restart": "always",
        "env_file": files,
        "pre_start": steps,
        "annotations": {GIVEN_PORT: port},
        "deploy": {"replicas": replicas},
        "x-skiff": {"host": hosts, "port": port, "https": https},
    }))
}

/// The variables that this command has given the current release, with the values that they have there. Someone may
/// have replaced one by hand.
fn variables(basis: &Basis, name: &str) -> Result<Variables, CliError> {
    let workload = basis.object(Kind::Deployment, name).unwrap_or(&Value::Null);
    let applied = serde_json::from_str(json::annotation(workload, LAST_APPLIED));
    let applied = Template::of(&applied.unwrap_or_default());
    let mut all = Variables::new();
    for variable in Template::of(workload).container().env() {
        if applied.container().env().iter().any(|own| own.name() == variable.name()) {
            all.insert(variable.name().to_owned(), value_of(basis, variable)?);
        }
    }
    Ok(all)
}

fn value_of(basis: &Basis, variable: &EnvVar) -> Result<String, CliError> {
    if !variable.has_value_from() {
        return Ok(variable.value().to_owned());
    }
    let reference = variable.value_from().secret_key_ref();
    let stored = basis.object(Kind::Secret, reference.name()).and_then(|secret| {
        let encoded = Secret::of(secret).data().get(reference.key())?;
        String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
    });
    stored.ok_or_else(|| {
        let name = variable.name();
        CliError::Usage(format!(
            "the value of {name} is missing from the application's Secret; pass --env-file again"
        ))
    })
}
