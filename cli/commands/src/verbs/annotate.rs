//! `skiff label` and `skiff annotate`.

use serde_json::{Map, Value, json};
use skiff_api::Kind;
use skiff_client::{Patch, WriteOptions};
use skiff_objects::AnyObject as _;

use crate::args::ChangeArgs;
use crate::client::connect::Cluster;
use crate::client::resource::{self, Filter};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The metadata field to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// `metadata.labels`.
    Labels,
    /// `metadata.annotations`.
    Annotations,
}

impl Field {
    fn name(self) -> &'static str {
        match self {
            Self::Labels => "labels",
            Self::Annotations => "annotations",
        }
    }

    fn manager(self) -> &'static str {
        match self {
            Self::Labels => "kubectl-label",
            Self::Annotations => "kubectl-annotate",
        }
    }
}

/// A key and its new value; `None` removes the key.
type Change<'a> = (&'a str, Option<&'a str>);

/// Runs `skiff label` or `skiff annotate`, depending on `field`.
pub(crate) async fn run(
    cluster: &Cluster,
    args: &ChangeArgs,
    field: Field,
) -> Result<(), CliError> {
    let (resources, changes) = split(&args.items, field)?;
    let targets = resource::parse(&resources)?;
    let whole = targets.iter().any(|target| target.names.is_empty());
    if whole && args.selector.is_none() && !args.all {
        return Err(CliError::usage("specify object names, --selector or --all"));
    }
    let filter = Filter::by_labels(args.selector.as_deref(), false);
    let found = resource::fetch(cluster, &targets, &filter).await?;
    if found.is_empty() {
        resource::note_empty(cluster, &targets, false);
    }
    for (kind, object) in found {
        let outcome = change(cluster, kind, &object, field, (&changes, args.overwrite)).await?;
        let name = resource::display_object(kind, &object);
        print::line(&format!("{name} {outcome}"))?;
    }
    Ok(())
}

/// Splits the arguments into objects and changes. The changes start at the first `KEY=VALUE` or `KEY-`.
fn split(items: &[String], field: Field) -> Result<(Vec<String>, Vec<Change<'_>>), CliError> {
    let is_change = |item: &String| item.contains('=') || item.ends_with('-');
    let at = items.iter().position(is_change).unwrap_or(items.len());
    let (resources, words) = items.split_at(at);
    let mut changes = Vec::new();
    for word in words {
        changes.push(match (word.split_once('='), word.strip_suffix('-')) {
            (Some((key, value)), _) if !key.is_empty() => (key, Some(value)),
            (None, Some(key)) if !key.is_empty() => (key, None),
            _ => {
                return Err(CliError::Usage(format!("{word:?} is not KEY=VALUE or KEY-")));
            }
        });
    }
    if resources.is_empty() || changes.is_empty() {
        let name = field.name();
        return Err(CliError::Usage(format!(
            "specify objects and {name}: TYPE/NAME KEY=VALUE, or KEY- to remove a key"
        )));
    }
    Ok((resources.to_vec(), changes))
}

async fn change(
    cluster: &Cluster,
    kind: Kind,
    object: &Value,
    field: Field,
    (changes, overwrite): (&[Change<'_>], bool),
) -> Result<&'static str, CliError> {
    let before = object.metadata().get(field.name());
    let before = |key: &str| before.and_then(|map| map.get(key)).and_then(Value::as_str);
    let mut patch = Map::new();
    for (key, value) in changes {
        match (before(key), value) {
            (Some(old), Some(new)) if old != *new && !overwrite => {
                return Err(CliError::Usage(format!(
                    "{key:?} already has a value ({old}), and --overwrite is false"
                )));
            }
            (old, new) if old == *new => {}
            (_, new) => _ = patch.insert((*key).to_owned(), json!(new)),
        }
    }
    let removes_only = changes.iter().all(|(_, value)| value.is_none());
    let word = match (field, patch.is_empty(), removes_only) {
        (Field::Labels, true, _) => "not labeled",
        (Field::Labels, false, true) => "unlabeled",
        (Field::Labels, false, false) => "labeled",
        (Field::Annotations, ..) => "annotated",
    };
    if !patch.is_empty() {
        let patch = Patch::Merge(json!({"metadata": {field.name(): patch}}));
        let options = WriteOptions::by(field.manager());
        let key = json::key(kind, object);
        let _: Value = cluster.client.patch(&key, None, &patch, &options).await?;
    }
    Ok(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(words: &str) -> String {
        let items: Vec<String> = words.split(' ').map(str::to_owned).collect();
        match split(&items, Field::Labels) {
            Ok((resources, changes)) => format!("{} | {changes:?}", resources.join(" ")),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn objects_and_changes_are_told_apart() {
        let help = "specify objects and labels: TYPE/NAME KEY=VALUE, or KEY- to remove a key";
        let cases = [
            ("pod a x=y z-", r#"pod a | [("x", Some("y")), ("z", None)]"#),
            ("pod/a x=", r#"pod/a | [("x", Some(""))]"#),
            ("pod/a x=a-", r#"pod/a | [("x", Some("a-"))]"#),
            ("pod/a", help),
            ("x=y", help),
            ("pod/a x=y z", "\"z\" is not KEY=VALUE or KEY-"),
            ("pod/a =y", "\"=y\" is not KEY=VALUE or KEY-"),
        ];
        for (words, expected) in cases {
            assert_eq!(shown(words), expected, "{words}");
        }
    }
}
