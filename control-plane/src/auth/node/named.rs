//! Which ConfigMaps and Secrets a pod names: at the places of its spec that have that meaning, and
//! nowhere else.

use serde_json::Value;
use skiff_api::Kind;

/// How one kind is named at each place: the field, and in it the field with the name.
struct Words {
    /// In `volumes`.
    volume: (&'static str, &'static str),
    /// In `volumes[].projected.sources`.
    projected: &'static str,
    /// In `envFrom`.
    env_from: &'static str,
    /// In `env[].valueFrom`.
    value_from: &'static str,
}

const CONFIG_MAP: Words = Words {
    volume: ("configMap", "name"),
    projected: "configMap",
    env_from: "configMapRef",
    value_from: "configMapKeyRef",
};

const SECRET: Words = Words {
    volume: ("secret", "secretName"),
    projected: "secret",
    env_from: "secretRef",
    value_from: "secretKeyRef",
};

/// Whether a pod's spec names the ConfigMap or the Secret.
pub(super) fn by(pod: &Value, kind: Kind, name: &str) -> bool {
    let Some(spec) = pod.get("spec") else {
        return false;
    };
    let is_secret = kind == Kind::Secret;
    let words = if is_secret { &SECRET } else { &CONFIG_MAP };
    let is = |found: Option<&Value>, field: &str| {
        found.and_then(|found| found.get(field)?.as_str()) == Some(name)
    };
    let in_volume = |volume: &Value| {
        let (source, field) = words.volume;
        let projected = volume.get("projected");
        let mut sources = projected.into_iter().flat_map(|one| each(one, "sources"));
        is(volume.get(source), field)
            || sources.any(|source| is(source.get(words.projected), "name"))
    };
    let in_env = |variable: &Value| {
        let from = variable.get("valueFrom");
        is(from.and_then(|from| from.get(words.value_from)), "name")
    };
    let in_container = |container: &Value| {
        each(container, "envFrom").any(|from| is(from.get(words.env_from), "name"))
            || each(container, "env").any(in_env)
    };
    let mut containers = each(spec, "initContainers")
        .chain(each(spec, "containers"))
        .chain(each(spec, "ephemeralContainers"));
    let mut pulls = each(spec, "imagePullSecrets");
    each(spec, "volumes").any(in_volume)
        || containers.any(in_container)
        || (is_secret && pulls.any(|secret| is(Some(secret), "name")))
}

/// The items of a list under a field; none if there is no such list.
fn each<'a>(value: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    let list = value.get(field).and_then(Value::as_array);
    list.into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    #[expect(clippy::too_many_lines, reason = "one table")]
    fn only_the_places_that_have_a_meaning_count() {
        let container = |field: &str, value: Value| {
            let mut container = json!({"name": "c"});
            container[field] = value;
            container
        };
        let cases = [
            (
                "a volume",
                json!({"volumes": [{"configMap": {"name": "x"}}]}),
                "c",
            ),
            (
                "a volume of a Secret",
                json!({"volumes": [{"secret": {"secretName": "x"}}]}),
                "s",
            ),
            (
                "a Secret's other word",
                json!({"volumes": [{"secret": {"name": "x"}}]}),
                "",
            ),
            (
                "projected",
                json!({"volumes": [{"projected": {"sources": [
                    {"secret": {"name": "x"}}, {"configMap": {"name": "x"}}]}}]}),
                "cs",
            ),
            (
                "all variables",
                json!({"containers": [container("envFrom", json!([{"secretRef": {"name": "x"}}]))]}),
                "s",
            ),
            (
                "one variable of an init container",
                json!({"initContainers": [container("env", json!([
                    {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "x", "key": "k"}}}]))]}),
                "c",
            ),
            (
                "a pull secret",
                json!({"imagePullSecrets": [{"name": "x"}]}),
                "s",
            ),
            (
                "another place",
                json!({"0": {"secret": {"name": "x", "secretName": "x"}}}),
                "",
            ),
            (
                "another name",
                json!({"volumes": [{"configMap": {"name": "y"}}]}),
                "",
            ),
        ];
        for (place, spec, expected) in cases {
            let pod = json!({"spec": spec});
            let kinds = [(Kind::ConfigMap, 'c'), (Kind::Secret, 's')];
            let found = kinds.into_iter().filter(|(kind, _)| by(&pod, *kind, "x"));
            let found: String = found.map(|(_, letter)| letter).collect();
            assert_eq!(found, expected, "{place}");
        }
        let status = json!({"spec": {}, "status": {"volumes": [{"secret": {"secretName": "x"}}]}});
        assert!(!by(&status, Kind::Secret, "x"), "a node writes the status");
    }
}
