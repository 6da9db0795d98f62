//! The records of loaded images: which exist, which are needed, and which nodes keep a copy. Each record is a ConfigMap
//! that only administrators can write.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use skiff_api::image::ImageName;
use skiff_api::image::record::{Assignment, Catalog, Entry, Record};
use skiff_api::json::items;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{ConfigMap, NodeStatus, Parse as _, may_contain};

use super::release::{self, Outcome, Release};
use crate::state::stamp::Stamper;
use crate::{Draft, State, Write};

/// The namespace of the records.
pub const NAMESPACE: &str = "kube-system";
/// The start of their names.
pub const PREFIX: &str = "skiff-image-";
/// Limits the size of a Node, which lists its copies.
pub const RECORDS_MAX: usize = 1000;
/// With fewer copies, the loss of one node loses the image.
pub const COPIES_MIN: usize = 2;
/// Nodes fetch an image until it has this many copies, so that one node which cannot does no harm.
const COPIES: usize = COPIES_MIN + 1;
/// How many tags of a repository are kept although nothing needs them.
const UNUSED_KEPT: usize = 10;

/// The ConfigMaps of all records.
pub fn objects(state: &State) -> impl Iterator<Item = &Object> {
    state
        .list(Kind::ConfigMap, Some(NAMESPACE))
        .filter(|config_map| config_map.key().name.starts_with(PREFIX))
}

/// The record in a ConfigMap; `None` if it is damaged.
#[must_use]
pub fn parse(object: &Object) -> Option<Record> {
    let record: Record =
        serde_json::from_str(object.parse::<ConfigMap>().data().text("record")).ok()?;
    record.validate().is_ok().then_some(record)
}

/// A node's platform, such as `linux/amd64`, once its agent has run.
#[must_use]
pub fn platform(node: &Object) -> Option<String> {
    let labels = &node.meta().labels;
    Some(format!("{}/{}", labels.get("kubernetes.io/os")?, labels.get("kubernetes.io/arch")?))
}

/// The nodes that are ready.
pub fn ready_nodes(state: &State) -> impl Iterator<Item = &Object> {
    state.list(Kind::Node, None).filter(|node| node.node().is_some_and(|view| view.ready))
}

/// Whether a node reports a mark, such as [`Record::copy_mark`], or one that starts so, among its images.
#[must_use]
pub fn has_mark(node: &Object, mark: &str) -> bool {
    let is_listed = |status: NodeStatus| {
        status.images().iter().any(|image| image.names().iter().any(|name| name.starts_with(mark)))
    };
    may_contain(node, mark) && is_listed(node.parse_status())
}

/// The ready nodes that report a copy of an image.
pub fn holders<'a>(state: &'a State, record: &Record) -> impl Iterator<Item = &'a str> + use<'a> {
    let mark = record.copy_mark();
    ready_nodes(state).filter(move |node| has_mark(node, &mark)).map(|node| &*node.key().name)
}

/// The images that a node has or must fetch. A node of another platform can keep a copy too.
#[must_use]
pub fn assignment(state: &State, node: &str) -> Assignment {
    let own = state.get(&Key::cluster(Kind::Node, node));
    let beside_copies: BTreeSet<String> = super::replicated::users_of_copies(state, node)
        .flat_map(|pod| of_template(&pod.to_value(), ""))
        .collect();
    let is_assigned = |record: &Record| {
        let mark = record.copy_mark();
        let lacking = || COPIES - holders(state, record).take(COPIES).count();
        let has_room = |node: &&Object| node.node().is_some_and(|view| !view.disk_pressure);
        let candidates = ready_nodes(state).filter(has_room).filter(|node| !has_mark(node, &mark));
        own.is_some_and(|own| has_mark(own, &mark))
            || beside_copies.contains(&record.canonical())
            || candidates.take(lacking()).any(|candidate| &*candidate.key().name == node)
    };
    let all: Vec<_> = objects(state).map(parse).collect();
    Assignment {
        is_complete: all.iter().all(Option::is_some),
        records: all.into_iter().flatten().filter(is_assigned).collect(),
    }
}

