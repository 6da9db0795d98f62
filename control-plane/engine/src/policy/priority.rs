//! Pod priority: a new pod gets the value and the preemption policy of its PriorityClass.

use serde_json::Value;
use skiff_api::json::name;
use skiff_api::{Key, Kind, Object};
use skiff_objects::{Parse as _, Pod, PriorityClass};

use crate::object::edit::{entry, fill};
use crate::{Draft, Stamper, State, Write};

/// The built-in system classes. They apply even before their objects have been created.
pub(crate) const SYSTEM: [(&str, i64); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

const PREEMPTS: &str = "PreemptLowerPriority";

/// The settings that a PriorityClass gives its pods. `Default` is for pods without a class.
#[derive(Default)]
struct Class {
    name: String,
    value: i64,
    never_preempts: bool,
}

impl Class {
    /// The class of a pod or template; `None` if the named class does not exist.
    fn of(state: &State, pod: &Pod) -> Option<Self> {
        let name = pod.spec().priority_class_name();
        if name.is_empty() {
            let default = global_default(state);
            return Some(default.as_ref().map(Self::read).unwrap_or_default());
        }
        if let Some((_, value)) = SYSTEM.into_iter().find(|(system, _)| *system == name) {
            return Some(Self { name: name.into(), value, never_preempts: false });
        }
        let class = state.get(&Key::cluster(Kind::PriorityClass, name))?;
        Some(Self::read(&class.parse()))
    }

    fn read(class: &PriorityClass) -> Self {
        Self {
            name: name(class).into(),
            value: class.value(),
            never_preempts: class.preemption_policy() == "Never",
        }
    }

    /// The pod spec fields that this class determines.
    fn fields(&self) -> [(&'static str, Value); 2] {
        let policy = if self.never_preempts { "Never" } else { PREEMPTS };
        [("priority", self.value.into()), ("preemptionPolicy", policy.into())]
    }
}

/// The PriorityClass marked `globalDefault`. If concurrent writes have marked several, returns the one with the lowest
/// value.
pub(crate) fn global_default(state: &State) -> Option<PriorityClass> {
    state
        .list(Kind::PriorityClass, None)
        .filter(|class| !class.key().name.starts_with("system-"))
        .map(Object::parse::<PriorityClass>)
        .filter(|class| class.global_default())
        .min_by_key(|class| class.value())
}

/// The priority that a new pod gets; 0 if its class does not exist. `pod` may be a template.
pub(crate) fn of(state: &State, pod: &Pod) -> i64 {
    Class::of(state, pod).map_or(0, |class| class.value)
}

/// Why a pod or template is rejected: its class does not exist, or its spec contradicts the class.
pub(crate) fn refusal(state: &State, pod: &Pod) -> Option<String> {
    let Some(class) = Class::of(state, pod) else {
        let name = pod.spec().priority_class_name();
        return Some(format!("no PriorityClass with name {name} was found"));
    };
    class.fields().into_iter().find_map(|(field, value)| {
        let given = pod.spec().get(field)?;
        (!given.is_null() && *given != value).then(|| {
            format!("spec.{field} is {given}, but spec.priorityClassName requires {value}")
        })
    })
}

/// Sets a new pod's priority fields from its class.
pub(crate) fn complete(state: &State, pod: &mut Pod) {
    let class = Class::of(state, pod).unwrap_or_default();
    let spec = entry(pod, "spec");
    spec.extend(class.fields().map(|(field, value)| (field.into(), value)));
    if !class.name.is_empty() {
        spec.insert("priorityClassName".into(), class.name.into());
    }
}

/// Restores a pod's priority fields from the stored pod if an update omits them. [`complete`] set them when the pod was
/// created.
pub(crate) fn keep(old: &Pod, new: &mut Value) {
    for field in ["priority", "preemptionPolicy", "priorityClassName"] {
        if let Some(value) = old.spec().get(field) {
            fill(entry(new, "spec"), field, value.clone());
        }
    }
}

/// The writes that create any missing system classes.
pub fn built_in(state: &State, stamper: &mut Stamper) -> Vec<Write> {
    SYSTEM
        .into_iter()
        .filter(|(name, _)| state.get(&Key::cluster(Kind::PriorityClass, name)).is_none())
        .map(|(name, value)| {
            Draft::new(Kind::PriorityClass, "", name, stamper)
                .with("value", value.into())
                .with("preemptionPolicy", PREEMPTS.into())
                .create()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_has_the_priority_of_its_class() {
        let classes =
            [("usual", 5, PREEMPTS), ("polite", 9, "Never")].map(|(name, value, policy)| {
                let class = json!({"metadata": {"name": name}, "value": value,
                    "preemptionPolicy": policy, "globalDefault": name == "usual"});
                Object::new(Kind::PriorityClass, class, None).unwrap()
            });
        let state = State::restore(skiff_api::Revision(1), classes);
        for (named, class, value, policy) in [
            ("", "usual", 5, PREEMPTS),
            ("polite", "polite", 9, "Never"),
            (SYSTEM[1].0, SYSTEM[1].0, 2_000_001_000, PREEMPTS),
        ] {
            let mut pod = json!({"spec": {"priorityClassName": named}});
            assert_eq!(of(&state, skiff_objects::Pod::of(&pod)), value);
            crate::kinds::complete_pod(&state, "d", &mut pod);
            assert_eq!(pod["spec"]["priorityClassName"], class);
            assert_eq!(pod["spec"]["priority"], value);
            assert_eq!(pod["spec"]["preemptionPolicy"], policy);
            assert_eq!(refusal(&state, skiff_objects::Pod::of(&pod)), None);
        }
        for spec in [json!({"priorityClassName": "x"}), json!({"priority": 6})] {
            assert!(
                refusal(&state, skiff_objects::Pod::of(&json!({"spec": spec}))).is_some(),
                "{spec}"
            );
        }
    }
}
