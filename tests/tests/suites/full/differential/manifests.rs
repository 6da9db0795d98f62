//! Reads the objects in a directory of YAML files.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::Value;

/// An object without its namespace.
pub(super) struct Manifest {
    /// The file, kind and name.
    pub(super) label: String,
    pub(super) object: Value,
}

impl Manifest {
    pub(super) fn is_definition(&self) -> bool {
        self.object["kind"] == "CustomResourceDefinition"
    }
}

/// All named objects below a directory, in a fixed order. Skips the rest of a file that is not YAML, such as a template.
pub(super) fn below(dir: &Path) -> Vec<Manifest> {
    let mut all = Vec::new();
    for path in files(dir) {
        let bytes = fs::read(&path).expect("read a manifest");
        let file = path.strip_prefix(dir).expect("a path in the directory");
        for document in serde_yaml::Deserializer::from_slice(&bytes) {
            match Value::deserialize(document) {
                Ok(object) => all.extend(named(file, object)),
                Err(why) => {
                    println!("skipping {}: {why}", file.display());
                    break;
                }
            }
        }
    }
    all
}

fn named(file: &Path, mut object: Value) -> Option<Manifest> {
    let (kind, name) = (object["kind"].as_str()?, object["metadata"]["name"].as_str()?);
    let label = format!("{} {kind}/{name}", file.display());
    object["metadata"].as_object_mut()?.remove("namespace");
    Some(Manifest { label, object })
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).expect("read a directory of manifests").flatten() {
        let (path, of) = (entry.path(), entry.file_type().expect("a file type"));
        if of.is_dir() {
            found.extend(files(&path));
        } else if of.is_file() && path.extension().is_some_and(|end| end == "yaml" || end == "yml")
        {
            found.push(path);
        }
    }
    found.sort();
    found
}
