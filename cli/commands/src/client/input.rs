//! Reads manifests from files, directories and standard input, and resolves each document's kind and source location.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skiff_api::manifest::{self, Document, Place};
use skiff_api::{Key, Kind, Resource, Scope, Status};
use skiff_objects::CustomResourceDefinition;
use skiff_operations::objects::write::{Desired, Form};

use crate::client::connect::Cluster;
use crate::client::discover;
use crate::output::error::CliError;
use crate::output::print;

/// Maximum size of a manifest file. One object can be 3 MB, and a file can hold many.
const INPUT_MAX: u64 = 64 << 20;

/// The file name that means standard input.
const STDIN: &str = "-";

/// An object from a manifest, ready to send to the server.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The object's file and line.
    pub place: Place,
    /// The object's kind, namespace and name.
    pub key: Key,
    /// The full object, with its namespace filled in.
    pub value: Value,
}

/// Reads all objects from `files`, in order. Runs discovery if a kind is unknown.
pub async fn read(cluster: &Cluster, files: &[PathBuf]) -> Result<Vec<Manifest>, CliError> {
    let mut documents = read_documents(files)?;
    documents.iter_mut().for_each(to_stored_version);
    let is_definition =
        |document: &&Document| document.known_kind() == Some(Kind::CustomResourceDefinition);
    for definition in documents.iter().filter(is_definition) {
        discover::register_definition(CustomResourceDefinition::of(&definition.value));
    }
    if documents.iter().any(|document| document.known_kind().is_none()) {
        discover::fetch_kinds(cluster).await?;
    }
    documents.into_iter().map(|document| resolve(cluster, document)).collect()
}

/// Converts an `autoscaling/v1` HorizontalPodAutoscaler to `autoscaling/v2`, because this client uses only one version
/// of each built-in kind.
fn to_stored_version(document: &mut Document) {
    let old = Resource::AUTOSCALERS_V1;
    if document.kind == old.kind().info().name && document.api_version == old.api_version() {
        old.convert(&mut document.value, &old.internal());
        document.api_version = old.stored_api_version();
    }
}

fn read_documents(files: &[PathBuf]) -> Result<Vec<Document>, CliError> {
    let mut documents = Vec::new();
    for file in files {
        if file.as_os_str() == STDIN {
            let text = read_text(STDIN, Path::new("standard input"), std::io::stdin().lock())?;
            documents.extend(text);
            continue;
        }
        let shown = file.to_string_lossy();
        if shown.starts_with("http://") || shown.starts_with("https://") {
            let message =
                format!("cannot read {shown}: URLs are not supported; download the file first");
            return Err(CliError::Usage(message));
        }
        for path in expand(file)? {
            let name = path.to_string_lossy().into_owned();
            let open = fs::File::open(&path).map_err(CliError::file("read", &path))?;
            documents.extend(read_text(&name, &path, open)?);
        }
    }
    if documents.is_empty() {
        return Err(CliError::usage("no objects found in the given files"));
    }
    Ok(documents)
}

fn read_text(name: &str, path: &Path, from: impl Read) -> Result<Vec<Document>, CliError> {
    let mut bytes = Vec::new();
    let size =
        from.take(INPUT_MAX + 1).read_to_end(&mut bytes).map_err(CliError::file("read", path))?;
    if u64::try_from(size).unwrap_or(u64::MAX) > INPUT_MAX {
        return Err(CliError::Usage(format!(
            "the manifest {} is larger than {INPUT_MAX} bytes; split it into several files",
            path.display()
        )));
    }
    let text = skiff_api::manifest::to_text(bytes).ok_or_else(|| {
        CliError::Usage(format!("{} is not a text file; save it as UTF-8", path.display()))
    })?;
    for warning in manifest::warnings(name, &text) {
        print::warning(&warning);
    }
    Ok(manifest::parse(name, &text)?)
}

/// Expands a directory to its manifest files, sorted by name. A file is returned as is.
fn expand(path: &Path) -> Result<Vec<PathBuf>, CliError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in fs::read_dir(path).map_err(CliError::file("read", path))? {
        let entry = entry.map_err(CliError::file("read", path))?.path();
        let ending = entry.extension().and_then(|ending| ending.to_str());
        if entry.is_file() && matches!(ending, Some("yaml" | "yml" | "json")) {
            found.push(entry);
        }
    }
    found.sort();
    Ok(found)
}

fn resolve(cluster: &Cluster, document: Document) -> Result<Manifest, CliError> {
    let wrong = |message: String| CliError::Document { place: document.place.clone(), message };
    let kind = document.known_kind().ok_or_else(|| {
        let hint = intended_kind(&document.api_version, &document.kind);
        wrong(format!(
            "no matches for kind {:?} in version {:?}; {hint}",
            document.kind, document.api_version
        ))
    })?;
    let name = document.name().unwrap_or_default();
    let namespace = namespace(cluster, kind, &document).map_err(wrong)?;
    let key = Key::new(kind, &namespace, name);
    let mut value = document.value;
    if kind.info().scope == Scope::Namespaced
        && let Some(meta) = crate::json::map_at(&mut value, "metadata")
    {
        meta.insert("namespace".into(), namespace.into());
    }
    Ok(Manifest { place: document.place, key, value })
}

