//! Loads several Compose files into one value. Interpolates variables, resolves `include` and `extends`, normalizes the
//! services, and makes relative paths relative to the project directory.

mod env_file;
mod merge;
mod origins;
pub(super) mod parts;
mod variables;
mod yaml;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use serde_json::{Value, json};
use skiff_api::manifest::Place;

pub(super) use origins::{ORIGINS, Origins};
pub(super) use variables::{Lookup, Variables};

use super::diagnostic::{Diagnostics, KeyPath};
use super::files::{self, PathEntry, PathReader};
use super::item::Item;
use crate::json;
use crate::output::error::CliError;
use yaml::{Document, Unreadable};

/// Maximum nesting depth of `include` and `extends`. Real files stay far below it; the limit exists to stop cycles.
const DEPTH_MAX: usize = 32;

/// Maximum number of references to files. Files that include each other twice would double the work at each level.
const READS_MAX: usize = 2000;

/// A file's display name and its path.
#[derive(Clone, Debug)]
pub(super) struct SourceFile {
    /// The name used in messages.
    pub name: String,
    /// Absolute, or relative to the project directory.
    pub path: PathBuf,
}

impl SourceFile {
    /// A file that is named by its path.
    pub(super) fn at(path: PathBuf) -> Self {
        Self { name: path.display().to_string(), path }
    }

    fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn error(&self, why: impl std::fmt::Display) -> CliError {
        CliError::Usage(format!("{}: {why}", self.name))
    }
}

/// What the meaning of a file depends on. An included project has its own scope.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// The directory that relative paths start from.
    dir: &'a Path,
    variables: &'a Variables,
}

/// The files that the services of one scope extend, so that each is read once.
type Bases = HashMap<PathBuf, Rc<Document>>;

/// Why a reference is not followed.
#[derive(Debug, thiserror::Error)]
enum TooDeep {
    #[error("it leads back to itself")]
    Cycle,
    #[error("include and extends are nested more than {DEPTH_MAX} deep")]
    Chain,
}

/// Reads Compose files.
pub(super) struct Loader<'a> {
    read_path: PathReader<'a>,
    remarks: &'a Diagnostics,
    texts: Vec<(String, String)>,
    reads: usize,
    /// The files and services that are being included or extended, outermost first.
    chain: Vec<String>,
}

impl<'a> Loader<'a> {
    /// Creates a loader.
    pub(super) fn new(read_path: PathReader<'a>, remarks: &'a Diagnostics) -> Self {
        Self { read_path, remarks, texts: Vec::new(), reads: 0, chain: Vec::new() }
    }

    /// The last top-level `name` in `files`; empty if there is none.
    pub(super) fn name(
        &mut self,
        files: &[SourceFile],
        variables: &Variables,
    ) -> Result<String, CliError> {
        let mut name = Value::Null;
        for file in files {
            for mut document in self.parse(file)? {
                name = document.value.get_mut("name").map_or(name, Value::take);
            }
        }
        variables::interpolate_all(
            &mut name,
            &KeyPath::default().at("name"),
            &|name| variables.get(name).cloned(),
            self.remarks,
        );
        Ok(json::text(&name, "").to_owned())
    }

    /// Reads and merges `files`; later files override earlier ones.
    ///
    /// # Errors
    /// If a file cannot be read or is not YAML, or if `include` or `extends` refers to a missing file or service.
    pub(super) fn load(
        &mut self,
        files: &[SourceFile],
        variables: &Variables,
    ) -> Result<Value, CliError> {
        self.project(files, Scope { dir: Path::new(""), variables })
    }

    /// Adds the variables of `files`, or else of the `.env` in `dir`, to `variables`. Existing ones take precedence.
    pub(super) fn add_variables(
        &self,
        files: &[SourceFile],
        dir: &Path,
        variables: &mut Variables,
    ) -> Result<(), CliError> {
        let own = SourceFile::at(dir.join(".env"));
        let is_absent = || {
            matches!((self.read_path)(&own.path), Ok(PathEntry::Missing | PathEntry::Directory(_)))
        };
        let default = (files.is_empty() && !is_absent()).then_some(&own);
        let mut read = Variables::new();
        for file in files.iter().chain(default) {
            let outer = |name: &str| variables.get(name).cloned();
            for warning in read_variables(self.read_path, file, false, &outer, &mut read)? {
                self.remarks.warn(&KeyPath::default(), warning);
            }
        }
        read.append(variables);
        *variables = read;
        Ok(())
    }

    /// The names and texts of the files that were read.
    pub(super) fn into_texts(self) -> Vec<(String, String)> {
        self.texts
    }

