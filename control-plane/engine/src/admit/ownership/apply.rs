//! Handles one server-side apply request: computes the new object and its field owners, or reports the conflicting
//! managers. Messages use Kubernetes' wording.

use serde_json::{Map, Value};
use skiff_api::json::text;
use skiff_api::{Cause, Details, Reason, Status};

use super::entries::{self, Entry, Manager, Operation};
use super::fields::Fields;
use crate::kinds::metadata::ANNOTATIONS_BYTES_MAX;

use super::{MANAGED, Scope, managed, merge, release, take_managed, walk};

/// If an object has no `managedFields`, its first server-side apply assigns all existing fields to this manager.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The manager name of `kubectl apply`, which may take over the fields of an earlier client-side apply.
const KUBECTL: &str = "kubectl";
/// The annotation in which client-side apply records its configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The parameters of a server-side apply request.
#[derive(Clone, Copy, Debug)]
pub struct Apply<'a> {
    /// The field manager's name.
    pub manager: &'a str,
    /// Whether conflicting fields are taken from other managers instead of failing the request.
    pub force: bool,
    /// The target of the request.
    pub scope: Scope<'a>,
}

/// Applies a configuration to the live object, or creates a new object if there is none. The result must still be
/// admitted, with [`super::Writer::Applier`].
///
/// # Errors
/// 400 for an invalid configuration, 409 if it changes fields that other managers own and `force` is not set.
pub fn apply(live: Option<Value>, config: &Value, request: &Apply<'_>) -> Result<Value, Status> {
    let (scope, of) = (&request.scope, request.scope.schema());
    check(config, request)?;
    let version = scope.version();
    let mut owners = match &live {
        Some(live) => owners(live, scope),
        None => Vec::new(),
    };
    let manager = scope.manager(request.manager, Operation::Apply);
    let index = owners.iter().position(|owner| owner.manager == manager);
    let before = index.map(|index| owners.remove(index).fields);
    let claimed = scope.owned(walk::claimed(config, of));
    let mut new = match live.clone() {
        Some(live) => merge::merged(live, config, of),
        None => config.clone(),
    };
    if let Some(before) = before {
        let mut kept = claimed.clone();
        for owner in &owners {
            kept.unite(owner.fields.clone());
        }
        merge::prune(&mut new, of, &before, &kept);
    }
    let changes = scope.changes(live.as_ref(), &new);
    if !request.force {
        let taken = taken_over(live.as_ref(), request);
        refuse_conflicts(&owners, &changes.set, &taken, &version)?;
    }
    release(&mut owners, &changes);
    entries::assign(&mut owners, manager, claimed, scope.at);
    take_managed(&mut new);
    note_last_applied(&mut new, config, request.manager);
    let entries = entries::write(owners, &version);
    let entries = entries.and_then(|text| serde_json::from_str(&text).ok());
    if let (Some(entries), Some(Value::Object(metadata))) = (entries, new.get_mut("metadata")) {
        metadata.insert(MANAGED.to_owned(), entries);
    }
    Ok(new)
}

/// Rejects a configuration that sets `managedFields`, has the wrong type, or has ambiguous list items.
fn check(config: &Value, request: &Apply<'_>) -> Result<(), Status> {
    let scope = &request.scope;
    let bad = |message: String| Err(Status::failure(Reason::BadRequest, message));
    if managed(config).is_some() {
        return bad("metadata.managedFields must be nil".to_owned());
    }
    let (version, kind) = (text(config, "/apiVersion"), text(config, "/kind"));
    let kind_of = format!("{version}, Kind={kind}");
    if version != scope.of.api_version() || kind != scope.of.kind().info().name {
        let slash = if version.contains('/') { "" } else { "/" };
        return bad(format!("invalid object type: {slash}{kind_of}"));
    }
    let Some(why) = walk::ambiguity(config, scope.schema()) else {
        return Ok(());
    };
    let namespace = text(config, "/metadata/namespace");
    let name = text(config, "/metadata/name");
    bad(format!("failed to create typed patch object ({namespace}/{name}; {kind_of}): {why}"))
}

/// The object's current field owners. If it has none, all its fields are assigned to [`BEFORE_FIRST_APPLY`].
fn owners(live: &Value, scope: &Scope<'_>) -> Vec<Entry> {
    let version = scope.version();
    let known = managed(live).and_then(|entries| entries::read(entries, &version).ok());
    let mut owners = known.unwrap_or_default();
    if owners.is_empty() {
        let whole = Scope { part: None, ..*scope };
        let manager = whole.manager(BEFORE_FIRST_APPLY, Operation::Update);
        let fields = whole.changes(None, live).set;
        entries::assign(&mut owners, manager, fields, scope.at);
    }
    owners
}

