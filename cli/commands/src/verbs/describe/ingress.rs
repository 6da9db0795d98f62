//! `skiff describe` for Ingresses and IngressClasses.

use serde_json::Value;
use skiff_api::Kind;
use skiff_client::ListOptions;
use skiff_objects::{EndpointSlice, Ingress, IngressBackend, IngressClass, Service};

use super::network::{backends, balancer, slices};
use super::sheet::{Sheet, joined};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::table::non_empty_or;

/// The Services and EndpointSlices needed to resolve an Ingress's backends.
pub(super) struct IngressBackends {
    services: Vec<Service>,
    slices: Vec<EndpointSlice>,
}

/// Fetches the Services and EndpointSlices in an Ingress's namespace.
pub(super) async fn targets(
    cluster: &Cluster,
    ingress: &Value,
) -> Result<IngressBackends, CliError> {
    let namespace = json::namespace(ingress);
    let all = ListOptions::default();
    Ok(IngressBackends {
        services: cluster.list_as(Kind::Service, Some(namespace), &all).await?,
        slices: slices(cluster, namespace, None).await?,
    })
}

/// Describes an Ingress.
pub(super) fn ingress(object: &Ingress, behind: &IngressBackends, sheet: &mut Sheet) {
    sheet.field(0, "Name", json::name(object));
    sheet.map("Labels", object, "/metadata/labels", "=");
    sheet.field(0, "Namespace", json::namespace(object));
    sheet.list(0, "Address", vec![balancer(object.status().load_balancer())]);
    let class = object.spec().ingress_class_name();
    sheet.field(0, "Ingress Class", class);
    let fallback = Some(object.spec().default_backend())
        .filter(|backend| backend.exists())
        .map_or_else(|| "<default>".to_owned(), |other| backend(other, behind));
    sheet.field(0, "Default backend", &fallback);
    let tls = object.spec().tls();
    if !tls.is_empty() {
        sheet.heading(0, "TLS");
    }
    for tls in tls {
        let hosts = joined(tls, "/hosts", ",");
        let text = match tls.secret_name() {
            "" => format!("SNI routes {hosts}"),
            secret => format!("{secret} terminates {hosts}"),
        };
        sheet.line(1, &text);
    }
    sheet.heading(0, "Rules");
    let mut rows = Vec::new();
    for rule in object.spec().rules() {
        let host = non_empty_or(rule.host(), "*");
        rows.push(vec![host.to_owned(), String::new(), String::new()]);
        for path in rule.http().paths() {
            let to = path.backend();
            let path = path.path().to_owned();
            rows.push(vec![String::new(), path, backend(to, behind)]);
        }
    }
    sheet.table(1, &["Host", "Path", "Backends"], rows);
    sheet.map("Annotations", object, "/metadata/annotations", ": ");
}

/// Formats a backend and its endpoints, as in `cart:80 (10.42.0.7:8080)`.
fn backend(backend: &IngressBackend, behind: &IngressBackends) -> String {
    let name = backend.service().name();
    let port = match backend.service().port().name() {
        "" => backend.service().port().number().to_string(),
        word => word.to_owned(),
    };
    let Some(service) = behind.services.iter().find(|service| json::name(service) == name) else {
        return format!("{name}:{port} (<error: services \"{name}\" not found>)");
    };
    let found = service.spec().ports().iter().find(|service_port| {
        service_port.name() == port || service_port.port().to_string() == port
    });
    let served = found.map_or_else(String::new, |port| backends(&behind.slices, name, port.name()));
    format!("{name}:{port} ({served})")
}

/// Describes an IngressClass.
pub(super) fn class(object: &IngressClass, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.field(0, "Controller", object.spec().controller());
    let parameter = |field: &str| json::text(object, &format!("/spec/parameters/{field}"));
    if !parameter("kind").is_empty() {
        sheet.heading(0, "Parameters");
        for (name, field) in [
            ("APIGroup", "apiGroup"),
            ("Kind", "kind"),
            ("Name", "name"),
            ("Namespace", "namespace"),
            ("Scope", "scope"),
        ] {
            sheet.field_opt(1, name, parameter(field));
        }
    }
}
