//! `skiff gateway routes`: builds the same routing table as the gateways, and prints each route with its backend.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::{Value, json};
use skiff_api::gateway::host_names::{Owners, names};
use skiff_api::json::{items, texts};
use skiff_api::observation::RouteRequests;
use skiff_api::{Kind, Reason, WireType, protocol};
use skiff_client::{ClientError, Event, ListOptions, Request};
use skiff_commands::admin::gateway::{hosts, status};
use skiff_commands::client::connect::Cluster;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_commands::output::table::Table;
use skiff_diagnosis::applications::{Applications, response_time};
use skiff_gateway::route::{self, Canary, IngressRef, PathKind, Route};
use skiff_network::Catalog;

use crate::args::GatewayShowArgs;

/// The kinds needed to resolve a route's backend.
const CATALOG: [Kind; 2] = [Kind::Service, Kind::EndpointSlice];

/// Decodes the objects, skipping invalid ones as the gateways do.
fn typed<T: WireType>(values: &[Value]) -> Vec<T> {
    let read = |value| skiff_api::typed(value).ok();
    values.iter().filter_map(read).collect()
}

/// The objects from which the routes are built.
struct Inputs {
    ingresses: Vec<Ingress>,
    classes: Vec<IngressClass>,
    catalog: Catalog,
    /// The host names that an Ingress does not serve, because another namespace owns them.
    refused: Vec<(IngressRef, String)>,
    /// The hosts that Ingresses outside the listed namespace use too.
    shared_hosts: Vec<String>,
}

/// Lists the objects of one namespace, or of all.
async fn inputs(cluster: &Cluster, namespace: Option<&str>) -> Result<Inputs, ClientError> {
    let all = ListOptions::default();
    let owners = match namespace {
        None => hosts::owners(&cluster.client).await?,
        Some(_) => Owners::default(),
    };
    let (classes, shared_hosts) = match namespace {
        None => (cluster.list(Kind::IngressClass, None, &all).await?, Vec::new()),
        Some(namespace) => {
            let request = Request::get(protocol::NETWORK_ROUTES).query("namespace", namespace);
            let outside: Value = cluster.client.json(request).await?;
            let hosts = texts(&outside, "/sharedHosts").map(str::to_owned);
            (items(&outside, "/ingressClasses").to_vec(), hosts.collect())
        }
    };
    let ingresses = cluster.list(Kind::Ingress, namespace, &all).await?;
    let mut catalog = Catalog::default();
    for kind in CATALOG {
        let objects = cluster.list(kind, namespace, &all).await?;
        catalog.apply(kind, Event::Restarted(objects));
    }
    let classes = typed(&classes);
    let mut ingresses: Vec<Ingress> = typed(&ingresses);
    let mut refused = Vec::new();
    for ingress in ingresses.iter().filter(|ingress| route::is_ours(ingress, &classes)) {
        let ingress_ref = IngressRef::of(ingress);
        let mut foreign = names(ingress);
        foreign.retain(|host| !owners.allows(host, &ingress_ref.namespace));
        refused.extend(foreign.into_iter().map(|host| (ingress_ref.clone(), host)));
    }
    ingresses = route::permitted(ingresses, &classes, &owners);
    Ok(Inputs { ingresses, classes, refused, catalog, shared_hosts })
}

