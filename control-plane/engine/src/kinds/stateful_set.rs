//! StatefulSets: defaults, validation and table columns.

use serde_json::{Value, json};
use skiff_api::Kind;
use skiff_api::json::name;
use skiff_objects::{Pod, Volume, Workload, WorkloadSpec};

use super::column::{AGE, Column, NAME};
use super::workload::{self, CONTAINERS, IMAGES};
use super::{Rules, rules};
use crate::kinds::metadata;
use crate::object::edit::{child, entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";
const OCCASIONS: [&str; 2] = ["whenDeleted", "whenScaled"];

pub(super) static RULES: Rules = Rules {
    name: names::dns_label,
    default,
    first_status: |_| Some(json!({"replicas": 0, "availableReplicas": 0})),
    validate,
    validate_update: |old, new, errors| {
        workload::stays_runnable(old, new, errors);
        workload::immutable(
            old,
            new,
            &["selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"],
            errors,
        );
    },
    validate_among: |state, old, set, errors| {
        let spec = set.field("spec");
        for claim in spec.field("volumeClaimTemplates").each().filter(|_| old.is_none()) {
            super::volume_claim::validate_modes(state, &claim, errors);
        }
    },
    warn: |set, found| {
        workload::warn(set, found);
        for claim in set.field("spec").field("volumeClaimTemplates").each() {
            (rules(Kind::PersistentVolumeClaim).warn)(&claim, found);
        }
    },
    columns: &[
        NAME,
        Column::text("Ready", |set, _| {
            let set = Workload::of(set);
            format!("{}/{}", set.status().ready_replicas(), workload::desired(set)).into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
    ],
    ..workload::RULES
};

fn default(set: &mut Value) {
    workload::default(set);
    let spec = entry(set, "spec");
    fill(spec, "podManagementPolicy", "OrderedReady");
    // As in Kubernetes, a strategy that has only a type gets no `rollingUpdate`.
    let strategy = child(spec, "updateStrategy");
    let has_parameters = !strategy.contains_key("type") || strategy.contains_key("rollingUpdate");
    workload::default_strategy(spec, "updateStrategy", has_parameters.then_some(("partition", 0)));
    fill(spec, "serviceName", "");
    if let Some(ordinals) = spec.get_mut("ordinals") {
        fill(map(ordinals), "start", 0);
    }
    for occasion in OCCASIONS {
        fill(child(spec, RETENTION), occasion, "Retain");
    }
    for claim in
        spec.get_mut("volumeClaimTemplates").and_then(Value::as_array_mut).into_iter().flatten()
    {
        fill(map(claim), "apiVersion", "v1");
        fill(map(claim), "kind", "PersistentVolumeClaim");
        fill(entry(claim, "spec"), "volumeMode", "Filesystem");
        fill(entry(claim, "status"), "phase", "Pending");
    }
}

/// Adds a volume to a pod or template for each of the set's `volumeClaimTemplates`.
pub(crate) fn mount_claims(spec: &WorkloadSpec, pod: &mut Pod, pod_name: &str) {
    for claim in spec.volume_claim_templates().iter().map(|claim| name(claim)) {
        let mut volumes = pod.spec().volumes().to_vec();
        volumes.retain(|volume| volume.name() != claim);
        volumes.push(Volume(json!({"name": claim, "persistentVolumeClaim": {"claimName": format!("{claim}-{pod_name}")}})));
        entry(pod, "spec").insert("volumes".into(), volumes.into());
    }
}

fn validate(set: &At<'_, '_>, errors: &mut Errors) {
    /// Maximum number of claim templates. Each one creates a claim per pod.
    const CLAIMS_MAX: usize = 64;
    let (spec, mut mounted) = (set.field("spec"), set.value().cloned().unwrap_or_default());
    let claims = spec.field("volumeClaimTemplates");
    if claims.len() > CLAIMS_MAX {
        return errors.forbidden(&claims, &format!("must have at most {CLAIMS_MAX} items"));
    }
    if let Some((spec, template)) = spec.value().zip(mounted.pointer_mut("/spec/template")) {
        mount_claims(WorkloadSpec::of(spec), Pod::of_mut(template), "0");
    }
    workload::validate(&At::root(&mounted), errors);
    workload::short_name(set, errors);
    let (strategy, service) = (spec.field("updateStrategy"), spec.field("serviceName"));
    workload::strategy(&strategy, "OnDelete", errors);
    let rolling = strategy.field("rollingUpdate");
    if rolling.exists() && strategy.field("type").text() == "OnDelete" {
        errors.invalid(&rolling, "only allowed for updateStrategy 'RollingUpdate'");
    }
    errors.non_negative(&rolling.field("partition"));
    errors.non_negative(&spec.field("ordinals").field("start"));
    errors.one_of_if_set(&spec.field("podManagementPolicy"), &["OrderedReady", "Parallel"]);
    for occasion in OCCASIONS {
        errors.one_of_if_set(&spec.field(RETENTION).field(occasion), &["Delete", "Retain"]);
    }
    errors.check_unless_empty(&service, names::dns_label);
    for claim in claims.each() {
        metadata::validate_template(&claim.field("metadata"), errors);
        (rules(Kind::PersistentVolumeClaim).validate)(&claim, errors);
    }
}
