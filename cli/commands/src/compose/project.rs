//! Finds a Compose project's files, name and variables, converts the project and prints the diagnostics.

use std::env;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skiff_api::manifest::Place;

use super::convert::{self, Context, Conversion, Destination};
use super::diagnostic::{Diagnostic, Diagnostics, KeyPath, Severity, line_of};
use super::files::{self, normalize_path};
use super::load::parts::MARKING;
use super::load::{Loader, SourceFile, Variables};
use crate::args::ProjectArgs;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::non_empty_or;

/// Default names of a Compose file, in order of preference.
pub(super) const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Default names of the override file, in order of preference.
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The variable that holds the project's name.
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// What identifies a project's objects and volumes.
#[derive(Clone, Debug)]
pub(super) struct ProjectName {
    /// The name as in Docker Compose.
    pub name: String,
    /// The name that Skiff gave the project up to storage format 8. It did not take the name from `.env`.
    pub format_8_name: String,
}

impl ProjectName {
    /// The name that the flags give, for which no file is needed, or else that of the Compose file.
    pub(super) fn of(args: &ProjectArgs) -> Result<Self, CliError> {
        match &args.project_name {
            Some(name) if !name.is_empty() => Ok(Self::new(name, name)),
            Some(_) | None => {
                let hint = |_: &CliError| {
                    print::note(
                        "-p NAME selects a project without its file, such as one from `skiff deploy`.",
                    )
                };
                Ok(Project::read(args).inspect_err(hint)?.id)
            }
        }
    }

    /// Normalizes both names as Compose does: lowercase letters, digits, dashes and underscores.
    pub(super) fn new(name: &str, format_8_name: &str) -> Self {
        let normalize = |text: &str| {
            let allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
            let name: String = text.to_ascii_lowercase().chars().filter(allowed).collect();
            non_empty_or(name.trim_start_matches(['-', '_']), "compose").to_owned()
        };
        Self {
            name: normalize(name),
            format_8_name: normalize(format_8_name).trim_end_matches(['-', '_']).to_owned(),
        }
    }
}

/// A loaded Compose project.
#[derive(Clone, Debug)]
pub(super) struct Project {
    pub id: ProjectName,
    /// Variables that the services get as if from an `env_file`.
    pub kept_variables: Variables,
    /// The command of `skiff deploy --migrate`.
    pub migrate: String,
    pub dir: PathBuf,
    value: Value,
    variables: Variables,
    /// The variables that it has in the cluster, with the shell's values where those hide them.
    in_cluster: Variables,
    /// What it was read from.
    args: ProjectArgs,
    profiles: Vec<String>,
    /// Diagnostics from loading the files.
    remarks: Vec<Diagnostic>,
    /// The name and text of each file, for finding line numbers.
    texts: Vec<(String, String)>,
}

impl Project {
    /// The names of its Compose files, without their directories.
    pub(super) fn file_names(&self) -> Vec<String> {
        let names = self.texts.iter().filter_map(|(name, _)| name.rsplit('/').next());
        names.map(str::to_owned).collect()
    }

    /// Reads the project given on the command line, or the nearest one in the current directory or its parents.
    pub(super) fn read(args: &ProjectArgs) -> Result<Self, CliError> {
        Self::read_with(args, Variables::new())
    }

    /// The same project with variables that rank between its files and the shell.
    pub(super) fn with(&self, in_cluster: Variables) -> Result<Self, CliError> {
        if self.has_file() {
            return Self::read_with(&self.args, in_cluster);
        }
        let mut project = self.clone();
        project.variables.extend(in_cluster.clone());
        project.in_cluster = in_cluster;
        Ok(project)
    }

    /// The same project with [marks](super::load::parts) around the values of variables.
    pub(super) fn marked(&self) -> Result<Self, CliError> {
        let mut in_cluster = self.in_cluster.clone();
        in_cluster.insert(MARKING.to_owned(), String::new());
        let mut project = self.with(in_cluster)?;
        project.in_cluster.remove(MARKING);
        Ok(project)
    }

    /// The value of a variable.
    pub(super) fn variable(&self, name: &str) -> Option<&String> {
        self.variables.get(name)
    }

