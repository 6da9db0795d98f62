//! Findings about loaded images that are lost, or would be with one node, and about pulled ones that a node cannot get.

use std::cell::LazyCell;

use skiff_api::Object;
use skiff_api::finding::{Cause, Finding, Severity};
use skiff_api::image::record::{LACK_PREFIX, Record, lack_mark};
use skiff_engine::State;
use skiff_engine::kinds::pod_template;
use skiff_engine::policy::images::{self, COPIES_MIN};
use skiff_engine::schedule::standby;

use crate::problem::warning;
use crate::text::{command, listed};

pub(super) fn find(state: &State) -> Vec<Finding> {
    let needed = LazyCell::new(|| images::needed(state, pod_template));
    let wanted = images::ready_nodes(state).take(COPIES_MIN).count();
    let examine = |object: &Object| {
        let Some(record) = images::parse(object) else {
            return Some(damaged(object));
        };
        let holders: Vec<_> = images::holders(state, &record).take(wanted).collect();
        let is_at_risk = holders.len() < wanted && needed.contains(&record.canonical());
        is_at_risk.then(|| too_few(object, &record, holders.first().copied()))
    };
    let unpulled = images::ready_nodes(state).filter_map(|node| unpulled(state, node));
    images::objects(state).filter_map(examine).chain(unpulled).collect()
}

/// A node that would get a service's pod, and could not start it.
fn unpulled(state: &State, node: &Object) -> Option<Finding> {
    if !images::has_mark(node, LACK_PREFIX) {
        return None;
    }
    let describe = |service: standby::Service| {
        let (image, key) = (service.current?, service.workload);
        let is_lacking = images::has_mark(node, &lack_mark(&image)?);
        is_lacking.then(|| format!("{image} of {}/{}", key.namespace, key.name))
    };
    let lacking: Vec<_> = standby::services(state, node).into_iter().filter_map(describe).collect();
    let name = &node.key().name;
    let evidence =
        format!("Node {name} cannot take over, because it cannot pull {}.", listed(&lacking));
    let remedy = "Its agent's log has the cause. If the registry has lost the digest, `skiff compose up --pull` deploys what the tag means now. `--with-registry-auth` renews a login.";
    (!lacking.is_empty())
        .then(|| warning(Cause::ImageCopiesLow, node.key().into(), &evidence, remedy.to_owned()))
}

fn damaged(object: &Object) -> Finding {
    let evidence = "This record of a loaded image cannot be read, so nodes cannot fetch the image.";
    let remedy = format!(
        "Load or deploy the image again. If it is not needed: {}",
        command("delete", object.key())
    );
    warning(Cause::ImageRecordDamaged, object.key().into(), evidence, remedy)
}

fn too_few(object: &Object, record: &Record, holder: Option<&str>) -> Finding {
    let name = &record.name;
    let (severity, evidence, advice) = match holder {
        Some(node) => (
            Severity::Warning,
            format!("Only node {node} has a copy of the image {name}."),
            "Other nodes fetch it if they have disk space. Sending it again shows what stops them",
        ),
        None => (
            Severity::Critical,
            format!(
                "No ready node has a copy of the image {name}, so its pods cannot start elsewhere."
            ),
            "Bring back a node that had it, or send it again",
        ),
    };
    let remedy = format!("{advice}: repeat its deployment, or its `skiff image load`.");
    Finding { severity, ..warning(Cause::ImageCopiesLow, object.key().into(), &evidence, remedy) }
}
