//! `skiff rollout history` and `undo`. Revisions are stored in a workload's ReplicaSets or ControllerRevisions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use skiff_api::{Key, Kind, LabelSelector};
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_objects::{ControllerRevision, Pod, Workload};

use super::{MANAGER, workloads};
use crate::args::UndoArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::{Table, non_empty_or};

/// The annotation with a ReplicaSet's revision.
pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";

/// The annotation in which a user records the reason for a revision.
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// Annotations that belong to the Deployment itself rather than to a revision. A rollback leaves them unchanged.
const DEPLOYMENT_ANNOTATIONS: [&str; 8] = [
    "skiff.io/rolled-out",
    "skiff.io/restored-as",
    "kubectl.kubernetes.io/last-applied-configuration",
    "deprecated.deployment.rollback.to",
    REVISION,
    "deployment.kubernetes.io/revision-history",
    "deployment.kubernetes.io/desired-replicas",
    "deployment.kubernetes.io/max-replicas",
];

/// The label that distinguishes the pods of different ReplicaSets.
const TEMPLATE_HASH: &str = "pod-template-hash";

pub(super) async fn show(cluster: &Cluster, args: &UndoArgs) -> Result<(), CliError> {
    for key in workloads(cluster, &args.target.resources)? {
        let workload: Workload = cluster.client.get(&key).await?;
        let revisions = revisions(cluster, &workload).await?;
        let name = resource::display(key.kind, &key.name);
        if let Some(number) = args.to_revision {
            let set = find(&revisions, number)?;
            print::line(&format!("{name} with revision #{number}"))?;
            print::line("Pod Template:")?;
            print::text(&skiff_api::manifest::to_yaml(&template(set)))?;
            continue;
        }
        let mut table = Table::new(&["REVISION", "CHANGE-CAUSE"]);
        for (number, set) in &revisions {
            let cause = non_empty_or(json::annotation(set, CHANGE_CAUSE), "<none>");
            table.row(vec![number.to_string(), cause.to_owned()]);
        }
        print::line(&name)?;
        print::text(&table.text(true))?;
        print::line("")?;
    }
    Ok(())
}

pub(super) async fn undo(cluster: &Cluster, args: &UndoArgs) -> Result<(), CliError> {
    let revision = args.to_revision.filter(|number| *number != 0);
    for key in workloads(cluster, &args.target.resources)? {
        undo_one(cluster, &key, revision).await?;
    }
    Ok(())
}

async fn undo_one(cluster: &Cluster, key: &Key, to: Option<u64>) -> Result<(), CliError> {
    let workload: Workload = cluster.client.get(key).await?;
    let name = resource::display(key.kind, &key.name);
    if workload.spec().paused() {
        return Err(CliError::Usage(format!(
            "you cannot rollback a paused deployment; resume it first with \
             'skiff rollout resume {name}' and try again"
        )));
    }
    let revisions = revisions(cluster, &workload).await?;
    let set = match to {
        Some(number) => find(&revisions, number)?,
        None => revisions.values().rev().nth(1).ok_or_else(|| {
            let (kind, name) = (key.kind.info().singular, &key.name);
            CliError::Usage(format!("no rollout history found for {kind} {name:?}"))
        })?,
    };
    let template = template(set);
    if workload.pointer("/spec/template") == Some(&template) {
        let current = number(ControllerRevision::of(set)).unwrap_or_default();
        return print::line(&format!(
            "{name} skipped rollback (current template already matches revision {current})"
        ));
    }
    // Replace the template and annotations entirely; a merge would keep fields that the old revision did not have.
    let patch = json!([
        {"op": "replace", "path": "/spec/template", "value": template},
        {"op": "add", "path": "/metadata/annotations", "value": annotations(&workload, Workload::of(set))},
    ]);
    let (patch, options) = (Patch::Json(patch), WriteOptions::by(MANAGER));
    let _: Value = cluster.client.patch(key, None, &patch, &options).await?;
    print::line(&format!("{name} rolled back"))
}

fn number(revision: &ControllerRevision) -> Option<u64> {
    revision.revision_json().as_u64().or_else(|| json::annotation(revision, REVISION).parse().ok())
}

/// A workload's revisions, keyed by revision number.
async fn revisions(
    cluster: &Cluster,
    workload: &Workload,
) -> Result<BTreeMap<u64, Value>, CliError> {
    let selector = LabelSelector::from_json(workload.spec().selector())
        .map_err(|error| CliError::Usage(format!("invalid workload selector: {error}")))?;
    let options = ListOptions::labels(selector.to_string());
    let namespace = Some(json::namespace(workload));
    let kind =
        if workload.kind() == "Deployment" { Kind::ReplicaSet } else { Kind::ControllerRevision };
    let sets = cluster.list(kind, namespace, &options).await?;
    let owned = sets.into_iter().filter(|set| json::controls(workload, set));
    Ok(owned.filter_map(|set| Some((number(ControllerRevision::of(&set))?, set))).collect())
}

fn find(revisions: &BTreeMap<u64, Value>, number: u64) -> Result<&Value, CliError> {
    revisions.get(&number).ok_or_else(|| {
        let known: Vec<String> = revisions.keys().map(u64::to_string).collect();
        CliError::Usage(format!(
            "unable to find revision {number}; available revisions: {}",
            non_empty_or(&known.join(", "), "none")
        ))
    })
}

/// The workload's annotations after a rollback to the ReplicaSet or ControllerRevision `set`. That revision's
/// annotations, such as its change cause, are restored.
fn annotations(workload: &Value, set: &Workload) -> Map<String, Value> {
    const ANNOTATIONS: &str = "/metadata/annotations";
    let own = json::entries(workload, ANNOTATIONS)
        .filter(|(key, _)| DEPLOYMENT_ANNOTATIONS.contains(key) || set.kind() != "ReplicaSet");
    let inherited =
        json::entries(set, ANNOTATIONS).filter(|(key, _)| !DEPLOYMENT_ANNOTATIONS.contains(key));
    own.chain(inherited).map(|(key, value)| (key.to_owned(), value.clone())).collect()
}

/// A revision's pod template, without the fields that the controller added.
fn template(set: &Value) -> Value {
    let mut template = Workload::of(set.get("data").unwrap_or(set)).spec().template().clone();
    if let Pod(Value::Object(fields)) = &mut template {
        fields.remove("$patch");
    }
    if let Some(Value::Object(labels)) = template.pointer_mut("/metadata/labels") {
        labels.remove(TEMPLATE_HASH);
    }
    template.into()
}
