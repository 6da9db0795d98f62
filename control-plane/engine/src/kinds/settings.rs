//! Checks the `skiff.io` settings of an object, and of the templates in it, against their table.

use serde_json::Value;
use skiff_api::Kind;
use skiff_objects::AnyObject as _;
use skiff_objects::settings::{self, AnySetting, Invalid};

use super::warnings::Warnings;
use crate::object::field::{At, Errors};
use crate::policy::backup::contents::command;

/// Receives an object or a template, with its kind.
type Visitor<'v> = dyn FnMut(Kind, &At<'_, '_>) + 'v;

/// How many typing errors make a key a misspelling of a setting's.
const TYPOS_MAX: usize = 2;

/// An annotation or a label that does not have the effect that it was written for.
struct Mistake<'a> {
    key: &'a str,
    why: String,
    is_refused: bool,
}

/// Refuses the mistakes that are not only warned about.
pub(crate) fn validate(kind: Kind, object: &At<'_, '_>, errors: &mut Errors) {
    each_mistake(kind, object, |at, mistake| {
        if mistake.is_refused {
            errors.invalid(at, &mistake.why);
        }
    });
}

/// Warns about each setting that is accepted and has no effect.
pub(super) fn warn(kind: Kind, object: &At<'_, '_>, found: &mut Warnings) {
    each_mistake(kind, object, |at, mistake| {
        if !mistake.is_refused {
            found.add(at, &mistake.why);
        }
    });
}

/// Removes the settings for which a stored object could not be created again. Returns their paths.
pub fn remove_refused(kind: Kind, object: &mut Value) -> Vec<String> {
    let (mut fields, mut entries) = (Vec::new(), Vec::new());
    each_mistake(kind, &At::root(object), |at, mistake| {
        if mistake.is_refused {
            fields.push(at.to_string());
            entries.push((mistake.key.to_owned(), at.text().to_owned()));
        }
    });
    for (key, text) in &entries {
        remove(object, key, text);
    }
    fields
}

/// Removes an annotation or a label from an object and its templates.
fn remove(value: &mut Value, key: &str, text: &str) {
    if value.metadata().annotations().get(key) == Some(text) {
        value.metadata_mut().annotations_mut().remove(key);
    } else if value.metadata().labels().get(key) == Some(text) {
        value.metadata_mut().labels_mut().remove(key);
    }
    if let Value::Object(fields) = value {
        fields.values_mut().for_each(|field| remove(field, key, text));
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(|item| remove(item, key, text));
    }
}

