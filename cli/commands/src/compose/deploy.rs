//! `skiff deploy`: runs a directory with a Dockerfile as a Compose project of one service. What the flags leave out is
//! taken from the current release.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_objects::{EnvVar, Secret};
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::objects::{guards, logins};
use skiff_operations::release::Basis;
use skiff_operations::release::view::{Route, Template, is_workload};

use super::convert::{ALLOWLIST, ObjectBuilder, PRECEDES};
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
        let kept = match args.env_files[..] {
            [] => variables(basis, &name)?,
            _ => Variables::new(),
        };
        let variables = super::variables::for_deploy(basis, kept, &given);
        let inherited = basis.inherited().map(|release| release.migrate.clone());
        let migrate = args.migrate.clone().or(inherited).unwrap_or_default();
        if !args.discard_flags {
            check_failed_flags(basis, &given_flags(args, &given))?;
        }
        let service = service(args, &name, basis, &migrate)?;
        let daily_points = args.daily_points.unwrap_or(!basis.record.skips_daily_points);
        let mut project =
            Project::single(id.clone(), dir.clone(), service, daily_points, variables);
        project.migrate = migrate;
        project.with(basis.variables.values.clone())
    };
    let changing_flags = |basis: &Basis| {
        let mut flags = given_flags(args, &given);
        let repeated = repeated_flags(args, &given, &name, basis);
        flags.retain(|flag| !repeated.contains(flag));
        flags
    };
    let request = up::Request {
        id: &id,
        dir: &dir,
        files: Vec::new(),
        args: &up,
        project: &project,
        changing_flags: &changing_flags,
    };
    Box::pin(request.run(connection)).await
}

/// The flags that name a setting which later deployments keep.
fn given_flags(args: &DeployArgs, variables: &Variables) -> Vec<String> {
    let settings = [
        ("--host", !args.hosts.is_empty()),
        ("--no-https", args.no_https),
        ("--allow", !args.allow.is_empty()),
        ("--auth", !args.auth.is_empty()),
        ("--port", args.port.is_some()),
        ("--replicas", args.replicas.is_some()),
        ("--migrate", args.migrate.is_some()),
        ("--daily-points", args.daily_points.is_some()),
        ("--env-file", !args.env_files.is_empty()),
    ];
    let variables = variables.keys().map(|name| format!("--env {name}"));
    names_of_true(&settings).chain(variables).collect()
}

/// The flags whose values the current release has already.
fn repeated_flags(args: &DeployArgs, given: &Variables, name: &str, basis: &Basis) -> Vec<String> {
    let object = |kind| basis.object(kind, name).unwrap_or(&Value::Null);
    let route = Route::of(object(Kind::Ingress));
    let template = Template::of(object(Kind::Deployment));
    let port = template.annotations().get(GIVEN_PORT).and_then(|port| port.parse().ok());
    let settings = [
        ("--host", args.hosts == route.hosts),
        ("--no-https", !route.hosts.is_empty() && route.certified.is_empty()),
        ("--allow", args.allow == allowed(object(Kind::Ingress))),
        ("--port", args.port == port),
        ("--replicas", args.replicas.map(i64::from) == basis.replicas(name).map(i64::from)),
        ("--migrate", args.migrate.as_ref() == basis.inherited().map(|release| &release.migrate)),
        ("--daily-points", args.daily_points == Some(!basis.record.skips_daily_points)),
    ];
    let current = variables(basis, name).unwrap_or_default();
    let variables = given
        .iter()
        .filter(|(name, value)| current.get(*name) == Some(value))
        .map(|(name, _)| format!("--env {name}"));
    names_of_true(&settings).chain(variables).collect()
}

fn names_of_true<'a>(flags: &'a [(&str, bool)]) -> impl Iterator<Item = String> + 'a {
    flags.iter().filter(|(_, is_true)| *is_true).map(|(flag, _)| (*flag).to_owned())
}

/// A failed release's settings are not kept, so the fixed code would run without its new key, or without its migration.
fn check_failed_flags(basis: &Basis, given: &[String]) -> Result<(), CliError> {
    let inherited = basis.inherited().map(|release| release.number);
    for failed in basis.record.attempts().take_while(|release| Some(release.number) != inherited) {
        let mut dropped = failed.flags.clone();
        dropped.retain(|flag| !given.contains(flag));
        if !dropped.is_empty() {
            return Err(CliError::Usage(format!(
                "release {} has failed, so its {} took no effect; pass that again, or go on without it with --discard-flags",
                failed.number,
                dropped.join(", ")
            )));
        }
    }
    Ok(())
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
    let mut extension = ObjectBuilder::default();
    if !hosts.is_empty() || !args.allow.is_empty() || !args.auth.is_empty() {
        let ingress = object(Kind::Ingress);
        extension.set("allow", given_or(&args.allow, allowed(ingress)));
        extension.set("auth", given_or(&args.auth, stored_logins(basis, ingress)));
    }
    extension.put("host", hosts).put("port", port).put("https", https);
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
        "x-skiff": Value::from(extension),
    }))
}

/// The values of a flag, of which `''` removes all.
fn given_or(given: &[String], current: Vec<String>) -> Vec<String> {
    match given {
        [] => current,
        [only] if only.is_empty() => Vec::new(),
        _ => given.to_vec(),
    }
}

/// The ranges that `--allow` has given an Ingress.
fn allowed(ingress: &Value) -> Vec<String> {
    let applied = guards::applied(ingress);
    json::annotation(&applied, ALLOWLIST).split_terminator(',').map(str::to_owned).collect()
}

/// The logins that `--auth` has given it, with hashes. If their Secret is gone or a clone's, a password that nobody knows
/// keeps the site closed.
fn stored_logins(basis: &Basis, ingress: &Value) -> Vec<String> {
    let applied = guards::applied(ingress);
    let Some(name) = guards::passwords_of(&applied, "") else {
        return Vec::new();
    };
    let unknown = || vec![format!("nobody:{:032x}", rand::random::<u128>())];
    basis.object(Kind::Secret, name).map_or_else(unknown, logins::stored)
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