    fn project(&mut self, files: &[SourceFile], scope: Scope<'_>) -> Result<Value, CliError> {
        let mut all = json!({});
        let mut bases = Bases::new();
        for file in files {
            for mut document in self.documents(file, scope)? {
                self.include(&mut document, scope)?;
                let mut value = document.value.clone();
                let services = value.get_mut("services").and_then(Value::as_object_mut);
                for (name, service) in services.into_iter().flatten() {
                    *service = self.extended(&document, name, file, scope, &mut bases)?;
                }
                merge::reset(&mut all, &[], &document.resets);
                merge::merge(&[], &mut all, value);
            }
        }
        merge::section(&mut all, "services").for_each(merge::deduplicate);
        inherit_variables(&mut all, scope.variables);
        Ok(all)
    }

    fn parse(&mut self, file: &SourceFile) -> Result<Vec<Document>, CliError> {
        self.reads += 1;
        if self.reads > READS_MAX {
            return Err(file
                .error(format!("include and extends refer to files more than {READS_MAX} times")));
        }
        let text = read_text(self.read_path, file)?;
        let documents = yaml::parse(&text).map_err(|why| match why {
            Unreadable::Slip { line, remedy } => CliError::Document {
                place: Place { file: file.name.as_str().into(), line, column: None },
                message: remedy.to_owned(),
            },
            Unreadable::Costly(_) | Unreadable::Syntax(_) => file.error(why),
        });
        self.texts.retain(|(name, _)| *name != file.name);
        self.texts.push((file.name.clone(), text));
        documents
    }

    /// Follows a reference. Only the limit ends a cycle, because two relative paths may just look alike.
    fn descend(&mut self, link: String) -> Result<(), TooDeep> {
        if self.chain.len() == DEPTH_MAX {
            return Err(if self.chain.contains(&link) { TooDeep::Cycle } else { TooDeep::Chain });
        }
        self.chain.push(link);
        Ok(())
    }

    /// The documents of a file, interpolated and normalized.
    fn documents(
        &mut self,
        file: &SourceFile,
        scope: Scope<'_>,
    ) -> Result<Vec<Document>, CliError> {
        let mut documents = self.parse(file)?;
        for Document { value, .. } in &mut documents {
            if !value.is_object() {
                return Err(file.error("not a Compose file"));
            }
            let mut written = value.clone();
            let lookup = |name: &str| scope.variables.get(name).cloned();
            variables::interpolate_all(value, &KeyPath::default(), &lookup, self.remarks);
            merge::section(value, "services").for_each(merge::normalize);
            merge::section(&mut written, "services").for_each(merge::normalize);
            let services = merge::section(value, "services");
            for (service, written) in services.zip(merge::section(&mut written, "services")) {
                origins::note(service, written, scope.variables);
            }
            merge::relocate(value, scope.dir);
        }
        Ok(documents)
    }

    /// The documents of a file as one.
    fn merged(&mut self, file: &SourceFile, scope: Scope<'_>) -> Result<Document, CliError> {
        let mut all = Document { value: Value::Null, resets: Vec::new() };
        for Document { value, resets } in self.documents(file, scope)? {
            merge::reset(&mut all.value, &[], &resets);
            merge::merge(&[], &mut all.value, value);
            all.resets = resets;
        }
        Ok(all)
    }

    /// Replaces a document's `include` with the definitions of the included projects.
    fn include(&mut self, document: &mut Document, scope: Scope<'_>) -> Result<(), CliError> {
        let entries = document.value.as_object_mut().and_then(|map| map.remove("include"));
        for entry in one_or_many(entries.as_ref()) {
            let entry = if entry.is_object() { entry.clone() } else { json!({"path": entry}) };
            let mut fields =
                Item::root(json!({"include": entry}), self.remarks).fields().take_fields("include");
            let [files, env_files] = ["path", "env_file"].map(|field| {
                fields
                    .take_texts(field)
                    .iter()
                    .map(|path| SourceFile::at(scope.dir.join(path)))
                    .collect::<Vec<_>>()
            });
            let dir = fields.take_text("project_directory").map(|dir| scope.dir.join(dir));
            let Some(first) = files.first() else {
                fields.error("path is missing");
                continue;
            };
            fields.finish();
            let (dir, variables) =
                (dir.as_deref().unwrap_or(first.dir()), &mut scope.variables.clone());
            self.add_variables(&env_files, dir, variables)?;
            self.descend(files::normalize_path(&first.path))
                .map_err(|why| first.error(format!("include: {why}")))?;
            let mut below = self.project(&files, Scope { dir, variables })?;
            self.chain.pop();
            merge::reset(&mut below, &[], &document.resets);
            merge::merge(&[], &mut below, document.value.take());
            document.value = below;
        }
        Ok(())
    }

