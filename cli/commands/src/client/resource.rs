//! Parses resource arguments such as `pods,deploy`, `pod/a` and `all` into kinds and names, and fetches the objects.

use serde_json::Value;
use skiff_api::{Key, Kind, Scope};
use skiff_client::ListOptions;

use crate::client::connect::Cluster;
use crate::client::discover;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// A kind and the selected object names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Selection {
    /// The kind.
    pub kind: Kind,
    /// The object names; empty selects the whole collection.
    pub names: Vec<String>,
}

/// Restricts which objects of a collection are listed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter<'a> {
    /// A label selector.
    pub labels: Option<&'a str>,
    /// A field selector.
    pub fields: Option<&'a str>,
    /// Whether to list all namespaces.
    pub all_namespaces: bool,
}

impl<'a> Filter<'a> {
    /// A filter with an optional label selector and no field selector.
    pub(crate) fn by_labels(labels: Option<&'a str>, all_namespaces: bool) -> Self {
        Self { labels, fields: None, all_namespaces }
    }

    /// Fails if there is a selector. Called when the user has named objects.
    pub(crate) fn require_no_selector(&self) -> Result<(), CliError> {
        match self.labels.or(self.fields) {
            Some(_) => Err(CliError::usage("names cannot be combined with a selector")),
            None => Ok(()),
        }
    }

    /// The list options for this filter.
    pub(crate) fn options(&self) -> ListOptions {
        ListOptions {
            label_selector: self.labels.map(str::to_owned),
            field_selector: self.fields.map(str::to_owned),
            limit: None,
        }
    }
}

/// Parses `TYPE[,TYPE…] [NAME…]` or `TYPE/NAME…`.
pub(crate) fn parse(words: &[String]) -> Result<Vec<Selection>, CliError> {
    if words.iter().any(|word| word.contains('/')) {
        return words.iter().map(|word| parse_slashed(word)).collect::<Result<_, _>>().map(join);
    }
    let Some((types, names)) = words.split_first() else {
        return Err(CliError::usage("specify a resource: TYPE, TYPE NAME or TYPE/NAME"));
    };
    let mut targets = Vec::new();
    for word in types.split(',').filter(|word| !word.is_empty()) {
        let mut kinds = Kind::in_category(word);
        if kinds.is_empty() || Kind::by_alias(word).is_some() {
            kinds = vec![kind(word)?];
        } else if !names.is_empty() {
            return Err(CliError::Usage(format!(
                "object names cannot be combined with the resource category `{word}`"
            )));
        }
        targets.extend(kinds.into_iter().map(|kind| Selection { kind, names: names.to_vec() }));
    }
    Ok(targets)
}

/// Like [`parse`], but first runs discovery for a built-in category such as `all`, which can include custom kinds.
pub(crate) async fn resolve(
    cluster: &Cluster,
    words: &[String],
) -> Result<Vec<Selection>, CliError> {
    let is_built_in = |word| Kind::all().any(|kind| kind.info().categories.contains(&word));
    if let Some(types) = words.first()
        && types.split(',').any(is_built_in)
    {
        discover::fetch_kinds(cluster).await?;
    }
    parse(words)
}

/// Like [`parse`], but requires object names.
pub(crate) fn parse_named(words: &[String]) -> Result<Vec<Selection>, CliError> {
    let targets = parse(words)?;
    match targets.iter().find(|target| target.names.is_empty()) {
        Some(target) => {
            let singular = target.kind.info().singular;
            Err(CliError::Usage(format!("specify a {singular} name: {singular}/NAME")))
        }
        None => Ok(targets),
    }
}

/// Like [`parse_named`], but returns the key of each object.
pub(crate) fn named_keys(cluster: &Cluster, words: &[String]) -> Result<Vec<Key>, CliError> {
    let mut keys = Vec::new();
    for Selection { kind, names } in parse_named(words)? {
        keys.extend(names.iter().map(|name| cluster.key(kind, name)));
    }
    Ok(keys)
}

/// Looks up a kind by its name, plural or short name.
pub(crate) fn kind(word: &str) -> Result<Kind, CliError> {
    Kind::by_alias(word).ok_or_else(|| CliError::UnknownKind(word.to_owned()))
}

