//! Gives each version of a service its own copy of its files, so that the running version never sees those of its
//! successor. A copy is named after its content.

use serde_json::Value;
use skiff_api::Kind;
use skiff_engine::object::references::config_references;
use skiff_objects::AnyObject as _;

use super::convert::{Conversion, VARIABLES};
use crate::json;

/// The label of a ConfigMap or Secret with files. It marks those that are deleted once no version uses them.
pub(super) const LABEL: &str = "compose.skiff.io/versioned";

/// The name of the version that holds this object's content; `None` if it is no copy of files.
pub(super) fn name(object: &Value) -> Option<String> {
    let is_copy = matches!(object.kind(), "ConfigMap" | "Secret")
        && !object.metadata().labels().has(VARIABLES);
    is_copy.then(|| {
        let mut content = object.clone();
        content.metadata_mut().remove_annotations();
        let digest = skiff_image::digest(content.to_string().as_bytes());
        format!("{}-{:.8}", json::name(object), digest.hex())
    })
}

/// Whether `name` is that of any version of this object.
pub(super) fn is_version_of(name: &str, object: &Value) -> bool {
    name.rsplit_once('-').is_some_and(|(base, digest)| {
        base == json::name(object) && digest.len() == 8 && hex::decode(digest).is_ok()
    })
}

/// Renames the copies, and has the services mount those.
pub(super) fn apply(conversion: &mut Conversion) {
    for object in &mut conversion.shared {
        let (Some(kind), Some(versioned)) = (Kind::by_name(object.kind()), name(object)) else {
            continue;
        };
        for workload in conversion.steps.iter_mut().filter_map(|step| step.unit.objects.first_mut())
        {
            remount(workload, kind, json::name(object), &versioned);
        }
        object.metadata_mut().set_name(versioned);
        object.metadata_mut().labels_mut().insert(LABEL, "true");
    }
}

fn remount(workload: &mut Value, kind: Kind, old: &str, new: &str) {
    let Some(pod) = Kind::by_name(workload.kind()).and_then(|own| workload.pod_mut(own)) else {
        return;
    };
    for (referenced, pointer) in config_references(pod) {
        if let Some(name) = pod.pointer_mut(&pointer)
            && referenced == kind
            && name == old
        {
            *name = new.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn other_content_gets_another_name() {
        let copy = |text| json!({"kind": "ConfigMap", "metadata": {"name": "web-site"}, "data": {"f": text}});
        let first = name(&copy("1")).unwrap();
        assert_eq!(name(&copy("1")).unwrap(), first);
        assert_ne!(name(&copy("2")).unwrap(), first);
        assert!(is_version_of(&first, &copy("2")));
        assert!(!is_version_of("web-site-settings", &copy("2")));
    }

    #[test]
    fn only_the_references_to_the_copy_change() {
        let pod = |name| {
            let volumes = json!([{"name": "a", "configMap": {"name": name}}, {"name": "b", "secret": {"secretName": "old"}}]);
            json!({"spec": {"volumes": volumes}})
        };
        let of_each_kind = |name| {
            let mut bare = pod(name);
            bare["kind"] = "Pod".into();
            let job = json!({"spec": {"template": pod(name)}});
            [
                bare,
                json!({"kind": "Deployment", "spec": job["spec"]}),
                json!({"kind": "CronJob", "spec": {"jobTemplate": job}}),
            ]
        };
        for (mut workload, expected) in of_each_kind("old").into_iter().zip(of_each_kind("new")) {
            remount(&mut workload, Kind::ConfigMap, "old", "new");
            assert_eq!(workload, expected);
        }
    }
}