    /// Returns the service `name` merged over the services that it extends.
    fn extended(
        &mut self,
        document: &Document,
        name: &str,
        file: &SourceFile,
        scope: Scope<'_>,
        bases: &mut Bases,
    ) -> Result<Value, CliError> {
        let found = json::at(&document.value, "/services").get(name).cloned();
        let mut service = found.ok_or_else(|| {
            file.error(format!("cannot extend service {name:?}: it is not defined"))
        })?;
        let Some(extends) = service.as_object_mut().and_then(|fields| fields.remove("extends"))
        else {
            return Ok(service);
        };
        let wrong = |why: &str| file.error(format!("services.{name}.extends: {why}"));
        let base = extends.get("service").unwrap_or(&extends).as_str();
        let base = base.ok_or_else(|| wrong("a service name is required"))?;
        self.descend(format!("{}:{name}", files::normalize_path(&file.path)))
            .map_err(|why| wrong(&why.to_string()))?;
        let mut below = match extends.get("file").and_then(Value::as_str) {
            None => self.extended(document, base, file, scope, bases)?,
            Some(path) => {
                let file = SourceFile::at(scope.dir.join(path));
                let scope = Scope { dir: file.dir(), ..scope };
                let other = match bases.get(&file.path) {
                    Some(known) => Rc::clone(known),
                    None => Rc::new(self.merged(&file, scope)?),
                };
                bases.insert(file.path.clone(), Rc::clone(&other));
                self.extended(&other, base, &file, scope, bases)?
            }
        };
        self.chain.pop();
        merge::reset(&mut below, &["services", name], &document.resets);
        merge::merge(&["services", name], &mut below, service);
        Ok(below)
    }
}

/// Fills in what a project takes from its variables by name: `environment` entries without a value, and the content of
/// configs and secrets.
fn inherit_variables(project: &mut Value, variables: &Variables) {
    let lookup = |name: &str| variables.get(name).cloned();
    let value_of = |name: &str| Some(parts::enclose(name, lookup(name)?, &lookup));
    for service in merge::section(project, "services") {
        let environment = service.get_mut("environment").and_then(Value::as_object_mut);
        for (name, value) in environment.into_iter().flatten().filter(|(_, value)| value.is_null())
        {
            *value = value_of(name).into();
        }
    }
    for section in ["configs", "secrets"] {
        for definition in merge::section(project, section).filter_map(Value::as_object_mut) {
            let name = definition.get("environment").and_then(Value::as_str);
            if let Some(content) = name.and_then(value_of) {
                definition.remove("environment");
                definition.insert("content".to_owned(), content.into());
            }
        }
    }
}

/// Adds the variables of an env file to `read`, and returns warnings. References are looked up in `outer` first.
pub(super) fn read_variables(
    read_path: PathReader<'_>,
    file: &SourceFile,
    is_raw: bool,
    outer: Lookup<'_>,
    read: &mut Variables,
) -> Result<Vec<String>, CliError> {
    if file.path == Path::new("/dev/null") {
        return Ok(Vec::new());
    }
    let text = read_text(read_path, file)?;
    if text.trim_end().contains('\r') && !text.contains('\n') {
        return Err(file.error("the lines end with CR only; save the file with LF or CRLF"));
    }
    let unset = if is_raw {
        env_file::parse_raw(&text, outer, read).map(|()| Vec::new())
    } else {
        env_file::parse(&text, outer, read)
    };
    let warning =
        |name| format!("{}: the variable {name} is not set; using an empty string", file.name);
    Ok(unset.map_err(|why| file.error(why))?.into_iter().map(warning).collect())
}

/// Reads a file as text, without its byte order mark. The name `-` stands for standard input.
pub(super) fn read_text(read_path: PathReader<'_>, file: &SourceFile) -> Result<String, CliError> {
    let path = match file.name.as_str() {
        "-" => Path::new(files::STDIN),
        _ => &file.path,
    };
    let found = match read_path(path) {
        Ok(PathEntry::Stream(path)) => files::stream(&path),
        found => found,
    };
    match found.map_err(CliError::file("read", Path::new(&file.name)))? {
        PathEntry::File(found) => {
            let text = skiff_api::manifest::to_text(found.content)
                .ok_or_else(|| file.error("not valid UTF-8"))?;
            Ok(text.trim_start_matches('\u{feff}').to_owned())
        }
        PathEntry::Directory(_) => Err(file.error("is a directory")),
        PathEntry::TooLarge => Err(file.error(format!("exceeds {} MiB", files::FILE_MAX >> 20))),
        PathEntry::Stream(_) | PathEntry::Other => Err(file.error("not a regular file or a pipe")),
        PathEntry::Missing if file.name.contains("://") => {
            Err(file.error("only local files are supported"))
        }
        PathEntry::Missing => Err(file.error("no such file")),
    }
}

/// The items of a list. Any other value is a list of one.
fn one_or_many(value: Option<&Value>) -> &[Value] {
    match value {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(item) => std::slice::from_ref(item),
    }
}
