//! Gives a project the variables that it has in the cluster, and records where a release uses variables.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use skiff_objects::{AnyObject as _, Secret, TextMap};
use skiff_operations::release::Basis;
use skiff_records::variables::{self, PARTS, PartsByEntry};

use super::convert::{Conversion, Destination, VARIABLES};
use super::load::{Variables, parts};
use super::marks;
use super::project::Project;
use crate::args::ProjectArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// Reads a project with its variables in the cluster.
pub(super) async fn read_project(
    cluster: &Cluster,
    args: &ProjectArgs,
) -> Result<Project, CliError> {
    let project = Project::read(args)?;
    let stored = marks::project(cluster, &project.id).variables().await?.values;
    if stored.is_empty() { Ok(project) } else { project.with(stored) }
}

/// Says which values hide others. `local` has only the variables of the files and the shell.
pub(super) fn name_hidden(local: &Project, stored: &Variables) {
    for (name, value) in stored {
        if local.variable(name).is_none_or(|own| own == value) {
            continue;
        }
        print::note(&match std::env::var_os(name) {
            Some(_) => format!("{name} in this shell hides the value from `skiff env`."),
            None => format!("{name} from `skiff env` hides the value in the env file."),
        });
    }
}

/// Adds the variables in the cluster to those that `skiff deploy` keeps, and then those of `--env`.
pub(super) fn for_deploy(basis: &Basis, mut kept: Variables, given: &Variables) -> Variables {
    let stored = &basis.variables;
    kept.retain(|name, _| !stored.is_pending(name, &basis.record));
    kept.extend(stored.values.clone());
    for (name, value) in given {
        if stored.values.get(name).is_some_and(|other| other != value) {
            print::note(&format!(
                "--env {name} hides the value from `skiff env`, until the next deployment."
            ));
        }
    }
    kept.extend(given.clone());
    kept
}

/// Annotates the conversion's Secrets and ConfigMaps with the parts of their entries.
pub(super) fn record_parts(
    project: &Project,
    known: &Destination,
    conversion: &mut Conversion,
) -> Result<(), CliError> {
    let marked = project.marked()?.try_convert(known).0.shared;
    for object in &mut conversion.shared {
        let Some(twin) = marked.iter().find(|twin| identity(twin) == identity(object)) else {
            continue;
        };
        let texts = texts(object);
        let mut all = PartsByEntry::new();
        for (entry, marked) in self::texts(twin) {
            if let Some((text, parts)) = parts::split(&marked)
                && texts.get(&entry) == Some(&text)
                && !variables::names(&parts).is_empty()
            {
                all.insert(entry, parts);
            }
        }
        if !all.is_empty() {
            object.metadata_mut().annotations_mut().insert(PARTS, json!(all).to_string());
        }
    }
    Ok(())
}

/// What tells an object from the others, whatever its content. A Secret with variables is named after that.
fn identity(object: &Value) -> (&str, Option<&str>, Option<&str>) {
    let service = marks::label(object, VARIABLES);
    (object.kind(), service, service.is_none().then(|| crate::json::name(object)))
}

/// The entries of a Secret or a ConfigMap that are text.
fn texts(object: &Value) -> Variables {
    let texts = |data: &TextMap| -> Variables {
        data.entries()
            .filter_map(|(entry, text)| Some((entry.to_owned(), text.as_str()?.to_owned())))
            .collect()
    };
    let mut all = texts(Secret::of(object).data());
    if object.kind() == "Secret" {
        let decode = |text: String| String::from_utf8(BASE64_STANDARD.decode(text).ok()?).ok();
        all = all.into_iter().filter_map(|(entry, text)| Some((entry, decode(text)?))).collect();
        all.extend(texts(Secret::of(object).string_data()));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
name: shop
services:
  web:
    image: a:${SHOP_TAG:-1}
    env_file: [.env]
    command: serve --password ${SHOP_WORD}
    environment:
      SHOP_TOKEN: x${SHOP_UNSET:-pg}
      SHOP_DIRECT: pg://pg:${SHOP_WORD:?}@pg
      SHOP_USER: ${SHOP_NAME}
    secrets: [word]
  job:
    image: a
    env_file: [job.env]
    environment: [SHOP_NAME]
secrets: {word: {environment: SHOP_WORD}}
"#;

    /// The entries of all Secrets and ConfigMaps, after these values have replaced those in their parts.
    fn entries_with(project: &Project, values: &Variables) -> Vec<(String, String)> {
        let known = Destination { is_up: true, ..Destination::default() };
        let mut conversion = project.check(&known).unwrap();
        record_parts(project, &known, &mut conversion).unwrap();
        let mut all = Vec::new();
        for object in &conversion.shared {
            let parts: PartsByEntry =
                serde_json::from_str(crate::json::annotation(object, PARTS)).unwrap_or_default();
            for (entry, text) in texts(object) {
                let expanded =
                    parts.get(&entry).and_then(|parts| variables::expand(&text, parts, values));
                all.push((entry, expanded.map_or(text, |(text, _)| text)));
            }
        }
        all.sort();
        all
    }

    #[test]
    fn an_earlier_release_with_new_values_equals_a_new_release() {
        let dir = tempfile::tempdir().unwrap();
        let variables =
            "SHOP_NAME=pg\nSHOP_WORD=pg\nSHOP_URL=pg://pg:${SHOP_WORD}@pg\nSHOP_UNSET=\n";
        for (name, text) in
            [("compose.yaml", FILE), (".env", variables), ("job.env", "SHOP_WORD=other")]
        {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let args =
            ProjectArgs { files: vec![dir.path().join("compose.yaml")], ..ProjectArgs::default() };
        let earlier = Project::read(&args).unwrap();
        for name in ["SHOP_WORD", "SHOP_URL", "SHOP_NAME", "SHOP_UNSET"] {
            let values = Variables::from([(name.to_owned(), "né$w".to_owned())]);
            let new = entries_with(&earlier.with(values.clone()).unwrap(), &Variables::new());
            assert_ne!(new, entries_with(&earlier, &Variables::new()), "{name}");
            assert_eq!(entries_with(&earlier, &values), new, "{name}");
        }
    }
}
