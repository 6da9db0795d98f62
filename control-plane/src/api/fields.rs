//! Field selectors: which fields each kind supports, and how their values are read from an object.

use serde_json::Value;
use skiff_api::{FieldSelector, Object, Resource, Scope, View};
use skiff_engine::kinds::selectable;
use skiff_objects::Event;

use crate::http::response::{Refused, bad_request};

/// Rejects a selector that uses fields the kind does not support.
///
/// # Errors
/// 400, with Kubernetes' message.
pub(crate) fn check(of: &Resource, selector: &FieldSelector) -> Result<(), Refused> {
    let namespaced = of.kind().info().scope == Scope::Namespaced;
    let own = selectable(of);
    let known = |path: &str| {
        path == "metadata.name"
            || (path == "metadata.namespace" && namespaced)
            || own.contains(&path)
    };
    match selector.paths().find(|path| !known(path)) {
        None => Ok(()),
        Some(path) if own.is_empty() => {
            let message = format!(
                "{path:?} is not a known field selector: \
                 only \"metadata.name\", \"metadata.namespace\""
            );
            Err(bad_request(message))
        }
        Some(path) => Err(bad_request(format!("field label not supported: {path}"))),
    }
}

/// Whether `object` matches the selector. The object's JSON is parsed only if the selector uses a field that is not
/// already decoded in its key or view.
pub(crate) fn matches(selector: &FieldSelector, object: &Object) -> bool {
    let mut value = None;
    selector.matches(|path| {
        summary(object, path)
            .unwrap_or_else(|| field(value.get_or_insert_with(|| object.to_value()), path))
    })
}

fn summary(object: &Object, path: &str) -> Option<String> {
    let key = object.key();
    match (path, object.view()) {
        ("metadata.name", _) => Some(key.name.as_ref().to_owned()),
        ("metadata.namespace", _) => Some(key.namespace.as_ref().to_owned()),
        ("spec.nodeName", View::Pod(pod)) => Some(pod.node.as_deref().unwrap_or("").to_owned()),
        ("status.phase", View::Pod(pod)) => Some(pod.phase.word().to_owned()),
        ("spec.unschedulable", View::Node(node)) => Some(node.unschedulable.to_string()),
        _ => None,
    }
}

fn field(object: &Value, path: &str) -> String {
    // Map selector names to JSON paths (an Event's `source` means `source.component`) and pick the default for an
    // absent field.
    let (path, absent) = match path {
        "source" if Event::of(object).source().component().is_empty() => ("reportingComponent", ""),
        "source" => ("source.component", ""),
        "spec.hostNetwork" => (path, "false"),
        "status.successful" => ("status.succeeded", "0"),
        "status.replicas" => (path, "0"),
        _ => (path, ""),
    };
    let found = path.split('.').try_fold(object, |value, part| value.get(part));
    match found {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Bool(flag)) => flag.to_string(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::Null | Value::Array(_) | Value::Object(_)) | None => absent.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use skiff_api::Kind;

    #[test]
    fn objects_are_selected_by_their_fields() {
        let pod = Object::from_value(json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "d"},
            "spec": {"nodeName": "n1", "restartPolicy": "Never"},
            "status": {"phase": "Running"}}))
        .unwrap();
        let event = Object::from_value(json!({"apiVersion": "v1", "kind": "Event",
            "metadata": {"name": "e", "namespace": "d"}, "source": {"component": "scheduler"},
            "involvedObject": {"kind": "Pod", "name": "p", "uid": "u"}}))
        .unwrap();
        let node = Object::from_value(json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n"}}))
        .unwrap();
        let service = Object::from_value(json!({"apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "s", "namespace": "d"},
            "spec": {"type": "NodePort", "clusterIP": "10.43.0.9"}}))
        .unwrap();
        let cases = [
            (&service, "spec.type=NodePort,spec.clusterIP!=None", true),
            (&service, "spec.clusterIP=None", false),
            (&pod, "metadata.name=p", true),
            (&pod, "metadata.namespace!=d", false),
            (&pod, "spec.nodeName=n1,status.phase!=Succeeded,status.phase!=Failed", true),
            (&pod, "spec.restartPolicy=Always", false),
            (&pod, "spec.hostNetwork=false", true),
            (&event, "involvedObject.name=p,involvedObject.kind=Pod,involvedObject.uid=u", true),
            (&event, "involvedObject.uid=v", false),
            (&event, "source=scheduler", true),
            (&node, "spec.unschedulable=false", true),
        ];
        for (object, text, expected) in cases {
            let selector = FieldSelector::parse(text).unwrap();
            assert!(check(&object.kind().into(), &selector).is_ok(), "{text}");
            assert_eq!(matches(&selector, object), expected, "{text}");
        }
    }

    #[test]
    fn other_fields_are_refused_in_kubernetes_words() {
        let cases = [
            (Kind::Pod, "spec.foo=a", "field label not supported: spec.foo"),
            (
                Kind::ConfigMap,
                "data=a",
                "\"data\" is not a known field selector: \
                 only \"metadata.name\", \"metadata.namespace\"",
            ),
            (Kind::Node, "metadata.namespace=a", "field label not supported: metadata.namespace"),
        ];
        for (kind, text, expected) in cases {
            let refused = check(&kind.into(), &FieldSelector::parse(text).unwrap()).unwrap_err();
            assert_eq!((refused.code, refused.message.as_str()), (400, expected));
        }
    }
}
