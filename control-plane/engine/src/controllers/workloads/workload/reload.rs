//! Rolls out a workload with the [`RELOAD`] annotation when a ConfigMap or Secret that its pods use changes.
//!
//! The pods read immutable copies of those ConfigMaps and Secrets. An annotation of the pod template names the copies.
//! New content therefore creates a new revision, and old revisions keep their old content.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skiff_api::{Key, Kind, Object, json};
use skiff_objects::{
    AnyObject as _, Parse as _, Pod, Secret, Workload, may_contain, settings::RELOAD,
};

use super::BURST_BYTES;
use crate::controllers::{dependents, keys_of, warning};
use crate::object::edit::entry;
use crate::object::event;
use crate::object::references::config_references;
use crate::policy::quota::Quotas;
use crate::policy::refused::Refused;
use crate::state::accepts_new_objects;
use crate::state::stamp::{digest, letters};
use crate::{Change, Draft, Expect, Stamper, State, Write};

/// Pod template annotation: a JSON map from `ConfigMap/NAME` or `Secret/NAME` to the name of the immutable copy that
/// pods read instead.
const COPIES: &str = "skiff.io/config-copies";
/// Annotation on a copy of a ConfigMap or Secret: the name of the original.
const ORIGINAL: &str = "skiff.io/copy-of";
/// Annotation on a copy: the cluster revision at which the original last changed to the content of this copy.
const TAKEN: &str = "skiff.io/copied-at";
const CONTENT: [&str; 2] = ["data", "binaryData"];

type Copies = BTreeMap<String, String>;

fn copies(template: &Value) -> Copies {
    serde_json::from_str(json::annotation(template, COPIES)).unwrap_or_default()
}

/// Points a new pod's ConfigMap and Secret references at the copies that its template names.
pub(super) fn use_copies(pod: &mut Value) {
    let copies = copies(pod);
    if copies.is_empty() {
        return;
    }
    for (kind, pointer) in config_references(pod) {
        let copy = copies.get(&format!("{kind}/{}", json::text(pod, &pointer)));
        if let (Some(copy), Some(name)) = (copy, pod.pointer_mut(&pointer)) {
            *name = copy.as_str().into();
        }
    }
}

/// The workloads of `kind` that may need a rollout after a ConfigMap or Secret has changed.
pub(crate) fn wakes(state: &State, change: &Change, kind: Kind) -> Vec<Key> {
    let key = change.key();
    let all = state.list(kind, Some(&key.namespace));
    keys_of(all.filter(|object| may_contain(object, RELOAD.key) && may_contain(object, &key.name)))
}

/// The atomic write that updates a workload's copies of its ConfigMaps and Secrets; `None` if they are up to date.
pub(crate) fn reconcile(state: &State, owner: &Object, stamper: &mut Stamper) -> Option<Write> {
    let namespace = &owner.key().namespace;
    let is_concerned = may_contain(owner, RELOAD.key) || may_contain(owner, COPIES);
    if !is_concerned || super::is_deleted(owner) || !accepts_new_objects(state, namespace) {
        return None;
    }
    let mut draft = Draft::of(owner);
    let is_on = RELOAD.of(&draft.value);
    let template = draft.edit::<Workload>().spec_mut().template_mut();
    let named: BTreeSet<Key> = config_references(template)
        .into_iter()
        .filter(|_| is_on)
        .map(|(kind, at)| Key::new(kind, namespace, json::text(template, &at)))
        .collect();
    let (before, mut after) = (copies(template), Copies::new());
    let (mut writes, mut current) = (Vec::new(), BTreeSet::new());
    let mut quotas = Quotas::read(state, namespace);
    for key in named {
        let label = format!("{}/{}", key.kind, key.name);
        let exists = |name: &&String| state.get(&Key::new(key.kind, namespace, name)).is_some();
        let mut chosen = before.get(&label).filter(exists).cloned();
        if let Some(original) = state.get(&key).filter(|object| !is_ca_secret(object)) {
            let (name, write) = copy(state, owner, original, stamper);
            match write {
                // The original ConfigMap or Secret is unchanged, so keep the copy that the template names. That may be
                // an older copy, if the workload was rolled back.
                None => drop(chosen.get_or_insert_with(|| name.clone())),
                // This pass's writes have reached their size limit. The next pass creates the remaining copies.
                Some(_) if writes.iter().map(Write::size).sum::<usize>() > BURST_BYTES => {}
                Some(write) => match charge_quota(&mut quotas, &write) {
                    Ok(()) => {
                        chosen = Some(name.clone());
                        writes.push(write);
                    }
                    Err(why) => {
                        writes.extend(report_failure(state, owner, &label, &why.message, stamper))
                    }
                },
            }
            current.insert(name);
        }
        after.extend(chosen.map(|name| (label, name)));
    }
    if after != before {
        name_copies(template, &after);
    }
    let stale = unused(state, owner).filter(|copy| !current.contains(&*copy.key().name));
    writes.extend(stale.map(Write::remove));
    draft.write().into_iter().chain(writes).reduce(Write::and)
}

