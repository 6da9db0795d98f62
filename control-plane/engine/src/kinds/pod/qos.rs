//! Computes a pod's QoS class from its pod-level resources if it has any, otherwise from its containers' resources.

use super::resources;
use crate::object::field::At;

/// The QoS class: `Guaranteed`, `Burstable` or `BestEffort`.
pub(super) fn class(spec: &At<'_, '_>) -> &'static str {
    let (mut any, mut all) = (false, true);
    let mut count = |holder: &At<'_, '_>| {
        let resources = holder.field("resources");
        let (limits, requests) = (resources.field("limits"), resources.field("requests"));
        for name in ["cpu", "memory"] {
            let (limit, request) = (amount(name, &limits), amount(name, &requests));
            any |= limit.is_some() || request.is_some();
            // A missing request counts as equal to the limit. Admission fills in such requests for pods, but not for
            // pod templates.
            all &= limit.is_some() && (request.is_none() || request == limit);
        }
    };
    if spec.field("resources").len() > 0 {
        count(spec);
    } else {
        for list in ["containers", "initContainers"] {
            spec.field(list).each().for_each(|container| count(&container));
        }
    }
    match (any, all) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// A resource's quantity in `requests` or `limits`. Zero counts as unset.
fn amount(name: &str, list: &At<'_, '_>) -> Option<i64> {
    resources::parse(name, list.field(name).text()).ok().filter(|amount| *amount > 0)
}