/// Runs `skiff gateway routes`. A user who cannot read all namespaces gets the routes of the current one.
pub(crate) async fn run(cluster: &Cluster, args: &GatewayShowArgs) -> Result<(), CliError> {
    let inputs = match inputs(cluster, None).await {
        Err(error) if error.is(Reason::Forbidden) => inputs(cluster, cluster.scope(false)).await?,
        listed => listed?,
    };
    let (ingresses, classes) = (&inputs.ingresses, &inputs.classes);
    let is_shown =
        |ingress: &IngressRef| !cluster.namespace_named || *ingress.namespace == *cluster.namespace;
    let (table, notes) = route::build(ingresses, classes);
    let only = cluster.namespace_named.then_some(&cluster.namespace);
    let request = Request::get(protocol::APPLICATIONS).query_opt("namespace", only);
    // Only a leader has them, and the routes are of use without one.
    let applications = cluster.client.json::<Applications>(request).await.unwrap_or_default();
    let requests: Vec<_> = applications.items.into_iter().flat_map(|of| of.requests).collect();
    let mut routes: Vec<_> = table
        .routes
        .iter()
        .filter(|route| is_shown(&route.ingress))
        .map(|route| shown(route, &inputs.catalog, &requests))
        .collect();
    if !routes.is_empty() && status::is_absent(cluster).await {
        print::warning(status::ABSENT);
        let troubles = routes.iter_mut().filter_map(|route| route.get_mut("trouble"));
        for trouble in troubles.filter(|trouble| trouble.is_null()) {
            *trouble = "no gateway runs".into();
        }
    }
    match args.output {
        Some(format) => print::document(format, &json!({ "routes": routes }))?,
        None if routes.is_empty() => print::note("No Ingress is served by the gateway"),
        None => print::text(&text(&routes))?,
    }
    for note in notes.iter().filter(|note| is_shown(&note.ingress)) {
        print::warning(&format!("{}: {}: {}", note.ingress, note.reason, note.message));
    }
    for (ingress, host) in inputs.refused.iter().filter(|(ingress_ref, _)| is_shown(ingress_ref)) {
        print::warning(&format!("{ingress}: DuplicateRoute: {host} belongs to another namespace"));
    }
    for host in &inputs.shared_hosts {
        print::warning(&format!(
            "an Ingress in another namespace also uses the host {host}, and may take precedence; see `skiff describe ingress`"
        ));
    }
    for ingress in ingresses.iter().filter(|ingress| is_shown(&IngressRef::of(ingress))) {
        if let Some(why) = route::elsewhere(ingress, classes) {
            print::warning(&format!("{}: NotServed: {why}", IngressRef::of(ingress)));
        }
    }
    Ok(())
}

fn shown(route: &Route, catalog: &Catalog, requests: &[RouteRequests]) -> Value {
    let latest = requests.iter().find(|of| {
        (&*of.namespace, &*of.ingress) == (&*route.ingress.namespace, &*route.ingress.name)
            && route.backend.as_ref().is_ok_and(|backend| *backend.service.name == of.service)
    });
    let (service, endpoints, why) = match &route.backend {
        Err(why) => (String::new(), 0, Some(why.to_string())),
        Ok(backend) => match skiff_gateway::resolve(catalog, backend) {
            Ok(found) => (backend.to_string(), found.pods.len(), None),
            Err(trouble) => (backend.to_string(), 0, Some(trouble.to_string())),
        },
    };
    let canary = route.canary.as_ref();
    json!({
        "ingress": route.ingress.to_string(),
        "host": route.host.as_deref().unwrap_or("*"),
        "path": &*route.path,
        "match": match route.kind {
            PathKind::Exact => "Exact",
            PathKind::Prefix => "Prefix",
            PathKind::Pattern => "Regex",
            PathKind::Default => "Default",
        },
        "service": service,
        "endpoints": endpoints,
        "trouble": why,
        "medianMillis": latest.map(|of| of.median_millis),
        "slowestMillis": latest.map(|of| of.slowest_millis),
        "failed": latest.map(failed),
        "canary": canary.map(format_canary),
        "canaryStatus": canary.and_then(|canary| {
            let status = canary.auto.as_ref()?.status.as_ref()?;
            Some(status.to_string())
        }),
    })
}

/// How many of the latest requests have got a 5xx, as in `3/32`.
fn failed(requests: &RouteRequests) -> String {
    let count = |least: u16| -> u32 {
        let statuses = requests.statuses.iter().filter(|(status, _)| *status >= least);
        statuses.map(|(_, count)| count).sum()
    };
    format!("{}/{}", count(500), count(0))
}

/// Formats a canary as `shop/cart-2:80 10%`, followed by its phase if it is automatic.
fn format_canary(canary: &Canary) -> String {
    let weighed = format!("{} {}%", canary.backend, canary.weight_percent);
    match canary.auto.as_deref() {
        None => weighed,
        Some(auto) => {
            let phase = auto.status.as_ref().map(|status| status.phase.words());
            format!("{weighed} {}", phase.unwrap_or("waiting"))
        }
    }
}

