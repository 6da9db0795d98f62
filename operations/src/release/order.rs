//! Decides which services may start next. Beyond what the file asks for, a running service is replaced only after the
//! one-time steps have succeeded, and after its new image has answered in a service that can be taken back. Pure.

use std::collections::BTreeSet;

use super::target::{Dependency, Role, Service, Until};

/// What each service waits for, in the order of the services. `replaced` are those whose running version changes.
pub(super) fn dependencies(
    services: &[Service],
    replaced: &BTreeSet<String>,
) -> Vec<Vec<Dependency>> {
    let is_front = |service: &&Service| {
        replaced.contains(&service.name) && service.starts_first() && service.ingress().is_some()
    };
    let once: Vec<_> = services.iter().filter(|service| service.role != Role::Lasting).collect();
    let fronts: Vec<_> = services.iter().filter(is_front).collect();
    // No service waits for one that needs it, so the additions make no cycle.
    let before_once = needed_by(services, &once);
    let before_fronts = needed_by(services, &fronts);
    let own = |service: &Service| {
        let mut after = service.after.clone();
        let name = service.name.as_str();
        // A scheduled service gets its new version last, so that it never runs one that is taken back.
        if service.is_scheduled() {
            let others = services.iter().filter(|service| !service.is_scheduled());
            after.extend(others.map(|other| on(other, Until::Ready)));
            return after;
        }
        if !replaced.contains(name) || before_once.contains(name) {
            return after;
        }
        let is_optional = |other: &Service| {
            let mut named = services.iter().flat_map(|service| &service.after);
            !named.any(|dependency| dependency.name == other.name && dependency.is_required)
        };
        let required = once.iter().filter(|other| !is_optional(other));
        after.extend(required.map(|other| on(other, Until::Done)));
        if !before_fronts.contains(name) {
            let program = service.template().program();
            let alike = fronts.iter();
            let alike = alike.filter(|other| other.template().program() == program);
            after.extend(alike.map(|other| on(other, Until::Ready)));
        }
        after
    };
    services.iter().map(own).collect()
}

fn on(service: &Service, until: Until) -> Dependency {
    Dependency { name: service.name.clone(), until, is_required: true }
}

/// The given services, and all that they depend on.
pub(super) fn needed_by<'a>(services: &'a [Service], given: &[&'a Service]) -> BTreeSet<&'a str> {
    let mut needed: BTreeSet<_> = given.iter().map(|service| service.name.as_str()).collect();
    for service in services.iter().rev() {
        if needed.contains(service.name.as_str()) {
            needed.extend(service.after.iter().map(|dependency| dependency.name.as_str()));
        }
    }
    needed
}
