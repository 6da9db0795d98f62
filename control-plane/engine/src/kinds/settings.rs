//! Checks the `skiff.io` settings of an object, and of the templates in it, against their table.

use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::settings::{self, Invalid};

use super::warnings::Warnings;
use crate::object::field::{At, Errors};

/// Receives the kind and the metadata of an object or a template.
type Visitor<'v> = dyn FnMut(Kind, &At<'_, '_>) + 'v;

/// How many typing errors make a key a misspelling of a setting's.
const TYPOS_MAX: usize = 2;

/// Refuses the invalid values that are not only warned about.
pub(crate) fn validate(kind: Kind, object: &At<'_, '_>, errors: &mut Errors) {
    each_invalid(kind, object, |at, invalid| {
        if invalid.is_refused {
            errors.invalid(at, &invalid.to_string());
        }
    });
}

/// Warns about each setting that is accepted and has no effect.
pub(super) fn warn(kind: Kind, object: &At<'_, '_>, found: &mut Warnings) {
    each_invalid(kind, object, |at, invalid| {
        if !invalid.is_refused {
            found.add(at, &format!("has no effect, because it {invalid}"));
        }
    });
    visit(kind, object, &mut |on, metadata| {
        let annotations = metadata.field("annotations");
        for (key, _) in annotations.entries() {
            if let Some(warning) = misplaced(key, on) {
                found.add(&annotations.key(key), &warning);
            }
        }
        let labels = metadata.field("labels");
        for (key, _) in labels.entries().filter(|(key, _)| settings::find(key).is_some()) {
            found.add(&labels.key(key), "takes effect only as an annotation");
        }
    });
}

/// The warning for a setting on the wrong kind, or for a key that is nearly a setting's.
fn misplaced(key: &str, on: Kind) -> Option<String> {
    let Some(setting) = settings::find(key) else {
        let mut keys = settings::ALL.iter().map(|setting| setting.key());
        let is_near = |known: &&str| {
            known.len().abs_diff(key.len()) <= TYPOS_MAX
                && strsim::osa_distance(known, key) <= TYPOS_MAX
        };
        let meant = key.contains("skiff").then(|| keys.find(is_near))??;
        return Some(format!("has no effect; did you mean {meant}?"));
    };
    let name = |kind: &Kind| match *kind {
        Kind::Pod => "Pod or its template",
        kind => kind.info().name,
    };
    let kinds = setting.kinds().iter().map(name).collect::<Vec<_>>().join(", ");
    (!setting.kinds().contains(&on)).then(|| format!("takes effect only on these kinds: {kinds}"))
}

/// A setting of a stored object that counts as absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetting {
    /// Its path, such as `metadata.annotations[skiff.io/copies]`.
    pub field: String,
    /// Its value.
    pub text: String,
    /// What it must be.
    pub invalid: Invalid,
}

/// The invalid settings of an object.
#[must_use]
pub fn invalid(kind: Kind, object: &Value) -> Vec<InvalidSetting> {
    let mut all = Vec::new();
    each_invalid(kind, &At::root(object), |at, invalid| {
        all.push(InvalidSetting { field: at.to_string(), text: at.text().to_owned(), invalid });
    });
    all
}

fn each_invalid(kind: Kind, object: &At<'_, '_>, mut report: impl FnMut(&At<'_, '_>, Invalid)) {
    visit(kind, object, &mut |on, metadata| {
        let annotations = metadata.field("annotations");
        let known = annotations.entries().filter_map(|(key, _)| settings::find(key));
        for setting in known.filter(|setting| setting.kinds().contains(&on)) {
            let at = annotations.key(setting.key());
            if let Err(invalid) = setting.check(at.text()) {
                report(&at, invalid);
            }
        }
    });
}

fn visit(kind: Kind, object: &At<'_, '_>, visitor: &mut Visitor<'_>) {
    visitor(kind, &object.field("metadata"));
    if skiff_objects::pod_pointer(kind).is_none() {
        return;
    }
    let spec = object.field("spec");
    if kind == Kind::CronJob {
        return visit(Kind::Job, &spec.field("jobTemplate"), visitor);
    }
    for claim in spec.field("volumeClaimTemplates").each() {
        visit(Kind::PersistentVolumeClaim, &claim, visitor);
    }
    for volume in spec.field("volumes").each() {
        let ephemeral = volume.field("ephemeral");
        visit(Kind::PersistentVolumeClaim, &ephemeral.field("volumeClaimTemplate"), visitor);
    }
    if kind != Kind::Pod {
        visit(Kind::Pod, &spec.field("template"), visitor);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admit::{self, Request};
    use crate::controllers::world::{World, deployment};

    fn annotated(key: &str, text: &str) -> Value {
        json!({"name": "c", "annotations": {key: text}})
    }

    #[test]
    fn a_new_invalid_value_is_refused_and_a_stored_one_blocks_no_other_change() {
        let mut world = World::new(1);
        let metadata = annotated("skiff.io/clone-ttl", "1 week");
        let mut namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        let refusal = world.create(Kind::Namespace, namespace.clone()).unwrap_err();
        assert!(
            refusal.contains("[skiff.io/clone-ttl]: Invalid value: \"1 week\": must be a duration"),
            "{refusal}"
        );
        let stored = world.put(namespace.clone());
        assert_eq!(invalid(Kind::Namespace, &stored.to_value()).len(), 1);
        let request = Request {
            stamp: crate::Stamp::draw(&mut world.stamper()),
            state: &world.state,
            user: "u",
            writer: admit::ownership::Writer::Skiff,
            custom: None,
        };
        namespace["metadata"]["labels"] = json!({"team": "a"});
        admit::update(&stored, namespace.clone(), &request).unwrap();
        namespace["metadata"]["annotations"]["skiff.io/clone-ttl"] = "2 weeks".into();
        admit::update(&stored, namespace, &request).unwrap_err();
    }

    #[test]
    fn the_settings_of_templates_are_checked() {
        let claim = json!({"metadata": annotated("skiff.io/copies", "9")});
        let volumes = json!([{"ephemeral": {"volumeClaimTemplate": claim}}]);
        let pod =
            json!({"metadata": annotated("skiff.io/fenced", "yes"), "spec": {"volumes": volumes}});
        let cron_job = json!({"spec": {"jobTemplate": {"spec": {"template": pod}}}});
        let fields = invalid(Kind::CronJob, &cron_job).into_iter().map(|setting| setting.field);
        let expected = [
            "spec.jobTemplate.spec.template.metadata.annotations[skiff.io/fenced]",
            "spec.jobTemplate.spec.template.spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.annotations[skiff.io/copies]",
        ];
        assert_eq!(fields.into_iter().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_setting_without_an_effect_gets_a_warning() {
        let cases = [
            ("skiff.io/reload", "true", ""),
            ("skiff.io/restored-as", "1", ""),
            ("skiff.io/relaod", "true", "has no effect; did you mean skiff.io/reload?"),
            ("skiff.io/reload", "yes", "has no effect, because it must be true or false"),
            ("skiff.io/fenced", "true", "takes effect only on these kinds: Pod or its template"),
        ];
        for (key, text, expected) in cases {
            let mut deployment = deployment("web", 1, "one");
            deployment["metadata"] = annotated(key, text);
            let warnings = crate::kinds::warnings(Kind::Deployment, &deployment).join("\n");
            let prefix = format!("metadata.annotations[{key}]: ");
            assert_eq!(warnings.trim_start_matches(&prefix), expected);
        }
    }
}
