//! `skiff explain`: prints the fields of a kind from the server's OpenAPI document.

use serde_json::{Value, json};
use skiff_api::json::{at, entries, items, text};
use skiff_client::Request;

use crate::args::ExplainArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

/// Maximum nesting of fields and lists to follow, because a type can be recursive.
const DEPTH_MAX: usize = 32;

/// Runs `skiff explain`.
pub(crate) async fn run(cluster: &Cluster, args: &ExplainArgs) -> Result<(), CliError> {
    let mut path = args.path.split_terminator('.');
    let info = resource::kind(path.next().unwrap_or_default())?.info();
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let request = Request::get(format!("/openapi/v3/{root}/{}", info.api_version()));
    let document: Value = cluster.client.json(request).await?;
    let own = json!({"group": info.group, "version": info.version, "kind": info.name});
    let mut schemas = entries(&document, "/components/schemas").map(|(_, schema)| schema);
    let found =
        schemas.find(|schema| items(schema, "/x-kubernetes-group-version-kind").contains(&own));
    let mut schema = found.ok_or_else(|| CliError::UnknownKind(info.qualified()))?;
    let mut heading = String::new();
    for name in path {
        let field = at(unwrapped(&document, schema).1, "/properties").get(name);
        schema = field.ok_or_else(|| CliError::Usage(format!("field {name:?} does not exist")))?;
        heading = format!("\nFIELD: {name} <{}>\n", unwrapped(&document, schema).0);
    }
    if !info.group.is_empty() {
        print::line(&format!("GROUP:      {}", info.group))?;
    }
    print::text(&format!("KIND:       {}\nVERSION:    {}\n{heading}", info.name, info.version))?;
    describe(schema)?;
    let (_, object) = unwrapped(&document, schema);
    if object.get("properties").is_some() {
        print::line("\nFIELDS:")?;
    }
    fields(&document, object, 1, args)
}

/// Follows references, lists and maps. Returns the type's display name, such as `[]Container`, and the innermost
/// schema.
fn unwrapped<'a>(document: &'a Value, mut schema: &'a Value) -> (String, &'a Value) {
    let mut around = String::new();
    for _ in 0..DEPTH_MAX {
        let reference = schema.get("$ref").or(schema.pointer("/allOf/0/$ref"));
        if let Some(reference) = reference.and_then(Value::as_str) {
            let name = reference.rsplit('.').next().unwrap_or_default();
            return (around + name, at(document, reference.trim_start_matches('#')));
        }
        let (word, inner) = match (schema.get("items"), schema.get("additionalProperties")) {
            (Some(item), _) => ("[]", item),
            (None, Some(value)) => ("map[string]", value),
            (None, None) => break,
        };
        around.push_str(word);
        schema = inner;
    }
    match text(schema, "/type") {
        "" | "object" => (around + "Object", schema),
        scalar => (around + scalar, schema),
    }
}

fn fields(
    document: &Value,
    object: &Value,
    depth: usize,
    args: &ExplainArgs,
) -> Result<(), CliError> {
    for (name, field) in entries(object, "/properties") {
        let (of, inner) = unwrapped(document, field);
        let is_required = items(object, "/required").iter().any(|required| required == name);
        let mark = if is_required { " -required-" } else { "" };
        print::line(&format!("{}{name}\t<{of}>{mark}", "  ".repeat(depth)))?;
        if !args.recursive {
            describe(field)?;
        } else if depth < DEPTH_MAX {
            fields(document, inner, depth + 1, args)?;
        }
    }
    Ok(())
}

/// Prints a schema's description.
fn describe(schema: &Value) -> Result<(), CliError> {
    text(schema, "/description").lines().try_for_each(|line| print::line(&format!("    {line}")))
}
