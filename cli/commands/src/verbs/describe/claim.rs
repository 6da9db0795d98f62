//! `skiff describe` for PersistentVolumeClaims.

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::ListOptions;
use skiff_objects::{PersistentVolumeClaim, Pod, Volume};

use super::sheet::Sheet;
use crate::client::connect::Cluster;
use crate::json;

/// The pods that mount a claim; `None` if they cannot be listed.
pub(super) async fn users(cluster: &Cluster, claim: &Value) -> Option<Vec<String>> {
    let (namespace, all) = (Some(json::namespace(claim)), ListOptions::default());
    let pods = cluster.list_as(Kind::Pod, namespace, &all).await.ok()?;
    let mounts = |pod: &&Pod| {
        let named =
            |volume: &Volume| volume.persistent_volume_claim().claim_name() == json::name(claim);
        // Also count a pod that owns the claim, because pods own the claims of their ephemeral volumes.
        pod.spec().volumes().iter().any(named) || json::controls(pod, claim)
    };
    Some(pods.iter().filter(mounts).map(|pod| json::name(pod).to_owned()).collect())
}

pub(super) fn describe(
    claim: &PersistentVolumeClaim,
    users: Option<Vec<String>>,
    sheet: &mut Sheet,
) {
    let text = |pointer: &str| json::text(claim, pointer);
    sheet.field(0, "Name", json::name(claim));
    sheet.field(0, "Namespace", json::namespace(claim));
    sheet.field(0, "StorageClass", text("/spec/storageClassName"));
    match text("/metadata/deletionTimestamp") {
        "" => sheet.field(0, "Status", text("/status/phase")),
        since => sheet.field(0, "Status", &format!("Terminating (since {since})")),
    }
    sheet.field(0, "Volume", text("/spec/volumeName"));
    sheet.map("Labels", claim, "/metadata/labels", "=");
    sheet.map("Annotations", claim, "/metadata/annotations", ": ");
    let finalizers = claim.metadata().finalizers().iter();
    sheet.list(0, "Finalizers", finalizers.map(str::to_owned).collect());
    sheet.field(0, "Requested", text("/spec/resources/requests/storage"));
    sheet.field(0, "Capacity", text("/status/capacity/storage"));
    let modes = claim.spec().access_modes().iter().map(|mode| match mode {
        "ReadWriteOnce" => "RWO",
        "ReadOnlyMany" => "ROX",
        "ReadWriteMany" => "RWX",
        "ReadWriteOncePod" => "RWOP",
        other => other,
    });
    sheet.field(0, "Access Modes", &modes.collect::<Vec<_>>().join(","));
    sheet.field(0, "VolumeMode", text("/spec/volumeMode"));
    let users = users.unwrap_or_else(|| vec!["<unknown>".into()]);
    sheet.list(0, "Used By", users);
    sheet.conditions(claim, &super::workload::CONDITIONS);
}
