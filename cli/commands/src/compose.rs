//! `skiff compose`: runs the services of a Compose file, or prints the equivalent manifests.
//!
//! | module | purpose |
//! |---|---|
//! | `project` | finds a project's files, name and variables |
//! | `load` | combines several files into one value |
//! | `item`, `diagnostic` | read values and report every field that is not converted |
//! | `convert` | pure conversion to objects |
//! | `placement` | finds out from the cluster where a project's data is |
//! | `up`, `down` | make a release of the objects, and delete them; `build`, `pull` and `import` |
//! | `source`, `releases`, `rollback` | find a release's commit, list the releases, and return to one |
//! | `env`, `variables` | `skiff env`; give a project those variables, and record where it uses variables |
//! | `deploy` | makes a project of one service from a Dockerfile |
//! | `config`, `list`, `inspect`, `once` | `config`; `ps` and `ls`; `logs`, `exec` and `cp`; `run` |
//! | `control`, `grace`, `stale` | `stop`, `start` and `restart`; their `-t`; the check of a restart's files |
//! | `meant` | finds a service for `skiff logs`, `exec` and `why` |

mod config;
mod control;
mod convert;
pub(crate) mod deploy;
mod diagnostic;
mod down;
pub(crate) mod env;
mod files;
mod grace;
mod host_data;
mod inspect;
mod item;
mod keys;
mod list;
mod load;
mod marks;
pub(crate) mod meant;
mod once;
mod placement;
mod project;
pub(crate) mod releases;
pub(crate) mod rollback;
mod source;
mod stale;
mod text;
mod up;
mod variables;
mod versions;

#[cfg(test)]
mod tests;

use std::fs;

use serde_json::Value;
use skiff_api::manifest;

use crate::args::{ComposeCommand, Connection, ConvertArgs, ProjectArgs};
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::print;
use convert::{Conversion, Destination};
use project::{Project, ProjectName};

/// The namespace that `convert` assumes without `--namespace`.
const NAMESPACE: &str = "default";

/// Name of the output file for objects that several services share. It sorts first, so it is applied first.
const SHARED: &str = "00-shared";

/// Fields that are printed first in the YAML output, in this order.
const FIELD_ORDER: [&str; 8] =
    ["apiVersion", "kind", "metadata", "name", "labels", "image", "command", "args"];

/// Runs a `skiff compose` subcommand.
pub(crate) async fn run(connection: &Connection, command: &ComposeCommand) -> Result<(), CliError> {
    let connect = |project: &ProjectArgs| connect::connect(&in_namespace(connection, project));
    let result = match command {
        ComposeCommand::Convert(args) => {
            show(&in_namespace(connection, &args.target.project), args)
        }
        ComposeCommand::Up(args) => Box::pin(up::run(connection, args)).await,
        ComposeCommand::Ps(args) => list::ps(&connect(&args.of.project)?, args).await,
        ComposeCommand::Ls(args) => list::ls(&connect::connect(connection)?, args).await,
        ComposeCommand::Config(args) => config::run(args),
        ComposeCommand::Cp(args) => Box::pin(inspect::copy(&connect(&args.project)?, args)).await,
        ComposeCommand::Build(args) => {
            Box::pin(up::build::run(&connect(&args.of.project)?, args)).await
        }
        ComposeCommand::Logs(args) => inspect::logs(&connect(&args.of.project)?, args).await,
        ComposeCommand::Exec(args) => {
            Box::pin(inspect::exec(&connect(&args.of.project)?, args)).await
        }
        ComposeCommand::Run(args) => {
            Box::pin(once::run(connection, &connect(&args.of.project)?, args)).await
        }
        ComposeCommand::Stop(args) => {
            Box::pin(control::run_stop(&connect(&args.control.of.project)?, args)).await
        }
        ComposeCommand::Start(args) => {
            Box::pin(control::run_start(&connect(&args.of.project)?, args)).await
        }
        ComposeCommand::Restart(args) => {
            Box::pin(control::run_restart(&connect(&args.stop.control.of.project)?, args)).await
        }
        ComposeCommand::Pull(args) => {
            Box::pin(up::pull::run(&connect(&args.of.project)?, args)).await
        }
        ComposeCommand::Import(args) => {
            Box::pin(up::import::run(&connect(&args.target.project)?, args)).await
        }
        ComposeCommand::Down(args) => {
            let name = ProjectName::of(&args.project)?;
            Box::pin(down::run(connect(&args.project)?, &name, args)).await
        }
    };
    if let Err(CliError::Exited(code)) = result {
        return Err(CliError::ExitedQuietly(code));
    }
    result
}

/// The namespace that a project's files name. A command that needs those files reports what is wrong with them.
fn namespace(project: &ProjectArgs) -> Option<String> {
    Project::read(project).ok()?.namespace()
}

/// The connection, with the project's namespace unless the user has named one.
fn in_namespace(connection: &Connection, project: &ProjectArgs) -> Connection {
    Connection {
        namespace: connection.namespace.clone().or_else(|| namespace(project)),
        ..connection.clone()
    }
}

/// Runs `skiff compose convert`.
fn show(connection: &Connection, args: &ConvertArgs) -> Result<(), CliError> {
    let namespace = connection.namespace.as_deref().unwrap_or(NAMESPACE);
    let conversion = Project::read(&args.target.project)?.convert(&Destination {
        namespace: namespace.to_owned(),
        node: args.target.node.clone(),
        directories: placement::local_directories(namespace),
        ..Destination::default()
    })?;
    let files = files_of(&conversion);
    let Some(folder) = &args.out else {
        let texts: Vec<String> = files.into_iter().map(|(_, text)| text).collect();
        return print::text(&texts.join("---\n"));
    };
    fs::create_dir_all(folder).map_err(CliError::file("write", folder))?;
    for (name, text) in files {
        let path = folder.join(format!("{name}.yaml"));
        fs::write(&path, text).map_err(CliError::file("write", &path))?;
        print::line(&format!("{} written", path.display()))?;
    }
    Ok(())
}

/// The YAML text of each output file, with its name: the shared objects, then one file per service.
fn files_of(conversion: &Conversion) -> Vec<(&str, String)> {
    let text = |objects: &[Value]| {
        let texts = objects.iter().map(|object| manifest::to_yaml_with(object, &FIELD_ORDER));
        texts.collect::<Vec<_>>().join("---\n")
    };
    let shared = (!conversion.shared.is_empty()).then(|| (SHARED, text(&conversion.shared)));
    let units = conversion
        .steps
        .iter()
        .map(|step| &step.unit)
        .map(|unit| (unit.name.as_str(), text(&unit.objects)));
    shared.into_iter().chain(units).collect()
}