    fn read_with(args: &ProjectArgs, mut in_cluster: Variables) -> Result<Self, CliError> {
        let here = env::current_dir().map_err(CliError::file("find", Path::new(".")))?;
        let mut variables = environment();
        for (name, value) in &mut in_cluster {
            *value = variables.entry(name.clone()).or_insert_with(|| value.clone()).clone();
        }
        let remarks = Diagnostics::default();
        let (sources, given_dir) = locate(args, &here, &mut variables, &remarks)?;
        let dir = PathBuf::from(normalize_path(&given_dir));
        let read_path = files::on_disk(&dir);
        let mut loader = Loader::new(&read_path, &remarks);
        let written = loader.name(&sources, &variables)?;
        let name = |of_variables: &str, dir: &Path| {
            let base = dir.file_name().unwrap_or_default().to_string_lossy();
            let names = [args.project_name.as_deref().unwrap_or_default(), of_variables, &written];
            names.into_iter().find(|name| !name.is_empty()).unwrap_or(&base).to_owned()
        };
        let id =
            ProjectName::new(&name(setting(&variables, PROJECT_NAME), &dir), &name("", &given_dir));
        variables.insert(PROJECT_NAME.to_owned(), id.name.clone());
        let value = loader.load(&sources, &variables)?;
        let texts = loader.into_texts();
        let profiles = args.profiles.join(",");
        let profiles = list(non_empty_or(&profiles, setting(&variables, "COMPOSE_PROFILES")), ",");
        Ok(Self {
            id,
            kept_variables: Variables::new(),
            migrate: String::new(),
            dir,
            value,
            variables,
            in_cluster,
            args: args.clone(),
            profiles,
            remarks: remarks.into_list(),
            texts,
        })
    }

    /// A project of one service, which has the project's name.
    pub(super) fn single(
        id: ProjectName,
        dir: PathBuf,
        service: Value,
        has_daily_points: bool,
        kept_variables: Variables,
    ) -> Self {
        Self {
            value: serde_json::json!({"services": {&id.name: service}, "x-skiff": {"daily-points": has_daily_points}}),
            id,
            kept_variables,
            migrate: String::new(),
            dir,
            variables: environment(),
            in_cluster: Variables::new(),
            args: ProjectArgs::default(),
            profiles: Vec::new(),
            remarks: Vec::new(),
            texts: Vec::new(),
        }
    }

    /// Whether the project comes from a Compose file.
    pub(super) fn has_file(&self) -> bool {
        !self.texts.is_empty()
    }

    /// Like [`Self::convert`], but prints only if there is an error.
    pub(super) fn check(&self, target: &Destination) -> Result<Conversion, CliError> {
        let (conversion, remarks) = self.try_convert(target);
        let has_error = self
            .remarks
            .iter()
            .chain(&remarks)
            .any(|diagnostic| diagnostic.severity == Severity::Error);
        if has_error { self.convert(target) } else { Ok(conversion) }
    }

    /// Whether one of Compose's own boolean variables is true.
    pub(super) fn is_on(&self, name: &str) -> bool {
        is_on(&self.variables, name)
    }

    /// Whether the files define a service with this name in the cluster, in any profile.
    pub(super) fn defines(&self, service: &str) -> bool {
        self.services().any(|name| name == service)
    }

    /// The names that its services have in the cluster, in any profile.
    pub(super) fn services(&self) -> impl Iterator<Item = String> {
        self.service_entries().map(|(name, _)| super::text::name(name))
    }

    /// A service's name in the files, from its name in the cluster.
    pub(super) fn written_name(&self, service: &str) -> Option<&str> {
        let mut names = self.service_entries().map(|(name, _)| name.as_str());
        names.find(|name| super::text::name(name) == service)
    }

    fn service_entries(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.value.get("services").and_then(Value::as_object).into_iter().flatten()
    }

    /// The names of the services that its profiles enable, in the cluster.
    pub(super) fn enabled(&self) -> std::collections::BTreeSet<String> {
        let steps = self.try_convert(&Destination::default()).0.steps;
        steps.into_iter().map(|step| step.unit.name).collect()
    }

    /// The merged files.
    pub(super) const fn merged(&self) -> &Value {
        &self.value
    }

    /// The same project with all of its profiles.
    pub(super) fn with_all_profiles(&self) -> Self {
        Self { profiles: vec!["*".to_owned()], ..self.clone() }
    }

    /// Replaces the number of a service's replicas.
    pub(super) fn scale(&mut self, name: &str, count: u32) -> Result<(), CliError> {
        let service = self.value.get_mut("services").and_then(|services| services.get_mut(name));
        let deploy = service.and_then(|service| {
            service.as_object_mut()?.remove("scale");
            crate::json::map_at(service, "deploy")
        });
        let deploy = deploy
            .ok_or_else(|| CliError::Usage(format!("--scale: there is no service {name}")))?;
        deploy.insert("replicas".to_owned(), count.into());
        Ok(())
    }

    /// The namespace that the files name.
    pub(super) fn namespace(&self) -> Option<String> {
        let named = self.value.get(convert::extension::FIELD)?.get("namespace")?;
        super::text::namespace(named.as_str()?)
    }

    /// Converts the project and returns the diagnostics without printing them.
    pub(super) fn try_convert(&self, target: &Destination) -> (Conversion, Vec<Diagnostic>) {
        let remarks = Diagnostics::default();
        let read_path = files::on_disk(&self.dir);
        let context = Context {
            project: &self.id,
            project_dir: &self.dir,
            variables: &self.variables,
            in_cluster: &self.in_cluster,
            profiles: &self.profiles,
            target,
            read_path: &read_path,
        };
        let conversion = convert::convert(self.value.clone(), &context, &remarks);
        (conversion, remarks.into_list())
    }

