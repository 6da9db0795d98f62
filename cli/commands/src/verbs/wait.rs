//! `skiff wait`: waits until a condition holds, a field has a value, or objects are deleted.

use serde_json::Value;
use skiff_api::Key;
use tokio::time::{Instant, sleep};

use crate::args::WaitArgs;
use crate::client::connect::Cluster;
use crate::client::resource::{self, Filter};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::delete::POLL_INTERVAL;
use skiff_api::jsonpath::{self, Path};

/// The parsed value of `--for`.
#[derive(Clone, Debug, PartialEq)]
enum WaitCondition {
    /// The object is deleted.
    Deleted,
    /// A status condition has this status. Name and status are compared case-insensitively.
    Condition { name: String, status: String },
    /// A field has this value, or merely exists if `value` is `None`.
    Field { path: Path, value: Option<String> },
}

impl WaitCondition {
    fn parse(text: &str) -> Result<Self, CliError> {
        if text == "delete" {
            return Ok(Self::Deleted);
        }
        if let Some(condition) = text.strip_prefix("condition=") {
            let (name, status) = condition.split_once('=').unwrap_or((condition, "True"));
            return Ok(Self::Condition { name: name.to_owned(), status: status.to_owned() });
        }
        if let Some(path) = text.strip_prefix("jsonpath=") {
            // Split off the expected value after the last closing brace, not at the first `=`, because JSONPath
            // filters can contain `=`.
            let end =
                path.rfind('}').map_or_else(|| path.find('=').unwrap_or(path.len()), |at| at + 1);
            let (path, value) = path.split_at(end);
            let value = value.strip_prefix('=').map(|value| value.trim_matches('"').to_owned());
            return Ok(Self::Field { path: Path::parse(path.trim_matches('\''))?, value });
        }
        Err(CliError::Usage(format!(
            "unrecognized condition {text:?}; use condition=NAME, delete or jsonpath=PATH=VALUE"
        )))
    }

    fn holds(&self, object: Option<&Value>) -> bool {
        match (self, object) {
            (Self::Deleted, object) => object.is_none(),
            (_, None) => false,
            (Self::Condition { name, status }, Some(object)) => {
                let conditions = json::items(object, "/status/conditions");
                conditions.iter().any(|condition| {
                    let condition = skiff_objects::Condition::of(condition);
                    condition.type_().eq_ignore_ascii_case(name)
                        && condition.status().eq_ignore_ascii_case(status)
                })
            }
            (Self::Field { path, value }, Some(object)) => {
                let found = path.find(object);
                match value {
                    Some(value) => found.iter().any(|found| jsonpath::shown(found) == *value),
                    None => !found.is_empty(),
                }
            }
        }
    }

    fn met(&self) -> &'static str {
        if *self == Self::Deleted { "deleted" } else { "condition met" }
    }
}

/// Runs `skiff wait`.
pub(crate) async fn run(cluster: &Cluster, args: &WaitArgs) -> Result<(), CliError> {
    let fact = WaitCondition::parse(&args.fact)?;
    let deadline = Instant::now() + args.timeout;
    let keys = selected(cluster, args, &fact).await?;
    if keys.is_empty() && fact != WaitCondition::Deleted {
        return Err(CliError::usage("no matching resources found"));
    }
    for key in keys {
        let name = resource::display(key.kind, &key.name);
        loop {
            let object: Option<Value> = cluster.client.get_opt(&key).await?;
            if fact.holds(object.as_ref()) {
                print::line(&format!("{name} {}", fact.met()))?;
                break;
            }
            if object.is_none() {
                return Err(CliError::Usage(format!(
                    "{name} was deleted before the condition was met"
                )));
            }
            if Instant::now() >= deadline {
                let message = format!("timed out waiting for the condition on {name}");
                return Err(CliError::Timeout { message, code: 1 });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn selected(
    cluster: &Cluster,
    args: &WaitArgs,
    fact: &WaitCondition,
) -> Result<Vec<Key>, CliError> {
    let targets = resource::parse(&args.selection.resources)?;
    let mut keys = Vec::new();
    for target in &targets {
        if target.names.is_empty() {
            if args.selection.selector.is_none() && !args.all {
                let message = "specify object names, --selector or --all".into();
                return Err(CliError::Usage(message));
            }
            let filter = Filter::by_labels(args.selection.selector.as_deref(), false);
            let found = resource::fetch(cluster, std::slice::from_ref(target), &filter).await?;
            keys.extend(found.iter().map(|(kind, object)| json::key(*kind, object)));
            continue;
        }
        for name in &target.names {
            // A named object must exist, unless the command waits for its deletion.
            if *fact != WaitCondition::Deleted {
                cluster.get(target.kind, name).await?;
            }
            keys.push(cluster.key(target.kind, name));
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conditions_are_parsed_and_evaluated() {
        let pod = json!({"status": {"phase": "Running", "replicas": 3,
            "conditions": [{"type": "Ready", "status": "True"}, {"type": "Old", "status": "False"}]}});
        let cases = [
            ("condition=Ready", true),
            ("condition=ready=true", true),
            ("condition=Old", false),
            ("condition=Old=false", true),
            ("condition=Nosuch", false),
            ("delete", false),
            ("jsonpath={.status.phase}=Running", true),
            ("jsonpath={.status.phase}=Failed", false),
            ("jsonpath={.status.replicas}=3", true),
            ("jsonpath=.status.phase=Running", true),
            ("jsonpath={.status.phase}", true),
            ("jsonpath={.status.conditions[?(@.type==\"Ready\")].status}=True", true),
            ("jsonpath={.nosuch}", false),
        ];
        for (text, expected) in cases {
            assert_eq!(WaitCondition::parse(text).unwrap().holds(Some(&pod)), expected, "{text}");
        }
        assert!(WaitCondition::parse("delete").unwrap().holds(None));
        assert!(WaitCondition::parse("ready").is_err());
    }
}
