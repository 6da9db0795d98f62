//! `skiff deploy`: runs a directory with a Dockerfile as a Compose project of one service. What the flags leave out is
//! taken from the running version.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_api::{Key, Kind};

use super::load::Variables;
use super::project::{self, Project, ProjectName};
use super::{marks, text, up};
use crate::args::{Connection, DeployArgs, TargetArgs, UpArgs};
use crate::client::connect;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Pod annotation that marks the pods of this command. Its value is the last `--port`, if there was one.
const GIVEN_PORT: &str = "compose.skiff.io/deploy-port";

/// Runs `skiff deploy`.
pub(crate) async fn run(connection: &Connection, args: &DeployArgs) -> Result<(), CliError> {
    let dir = directory(&args.dir)?;
    let name = name(args, &dir)?;
    let id = ProjectName::new(&name, &name);
    let cluster = connect::connect(connection)?;
    let existing = marks::existing(&cluster, &id).await?;
    let is_from_file = |(key, object): &(Key, Value)| {
        [Kind::Deployment, Kind::Pod].contains(&key.kind)
            && json::at(marks::pod(object), "/metadata/annotations")
                .get(GIVEN_PORT)
                .is_none()
    };
    if existing.iter().any(is_from_file) {
        return Err(CliError::Usage(format!(
            "{name} runs from a Compose file; update it with `skiff compose up --build`, or choose another --name"
        )));
    }
    let kept = match args.env_files[..] {
        [] => variables(&existing, &name)?,
        _ => Variables::new(),
    };
    let project = Project::single(id, dir, service(args, &name, &existing)?, kept);
    let args = UpArgs {
        target: TargetArgs::default(),
        remove_orphans: false,
        build: true,
        with_registry_auth: false,
        release: args.release.clone(),
    };
    Box::pin(up::run(&cluster, &project, &args)).await
}

fn directory(given: &Path) -> Result<PathBuf, CliError> {
    let dir = given
        .canonicalize()
        .map_err(CliError::file("find", given))?;
    if let Some(file) = project::NAMES.iter().find(|name| dir.join(name).is_file()) {
        print::note(&format!(
            "{file} is not used; `skiff compose up --build` deploys it."
        ));
    }
    if !["Dockerfile", "dockerfile"]
        .iter()
        .any(|name| dir.join(name).is_file())
    {
        return Err(CliError::Usage(format!(
            "{} is not a directory with a Dockerfile",
            dir.display()
        )));
    }
    Ok(dir)
}

fn name(args: &DeployArgs, dir: &Path) -> Result<String, CliError> {
    let own = dir.file_name().unwrap_or_default().to_string_lossy();
    match &args.name {
        Some(name) if text::name(name) == *name => Ok(name.clone()),
        None if own.is_ascii() && own.contains(char::is_alphanumeric) => Ok(text::name(&own)),
        Some(_) | None => Err(CliError::usage(
            "give a --name of at most 63 lowercase letters, digits and inner dashes",
        )),
    }
}

/// The service, as a Compose file would have it.
fn service(args: &DeployArgs, name: &str, existing: &[(Key, Value)]) -> Result<Value, CliError> {
    let workload = marks::find(existing, &[Kind::Deployment], name);
    let ingress = marks::find(existing, &[Kind::Ingress], name);
    let mut hosts = Vec::from_iter(
        args.hosts
            .iter()
            .map(String::as_str)
            .filter(|host| !host.is_empty()),
    );
    let mut https = !args.no_https;
    if args.hosts.is_empty() {
        hosts.extend(
            json::items(ingress, "/spec/rules")
                .iter()
                .map(|rule| json::text(rule, "/host")),
        );
        https &= json::len(ingress, "/spec/tls") > 0;
    }
    let port = args.port.or_else(|| {
        json::annotation(marks::pod(workload), GIVEN_PORT)
            .parse()
            .ok()
    });
    let replicas = args
        .replicas
        .map_or_else(|| json::at(workload, "/spec/replicas").clone(), Value::from);
    let mut files = Vec::new();
    for file in &args.env_files {
        files.push(
            std::path::absolute(file)
                .map_err(CliError::file("find", file))?
                .display()
                .to_string(),
        );
    }
    Ok(json!({
        // The name alone could be that of the base image.
        "image": format!("skiff-deploy/{name}"),
        "build": {"context": "."},
        "platform": args.platform,
        "env_file": files,
        "annotations": {GIVEN_PORT: port},
        "deploy": {"replicas": replicas},
        "x-skiff": {"host": hosts, "port": port, "https": https},
    }))
}

/// The variables that the running version got from files.
fn variables(existing: &[(Key, Value)], name: &str) -> Result<Variables, CliError> {
    let workload = marks::find(existing, &[Kind::Deployment], name);
    let mut all = Variables::new();
    for variable in json::items(marks::container(workload), "/env") {
        let reference = json::at(variable, "/valueFrom/secretKeyRef");
        let secret = json::text(reference, "/name");
        if !secret.starts_with(&format!("{name}-env-")) {
            continue;
        }
        let data = json::at(marks::find(existing, &[Kind::Secret], secret), "/data");
        let encoded = data
            .get(json::text(reference, "/key"))
            .and_then(Value::as_str);
        let value = encoded.and_then(|text| String::from_utf8(STANDARD.decode(text).ok()?).ok());
        let lost = || {
            CliError::Usage(format!(
                "the variables in the Secret {secret} are missing; pass --env-file again"
            ))
        };
        all.insert(
            json::text(variable, "/name").to_owned(),
            value.ok_or_else(lost)?,
        );
    }
    Ok(all)
}