    /// Converts the project and prints all warnings and errors.
    ///
    /// # Errors
    /// [`CliError::Reported`] if something cannot be converted.
    pub(super) fn convert(&self, target: &Destination) -> Result<Conversion, CliError> {
        let (conversion, remarks) = self.try_convert(target);
        let mut outcome = Ok(conversion);
        for remark in self.remarks.iter().chain(&remarks) {
            let is_general = remark.spot == KeyPath::default() || !self.has_file();
            let message = if is_general {
                remark.text.clone()
            } else {
                format!("{}: {}", remark.spot, remark.text)
            };
            let place = self.place(&remark.spot);
            match remark.severity {
                Severity::Warning if is_general => print::warning(&message),
                Severity::Warning => print::warning(&format!("{place}: {message}")),
                Severity::Error if !self.has_file() => return Err(CliError::Usage(message)),
                Severity::Error => {
                    print::error(&CliError::Document { place, message });
                    outcome = Err(CliError::Reported);
                }
            }
        }
        outcome
    }

    /// The file and line of a key path. Picks the file that contains the longest prefix of the path; on a tie, the last one.
    pub(super) fn place(&self, spot: &KeyPath) -> Place {
        let lines = self.texts.iter().map(|(name, text)| (name, line_of(text, spot)));
        let best = lines.max_by_key(|(_, (_, depth))| *depth);
        let (file, line) =
            best.map_or(("Dockerfile", 1), |(name, (line, _))| (name.as_str(), line));
        Place { file: file.into(), line, column: None }
    }
}

fn environment() -> Variables {
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

fn named(here: &Path, file: &Path) -> SourceFile {
    SourceFile { name: file.display().to_string(), path: here.join(file) }
}

/// Finds the nearest Compose file in `here` or its parents, and its override file if there is one.
fn find(here: &Path) -> Result<Vec<SourceFile>, CliError> {
    for dir in here.ancestors() {
        let Some(name) = NAMES.into_iter().find(|name| dir.join(name).is_file()) else {
            continue;
        };
        let overriding = OVERRIDES.into_iter().find(|name| dir.join(name).is_file());
        let names = std::iter::once(name).chain(overriding);
        let source = |name: &str| SourceFile { path: dir.join(name), name: name.to_owned() };
        return Ok(names.map(source).collect());
    }
    Err(CliError::usage(
        "no compose.yaml found in this directory or its parents; specify a Compose file with --file",
    ))
}

/// Finds the Compose files and the project directory, and adds the variables of the env files. `.env` may name the
/// Compose files, whose directory may then have another `.env`.
fn locate(
    args: &ProjectArgs,
    here: &Path,
    variables: &mut Variables,
    remarks: &Diagnostics,
) -> Result<(Vec<SourceFile>, PathBuf), CliError> {
    let sources = |given: &[PathBuf], listed: &str, separator: &str| {
        let given =
            given.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(separator);
        let paths: Vec<PathBuf> = list(non_empty_or(&given, listed), separator);
        paths.iter().map(|path| named(here, path)).collect::<Vec<_>>()
    };
    let dir_of = |files: &[SourceFile]| match &args.project_directory {
        Some(dir) => here.join(dir),
        None => files.first().and_then(|file| file.path.parent()).unwrap_or(here).to_owned(),
    };
    let env_files = sources(&args.env_files, setting(variables, "COMPOSE_ENV_FILES"), ",");
    let has_env_file = !env_files.is_empty() || !is_on(variables, "COMPOSE_DISABLE_ENV_FILE");
    let read_path = files::on_disk(here);
    let loader = Loader::new(&read_path, remarks);
    let mut files = sources(&args.files, "", ":");
    // The argument parser also takes the files from `COMPOSE_FILE`, which does not move the first `.env`.
    if list::<PathBuf>(setting(variables, "COMPOSE_FILE"), ":") == args.files {
        files.clear();
    }
    let first_dir = dir_of(&files);
    if has_env_file {
        loader.add_variables(&env_files, &first_dir, variables)?;
    }
    if files.is_empty() {
        let separator = non_empty_or(setting(variables, "COMPOSE_PATH_SEPARATOR"), ":");
        files = sources(&[], setting(variables, "COMPOSE_FILE"), separator);
    }
    if files.is_empty() {
        files = find(&first_dir)?;
    }
    let dir = dir_of(&files);
    if has_env_file && env_files.is_empty() && dir != first_dir {
        loader.add_variables(&[], &dir, variables)?;
    }
    Ok((files, dir))
}

fn setting<'a>(variables: &'a Variables, name: &str) -> &'a str {
    variables.get(name).map_or("", String::as_str)
}

fn is_on(variables: &Variables, name: &str) -> bool {
    matches!(setting(variables, name).to_ascii_lowercase().as_str(), "1" | "t" | "y" | "true")
}

fn list<T: From<String>>(text: &str, separator: &str) -> Vec<T> {
    let items = text.split(separator).map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| item.to_owned().into()).collect()
}
