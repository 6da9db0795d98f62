//! Parses a stored object, or only one part of it.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skiff_api::Object;

use crate::{Condition, PodStatus, TextMap, Typed};

/// Parses stored objects.
pub trait Parse {
    /// The whole object.
    fn parse<T: Typed>(&self) -> T;

    /// Only its `status`, which is several times cheaper.
    fn parse_status<T: Typed>(&self) -> T;

    /// Only its `spec`.
    fn parse_spec<T: Typed>(&self) -> T;

    /// The entry of `status.conditions` that has this type.
    fn parse_condition(&self, of_type: &str) -> Option<Condition> {
        let status = self.parse_status::<PodStatus>();
        status.conditions().iter().find(|condition| condition.type_() == of_type).cloned()
    }

    /// Whether the condition of this type is `True`.
    fn has_condition(&self, of_type: &str) -> bool;

    /// The value of an annotation.
    fn annotation(&self, key: &str) -> Option<String>;

    /// The object, unless [`may_contain`] rules out that it has a field or a value `word`. The caller decides on the
    /// result, so the word only saves the parsing of most objects.
    fn parse_if<T: Typed>(&self, word: &str) -> Option<T>;
}

impl Parse for Object {
    fn parse<T: Typed>(&self) -> T {
        T::wrap(self.to_value())
    }

    fn parse_status<T: Typed>(&self) -> T {
        T::wrap(self.status())
    }

    fn parse_spec<T: Typed>(&self) -> T {
        T::wrap(spec(self))
    }

    fn has_condition(&self, of_type: &str) -> bool {
        let found = may_contain(self, of_type).then(|| self.parse_condition(of_type));
        found.flatten().is_some_and(|condition| condition.status() == "True")
    }

    fn annotation(&self, key: &str) -> Option<String> {
        annotation(self, key)
    }

    fn parse_if<T: Typed>(&self, word: &str) -> Option<T> {
        may_contain(self, word).then(|| self.parse())
    }
}

/// Whether an object can have a field or a value that contains `word`. `false` is certain. `true` proves nothing,
/// because the word may be anywhere in the object: use it only to skip work.
#[must_use]
pub fn may_contain(object: &Object, word: &str) -> bool {
    let is_escaped = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
    word.bytes().any(is_escaped)
        || std::str::from_utf8(object.body()).is_ok_and(|body| body.contains(word))
}

fn annotation(object: &Object, key: &str) -> Option<String> {
    #[derive(Default, Deserialize)]
    struct Part {
        metadata: Metadata,
    }
    #[derive(Default, Deserialize)]
    struct Metadata {
        #[serde(default)]
        annotations: TextMap,
    }
    let found = may_contain(object, key).then(|| part::<Part>(object))?;
    found.metadata.annotations.get(key).map(str::to_owned)
}

fn spec(object: &Object) -> Value {
    #[derive(Default, Deserialize)]
    struct Part {
        spec: Value,
    }
    part::<Part>(object).spec
}

/// The default if the object lacks the part.
fn part<T: DeserializeOwned + Default>(object: &Object) -> T {
    serde_json::from_slice(&object.to_json()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{Pod, PodSpec};

    fn pod(annotations: Value) -> Object {
        let metadata =
            json!({"name": "p", "labels": {"skiff.io/a": "b"}, "annotations": annotations});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": "n"}});
        Object::from_value(pod).unwrap()
    }

    #[test]
    fn a_key_elsewhere_in_the_object_is_no_annotation() {
        let pod = pod(json!({"note": "\"skiff.io/a\":\"true\"", "skiff.io/ab": "x"}));
        assert_eq!(annotation(&pod, "skiff.io/a"), None);
        assert_eq!(annotation(&pod, "skiff.io/ab").as_deref(), Some("x"));
    }

    #[test]
    fn a_word_that_json_escapes_is_never_ruled_out() {
        let pod = pod(json!({"note": "a\"b"}));
        assert!(pod.parse_if::<Pod>("a\"b").is_some());
        assert!(pod.parse_if::<Pod>("hostPath").is_none());
    }

    #[test]
    fn a_part_equals_that_of_the_whole() {
        let pod = pod(json!({}));
        assert_eq!(&pod.parse_spec::<PodSpec>(), pod.parse::<Pod>().spec());
        assert_eq!(&pod.parse_status::<PodStatus>(), pod.parse::<Pod>().status());
    }
}
