//! The configuration files of `skiff server` and `skiff agent`. A key is the long name of a flag. Everything here is
//! derived from clap's definitions, so a new flag needs no code in this module.

mod file;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, CommandFactory as _, ValueHint};
use skiff_util::layout::Role;

pub(crate) use file::{ConfigFileError, read, read_text, rewrite};

use super::help::without_env;
use super::{AgentArgs, Cli, ServerArgs};

impl From<ConfigFileError> for skiff_commands::output::error::CliError {
    fn from(error: ConfigFileError) -> Self {
        Self::ConfigFile(Box::new(error))
    }
}

/// The flag that names the file. It cannot be a key.
pub(crate) const CONFIG: &str = "config";
/// The value of a flag that is given without a value.
pub(crate) const ON: &str = "true";
/// The value of such a flag when it is turned off.
pub(crate) const OFF: &str = "false";

/// The `--config` flag.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ConfigArgs {
    /// YAML file whose keys are the names of these flags; flags and environment variables take precedence
    #[arg(long, value_name = "FILE", env = "SKIFF_CONFIG")]
    pub config: Option<PathBuf>,
}

/// The values of flags, by their long names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings(pub BTreeMap<String, Vec<String>>);

impl Settings {
    /// The flags of `command` that were given on the command line or in the environment.
    pub(crate) fn given(command: &Command, matches: &ArgMatches) -> Self {
        let mut settings = Self::default();
        for arg in command.get_arguments() {
            let id = arg.get_id().as_str();
            let source = matches.value_source(id);
            let Some(key) = arg.get_long() else { continue };
            if source.is_none_or(|source| source == ValueSource::DefaultValue) {
                continue;
            }
            let raw = matches.get_raw(id).into_iter().flatten();
            let values = raw.map(|value| {
                if value.is_empty() && is_switch(arg) {
                    ON.to_owned()
                } else {
                    value.to_string_lossy().into_owned()
                }
            });
            settings.0.insert(key.to_owned(), values.collect());
        }
        settings
    }

    /// The first value of a flag.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.first().map(String::as_str)
    }

    /// Whether the flag is set.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Sets a flag to one value.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<String>) {
        self.0.insert(key.to_owned(), vec![value.into()]);
    }

    /// Sets a flag unless it is already set.
    pub(crate) fn set_default(&mut self, key: &str, value: impl Into<String>) {
        if !self.has(key) {
            self.set(key, value);
        }
    }

    /// Removes a flag, and returns its first value.
    pub(crate) fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key)?.into_iter().next()
    }

    /// Adds the flags of `newer`, which replace those with the same name.
    pub(crate) fn merge(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }

    /// Resolves relative paths against `directory`, because a service has another working directory.
    pub(crate) fn resolve_paths(&mut self, command: &Command, directory: &Path) {
        let paths = command.get_arguments();
        for arg in paths.filter(|arg| arg.get_value_hint() == ValueHint::AnyPath) {
            let values = arg.get_long().and_then(|key| self.0.get_mut(key));
            for value in values.into_iter().flatten().filter(|value| *value != "-") {
                let path: PathBuf = directory.join(&*value).components().collect();
                *value = path.to_string_lossy().into_owned();
            }
        }
    }

    /// The settings as command-line arguments of `command`.
    pub(crate) fn to_flags(&self, command: &Command) -> Vec<String> {
        let mut flags = Vec::new();
        for (key, values) in &self.0 {
            let is_switch = find(command, key).is_some_and(is_switch);
            flags.extend(values.iter().filter_map(|value| match value.as_str() {
                ON if is_switch => Some(format!("--{key}")),
                OFF if is_switch => None,
                _ => Some(format!("--{key}={value}")),
            }));
        }
        flags
    }

    /// Parses the settings as the arguments of a role. Ignores the environment of this process.
    pub(crate) fn parse<T: Args>(&self, role: Role) -> Result<T, clap::Error> {
        let command = without_env(flags_of(role));
        let flags = self.to_flags(&command);
        T::from_arg_matches(&command.try_get_matches_from(flags)?)
    }
}

/// The flags of a role's subcommand.
pub(crate) fn flags_of(role: Role) -> Command {
    let command = Command::new("skiff").no_binary_name(true);
    match role {
        Role::Server => ServerArgs::augment_args(command),
        Role::Agent => AgentArgs::augment_args(command),
    }
}

/// The flag with this long name.
pub(crate) fn find<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    let mut all = command.get_arguments();
    all.find(|arg| arg.get_long() == Some(key))
}

/// Whether a flag can be given without a value.
fn is_switch(arg: &Arg) -> bool {
    let values = arg.get_num_args();
    !arg.get_action().takes_values() || values.is_some_and(|range| range.min_values() == 0)
}

/// Whether a flag can be repeated.
fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

/// The first line of one of clap's errors, with the list of arguments that may follow it.
pub(crate) fn summary(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let lines = text.lines().take_while(|line| !line.is_empty());
    let line = lines.map(str::trim).collect::<Vec<_>>().join(" ");
    line.trim_start_matches("error: ").to_owned()
}

/// Appends the settings of the file in `--config` to the command line of `skiff server` or `skiff agent`, except those
/// that a flag or an environment variable sets. Other command lines are returned unchanged.
pub(crate) fn expand(mut line: Vec<OsString>) -> Result<Vec<OsString>, ConfigFileError> {
    if !line.iter().any(|word| word == "server" || word == "agent") {
        return Ok(line);
    }
    // Required flags may be in the file. The parse of the complete line reports all errors.
    let lenient = Cli::command().ignore_errors(true);
    let Ok(matches) = lenient.try_get_matches_from(&line) else {
        return Ok(line);
    };
    let (role, matches) = match matches.subcommand() {
        Some(("server", matches)) => (Role::Server, matches),
        Some(("agent", matches)) => (Role::Agent, matches),
        _ => return Ok(line),
    };
    let Some(path) = matches.get_one::<PathBuf>(CONFIG) else {
        return Ok(line);
    };
    let command = flags_of(role);
    let given = Settings::given(&command, matches);
    let mut settings = read(role, path)?;
    // `--token` overrides `--token-file`, so the file's token would otherwise override the flag.
    if given.has("token-file") {
        settings.take("token");
    }
    settings.0.retain(|key, _| !given.has(key));
    line.extend(settings.to_flags(&command).into_iter().map(OsString::from));
    Ok(line)
}

#[cfg(test)]
mod tests;
