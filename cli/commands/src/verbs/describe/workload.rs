//! `skiff describe` for workloads.

use serde_json::Value;
use skiff_api::{Kind, LabelSelector};
use skiff_client::ListOptions;
use skiff_objects::{AnyObject as _, CronJob, Pod, Workload};

use super::sheet::{Sheet, shown_at};
use super::template;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use skiff_api::jsonpath::shown;

/// The columns of the conditions table, as pairs of heading and field name.
pub(super) const CONDITIONS: [(&str, &str); 4] =
    [("Type", "type"), ("Status", "status"), ("Reason", "reason"), ("Message", "message")];

/// The objects of `kind` that `owner` controls.
pub(super) async fn owned(
    cluster: &Cluster,
    owner: &Workload,
    kind: Kind,
) -> Result<Vec<Value>, CliError> {
    let namespace = Some(json::namespace(owner));
    let options = ListOptions::labels(selector(owner));
    let mut found = cluster.list(kind, namespace, &options).await?;
    found.retain(|object| json::controls(owner, object));
    Ok(found)
}

/// A workload's selector in query syntax; empty (matching everything) if it is invalid.
fn selector(object: &Workload) -> String {
    LabelSelector::from_json(object.spec().selector())
        .map(|selector| selector.to_string())
        .unwrap_or_default()
}

pub(super) fn deployment(object: &Workload, sets: &[Value], sheet: &mut Sheet) {
    head(object, sheet);
    let status = |field: &str| json::int(object, &format!("/status/{field}"));
    let wanted = object.spec().replicas_opt().unwrap_or(1);
    let counts = format!(
        "{wanted} desired | {} updated | {} total | {} available | {} unavailable",
        status("updatedReplicas"),
        status("replicas"),
        status("availableReplicas"),
        status("unavailableReplicas"),
    );
    sheet.field(0, "Replicas", &counts);
    sheet.field(0, "StrategyType", object.spec().strategy().type_());
    sheet.number(0, "MinReadySeconds", object, "/spec/minReadySeconds");
    if let Some(rolling) = object.pointer("/spec/strategy/rollingUpdate") {
        let [unavailable, surge] = ["/maxUnavailable", "/maxSurge"].map(|at| shown_at(rolling, at));
        let text = format!("{unavailable} max unavailable, {surge} max surge");
        sheet.field(0, "RollingUpdateStrategy", &text);
    }
    pod_template(object, sheet);
    sheet.conditions(object, &CONDITIONS);
    let revision = json::annotation(object, "deployment.kubernetes.io/revision");
    let (new, old): (Vec<&Value>, Vec<&Value>) = sets
        .iter()
        .partition(|set| json::annotation(set, "deployment.kubernetes.io/revision") == revision);
    for (name, sets) in [("OldReplicaSets", old), ("NewReplicaSet", new)] {
        let texts = sets.into_iter().map(|set| {
            let set = Workload::of(set);
            let created = set.status().replicas();
            let wanted = set.spec().replicas();
            format!("{} ({created}/{wanted} replicas created)", json::name(set))
        });
        sheet.list(0, name, texts.collect());
    }
}

pub(super) fn replica_set(object: &Workload, pods: &[Value], sheet: &mut Sheet) {
    head(object, sheet);
    if let Some((kind, name)) = json::controller(object) {
        sheet.field(0, "Controlled By", &format!("{kind}/{name}"));
    }
    let current = object.status().replicas();
    let wanted = object.spec().replicas();
    let replicas = format!("{current} current / {wanted} desired");
    sheet.field(0, "Replicas", &replicas);
    let phases = || pods.iter().map(|pod| Pod::of(pod).status().phase());
    let in_phase = |phase: &str| phases().filter(|found| *found == phase).count();
    let counts = format!(
        "{} Running / {} Waiting / {} Succeeded / {} Failed",
        in_phase("Running"),
        in_phase("Pending"),
        in_phase("Succeeded"),
        in_phase("Failed"),
    );
    sheet.field(0, "Pods Status", &counts);
    pod_template(object, sheet);
    sheet.conditions(object, &CONDITIONS);
}

pub(super) fn cron_job(object: &CronJob, sheet: &mut Sheet) {
    sheet.metadata(object);
    let fields = |rows: &[(&str, &str)], sheet: &mut Sheet| {
        for (name, pointer) in rows {
            let value = object.pointer(pointer).map(shown);
            sheet.field(0, name, value.as_deref().unwrap_or("<unset>"));
        }
    };
    let spec = [
        ("Schedule", "/spec/schedule"),
        ("Time Zone", "/spec/timeZone"),
        ("Concurrency Policy", "/spec/concurrencyPolicy"),
        ("Suspend", "/spec/suspend"),
        ("Successful Job History Limit", "/spec/successfulJobsHistoryLimit"),
        ("Failed Job History Limit", "/spec/failedJobsHistoryLimit"),
        ("Starting Deadline Seconds", "/spec/startingDeadlineSeconds"),
        ("Parallelism", "/spec/jobTemplate/spec/parallelism"),
        ("Completions", "/spec/jobTemplate/spec/completions"),
    ];
    fields(&spec, sheet);
    pod_template(object.spec().job_template(), sheet);
    let status = [
        ("Last Schedule Time", "/status/lastScheduleTime"),
        ("Last Successful Time", "/status/lastSuccessfulTime"),
    ];
    fields(&status, sheet);
    let active = object.status().active().iter().map(|job| job.name().to_owned());
    sheet.list(0, "Active Jobs", active.collect());
}

fn head(object: &Value, sheet: &mut Sheet) {
    sheet.field(0, "Name", json::name(object));
    sheet.field(0, "Namespace", json::namespace(object));
    let created = object.metadata().creation_timestamp_text();
    sheet.field(0, "CreationTimestamp", created);
    sheet.map("Labels", object, "/metadata/labels", "=");
    sheet.map("Annotations", object, "/metadata/annotations", ": ");
    sheet.field(0, "Selector", &selector(Workload::of(object)));
}

fn pod_template(object: &Workload, sheet: &mut Sheet) {
    sheet.heading(0, "Pod Template");
    let labels = object
        .spec()
        .template()
        .metadata()
        .labels()
        .entries()
        .map(|(key, value)| format!("{key}={}", shown(value)))
        .collect();
    sheet.list(1, "Labels", labels);
    let spec = object.spec().template().spec();
    template::containers(spec, &Value::Null, 1, sheet);
    template::volumes(spec, 1, sheet);
}

/// Any other kind with a pod template.
pub(super) fn other(object: &Workload, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.field_opt(0, "Selector", &selector(object));
    super::other::fields(object.spec(), &["selector", "template"], 0, sheet);
    sheet.heading(0, "Status");
    super::other::fields(object.status(), &["conditions"], 1, sheet);
    pod_template(object, sheet);
    sheet.conditions(object, &CONDITIONS);
}
