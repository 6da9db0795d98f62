//! The private part of an object's summary. New fields belong here, because a new field in a public view would break
//! programs that construct or destructure that view.

use serde_json::Value;

use super::{field, items, text, time};
use crate::kind::Kind;
use crate::time::Millis;

/// Fields that [`Object`](crate::Object) exposes through methods.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extra {
    pub(crate) last_exit: Option<Millis>,
    pub(crate) has_balancer: bool,
    pub(crate) has_stop_notice: bool,
    pub(crate) is_reported_unreachable: bool,
}

impl Extra {
    pub(crate) fn read(kind: Kind, object: &Value) -> Self {
        Self {
            last_exit: (kind == Kind::Pod).then(|| last_exit(object)).flatten(),
            has_balancer: kind == Kind::Service && has_balancer(object),
            has_stop_notice: kind == Kind::Node && has_stop_notice(object),
            is_reported_unreachable: kind == Kind::Node && is_reported_unreachable(object),
        }
    }
}

fn last_exit(pod: &Value) -> Option<Millis> {
    let exits = |list| {
        let statuses = items(field(pod, "status", list));
        statuses.flat_map(|status| {
            ["state", "lastState"].map(|state| field(status, state, "terminated"))
        })
    };
    let of_init = exits("initContainerStatuses").filter(|exit| exit["reason"] != "Completed");
    of_init.chain(exits("containerStatuses")).filter_map(|exit| time(&exit["finishedAt"])).max()
}

fn has_stop_notice(node: &Value) -> bool {
    let annotations = field(node, "metadata", "annotations");
    [super::BACK_WITHIN, crate::grace::STOPPING, crate::grace::PROBES]
        .iter()
        .any(|name| annotations.get(name).is_some())
}

fn is_reported_unreachable(node: &Value) -> bool {
    let reason = super::condition(node, "Ready").map(|ready| text(&ready["reason"]));
    matches!(reason, Some("NodeStatusUnknown" | "NodeStatusNeverUpdated"))
}

fn has_balancer(service: &Value) -> bool {
    text(field(service, "spec", "type")) == "LoadBalancer"
        || service.pointer("/status/loadBalancer/ingress/0").is_some()
}