fn each_mistake(kind: Kind, object: &At<'_, '_>, mut report: impl FnMut(&At<'_, '_>, Mistake<'_>)) {
    each_invalid(kind, object, |at, key, invalid| {
        let Invalid { is_refused, .. } = invalid;
        let why = if is_refused {
            invalid.to_string()
        } else {
            format!("has no effect, because it {invalid}")
        };
        report(at, Mistake { key, why, is_refused });
    });
    visit(kind, object, &mut |on, place| {
        let metadata = place.field("metadata");
        let annotations = metadata.field("annotations");
        for (key, _) in annotations.entries() {
            if let Some((meant, why)) = misplaced(key, on) {
                let is_refused = lacks_protection(kind, object, meant);
                report(&annotations.key(key), Mistake { key, why, is_refused });
            }
        }
        let labels = metadata.field("labels");
        for meant in labels.entries().filter_map(|(key, _)| settings::find(key)) {
            let (key, why) = (meant.key(), "takes effect only as an annotation".to_owned());
            let is_refused = lacks_protection(kind, object, meant);
            report(&labels.key(key), Mistake { key, why, is_refused });
        }
    });
}

/// Whether the object or one of its templates could have a protection, and none does. Charts put their annotations on
/// every object, which costs nothing.
fn lacks_protection(kind: Kind, object: &At<'_, '_>, setting: &dyn AnySetting) -> bool {
    let (mut could_have, mut has) = (false, false);
    visit(kind, object, &mut |on, place| {
        if setting.kinds().contains(&on) {
            could_have = true;
            has |= place.field("metadata").field("annotations").key(setting.key()).exists();
        }
    });
    setting.is_protection() && could_have && !has
}

/// The setting that is meant by one on the wrong kind or by a key that is nearly a setting's, and the message.
fn misplaced(key: &str, on: Kind) -> Option<(&'static dyn AnySetting, String)> {
    let Some(setting) = settings::find(key) else {
        let is_near = |known: &&dyn AnySetting| {
            known.key().len().abs_diff(key.len()) <= TYPOS_MAX
                && strsim::osa_distance(known.key(), key) <= TYPOS_MAX
        };
        let meant =
            key.contains("skiff").then(|| settings::ALL.iter().copied().find(is_near))??;
        return Some((meant, format!("has no effect; did you mean {}?", meant.key())));
    };
    if setting.kinds().contains(&on) {
        return None;
    }
    let name = |kind: &Kind| match *kind {
        Kind::Pod => "Pod or its template",
        kind => kind.info().name,
    };
    let kinds = setting.kinds().iter().map(name).collect::<Vec<_>>().join(", ");
    Some((setting, format!("takes effect only on these kinds: {kinds}")))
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
    each_invalid(kind, &At::root(object), |at, _, invalid| {
        all.push(InvalidSetting { field: at.to_string(), text: at.text().to_owned(), invalid });
    });
    all
}

fn each_invalid(
    kind: Kind,
    object: &At<'_, '_>,
    mut report: impl FnMut(&At<'_, '_>, &str, Invalid),
) {
    visit(kind, object, &mut |on, place| {
        let metadata = place.field("metadata");
        let annotations = metadata.field("annotations");
        let known = annotations.entries().filter_map(|(key, _)| settings::find(key));
        for setting in known.filter(|setting| setting.kinds().contains(&on)) {
            let key = setting.key();
            let at = annotations.key(key);
            let of_pod = || unmet_by_pod(key, at.text(), place, object);
            if let Some(invalid) = setting.check(at.text()).err().or_else(of_pod) {
                report(&at, key, invalid);
            }
        }
    });
}

/// Checks the texts that a pod's backups and writers depend on. `object` is the pod, or the workload of a template.
fn unmet_by_pod(key: &str, text: &str, pod: &At<'_, '_>, object: &At<'_, '_>) -> Option<Invalid> {
    let has = |list: &str, name: &str| {
        pod.field("spec").field(list).each().any(|item| item.field("name").text() == name)
    };
    let is_claim = |name: &str| {
        let spec = object.field("spec");
        let claims = spec.field("volumeClaimTemplates");
        claims.each().any(|claim| claim.field("metadata").field("name").text() == name)
    };
    let expected = if text.trim().is_empty() {
        return None;
    } else if key == settings::EXCLUSIVE_VOLUMES.key {
        let mut names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let unknown = names.find(|name| !has("volumes", name) && !is_claim(name))?;
        format!("names of the pod's volumes, of which {unknown:?} is none")
    } else if key == settings::BACKUP_HOOK.key && command(text).is_none() {
        "a shell command or a JSON array of strings".to_owned()
    } else if key == settings::BACKUP_HOOK_CONTAINER.key
        && !has("containers", text)
        && !has("initContainers", text)
    {
        "the name of a container of the pod".to_owned()
    } else {
        return None;
    };
    Some(Invalid { expected, is_refused: true })
}

fn visit(kind: Kind, object: &At<'_, '_>, visitor: &mut Visitor<'_>) {
    visitor(kind, object);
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
    fn a_lost_protection_is_refused_unless_it_is_stored_and_a_restore_drops_it() {
        let (own, template) = ("/metadata", "/spec/template/metadata");
        for (place, section, key, text, expected) in [
            (template, "annotations", "skiff.io/fenced", "yes", "must be true or false"),
            (template, "annotations", "skiff.io/fencd", "true", "did you mean skiff.io/fenced?"),
            (template, "labels", "skiff.io/fenced", "true", "only as an annotation"),
            (own, "annotations", "skiff.io/fenced", "true", "Pod or its template"),
            (own, "annotations", "skiff.io/auto-rollback", "on", "must be true or false"),
            (
                template,
                "annotations",
                "skiff.io/exclusive-volumes",
                "data, lgos",
                "\"lgos\" is none",
            ),
            (template, "annotations", "skiff.io/backup-hook", "[\"dump\",", "a JSON array"),
            (template, "annotations", "skiff.io/backup-hook-container", "none", "a container"),
        ] {
            let mut world = World::new(1);
            let mut web = deployment("web", 1, "one");
            web["spec"]["template"]["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
            let mut valid = web.clone();
            web.pointer_mut(place).unwrap()[section][key] = text.into();
            let refusal = world.create(Kind::Deployment, web.clone()).unwrap_err();
            assert!(refusal.contains(expected), "{key}: {refusal}");

            let mut restored = web.clone();
            assert_eq!(remove_refused(Kind::Deployment, &mut restored).len(), 1, "{key}");
            world.create(Kind::Deployment, restored).unwrap();

            valid["spec"]["replicas"] = 2.into();
            let mut scaled = web.clone();
            scaled["spec"]["replicas"] = 2.into();
            for (stored, is_allowed) in [(&web, true), (&valid, false)] {
                let mut errors = Errors::default();
                let check =
                    |at: &At<'_, '_>, errors: &mut Errors| validate(Kind::Deployment, at, errors);
                errors.ratchet(check, Some(stored), &At::root(&scaled));
                assert_eq!(errors.is_empty(), is_allowed, "{key}");
            }
        }
    }

    #[test]
    fn a_protection_that_takes_effect_is_accepted() {
        let fenced = annotated("skiff.io/fenced", "true");
        let listing = |list| json!({"metadata": annotated("skiff.io/exclusive-volumes", list)});
        let claims = json!([{"metadata": {"name": "data"}}]);
        for (name, set) in [
            (
                "on the workload too",
                json!({"metadata": fenced, "spec": {"template": {"metadata": fenced}}}),
            ),
            ("no exclusive volume", json!({"spec": {"template": listing("")}})),
            (
                "a claim's template",
                json!({"spec": {"template": listing("data,"), "volumeClaimTemplates": claims}}),
            ),
        ] {
            let mut errors = Errors::default();
            validate(Kind::StatefulSet, &At::root(&set), &mut errors);
            assert!(errors.is_empty(), "{name}");
        }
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
            ("skiff.io/queue", "true", "takes effect only on these kinds: ResourceQuota"),
            (
                "skiff.io/copies",
                "3",
                "takes effect only on these kinds: PersistentVolumeClaim, StorageClass",
            ),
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
