//! `GET /skiff/v1/network/routes?namespace=N` returns what `skiff gateway routes` needs from outside a namespace:
//! `{"ingressClasses": […], "sharedHosts": […], "refusedHosts": […], "acme": {…}, "virtualIp": …}`. A shared host is one that an
//! Ingress in another namespace names too; nothing else about that Ingress is revealed. A refused one belongs to another namespace.
//! It needs `list` on `ingresses/routes` in the namespace.

use std::collections::BTreeSet;

use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use serde_json::{Value, json};
use skiff_api::{Kind, Object, protocol};
use skiff_engine::controllers::network::addresses;
use skiff_engine::policy::host_names;
use skiff_engine::{State, rbac::Action};
use skiff_objects::{ConfigMap, Ingress, Parse as _};
use skiff_store::Store;

use crate::http::{failure::ErrorResponse, query::Query, response};
use crate::identity::auth::{Identity, demand};

/// The route that supplies the cluster-wide inputs of a namespace's routes.
pub(crate) fn router(store: Store) -> Router {
    Router::new().route(protocol::NETWORK_ROUTES, get(inputs)).with_state(store)
}

async fn inputs(
    Shared(store): Shared<Store>,
    Extension(who): Extension<Identity>,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(query.as_deref()).map_err(|refused| *refused)?;
    let namespace = query.get("namespace").unwrap_or("");
    let action = Action {
        subresource: "routes",
        ..Action::new("list", "networking.k8s.io", "ingresses", None)
    };
    demand(&store, &who, namespace, action).await?;
    let state = Box::pin(store.read()).await.map_err(response::unavailable)?;
    let classes = state.list(Kind::IngressClass, None).map(Object::to_value);
    Ok(response::ok(&json!({
        "ingressClasses": classes.collect::<Vec<Value>>(),
        "sharedHosts": shared_hosts(&state, namespace),
        "refusedHosts": host_names::refused(&state, namespace),
        "acme": acme(&state),
        "virtualIp": addresses::virtual_ip_of_gateways(&state),
    })))
}

/// What `skiff deploy` must know of the ACME settings, which only administrators can read.
fn acme(state: &State) -> Value {
    let key = skiff_api::Key::new(Kind::ConfigMap, "kube-system", "skiff-acme");
    let settings = state.get(&key).map(Object::parse::<ConfigMap>).unwrap_or_default();
    json!({
        "agreed": settings.data().text("termsOfServiceAgreed").trim() == "true",
        "ownDirectory": !settings.data().text("directory").is_empty(),
    })
}

/// The hosts that Ingresses both inside and outside the namespace name. A rule without a host is `*`.
fn shared_hosts(state: &State, namespace: &str) -> Vec<String> {
    let (mut own, mut others) = (BTreeSet::new(), BTreeSet::new());
    for ingress in state.list(Kind::Ingress, None) {
        let is_own = &*ingress.key().namespace == namespace;
        let hosts = if is_own { &mut own } else { &mut others };
        for rule in ingress.parse::<Ingress>().spec().rules() {
            hosts.insert(match rule.host() {
                "" => "*".to_owned(),
                host => host.to_owned(),
            });
        }
    }
    own.intersection(&others).cloned().collect()
}