/// The canonical names of the images that pods, workloads and releases use or can be rolled back to. `template_of` gives the
/// pointer to a kind's pod template.
#[must_use]
pub fn needed(state: &State, template_of: fn(Kind) -> Option<&'static str>) -> BTreeSet<String> {
    // The template of a built-in controller covers its pods.
    let is_covered = |object: &Object| {
        let parent = object.meta().controller().and_then(skiff_api::Owner::served_kind);
        object
            .pod()
            .is_some_and(|pod| pod.phase.is_terminal() || parent.and_then(template_of).is_some())
    };
    let mut names = BTreeSet::new();
    for (kind, template) in Kind::all().filter_map(|kind| Some((kind, template_of(kind)?))) {
        for object in state.list(kind, None).filter(|object| !is_covered(object)) {
            names.extend(of_template(&object.to_value(), template));
        }
    }
    for (_, record) in release::records(state, None) {
        let is_kept =
            |release: &&Release| matches!(release.outcome, Outcome::Succeeded | Outcome::Running);
        let images =
            record.items.iter().filter(is_kept).flat_map(|release| release.images.values());
        names.extend(images.map(|image| ImageName::parse(&image.name).canonical()));
    }
    names
}

/// The canonical names of the images in the pod template at a pointer.
#[must_use]
pub fn of_template(workload: &Value, template: &str) -> Vec<String> {
    let mut names = Vec::new();
    for (list, field) in
        [("initContainers", "/image"), ("containers", "/image"), ("volumes", "/image/reference")]
    {
        let listed = items(workload, &format!("{template}/spec/{list}"));
        let images = listed.iter().filter_map(|item| item.pointer(field)?.as_str());
        names.extend(images.map(|image| ImageName::parse(image).canonical()));
    }
    names
}

/// All images with their copies.
#[must_use]
pub fn catalog(state: &State, needed: &BTreeSet<String>) -> Catalog {
    let mut platforms = BTreeMap::new();
    for name in state.list(Kind::Node, None).filter_map(platform) {
        *platforms.entry(name).or_default() += 1;
    }
    let entry = |object: &Object| {
        let record = parse(object)?;
        Some(Entry {
            loaded: object.parse::<ConfigMap>().data().text("loaded").to_owned(),
            nodes: holders(state, &record).map(str::to_owned).collect(),
            in_use: needed.contains(&record.canonical()),
            record,
        })
    };
    let mut items: Vec<_> = objects(state).filter_map(entry).collect();
    items.sort_by(|a, b| a.record.name.cmp(&b.record.name));
    Catalog { platforms, items }
}

/// The write that stores a record under `key`, and drops the oldest unused tags of its repository.
pub fn save(
    state: &State,
    key: &Key,
    record: &Record,
    needed: &BTreeSet<String>,
    stamper: &mut Stamper,
) -> Option<Write> {
    let data = json!({"record": json!(record).to_string(), "loaded": stamper.at().rfc3339()});
    let draft = state
        .get(key)
        .map_or_else(|| Draft::new(key.kind, NAMESPACE, &key.name, stamper), Draft::of);
    let write = draft.with("data", data).write()?;
    let repository = ImageName::parse(&record.name).name;
    let is_unused = |other: Record| {
        ImageName::parse(&other.name).name == repository && !needed.contains(&other.canonical())
    };
    let others = objects(state).filter(|object| object.key() != key);
    let mut unused: Vec<_> = others.filter(|object| parse(object).is_some_and(is_unused)).collect();
    unused.sort_by_key(|object| std::cmp::Reverse(object.revision()));
    Some(unused.into_iter().skip(UNUSED_KEPT).map(Write::remove).fold(write, Write::and))
}
