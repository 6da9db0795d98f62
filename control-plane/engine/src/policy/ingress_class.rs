//! Reads IngressClasses to find which controller handles an Ingress, and assigns the default class to new Ingresses.

use serde_json::Value;
use skiff_api::gateway::{Class, DEFAULT_CLASS, default_class, named_class};
use skiff_api::{Kind, Object};
use skiff_objects::{Ingress, IngressClass};

use crate::state::State;

/// All stored IngressClasses, as JSON.
pub fn list(state: &State) -> Vec<Value> {
    let classes = state.list(Kind::IngressClass, None);
    classes.map(Object::to_value).collect()
}

/// Extracts the fields that class selection depends on.
pub fn read(classes: &[Value]) -> Vec<Class<'_>> {
    classes.iter().map(|other| class(IngressClass::of(other))).collect()
}

fn class(value: &IngressClass) -> Class<'_> {
    Class {
        name: value.metadata().name(),
        controller: value.spec().controller(),
        is_default: value.metadata().annotations().text(DEFAULT_CLASS) == "true",
        created: value.metadata().creation_timestamp_text(),
    }
}

/// The class that an Ingress names.
pub fn named(ingress: &Ingress) -> Option<&str> {
    let meta = ingress.metadata();
    let field = ingress.spec().ingress_class_name_opt();
    named_class(field, |key| meta.labels().get(key), |key| meta.annotations().get(key))
}

/// Assigns the default class, if there is one, to a new Ingress without a class. Equivalent to Kubernetes'
/// `DefaultIngressClass` admission.
pub(crate) fn assign_default(state: &State, ingress: &mut Ingress) {
    if named(ingress).is_some() {
        return;
    }
    let listed = list(state);
    if let Some(class) = default_class(&read(&listed)) {
        ingress.spec_mut().set_ingress_class_name(class.name);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skiff_api::gateway::OLD_CLASS;

    use super::*;
    use crate::controllers::world::World;

    #[test]
    fn an_ingress_without_a_class_gets_the_newest_default() {
        let class = |name: &str, default: bool, created: &str| {
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
                "metadata": {"name": name, "uid": name, "creationTimestamp": created,
                    "annotations": {DEFAULT_CLASS: default.to_string()}},
                "spec": {"controller": "x/y"}})
        };
        let given = |world: &World, annotations: Value, spec: Value| {
            let mut value = json!({"metadata": {"annotations": annotations}, "spec": spec});
            assign_default(&world.state, skiff_objects::Ingress::of_mut(&mut value));
            let found = value["spec"]["ingressClassName"].as_str();
            found.unwrap_or("-").to_owned()
        };
        let mut world = World::new(1);
        assert_eq!(given(&world, json!({}), json!({})), "-");
        world.put(class("old", true, "2026-01-01T00:00:00Z"));
        world.put(class("new", true, "2026-01-02T00:00:00Z"));
        world.put(class("newest", false, "2026-01-03T00:00:00Z"));
        assert_eq!(given(&world, json!({}), json!({})), "new");
        let named = json!({"ingressClassName": "old"});
        assert_eq!(given(&world, json!({}), named), "old");
        let annotated = json!({OLD_CLASS: "old"});
        assert_eq!(given(&world, annotated, json!({})), "-");
    }
}
