//! Decides from the IngressClasses which Ingresses this gateway serves. Adapts typed objects to the shared logic in
//! `skiff_api`.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use skiff_api::gateway::host_names::Owners;
use skiff_api::gateway::{self, Class, DEFAULT_CLASS, class_of};

/// Whether Skiff's gateways serve an Ingress.
#[must_use]
pub fn is_ours(ingress: &Ingress, classes: &[IngressClass]) -> bool {
    elsewhere(ingress, classes).is_none()
}

/// Removes from the Ingresses that Skiff serves what their namespaces may not use.
#[must_use]
pub fn permitted(
    ingresses: Vec<Ingress>,
    classes: &[IngressClass],
    owners: &Owners,
) -> Vec<Ingress> {
    let (ours, others) = ingresses.into_iter().partition(|ingress| is_ours(ingress, classes));
    let mut all = owners.restrict(ours);
    all.extend::<Vec<Ingress>>(others);
    all
}

/// Why Skiff's gateways do not serve an Ingress; `None` if they do.
#[must_use]
pub fn elsewhere(ingress: &Ingress, classes: &[IngressClass]) -> Option<String> {
    let created: Vec<String> = classes.iter().map(created).collect();
    let classes: Vec<Class<'_>> =
        classes.iter().zip(&created).map(|(class, created)| read(class, created)).collect();
    gateway::elsewhere(class_of(ingress), &classes).map(|why| why.to_string())
}

fn created(class: &IngressClass) -> String {
    let at = class.metadata.creation_timestamp.as_ref();
    at.map_or_else(String::new, |at| at.0.to_string())
}

fn read<'a>(class: &'a IngressClass, created: &'a str) -> Class<'a> {
    let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_deref());
    let annotations = class.metadata.annotations.as_ref();
    Class {
        name: class.metadata.name.as_deref().unwrap_or_default(),
        controller: controller.unwrap_or_default(),
        is_default: annotations
            .is_some_and(|all| all.get(DEFAULT_CLASS).is_some_and(|on| on == "true")),
        created,
    }
}
