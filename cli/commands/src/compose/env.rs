//! `skiff env`: sets, removes and lists the variables that a project has in the cluster.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use serde_json::{Value, json};
use skiff_api::Reason;
use skiff_operations::objects::write::Reach;
use skiff_operations::release::Project;

use super::load::{self, SourceFile, Variables};
use super::project::{self, ProjectName};
use super::{deploy, files, marks, releases};
use crate::args::{Connection, EnvArgs, EnvCommand, ProjectArgs, VersionFormat};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::table::Table;
use crate::output::{age, print};

/// How often a change is tried while other commands change the variables too.
const ATTEMPTS: usize = 10;

/// Runs `skiff env`.
pub(crate) async fn run(connection: &Connection, args: &EnvArgs) -> Result<(), CliError> {
    let cluster = connect::connect(&super::in_namespace(connection, &ProjectArgs::default()))?;
    let project = find(&cluster, args.project_name.as_deref()).await?;
    let wanted = match &args.command {
        EnvCommand::Ls { values, output } => return list(&project, *values, *output).await,
        EnvCommand::Set { variables } => {
            given(variables)?.into_iter().map(|(name, value)| (name, Some(value))).collect()
        }
        EnvCommand::Unset { names } => names.iter().map(|name| (name.clone(), None)).collect(),
    };
    if !Box::pin(change(&cluster, &project, &wanted)).await? {
        return print::line("Nothing has changed.");
    }
    let names = wanted.into_keys().collect::<Vec<_>>().join(", ");
    let (verb, effect) = if matches!(args.command, EnvCommand::Set { .. }) {
        ("Set", "It takes effect with the next `skiff compose up` or `skiff deploy`.")
    } else {
        ("Removed", "The next release uses the value in your files, if they have one.")
    };
    print::line(&format!(
        "{verb} {names} for project {} in namespace {}.",
        project.name, project.namespace
    ))?;
    print::note(effect);
    Ok(())
}

/// Unlike other commands, this one may come before the first `skiff deploy`.
async fn find(cluster: &Cluster, named: Option<&str>) -> Result<Project, CliError> {
    let here = std::env::current_dir().unwrap_or_default();
    let has = |name: &str| here.join(name).is_file();
    let is_deployable = has("Dockerfile")
        && !here.ancestors().any(|dir| project::NAMES.iter().any(|name| dir.join(name).is_file()));
    if is_deployable
        && named.is_none()
        && let Some(name) = deploy::default_name(&here)
    {
        return Ok(marks::project(cluster, &ProjectName::new(&name, &name)));
    }
    releases::find(cluster, named).await
}

/// The variables of `set`: `NAME=VALUE`, one `NAME` whose value is on standard input, or an env file there.
fn given(words: &[String]) -> Result<Variables, CliError> {
    let input = SourceFile::at("-".into());
    let read_path = files::on_disk(Path::new(""));
    let mut variables = Variables::new();
    if io::stdin().is_terminal() && words.iter().all(|word| !word.contains('=')) {
        print::note("Reading standard input; end it with Ctrl-D.");
    }
    match words {
        [] => {
            let warnings =
                load::read_variables(&read_path, &input, false, &|_| None, &mut variables)?;
            if let Some(unset) = warnings.first().and_then(|warning| warning.split(';').next()) {
                return Err(CliError::Usage(format!(
                    "{unset}; put a value with $ in single quotes"
                )));
            }
        }
        [name] if !name.contains('=') => {
            let text = load::read_text(&read_path, &input)?;
            let value = text.strip_suffix("\r\n").or(text.strip_suffix('\n')).unwrap_or(&text);
            variables.extend((!value.is_empty()).then(|| (name.clone(), value.to_owned())));
        }
        _ => {
            let pairs = words.iter().map(|word| word.split_once('=')).collect::<Option<Vec<_>>>();
            let pairs =
                pairs.ok_or_else(|| CliError::usage("write each variable as NAME=VALUE"))?;
            variables
                .extend(pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
    }
    if variables.is_empty() {
        return Err(CliError::usage("standard input has no value; for an empty one, write NAME="));
    }
    Ok(variables)
}

/// Returns whether anything has changed.
async fn change(
    cluster: &Cluster,
    project: &Project,
    wanted: &BTreeMap<String, Option<String>>,
) -> Result<bool, CliError> {
    let mut attempts = 1..ATTEMPTS;
    while let Some(request) = project.change_variables(wanted).await? {
        if let Some(namespace) = crate::client::find::missing_namespace(cluster).await? {
            namespace.write(&cluster.client, Reach::Store).await?;
        }
        match cluster.client.json::<Value>(skiff_ui::to_request(&request)).await {
            Err(error)
                if (error.is(Reason::Conflict) || error.is(Reason::AlreadyExists))
                    && attempts.next().is_some() => {}
            written => return Ok(written.map(|_| true)?),
        }
    }
    Ok(false)
}

async fn list(
    project: &Project,
    with_values: bool,
    output: Option<VersionFormat>,
) -> Result<(), CliError> {
    let basis = Box::pin(project.preview()).await?;
    let stored = &basis.variables;
    let changed = |name: &str| stored.changes.get(name).map_or("", |change| &change.time);
    let value = |name: &str| if with_values { stored.values.get(name) } else { None };
    if let Some(format) = output {
        let item = |(name, effect)| json!({"name": name, "value": value(name), "changed": changed(name), "effect": effect});
        let items: Vec<_> = basis.effects().into_iter().map(item).collect();
        return print::document(format, &json!({"project": project.name, "items": items}));
    }
    let mut headings = vec!["NAME", "AGE", "IN EFFECT"];
    headings.extend(with_values.then_some("VALUE"));
    let mut table = Table::new(&headings);
    for (name, effect) in basis.effects() {
        let age = age::since(changed(name), age::now());
        let mut cells = vec![name.to_owned(), age, effect.describe().to_owned()];
        cells.extend(value(name).map(|value| value.replace('\n', "\\n")));
        table.row(cells);
    }
    print::table(
        &table,
        &format!("Project {} has no variables in namespace {}", project.name, project.namespace),
    )
}