fn text(routes: &[Value]) -> String {
    // Each heading begins the name of a field in the JSON output.
    let headings = [
        "HOST",
        "PATH",
        "MATCH",
        "SERVICE",
        "ENDPOINTS",
        "CANARY",
        "INGRESS",
        "MEDIAN",
        "SLOWEST",
        "FAILED",
        "TROUBLE",
    ];
    let mut table = Table::new(&headings);
    for route in routes {
        let word = |heading: &str| {
            let field = heading.to_lowercase();
            let millis = route.get(format!("{field}Millis")).and_then(Value::as_u64);
            match (route.get(field), millis) {
                (_, Some(millis)) => response_time(millis).replace(' ', ""),
                (Some(Value::String(text)), _) if !text.is_empty() => text.clone(),
                (Some(Value::Number(number)), _) => number.to_string(),
                _ => "<none>".to_owned(),
            }
        };
        table.row(headings.map(word).to_vec());
    }
    table.text(true)
}

#[cfg(test)]
mod tests {
    use snapbox::{assert_data_eq, str};

    use super::*;

    #[test]
    fn the_table_shows_routes_and_their_problems() {
        let ingress = json!({"metadata": {"name": "front", "namespace": "shop"}, "spec": {"rules": [
            {"host": "shop.example", "http": {"paths": [{"path": "/cart", "pathType": "Prefix",
                "backend": {"service": {"name": "cart", "port": {"number": 80}}}}]}}]}});
        let ingress = serde_json::from_value(ingress).unwrap();
        let (table, notes) = route::build(&[ingress], &[]);
        assert!(notes.is_empty());
        let requests = json!([{"namespace": "shop", "ingress": "front", "service": "cart",
            "statuses": [[200, 9], [502, 3]], "medianMillis": 12, "slowestMillis": 4020}]);
        let requests: Vec<_> = serde_json::from_value(requests).unwrap();
        let routes: Vec<_> =
            table.routes.iter().map(|route| shown(route, &Catalog::default(), &requests)).collect();
        assert_data_eq!(
            text(&routes),
            str![[r#"
HOST           PATH    MATCH    SERVICE        ENDPOINTS   CANARY   INGRESS      MEDIAN   SLOWEST   FAILED   TROUBLE
shop.example   /cart   Prefix   shop/cart:80   0           <none>   shop/front   12ms     4.0s      3/12     the service does not exist

"#]]
        );
    }

    #[test]
    fn a_canary_is_shown_with_its_weight_and_progress() {
        let cases = [
            (json!({"canary-weight": "5"}), "shop/cart-2:80 5%"),
            (json!({"canary-auto": "true"}), "shop/cart-2:80 0% waiting"),
            (
                json!({"canary-auto": "true", "canary-weight": "20",
                    "canary-status": "progressing: cart-2 since noon"}),
                "shop/cart-2:80 20% progressing",
            ),
            (
                json!({"canary-auto": "true", "canary-weight": "0",
                    "canary-status": "rolled back: cart-2 at noon: 9.0 % of its requests failed"}),
                "shop/cart-2:80 0% rolled back",
            ),
        ];
        for (annotations, expected) in cases {
            let mut all = json!({"gateway.skiff.io/canary-service": "cart-2"});
            for (name, value) in annotations.as_object().unwrap() {
                all[format!("gateway.skiff.io/{name}")] = value.clone();
            }
            let ingress = json!({"metadata": {"name": "front", "namespace": "shop",
                "annotations": all}, "spec": {"rules": [{"http": {"paths": [{"path": "/",
                    "pathType": "Prefix",
                    "backend": {"service": {"name": "cart", "port": {"number": 80}}}}]}}]}});
            let (table, _) = route::build(&[serde_json::from_value(ingress).unwrap()], &[]);
            let found = shown(&table.routes[0], &Catalog::default(), &[]);
            assert_eq!(found["canary"], expected);
        }
    }
}
