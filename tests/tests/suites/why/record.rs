//! Records an answer with the state that it was given for, as input for the unit tests of the diagnosis.
//! Never records a private key.

use std::sync::OnceLock;

use serde_json::{Value, json};
use skiff_tests::api::Api;
use skiff_tests::cluster::{items, text};

use super::answer::Answer;
use super::case::Case;
use super::objects::{list, namespaces};

/// How often a recording is attempted if the answer or a pod changes meanwhile.
const ATTEMPTS: usize = 8;

/// The reasons of frequent Events that no rule reads.
const ROUTINE: [&str; 5] = ["Scheduled", "Pulled", "Created", "ScalingReplicaSet", "BackOff"];

struct Resource {
    group: String,
    api_version: String,
    /// The path of its API version.
    root: String,
    kind: String,
    plural: String,
    is_namespaced: bool,
}

/// The lines of a recording. `applied` are the objects that the case has created.
pub(super) fn record(
    api: &Api,
    case: &Case,
    judged: &Answer,
    from: Option<&str>,
    applied: &[Value],
) -> String {
    static RESOURCES: OnceLock<Vec<Resource>> = OnceLock::new();
    let resources = RESOURCES.get_or_init(|| discover(api));
    let object = &judged.0["object"];
    let asked = resources.iter().find(|resource| object["kind"] == resource.kind);
    let asked = asked.expect("the kind is served");
    let question = format!(
        "/skiff/v1/why?apiGroup={}&resource={}&namespace={}&name={}{}&observations=true",
        asked.group,
        asked.plural,
        text(&object["namespace"]),
        text(&object["name"]),
        from.map(|pod| format!("&from={pod}")).unwrap_or_default(),
    );
    let mut lines = Vec::new();
    for _ in 0..ATTEMPTS {
        let pods = || fetch(api, &resources[0], applied);
        let before = pods();
        let answer = Answer(api.get(&question));
        let is_healthy = case.healthy && answer.verdict() == "healthy";
        let expect = if is_healthy { String::new() } else { answer.headline() };
        lines = vec![json!({"object": object, "from": from, "expect": expect,
            "repair": answer.repair(), "observations": answer.0["observations"]})];
        lines.extend(resources.iter().flat_map(|resource| fetch(api, resource, applied)));
        if answer.headline() == judged.headline()
            && answer.repair() == judged.repair()
            && lines[1..].starts_with(&before)
        {
            break;
        }
    }
    lines.iter().map(|line| line.to_string() + "\n").collect()
}

/// The stored kinds, beginning with those that change most often.
fn discover(api: &Api) -> Vec<Resource> {
    let mut versions = vec![(String::new(), "v1".to_owned())];
    for group in list(&api.get("/apis")["groups"]) {
        let version = text(&group["preferredVersion"]["groupVersion"]);
        versions.push((text(&group["name"]), version));
    }
    let mut found: Vec<Resource> = Vec::new();
    for (group, api_version) in versions {
        let prefix = if group.is_empty() { "api" } else { "apis" };
        let root = format!("/{prefix}/{api_version}");
        for resource in list(&api.get(&root)["resources"]) {
            let kind = text(&resource["kind"]);
            let is_stored = list(&resource["verbs"]).any(|verb| verb == "watch");
            if is_stored && kind != "Endpoints" && found.iter().all(|known| known.kind != kind) {
                found.push(Resource {
                    group: group.clone(),
                    api_version: api_version.clone(),
                    root: root.clone(),
                    kind,
                    plural: text(&resource["name"]),
                    is_namespaced: resource["namespaced"] == true,
                });
            }
        }
    }
    found.sort_by_key(|resource| {
        (
            resource.kind != "Pod",
            resource.kind != "EndpointSlice",
            resource.group != "apps",
            resource.kind != "Event",
        )
    });
    found
}

/// The objects of one kind that belong to the case.
fn fetch(api: &Api, resource: &Resource, applied: &[Value]) -> Vec<Value> {
    let Resource { root, plural, kind, .. } = resource;
    let namespaces = namespaces(applied);
    let paths = if resource.is_namespaced {
        namespaces
            .iter()
            .map(|name| format!("{root}/namespaces/{name}/{plural}"))
            .collect::<Vec<_>>()
    } else {
        vec![format!("{root}/{plural}")]
    };
    let belongs = |object: &&Value| {
        let name = &object["metadata"]["name"];
        let is_applied =
            |object: &Value| object["kind"] == *kind && object["metadata"]["name"] == *name;
        let is_bound = |binding: &Value| {
            binding["roleRef"]["kind"] == *kind && binding["roleRef"]["name"] == *name
        };
        (resource.is_namespaced && name != "kube-root-ca.crt")
            || ["Node", "StorageClass", "IngressClass"].contains(&kind.as_str())
            || namespaces.contains(&text(&object["spec"]["claimRef"]["namespace"]))
            || applied.iter().any(|object| is_applied(object) || is_bound(object))
    };
    let mut found = Vec::new();
    for path in paths {
        found.extend(items(&api.get(&path)).filter(belongs).cloned());
    }
    found.retain(|event| !ROUTINE.iter().any(|reason| event["reason"] == *reason));
    for object in &mut found {
        object["apiVersion"] = resource.api_version.as_str().into();
        object["kind"] = kind.as_str().into();
        trim(object);
    }
    found
}

/// Removes what no rule reads, and what identifies the machine.
fn trim(object: &mut Value) {
    let remove = |parent: Option<&mut Value>, field: &str| {
        if let Some(Value::Object(fields)) = parent {
            fields.retain(|name, _| !name.ends_with(field));
        }
    };
    remove(object.pointer_mut("/metadata/annotations"), "/last-applied-configuration");
    remove(object.get_mut("metadata"), "managedFields");
    if object["kind"] == "Node" {
        let status = object["status"].take();
        let ready = list(&status["conditions"])
            .find(|condition| condition["type"] == "Ready")
            .map(|condition| json!({"type": "Ready", "status": condition["status"]}));
        object["status"] = json!({"allocatable": status["allocatable"], "addresses": [status["addresses"][0]], "conditions": [ready]});
        remove(object.get_mut("metadata"), "annotations");
    }
    if let Some(key) = object.pointer_mut("/data/tls.key") {
        *key = "".into();
    }
}