fn name_copies(template: &mut Value, copies: &Copies) {
    let annotations = entry(template.metadata_mut(), "annotations");
    annotations.remove(COPIES);
    if !copies.is_empty() {
        annotations.insert(COPIES.into(), serde_json::json!(copies).to_string().into());
    }
}

/// Whether a Secret holds the cluster's CA. It is never copied, because nodes must not be able to read it.
fn is_ca_secret(original: &Object) -> bool {
    original.kind() == Kind::Secret && original.parse::<Secret>().type_() == "skiff.io/ca"
}

/// If the write creates a copy of a ConfigMap or Secret, charges it to the namespace's quotas.
fn charge_quota(quotas: &mut Quotas, write: &Write) -> Result<(), Refused> {
    match write {
        Write::Put { expect: Expect::Absent, object } => quotas.reserve(None, object),
        Write::Put { .. } | Write::Delete { .. } | Write::Group(_) => Ok(()),
    }
}

/// Records an Event, once, saying that copying a ConfigMap or Secret would exceed a quota. The workload keeps its
/// current configuration.
fn report_failure(
    state: &State,
    owner: &Object,
    label: &str,
    why: &str,
    stamper: &mut Stamper,
) -> Option<Write> {
    let message = format!("Cannot create a copy of {label}: {why}");
    let source = super::source(owner.kind());
    let note = warning(owner, &source, "FailedReload", &message);
    event::last_recorded(state, &note).is_none().then(|| event::record(state, &note, stamper))
}

/// The name of the copy that holds a ConfigMap's or Secret's current content. Also returns the write, if one is needed,
/// that creates this copy or marks it as the newest.
fn copy(
    state: &State,
    owner: &Object,
    original: &Object,
    stamper: &mut Stamper,
) -> (String, Option<Write>) {
    let (key, value) = (original.key(), original.to_value());
    let owned = dependents(state, owner, key.kind).map(|copy| (copy, copy.to_value()));
    let mut known: Vec<_> =
        owned.filter(|(_, copy)| json::annotation(copy, ORIGINAL) == &*key.name).collect();
    // Ignore a revision in the future, which only a client could have written.
    let taken_at = |copy: &Value| {
        let revision = json::annotation(copy, TAKEN).parse::<u64>().ok();
        revision.filter(|at| *at <= state.revision().0)
    };
    known.sort_by_key(|(_, copy)| taken_at(copy));
    let same =
        known.iter().rposition(|(_, copy)| CONTENT.iter().all(|field| copy[field] == value[field]));
    let taken = state.revision().to_string();
    let mut draft = match same {
        Some(index) if index + 1 == known.len() => {
            return (known[index].0.key().name.to_string(), None);
        }
        Some(index) => Draft::of(known[index].0),
        None => {
            // Do not derive the copy's name from its content: such a hash would leak information about a Secret to
            // anyone who can read the pod.
            let hash = digest([
                owner.meta().uid.as_str().as_bytes(),
                key.name.as_bytes(),
                taken.as_bytes(),
            ]);
            let name = format!("{:.242}-{}", key.name, letters(hash, 10));
            let mut copy = Draft::new(key.kind, &key.namespace, &name, stamper).owned_by(owner);
            for field in CONTENT.into_iter().filter(|field| value[field].is_object()) {
                copy.value[field] = value[field].clone();
            }
            (crate::kinds::rules(key.kind).default)(&mut copy.value);
            copy.with("immutable", true.into())
        }
    };
    draft.annotate(ORIGINAL, Some(&key.name));
    draft.annotate(TAKEN, Some(&taken));
    (json::name(&draft.value).to_owned(), draft.write())
}

/// The copies of ConfigMaps and Secrets that neither the workload nor any of its revisions refers to.
fn unused<'a>(state: &'a State, owner: &'a Object) -> impl Iterator<Item = &'a Object> {
    let of = move |kinds: [Kind; 2]| {
        kinds.into_iter().flat_map(move |kind| dependents(state, owner, kind))
    };
    of([Kind::ConfigMap, Kind::Secret]).filter(move |copy| {
        let mut users = of([Kind::ReplicaSet, Kind::ControllerRevision]).chain([owner]);
        !users.any(|user| uses(user, copy.key()))
            && !json::annotation(&copy.to_value(), ORIGINAL).is_empty()
    })
}

fn uses(user: &Object, config: &Key) -> bool {
    if !may_contain(user, &config.name) {
        return false;
    }
    let value = user.to_value();
    let template = json::at(&value, crate::kinds::pod_template(user.kind()).unwrap_or_default());
    copies(template).values().any(|name| *name == *config.name)
        || crate::object::references::names_config(Pod::of(template), config.kind, &config.name)
}
