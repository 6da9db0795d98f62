//! Ingresses: validation, warnings and table columns.

use std::net::IpAddr;

use serde_json::{Value, json};
use skiff_api::Object;
use skiff_api::gateway::ACME;
use skiff_objects::Ingress;

use super::column::{AGE, Column, NAME, or_none, some_of};
use super::port::{port, port_number};
use super::warnings::Warnings;
use super::{PLAIN, Rules, balancer};
use crate::object::field::{At, Errors};
use crate::object::names;

const PATH_TYPES: [&str; 3] = ["Exact", "ImplementationSpecific", "Prefix"];
/// Character sequences that are rejected in Ingress paths, because different proxies interpret them differently.
const PATH_PARTS_REFUSED: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const PATH_ENDS_REFUSED: [&str; 2] = ["/..", "/."];

/// The legacy annotation for an Ingress's class.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

pub(super) static RULES: Rules = Rules {
    first_status: |_| Some(json!({"loadBalancer": {}})),
    validate,
    validate_among: |_, old, ingress, errors| one_class(old, ingress, errors),
    validate_status: balancer::validate,
    warn,
    counts_generations: true,
    columns: &[
        NAME,
        Column::text("Class", |ingress, _| {
            or_none(Ingress::of(ingress).spec().ingress_class_name()).into()
        }),
        Column::text("Hosts", |ingress, _| hosts(Ingress::of(ingress)).into()),
        Column::text("Address", |ingress, _| {
            balancer::addresses(Ingress::of(ingress).status().load_balancer()).into()
        }),
        Column::text("Ports", |ingress, _| {
            let is_encrypted = !Ingress::of(ingress).spec().tls().is_empty();
            if is_encrypted { "80, 443" } else { "80" }.into()
        }),
        AGE,
    ],
    ..PLAIN
};

fn warn(ingress: &At<'_, '_>, found: &mut Warnings) {
    let (meta, spec) = (ingress.field("metadata"), ingress.field("spec"));
    let tls = spec.field("tls");
    let wants_acme = meta.field("annotations").key(ACME).text() == "true";
    let lacks_secret = |tls: At<'_, '_>| tls.field("secretName").text().is_empty();
    if wants_acme && (tls.len() == 0 || tls.each().any(lacks_secret)) {
        found.add(
            &tls,
            "certificates are only requested for TLS entries that have hosts and a secretName",
        );
    }
}

fn validate(object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    let (rules, fallback) = (spec.field("rules"), spec.field("defaultBackend"));
    if rules.len() == 0 && !fallback.exists() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.invalid_as(&spec, Value::Null, detail);
    }
    if fallback.exists() {
        backend(&fallback, errors);
    }
    for rule in rules.each() {
        host(&rule.field("host"), errors);
        let http = rule.field("http");
        let paths = http.field("paths");
        if http.exists() && paths.len() == 0 {
            errors.required(&paths, "");
        }
        for path_entry in paths.each() {
            path(&path_entry, errors);
        }
    }
    for tls in spec.field("tls").each() {
        for host in tls.field("hosts").each() {
            errors.check(&host, names::host);
        }
        errors.check_unless_empty(&tls.field("secretName"), names::dns_subdomain);
    }
    errors.check_if_set(&spec.field("ingressClassName"), names::dns_subdomain);
}

/// In a new Ingress, `ingressClassName` and the legacy class annotation must agree. Updates are not checked; if the two
/// differ, `ingressClassName` takes precedence.
fn one_class(old: Option<&Object>, object: &At<'_, '_>, errors: &mut Errors) {
    let spec = object.field("spec");
    let class = spec.field("ingressClassName");
    if old.is_some() || !class.exists() {
        return;
    }
    let meta = object.field("metadata");
    let annotations = meta.field("annotations");
    let other = annotations.field(CLASS_ANNOTATION);
    if other.exists() && other.text() != class.text() {
        let at = object.field("annotations");
        let at = at.field(CLASS_ANNOTATION);
        let detail = "must match `ingressClassName` when both are specified";
        errors.invalid_as(&at, other.text(), detail);
    }
}

fn host(host: &At<'_, '_>, errors: &mut Errors) {
    if host.text().is_empty() {
        return;
    }
    if host.text().parse::<IpAddr>().is_ok() {
        errors.invalid(host, "must be a DNS name, not an IP address");
    }
    errors.check(host, names::host);
}

fn path(at: &At<'_, '_>, errors: &mut Errors) {
    let (word, path) = (at.field("pathType"), at.field("path"));
    if !word.exists() {
        errors.required(&word, "pathType must be specified");
        return;
    }
    let absolute = path.text().starts_with('/');
    match word.text() {
        "Exact" | "Prefix" => {
            if !absolute {
                errors.invalid_as(&path, path.text(), "must be an absolute path");
            }
            for part in PATH_PARTS_REFUSED {
                if path.text().contains(part) {
                    errors.invalid(&path, &format!("must not contain '{part}'"));
                }
            }
            for end in PATH_ENDS_REFUSED {
                if path.text().ends_with(end) {
                    errors.invalid(&path, &format!("cannot end with '{end}'"));
                }
            }
        }
        "ImplementationSpecific" if !absolute && !path.text().is_empty() => {
            errors.invalid(&path, "must be an absolute path");
        }
        "ImplementationSpecific" => {}
        _ => errors.not_supported(&word, &PATH_TYPES),
    }
    backend(&at.field("backend"), errors);
}

fn backend(at: &At<'_, '_>, errors: &mut Errors) {
    let (service, resource) = (at.field("service"), at.field("resource"));
    match (service.exists(), resource.exists()) {
        (true, true) => {
            errors.invalid_as(at, "", "cannot set both resource and service backends");
        }
        (false, false) => errors.invalid_as(at, "", "resource or service backend is required"),
        (false, true) => {
            errors.check_if_set(&resource.field("apiGroup"), names::dns_subdomain);
            errors.check_required(&resource.field("kind"), names::path_segment);
            errors.check_required(&resource.field("name"), names::path_segment);
        }
        (true, false) => service_backend(at, &service, errors),
    }
}

fn service_backend(at: &At<'_, '_>, service: &At<'_, '_>, errors: &mut Errors) {
    let name = service.field("name");
    errors.check_required(&name, names::dns_label);
    let of = service.field("port");
    let (word, number) = (of.field("name"), of.field("number"));
    let has_number = number.int().is_some_and(|number| number != 0);
    match (!word.text().is_empty(), has_number) {
        (true, true) => errors.invalid_as(at, "", "cannot set both port name & port number"),
        (true, false) => port(&word, errors),
        (false, true) => port_number(&number, errors),
        (false, false) => errors.required(at, "port name or number is required"),
    }
}

fn hosts(ingress: &Ingress) -> String {
    let hosts = ingress
        .spec()
        .rules()
        .iter()
        .map(|rule| rule.host())
        .filter(|host| !host.is_empty())
        .map(str::to_owned);
    some_of(hosts.collect(), "*")
}
