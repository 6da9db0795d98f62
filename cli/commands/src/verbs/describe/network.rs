//! `skiff describe` for Services, Endpoints and EndpointSlices.

use skiff_api::Kind;
use skiff_client::ListOptions;
use skiff_objects::{
    Endpoint, EndpointPort, EndpointSlice, Endpoints, LoadBalancerStatus, Service,
};

use super::sheet::{Sheet, joined, shown_at};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::table::non_empty_or;
use skiff_api::jsonpath::shown;

/// The label that links an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Maximum number of endpoints listed on one line; the rest are only counted.
const NAMED_MAX: usize = 3;

/// The EndpointSlices of a Service, or of all Services in a namespace.
pub(super) async fn slices(
    cluster: &Cluster,
    namespace: &str,
    service: Option<&str>,
) -> Result<Vec<EndpointSlice>, CliError> {
    let labels = match service {
        Some(name) => format!("{SERVICE_NAME}={name}"),
        None => SERVICE_NAME.to_owned(),
    };
    let (kind, options) = (Kind::EndpointSlice, ListOptions::labels(labels));
    Ok(cluster.list_as(kind, Some(namespace), &options).await?)
}

/// Formats the ready endpoints of the Service port named `port`.
pub(super) fn backends(slices: &[EndpointSlice], service: &str, port: &str) -> String {
    let mut all = Vec::new();
    let of = |slice: &&EndpointSlice| {
        let label = slice.metadata().labels().get(SERVICE_NAME);
        label.is_some_and(|name| name == service)
    };
    for slice in slices.iter().filter(of) {
        let ports = slice.ports();
        let numbers: Vec<i64> =
            ports.iter().filter(|found| found.name() == port).map(|found| found.port()).collect();
        let ready = |endpoint: &&Endpoint| endpoint.conditions().ready_opt() != Some(false);
        for endpoint in slice.endpoints().iter().filter(ready) {
            for address in endpoint.addresses().iter() {
                all.extend(numbers.iter().map(|port| format!("{address}:{port}")));
            }
        }
    }
    let more = all.len().saturating_sub(NAMED_MAX);
    all.truncate(NAMED_MAX);
    match more {
        0 => all.join(","),
        more => format!("{} + {more} more...", all.join(",")),
    }
}

/// Describes a Service and its endpoints.
pub(super) fn service(object: &Service, slices: &[EndpointSlice], sheet: &mut Sheet) {
    let text = |field: &str| json::text(object, &format!("/spec/{field}"));
    let joined = |field: &str| joined(object, &format!("/spec/{field}"), ",");
    sheet.metadata(object);
    let selector = object.spec().selector().entries();
    let selector = selector.map(|(key, value)| format!("{key}={}", shown(value)));
    sheet.field(0, "Selector", &selector.collect::<Vec<_>>().join(","));
    sheet.field(0, "Type", text("type"));
    sheet.field_opt(0, "IP Family Policy", text("ipFamilyPolicy"));
    sheet.field_opt(0, "IP Families", &joined("ipFamilies"));
    sheet.field(0, "IP", text("clusterIP"));
    sheet.field(0, "IPs", &joined("clusterIPs"));
    sheet.field_opt(0, "External IPs", &joined("externalIPs"));
    sheet.field_opt(0, "External Name", text("externalName"));
    sheet.field_opt(0, "LoadBalancer Ingress", &balancer(object.status().load_balancer()));
    for port in object.spec().ports() {
        let name = port.name();
        let protocol = port.protocol();
        let label = non_empty_or(name, "<unset>");
        let number = port.port();
        sheet.field(0, "Port", &format!("{label}  {number}/{protocol}"));
        let target = shown_at(port, "/targetPort");
        sheet.field(0, "TargetPort", &format!("{target}/{protocol}"));
        let outer = port.node_port();
        if outer != 0 {
            sheet.field(0, "NodePort", &format!("{label}  {outer}/{protocol}"));
        }
        let served = backends(slices, json::name(object), name);
        sheet.list(0, "Endpoints", vec![served]);
    }
    sheet.field(0, "Session Affinity", text("sessionAffinity"));
    sheet.field_opt(0, "External Traffic Policy", text("externalTrafficPolicy"));
    sheet.field_opt(0, "Internal Traffic Policy", text("internalTrafficPolicy"));
}

/// The IP addresses and hostnames in `status.loadBalancer`.
pub(super) fn balancer(status: &LoadBalancerStatus) -> String {
    let all = status.ingress();
    all.iter()
        .map(|ingress| non_empty_or(ingress.ip(), ingress.hostname()))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Describes an Endpoints object.
pub(super) fn endpoints(object: &Endpoints, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.heading(0, "Subsets");
    for subset in object.subsets() {
        for (name, field) in
            [("Addresses", "/addresses"), ("NotReadyAddresses", "/notReadyAddresses")]
        {
            let all: Vec<&str> = json::items(subset, field)
                .iter()
                .map(|address| json::text(address, "/ip"))
                .collect();
            sheet.field(1, name, &all.join(","));
        }
        ports(subset.ports(), 1, sheet);
    }
}

/// Describes an EndpointSlice.
pub(super) fn slice(object: &EndpointSlice, sheet: &mut Sheet) {
    sheet.metadata(object);
    sheet.field(0, "AddressType", object.address_type());
    ports(object.ports(), 0, sheet);
    let all = object.endpoints();
    if all.is_empty() {
        sheet.field(0, "Endpoints", "");
        return;
    }
    sheet.heading(0, "Endpoints");
    for endpoint in all {
        let addresses = joined(endpoint, "/addresses", ",");
        sheet.line(1, &format!("- Addresses:  {addresses}"));
        sheet.heading(2, "Conditions");
        for name in ["Ready", "Serving", "Terminating"] {
            let pointer = format!("/conditions/{}", name.to_lowercase());
            sheet.field_opt(3, name, &shown_at(endpoint, &pointer));
        }
        for (name, field) in [("Hostname", "/hostname"), ("NodeName", "/nodeName")] {
            let text = non_empty_or(json::text(endpoint, field), "<unset>");
            sheet.field(2, name, text);
        }
        let target = |field: &str| json::text(endpoint, &format!("/targetRef/{field}"));
        if !target("name").is_empty() {
            let target = format!("{}/{}", target("kind"), target("name"));
            sheet.field(2, "TargetRef", &target);
        }
    }
}

fn ports(all: &[EndpointPort], level: usize, sheet: &mut Sheet) {
    if all.is_empty() {
        sheet.field(level, "Ports", "<unset>");
        return;
    }
    sheet.heading(level, "Ports");
    let row = |port: &EndpointPort| {
        let name = non_empty_or(port.name(), "<unset>");
        let number = port.port_opt().map(|number| number.to_string());
        vec![
            name.to_owned(),
            number.unwrap_or_else(|| "<unset>".to_owned()),
            port.protocol().to_owned(),
        ]
    };
    let headings = ["Name", "Port", "Protocol"];
    sheet.table(level + 1, &headings, all.iter().map(row).collect());
}
