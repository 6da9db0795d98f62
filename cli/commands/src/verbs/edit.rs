//! `skiff edit`: opens an object as YAML in the user's editor and sends the changes as a patch.

use std::path::Path;

use serde_json::Value;
use skiff_api::{Kind, manifest};
use skiff_client::Patch;
use skiff_objects::AnyObject as _;
use skiff_operations::objects::merge;

use crate::args::{DryRun, EditArgs};
use crate::client::connect::Cluster;
use crate::client::resource::{self, Filter};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The comment at the top of the file in the editor.
const HEADER: &str = "\
# Edit the object below. Lines that begin with '#' are ignored; an empty file ends the edit.
# If it cannot be saved, this file is opened again with the reason.
";

/// Runs `skiff edit`.
pub(crate) async fn run(cluster: &Cluster, args: &EditArgs) -> Result<(), CliError> {
    let targets = match args.selection.selector {
        Some(_) => resource::parse(&args.selection.resources)?,
        None => resource::parse_named(&args.selection.resources)?,
    };
    let filter = Filter::by_labels(args.selection.selector.as_deref(), false);
    for (kind, object) in resource::fetch(cluster, &targets, &filter).await? {
        edit(cluster, kind, object).await?;
    }
    Ok(())
}

async fn edit(cluster: &Cluster, kind: Kind, mut object: Value) -> Result<(), CliError> {
    if let Some(Value::Object(meta)) = object.get_mut("metadata") {
        meta.remove("managedFields");
    }
    let name = resource::display_object(kind, &object);
    let key = json::key(kind, &object);
    let mut text = format!("{HEADER}#\n{}", manifest::to_yaml(&object));
    loop {
        let edited = in_editor(&text)?;
        let refused = match read(&edited, &object) {
            Ok(None) => return print::line("Edit cancelled, no changes made."),
            Ok(Some(patch)) => {
                let (client, patch) = (&cluster.client, Patch::Merge(patch));
                let options = DryRun::None.strict_options("kubectl-edit");
                match client.patch::<Value>(&key, None, &patch, &options).await {
                    Ok(_) => return print::line(&format!("{name} edited")),
                    Err(error) => CliError::from(error),
                }
            }
            Err(error) => error,
        };
        // The user saved the rejected text unchanged, so stop reopening the editor.
        if edited == text {
            return Err(refused);
        }
        text = with_reason(&edited, &refused.line());
    }
}

/// The merge patch from `object` to the edited text; `None` if the text is empty or unchanged.
fn read(edited: &str, object: &Value) -> Result<Option<Value>, CliError> {
    let mut documents = manifest::parse("edited", edited)?;
    let Some(document) = documents.pop() else {
        return Ok(None);
    };
    if !documents.is_empty() {
        return Err(CliError::usage("the edited file must contain exactly one object"));
    }
    let same = |pointer: &str| document.value.pointer(pointer) == object.pointer(pointer);
    let same_type = same("/apiVersion") && same("/kind");
    if !(same_type && same("/metadata/name") && same("/metadata/namespace")) {
        return Err(CliError::usage("apiVersion, kind, name and namespace cannot be edited"));
    }
    let Some(mut patch) = merge::diff(object, &document.value) else {
        return Ok(None);
    };
    // Send the resourceVersion that the user saw, so that a concurrent change causes a conflict instead of being
    // overwritten.
    let revision = object.metadata().resource_version();
    if let Some(meta) = json::map_at(&mut patch, "metadata") {
        meta.insert("resourceVersion".into(), revision.into());
    }
    Ok(Some(patch))
}

/// The edited text, with the reason for its rejection added as a comment at the top.
fn with_reason(edited: &str, reason: &str) -> String {
    let kept: Vec<&str> = edited.lines().skip_while(|line| line.starts_with('#')).collect();
    format!("{HEADER}#\n# {reason}\n#\n{}\n", kept.join("\n"))
}

/// The user's editor command. An empty variable counts as unset.
fn editor(variable: impl Fn(&str) -> Option<std::ffi::OsString>) -> String {
    let mut named = ["KUBE_EDITOR", "EDITOR", "VISUAL"].into_iter().filter_map(variable);
    let program = named.find(|program| !program.is_empty());
    program.map_or_else(|| "vi".to_owned(), |program| program.to_string_lossy().into_owned())
}

fn in_editor(text: &str) -> Result<String, CliError> {
    let temp_dir =
        tempfile::tempdir().map_err(CliError::file("create a directory in", Path::new("/tmp")))?;
    let path = temp_dir.path().join("object.yaml");
    std::fs::write(&path, text).map_err(CliError::file("write", &path))?;
    let program = editor(|name| std::env::var_os(name));
    // Run the editor through the shell, because the variable may include arguments, as in `code --wait`.
    let status = std::process::Command::new("sh")
        .args(["-c", &format!("{program} \"$1\""), "sh"])
        .arg(&path)
        .status()
        .map_err(|source| CliError::process(format!("cannot run {program}"), source))?;
    if !status.success() {
        return Err(CliError::Usage(format!(
            "the editor {program} failed with {status}; set $EDITOR to use another"
        )));
    }
    std::fs::read_to_string(&path).map_err(CliError::file("read", &path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object() -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "1", "b": "2"},
            "metadata": {"name": "c", "namespace": "d", "resourceVersion": "7"}})
    }

    #[test]
    fn an_empty_editor_variable_is_skipped() {
        for (first, others, expected) in
            [("ed", "nano", "ed"), ("", "nano", "nano"), ("", "", "vi")]
        {
            let found =
                editor(|name| Some(if name == "KUBE_EDITOR" { first } else { others }.into()));
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn an_edit_is_the_patch_between_the_original_and_the_edited_text() {
        let text = manifest::to_yaml(&object());
        assert_eq!(read(&text, &object()).unwrap(), None, "no change");
        assert_eq!(read("# only comments\n", &object()).unwrap(), None, "emptied");
        let edited = text.replace("a: \"1\"", "a: \"9\"").replace("  b: \"2\"\n", "");
        let expected = json!({"data": {"a": "9", "b": null}, "metadata": {"resourceVersion": "7"}});
        assert_eq!(read(&edited, &object()).unwrap(), Some(expected));
        assert!(read(&text.replace("name: c", "name: x"), &object()).is_err());
        assert!(read("a: [", &object()).is_err());
    }

    #[test]
    fn a_rejected_edit_is_reopened_with_the_reason() {
        let again = with_reason("# old reason\nkind: X\n", "error: no");
        assert!(again.ends_with("#\n# error: no\n#\nkind: X\n"), "{again}");
        assert!(!again.contains("old reason"));
    }
}
