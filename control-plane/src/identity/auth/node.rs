//! The complete list of a node's permissions. A test checks that `docs/internals/permissions.md` matches it.
//!
//! Nodes are untrusted. A node may write its own Node (created by the servers when it joined), the status of its own
//! pods, and Events about them. It may read the objects that its pods reference, and those that pod networking needs.

mod restriction;

#[cfg(test)]
mod tests;

use skiff_api::identity::ROOT_CA;
use skiff_api::json::text;
use skiff_api::{Key, Kind, Object, Subresource};
use skiff_engine::State;
use skiff_engine::policy::network::{CONFIG_NAME, CONFIG_NAMESPACE};
use skiff_engine::policy::{service_account, volume};
use skiff_objects::{Parse as _, Pod};

use super::{Attributes, Change, Origin, gateway};
use crate::identity::ca_rotation;

/// Whether a node may make a resource request, judging by the request's attributes alone.
pub(super) fn allows_request(node: &str, what: &Attributes<'_>, state: &State) -> bool {
    let reads = matches!(what.verb, "get" | "list" | "watch");
    let writes = matches!(what.verb, "update" | "patch");
    match (what.kind, what.subresource) {
        // A node may read all Nodes, because it needs routes to the pods on other nodes.
        (Kind::Node, None) if reads => true,
        (Kind::Node, None | Some(Subresource::Status)) => writes && what.name == Some(node),
        (Kind::Pod, None) => match what.verb {
            "list" | "watch" => what.node_selector == Some(node),
            "delete" => runs_here(node, what, state),
            _ => false,
        },
        (Kind::Pod, Some(Subresource::Status)) => writes && runs_here(node, what, state),
        (Kind::ConfigMap | Kind::Secret, None) => what.verb == "get" && needs(node, what, state),
        (Kind::ServiceAccount, Some(Subresource::Token)) => {
            what.verb == "create"
                && pods_in(node, what, state)
                    .any(|pod| what.name == Some(service_account::name(&pod.parse())))
        }
        (Kind::PersistentVolumeClaim | Kind::PersistentVolume, None) => {
            what.verb == "get" && mounts(node, what, state)
        }
        // The Event's content is checked by `denial_reason`, once the request body has been read.
        (Kind::Event, None) => what.verb == "create" || writes,
        (
            Kind::Namespace
            | Kind::Service
            | Kind::EndpointSlice
            | Kind::Ingress
            | Kind::IngressClass
            | Kind::NetworkPolicy,
            None,
        ) => reads,
        _ => false,
    }
}

/// Returns the reason why a node may not make a change, or `None` if it may.
pub(super) fn denial_reason(
    node: &str,
    origin: Option<Origin>,
    change: Change<'_>,
    state: &State,
) -> Option<String> {
    let allowed = match (change.key().kind, change) {
        (Kind::Node, Change::Update(old, new)) => restriction::node(node, old, new)
            .and_then(|()| restriction::wireguard_key(node, old, new, state))
            .and_then(|()| restriction::address(node, origin, old, new, state)),
        (Kind::Event, Change::Create(new)) => restriction::event(node, None, new, state),
        (Kind::Event, Change::Update(old, new)) => restriction::event(node, Some(old), new, state),
        (Kind::Pod, Change::Update(old, new)) => restriction::pod(node, old)
            .and_then(|()| restriction::pod_metadata(node, old, new))
            .and_then(|()| restriction::pod_reason(node, old, new))
            .and_then(|()| restriction::pod_address(node, old, new, state)),
        (Kind::Pod, Change::Delete(pod)) => {
            restriction::pod(node, pod).and_then(|()| restriction::pod_deletion(node, pod))
        }
        (_, Change::Create(_) | Change::Update(..) | Change::Delete(_)) => {
            Err(format!("node {node:?} is not allowed to write this object"))
        }
    };
    let written = match change {
        Change::Create(new) | Change::Update(_, new) => restriction::size(node, new),
        Change::Delete(_) => Ok(()),
    };
    allowed.and(written).err()
}

/// Returns the reason why a node may not get a token, if any. The token must be bound to one of the node's pods and
/// have an audience that the pod requests.
pub(super) fn token_denial_reason(
    node: &str,
    bound: Option<&Object>,
    audiences: &[&str],
) -> Option<String> {
    let Some(pod) = bound.filter(|pod| is_on(node, pod)).map(Object::parse::<Pod>) else {
        return Some(format!(
            "node {node:?} can only request tokens that are bound to its own pods"
        ));
    };
    let sources = pod.spec().volumes().iter().flat_map(|volume| volume.projected().sources());
    let projected = sources.filter_map(|source| source.get("serviceAccountToken"));
    let usual = (pod.spec().automount_service_account_token_opt() != Some(false)).then_some("");
    let mut wanted = projected.map(|token| text(token, "/audience")).chain(usual);
    let is_wanted = wanted
        .any(|audience| audiences == [audience] || (audience.is_empty() && audiences.is_empty()));
    (!is_wanted).then(|| "the pod does not request a token with this audience".to_owned())
}

/// The node's pods in the request's namespace.
fn pods_in<'a>(
    node: &'a str,
    what: &Attributes<'a>,
    state: &'a State,
) -> impl Iterator<Item = &'a Object> {
    let namespace = what.namespace;
    state.pods_on(node).filter(move |pod| namespace == Some(&pod.key().namespace))
}

/// Whether the requested pod is bound to the node or does not exist. A missing pod is allowed so that the agent gets a
/// 404 and learns that it was deleted.
fn runs_here(node: &str, what: &Attributes<'_>, state: &State) -> bool {
    state.get(&key_of(what)).is_none_or(|pod| is_on(node, pod))
}

fn key_of(what: &Attributes<'_>) -> Key {
    let namespace = what.namespace.unwrap_or("");
    Key::new(what.kind, namespace, what.name.unwrap_or(""))
}

fn is_on(node: &str, pod: &Object) -> bool {
    pod.pod().is_some_and(|pod| pod.node.as_deref() == Some(node))
}

/// Whether the node needs the ConfigMap or Secret: for a pod, for the network or for its gateway.
fn needs(node: &str, what: &Attributes<'_>, state: &State) -> bool {
    let (namespace, name) = (what.namespace.unwrap_or(""), what.name.unwrap_or(""));
    let mut pods = pods_in(node, what, state);
    if (what.kind, name) == (Kind::ConfigMap, ROOT_CA) {
        return pods.next().is_some();
    }
    let mut for_pods = || pods.any(|pod| skiff_engine::names_config(&pod.parse(), what.kind, name));
    if what.kind == Kind::ConfigMap {
        return (namespace, name) == (CONFIG_NAMESPACE, CONFIG_NAME) || for_pods();
    }
    if ca_rotation::is_rotation_secret(namespace, name) {
        return false;
    }
    for_pods() || (gateway::is_approved(node, state) && gateway::is_served(namespace, name, state))
}

/// Whether one of the node's pods uses the requested claim, or a claim bound to the requested volume.
fn mounts(node: &str, what: &Attributes<'_>, state: &State) -> bool {
    let asked = key_of(what);
    let is_bound_to_it = |claim: &Key| {
        let bound =
            state.get(claim).and_then(|claim| volume::bound_volume(state, &claim.to_value()));
        bound.is_some_and(|bound| *bound.key() == asked)
    };
    let mut claims = state.pods_on(node).flat_map(volume::claims_of);
    claims.any(|claim| {
        claim == asked || (what.kind == Kind::PersistentVolume && is_bound_to_it(&claim))
    })
}
