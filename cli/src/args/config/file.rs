//! Reads and writes the text of a configuration file. Every error names the file and the line.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Arg, Command};
use serde_json::{Value, json};
use skiff_api::manifest::{self, ManifestError};
use skiff_util::layout::Role;

use super::{CONFIG, OFF, ON, Settings, find, flags_of, is_list, is_switch, summary, without_env};

/// Maximum size of a file. All flags together take a few kilobytes.
const FILE_MAX: usize = 1 << 20;

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigFileError {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The file is too large or is not text.
    #[error("{} is not a text file of at most 1 MiB; save it as UTF-8", .0.display())]
    NotText(PathBuf),
    /// The text is not YAML.
    #[error(transparent)]
    Syntax(#[from] ManifestError),
    /// A key or a value is wrong.
    #[error("{file}:{line}: {message}")]
    Setting {
        /// The file.
        file: String,
        /// The line, from 1.
        line: usize,
        /// What is wrong.
        message: String,
    },
}

/// Reads a role's settings from a file.
pub(crate) fn read(role: Role, path: &Path) -> Result<Settings, ConfigFileError> {
    parse(role, &path.to_string_lossy(), &read_text(path)?)
}

/// Reads a file as text with Unix line endings and without a byte order mark.
pub(crate) fn read_text(path: &Path) -> Result<String, ConfigFileError> {
    let mut bytes = Vec::new();
    let limit = FILE_MAX as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    let size = read.map_err(|source| ConfigFileError::Read { path: path.to_owned(), source })?;
    let text = manifest::to_text(bytes)
        .filter(|_| size <= FILE_MAX)
        .ok_or_else(|| ConfigFileError::NotText(path.to_owned()))?;
    let text = text.trim_start_matches('\u{feff}');
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Parses a file's text. If several keys are wrong, reports the first in the file.
pub(super) fn parse(role: Role, file: &str, text: &str) -> Result<Settings, ConfigFileError> {
    let wrong = |(index, message): (usize, String)| ConfigFileError::Setting {
        file: file.to_owned(),
        line: index + 1,
        message,
    };
    let value = manifest::parse_value(file, text)?;
    if !value.is_null() && !value.is_object() {
        let message = "expected lines of the form KEY: VALUE, such as data-dir: /var/lib/skiff";
        return Err(wrong((line_of(text, ""), message.to_owned())));
    }
    let command = without_env(flags_of(role));
    let mut entries: Vec<_> = value.as_object().into_iter().flatten().collect();
    entries.sort_by_cached_key(|(key, _)| line_of(text, key));
    let mut settings = Settings::default();
    for (key, value) in entries {
        let index = line_of(text, key);
        let arg = find(&command, key)
            .filter(|_| key != CONFIG)
            .ok_or_else(|| wrong((index, unknown(role, &command, key))))?;
        let rest: Vec<&str> = text.lines().skip(index).collect();
        let values = values(arg, value, &rest).and_then(|values| check(&command, key, values));
        let values = values.map_err(|why| wrong((index, format!("{key}: {why}"))))?;
        settings.0.insert(key.clone(), values);
    }
    Ok(settings)
}

/// The message for an unknown key, with the intended key if only its spelling differs.
fn unknown(role: Role, command: &Command, key: &str) -> String {
    let letters = |text: &str| {
        let letters = text.replace(['-', '_', ' '], "").to_lowercase();
        letters.trim_end_matches('s').to_owned()
    };
    let mut keys = command.get_arguments().filter_map(Arg::get_long);
    match keys.find(|known| *known != CONFIG && letters(known) == letters(key)) {
        Some(known) => format!("unknown key {key:?}; write {known}"),
        None => format!("unknown key {key:?}; the keys are the flags in `skiff {role} --help`"),
    }
}

/// The values of a key as they would be written on a command line. `rest` is the text from the key's line on.
fn values(arg: &Arg, value: &Value, rest: &[&str]) -> Result<Vec<String>, String> {
    let scalar = |value: &Value| scalar(value, rest);
    match value {
        Value::Null if is_list(arg) => Ok(Vec::new()),
        Value::Array(items) if is_list(arg) => items.iter().map(scalar).collect(),
        Value::Object(pairs) if is_list(arg) => {
            pairs.iter().map(|(key, value)| Ok(format!("{key}={}", scalar(value)?))).collect()
        }
        Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => {
            let text = scalar(value)?;
            Ok(vec![match text.to_lowercase().as_str() {
                "true" | "yes" | "on" if is_switch(arg) => ON.to_owned(),
                "false" | "no" | "off" if is_switch(arg) => OFF.to_owned(),
                _ if !arg.get_action().takes_values() => {
                    return Err("expected true or false".to_owned());
                }
                _ => text,
            }])
        }
    }
}

fn scalar(value: &Value, rest: &[&str]) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(flag) => Ok(flag.to_string()),
        // YAML reads `1.10` as 1.1, which would be another name or label.
        Value::Number(number) => {
            let text = number.to_string();
            let is_gap = |c: char| !c.is_alphanumeric() && !".-+_".contains(c);
            let mut words = rest.iter().flat_map(|line| line.split(is_gap));
            if words.any(|word| word == text) {
                Ok(text)
            } else {
                Err(format!("YAML reads the value as the number {text}; put it in quotes"))
            }
        }
        Value::Null => Err("the value is missing; add one, or remove the line".to_owned()),
        Value::Array(_) | Value::Object(_) => {
            Err("expected a single value; put it in quotes if it starts with [ or {".to_owned())
        }
    }
}