/// Advice for an unknown kind: the known one that differs only in its version, its group or its spelling.
fn intended_kind(api_version: &str, name: &str) -> String {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    if group == "resource.k8s.io" {
        return "Skiff has no dynamic resource allocation; request a device under resources.limits"
            .to_owned();
    }
    // An operator's kind may have the name of a built-in one.
    let is_foreign = group.contains('.') && !group.ends_with(".k8s.io");
    let elsewhere = || Kind::by_alias(name).filter(|_| !is_foreign);
    let Some(kind) = Kind::by_alias(&format!("{name}.{group}")).or_else(elsewhere) else {
        return "the server does not serve it".to_owned();
    };
    let info = kind.info();
    let fields =
        [("apiVersion", api_version, info.api_version()), ("kind", name, info.name.to_owned())];
    let wrong = fields.iter().filter(|(_, given, known)| given != known);
    let lines: Vec<_> = wrong.map(|(key, _, known)| format!("{key}: {known}")).collect();
    format!("write {}", lines.join(" and "))
}

fn namespace(cluster: &Cluster, kind: Kind, document: &Document) -> Result<String, String> {
    match document.namespace() {
        _ if kind.info().scope == Scope::Cluster => Ok(String::new()),
        None => Ok(cluster.namespace.clone()),
        Some(own) if cluster.namespace_named && own != cluster.namespace => Err(format!(
            "the namespace from the provided object {own:?} does not match the namespace {:?}; \
             you must pass '--namespace={own}' to perform this operation",
            cluster.namespace
        )),
        Some(own) => Ok(own.to_owned()),
    }
}

impl Manifest {
    /// Adds this object's source location to a request error, and corrections for the usual slips.
    pub(crate) fn failed(&self, source: skiff_client::ClientError) -> CliError {
        let place = self.place.clone();
        let hints = source.status().map(|status| self.hints(status));
        match hints.filter(|hints| !hints.is_empty()) {
            None => CliError::At { place, source },
            Some(hints) => CliError::Document {
                place,
                message: format!("{} ({})", CliError::Client(source), hints.join("; ")),
            },
        }
    }

    /// The object as `apply` writes it.
    pub(crate) fn desired(&self) -> Desired {
        Desired::new(self.key.clone(), self.value.clone(), Form::Manifest)
    }

    fn hints(&self, status: &Status) -> Vec<String> {
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        // Only the server knows the types of a custom resource.
        if self.key.kind.is_custom() && causes.any(|cause| cause.reason == "FieldValueTypeInvalid")
        {
            let hint =
                "a string such as 80, yes or 0400 needs quotes; a number or a boolean has none";
            return vec![hint.to_owned()];
        }
        match status.code {
            400 | 422 => self.key.kind.schema().hints(&self.value),
            _ => Vec::new(),
        }
    }

    /// Fails if the object has no `metadata.name`; `generateName` is not enough.
    pub fn named(&self) -> Result<(), CliError> {
        if self.key.name.is_empty() {
            let message = "metadata.name is required; generateName works only with `create`".into();
            return Err(CliError::Document { place: self.place.clone(), message });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_kind_is_answered_with_the_intended_one() {
        let rows = [
            ("v1", "Deployment", "write apiVersion: apps/v1"),
            ("apps/v1", "deployment", "write kind: Deployment"),
            ("batch/v1beta1", "CronJob", "write apiVersion: batch/v1"),
            ("V1", "Configmap", "write apiVersion: v1 and kind: ConfigMap"),
            ("serving.knative.dev/v1", "Service", "the server does not serve it"),
            ("v1", "Boat", "the server does not serve it"),
        ];
        for (api_version, kind, expected) in rows {
            assert_eq!(intended_kind(api_version, kind), expected, "{kind}");
        }
    }

    #[test]
    fn a_directory_yields_its_manifests_sorted_by_name() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["b.yaml", "a.yml", "c.json", "README.md"] {
            fs::write(folder.path().join(name), "").unwrap();
        }
        fs::create_dir(folder.path().join("d.yaml")).unwrap();
        let found = expand(folder.path()).unwrap();
        let names: Vec<_> = found.iter().filter_map(|p| p.file_name()?.to_str()).collect();
        assert_eq!(names, ["a.yml", "b.yaml", "c.json"]);
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = read_documents(&["nowhere/web.yaml".into()]).unwrap_err();
        assert_eq!(error.to_string(), "cannot read nowhere/web.yaml");
    }
}