/// Parses `TYPE/NAME`.
pub(crate) fn parse_slashed(word: &str) -> Result<Selection, CliError> {
    match word.split_once('/') {
        Some((alias, name)) if !alias.is_empty() && !name.is_empty() && !name.contains('/') => {
            Ok(Selection { kind: kind(alias)?, names: vec![name.to_owned()] })
        }
        _ => Err(CliError::Usage(format!(
            "{word:?} is not TYPE/NAME; if one argument has a slash, all must have one"
        ))),
    }
}

/// Merges adjacent targets of the same kind.
fn join(targets: Vec<Selection>) -> Vec<Selection> {
    let mut joined: Vec<Selection> = Vec::new();
    for target in targets {
        match joined.last_mut().filter(|last| last.kind == target.kind) {
            Some(last) => last.names.extend(target.names),
            None => joined.push(target),
        }
    }
    joined
}

/// Fetches the selected objects. A name that does not exist is an error.
pub(crate) async fn fetch(
    cluster: &Cluster,
    targets: &[Selection],
    filter: &Filter<'_>,
) -> Result<Vec<(Kind, Value)>, CliError> {
    let mut found = Vec::new();
    for target in targets {
        if target.names.is_empty() {
            let scope = cluster.scope(filter.all_namespaces);
            let items = cluster.list(target.kind, scope, &filter.options()).await?;
            found.extend(items.into_iter().map(|item| (target.kind, item)));
            continue;
        }
        filter.require_no_selector()?;
        for name in &target.names {
            found.push((target.kind, cluster.get(target.kind, name).await?));
        }
    }
    for (kind, object) in &mut found {
        stamp(*kind, object);
    }
    Ok(found)
}

/// Fills in `apiVersion` and `kind`, which list items lack.
pub(crate) fn stamp(kind: Kind, object: &mut Value) {
    if let Some(fields) = object.as_object_mut() {
        let info = kind.info();
        fields.entry("apiVersion").or_insert_with(|| info.api_version().into());
        fields.entry("kind").or_insert_with(|| info.name.into());
    }
}

/// Formats an object's name for output: `pod/front`, `deployment.apps/front`.
pub(crate) fn display(kind: Kind, name: &str) -> String {
    format!("{}/{name}", qualified(kind))
}

/// Formats a kind with its group: `pod`, `deployment.apps`.
pub(crate) fn qualified(kind: Kind) -> String {
    let info = kind.info();
    if info.group.is_empty() {
        info.singular.to_owned()
    } else {
        format!("{}.{}", info.singular, info.group)
    }
}

/// Like [`display`], but reads the name from `object`.
pub(crate) fn display_object(kind: Kind, object: &Value) -> String {
    display(kind, json::name(object))
}

/// Prints kubectl's message for an empty result.
pub(crate) fn note_empty(cluster: &Cluster, targets: &[Selection], all_namespaces: bool) {
    let is_namespaced = |target: &Selection| target.kind.info().scope == Scope::Namespaced;
    match cluster.scope(all_namespaces) {
        Some(namespace) if targets.iter().any(is_namespaced) => {
            print::note(&format!("No resources found in {namespace} namespace."));
        }
        Some(_) | None => print::note("No resources found"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(words: &str) -> String {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        match parse(&words) {
            Ok(targets) => {
                let show = |t: &Selection| format!("{}[{}]", t.kind, t.names.join(" "));
                targets.iter().map(show).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn arguments_resolve_to_objects() {
        let cases = [
            ("pods", "Pod[]"),
            ("po,deploy", "Pod[] Deployment[]"),
            ("pod a b", "Pod[a b]"),
            ("pod/a pod/b deploy/c", "Pod[a b] Deployment[c]"),
            (
                "all",
                "Pod[] Service[] ReplicationController[] DaemonSet[] Deployment[] ReplicaSet[] StatefulSet[] \
                 HorizontalPodAutoscaler[] CronJob[] Job[]",
            ),
            ("widgets", "the server doesn't have a resource type \"widgets\""),
            ("pod/a b", "\"b\" is not TYPE/NAME; if one argument has a slash, all must have one"),
            ("pod/", "\"pod/\" is not TYPE/NAME; if one argument has a slash, all must have one"),
            ("all a", "object names cannot be combined with the resource category `all`"),
        ];
        for (words, expected) in cases {
            assert_eq!(shown(words), expected, "{words}");
        }
    }
}