/// The fields that kubectl's last client-side apply set and that are still unchanged. A server-side apply by kubectl
/// takes them over without a conflict.
fn taken_over(live: Option<&Value>, request: &Apply<'_>) -> Fields {
    let (scope, of) = (&request.scope, request.scope.schema());
    let last = live.and_then(last_applied);
    let last = last
        .filter(|_| request.manager == KUBECTL)
        .and_then(|text| serde_json::from_str::<Value>(text).ok());
    let Some(last) = last else {
        return Fields::default();
    };
    let mut same = scope.owned(walk::claimed(&last, of));
    let changes = walk::changes(Some(&last), live, of);
    same.subtract(&changes.set);
    same.subtract(&changes.removed);
    same
}

fn last_applied(object: &Value) -> Option<&str> {
    let annotations = object.get("metadata")?.get("annotations")?;
    let text = annotations.get(LAST_APPLIED)?.as_str()?;
    Some(text).filter(|text| !text.is_empty())
}

/// Updates kubectl's last-applied annotation if it exists, so that users can return to client-side apply. Like kubectl,
/// drops that annotation if the object's annotations exceed their size limit.
fn note_last_applied(object: &mut Value, config: &Value, manager: &str) {
    if manager != KUBECTL || last_applied(object).is_none() {
        return;
    }
    let mut config = config.clone();
    if let Some(all) = annotations(&mut config) {
        all.remove(LAST_APPLIED);
    }
    if let Some(all) = annotations(object) {
        all.insert(LAST_APPLIED.to_owned(), format!("{config}\n").into());
        let size = |(name, text): (&String, &Value)| name.len() + text.as_str().map_or(0, str::len);
        if all.iter().map(size).sum::<usize>() > ANNOTATIONS_BYTES_MAX {
            all.remove(LAST_APPLIED);
        }
    }
}

fn annotations(object: &mut Value) -> Option<&mut Map<String, Value>> {
    let metadata = object.get_mut("metadata")?;
    metadata.get_mut("annotations")?.as_object_mut()
}

/// Returns a conflict error if any of the `changed` fields belongs to another manager. The fields in `taken` may be
/// taken over without a conflict.
fn refuse_conflicts(
    owners: &[Entry],
    changed: &Fields,
    taken: &Fields,
    version: &str,
) -> Result<(), Status> {
    let mut conflicts: Vec<(&Manager, Vec<String>)> = Vec::new();
    for owner in owners {
        let mut fields = owner.fields.shared(changed);
        fields.subtract(taken);
        if !fields.is_empty() {
            conflicts.push((&owner.manager, fields.paths()));
        }
    }
    conflicts.sort();
    let describe = |manager: &Manager| {
        let mut describe = format!("{:?}", manager.name);
        if !manager.subresource.is_empty() {
            describe += &format!(" with subresource {:?}", manager.subresource);
        }
        if manager.operation == Operation::Update {
            describe += &format!(" using {version}");
        }
        describe
    };
    let message = match conflicts.as_slice() {
        [] => return Ok(()),
        [(manager, fields)] if fields.len() == 1 => {
            let field = fields.concat();
            let with = describe(manager);
            format!("Apply failed with 1 conflict: conflict with {with}: {field}")
        }
        many => {
            let count: usize = many.iter().map(|(_, fields)| fields.len()).sum();
            let lists: Vec<String> = many
                .iter()
                .map(|(manager, fields)| {
                    let with = describe(manager);
                    format!("conflicts with {with}:\n- {}", fields.join("\n- "))
                })
                .collect();
            format!("Apply failed with {count} conflicts: {}", lists.join("\n"))
        }
    };
    let causes = conflicts.into_iter().flat_map(|(manager, fields)| {
        let message = format!("conflict with {}", describe(manager));
        fields.into_iter().map(move |field| Cause {
            reason: "FieldManagerConflict".to_owned(),
            message: message.clone(),
            field,
        })
    });
    let details = Details { causes: causes.collect(), ..Details::default() };
    let mut status = Status::failure(Reason::Conflict, message);
    status.details = Some(details);
    Err(status)
}