/// Checks values with the flag's own parser.
fn check(command: &Command, key: &str, values: Vec<String>) -> Result<Vec<String>, String> {
    let alone = Settings([(key.to_owned(), values.clone())].into());
    let flags = alone.to_flags(command);
    match command.clone().try_get_matches_from(flags) {
        Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => Err(summary(&error)),
        Ok(_) | Err(_) => Ok(values),
    }
}

/// The index of the line that sets `key`. The YAML parser keeps no positions.
fn line_of(text: &str, key: &str) -> usize {
    let lines = || {
        let lines = text.lines().enumerate();
        lines.filter(|(_, line)| !line.trim().is_empty() && !line.trim().starts_with('#'))
    };
    let starts = lines().filter(|(_, line)| sets(line.trim_start(), key));
    let outermost = starts.min_by_key(|(_, line)| line.len() - line.trim_start().len());
    let found = outermost.or_else(|| lines().find(|(_, line)| line.contains(key)));
    found.map_or(0, |(index, _)| index)
}

fn sets(line: &str, key: &str) -> bool {
    let name = line.split_once(':').map(|(name, _)| name.trim_end());
    name.is_some_and(|name| name.trim_matches(['"', '\'']) == key)
}

/// The text of a file with these settings. Keeps the comments of the `old` text and the lines of unchanged keys, unless
/// its layout is too unusual to edit.
pub(crate) fn rewrite(role: Role, old: &str, settings: &Settings) -> String {
    let before = parse(role, "", old).unwrap_or_default();
    let is_changed = |key: &String| before.0.get(key) != settings.0.get(key);
    let (mut text, mut is_dropped) = (String::new(), false);
    for line in old.lines() {
        let is_comment = line.trim().is_empty() || line.trim().starts_with('#');
        if !is_comment && !line.starts_with([' ', '-']) {
            let mut keys = before.0.keys();
            is_dropped = keys.any(|key| is_changed(key) && sets(line, key));
        }
        if is_comment || !is_dropped {
            text.extend([line, "\n"]);
        }
    }
    let header = format!(
        "# The keys are the flags in `skiff {role} --help`. After a change, run `skiff install {role}`.\n"
    );
    if text.is_empty() {
        text.clone_from(&header);
    }
    text.push_str(&render(role, settings, is_changed));
    match parse(role, "", &text) {
        Ok(edited) if edited == *settings => text,
        Ok(_) | Err(_) => header + &render(role, settings, |_| true),
    }
}

fn render(role: Role, settings: &Settings, wanted: impl Fn(&String) -> bool) -> String {
    let command = flags_of(role);
    let entries = settings.0.iter().filter(|(key, _)| wanted(key));
    let lines = entries.map(|(key, values)| {
        let arg = find(&command, key);
        let value = match values.as_slice() {
            [value] if arg.is_some_and(is_switch) && (value == ON || value == OFF) => {
                json!(value == ON)
            }
            [value] if !arg.is_some_and(is_list) => json!(value),
            _ => json!(values),
        };
        manifest::to_yaml(&json!({ key.as_str(): value }))
    });
    lines.collect()
}
