//! Parses resource arguments such as `pods,deploy`, `pod/a` and `all` into kinds and names, and fetches the objects.

use serde_json::Value;
use skiff_api::{Key, Kind, Scope};
use skiff_client::ListOptions;

use crate::client::connect::Cluster;
use crate::client::discover;
use crate::json;
use crate::output::error::CliError;

/// A kind and the selected object names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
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

impl Filter<'_> {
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
pub(crate) fn parse(words: &[String]) -> Result<Vec<Target>, CliError> {
    if words.iter().any(|word| word.contains('/')) {
        return words
            .iter()
            .map(|word| parse_slashed(word))
            .collect::<Result<_, _>>()
            .map(join);
    }
    let Some((types, names)) = words.split_first() else {
        return Err(CliError::Usage(
            "specify a resource: TYPE, TYPE NAME or TYPE/NAME".into(),
        ));
    };
    let mut targets = Vec::new();
    for word in types.split(',').filter(|word| !word.is_empty()) {
        let mut kinds = Kind::in_category(word);
        if kinds.is_empty() || Kind::by_alias(word).is_some() {
            kinds = vec![kind(word)?];
        } else if !names.is_empty() {
            return Err(CliError::Usage(format!(
                "names cannot be combined with `{word}`"
            )));
        }
        targets.extend(kinds.into_iter().map(|kind| Target {
            kind,
            names: names.to_vec(),
        }));
    }
    Ok(targets)
}

/// Like [`parse`], but first runs discovery for a built-in category such as `all`, which can include custom kinds.
pub(crate) async fn resolve(cluster: &Cluster, words: &[String]) -> Result<Vec<Target>, CliError> {
    let is_built_in = |word| Kind::all().any(|kind| kind.info().categories.contains(&word));
    if words
        .first()
        .is_some_and(|types| types.split(',').any(is_built_in))
    {
        discover::fetch_kinds(cluster).await?;
    }
    parse(words)
}

/// Like [`parse`], but requires object names.
pub(crate) fn parse_named(words: &[String]) -> Result<Vec<Target>, CliError> {
    let targets = parse(words)?;
    match targets.iter().find(|target| target.names.is_empty()) {
        Some(target) => {
            let singular = target.kind.info().singular;
            Err(CliError::Usage(format!(
                "specify a {singular} name: {singular}/NAME"
            )))
        }
        None => Ok(targets),
    }
}

/// Looks up a kind by its name, plural or short name.
pub(crate) fn kind(word: &str) -> Result<Kind, CliError> {
    Kind::by_alias(word).ok_or_else(|| CliError::UnknownKind(word.to_owned()))
}

/// Parses `TYPE/NAME`.
pub(crate) fn parse_slashed(word: &str) -> Result<Target, CliError> {
    match word.split_once('/') {
        Some((alias, name)) if !alias.is_empty() && !name.is_empty() && !name.contains('/') => {
            Ok(Target {
                kind: kind(alias)?,
                names: vec![name.to_owned()],
            })
        }
        _ => Err(CliError::Usage(format!(
            "{word:?} is not TYPE/NAME; if one argument has a slash, all must have one"
        ))),
    }
}

/// Merges adjacent targets of the same kind.
fn join(targets: Vec<Target>) -> Vec<Target> {
    let mut joined: Vec<Target> = Vec::new();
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
    targets: &[Target],
    filter: &Filter<'_>,
) -> Result<Vec<(Kind, Value)>, CliError> {
    let mut found = Vec::new();
    for target in targets {
        if target.names.is_empty() {
            let scope = cluster.scope(filter.all_namespaces);
            let list = cluster
                .client
                .list(target.kind, scope, &filter.options())
                .await?;
            found.extend(list.items.into_iter().map(|item| (target.kind, item)));
            continue;
        }
        if filter.labels.is_some() || filter.fields.is_some() {
            return Err(CliError::Usage(
                "names cannot be combined with a selector".into(),
            ));
        }
        for name in &target.names {
            let key = Key::new(target.kind, &cluster.namespace, name);
            found.push((target.kind, cluster.client.get(&key).await?));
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
        fields
            .entry("apiVersion")
            .or_insert_with(|| kind.info().api_version().into());
        fields
            .entry("kind")
            .or_insert_with(|| kind.info().name.into());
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

/// kubectl's message for an empty result.
pub(crate) fn nothing_found(cluster: &Cluster, targets: &[Target], all_namespaces: bool) -> String {
    let namespaced = targets
        .iter()
        .any(|t| t.kind.info().scope == Scope::Namespaced);
    if namespaced && !all_namespaces {
        format!("No resources found in {} namespace.", cluster.namespace)
    } else {
        "No resources found".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(words: &str) -> String {
        let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
        match parse(&words) {
            Ok(targets) => {
                let show = |t: &Target| format!("{}[{}]", t.kind, t.names.join(" "));
                targets.iter().map(show).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn words_name_objects() {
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
            (
                "widgets",
                "the server doesn't have a resource type \"widgets\"",
            ),
            (
                "pod/a b",
                "\"b\" is not TYPE/NAME; if one argument has a slash, all must have one",
            ),
            (
                "pod/",
                "\"pod/\" is not TYPE/NAME; if one argument has a slash, all must have one",
            ),
            ("all a", "names cannot be combined with `all`"),
        ];
        for (words, expected) in cases {
            assert_eq!(shown(words), expected, "{words}");
        }
    }
}
