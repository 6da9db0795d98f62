//! Describes the parts common to pods and pod templates: containers and volumes.

use serde_json::Value;
use skiff_objects::{Container, ContainerStateTerminated, ContainerStatus, HTTPGetAction, PodSpec};

use super::sheet::{Sheet, joined, shown_at};
use crate::json;
use crate::output::table::non_empty_or;
use skiff_api::jsonpath::shown;

/// Describes the containers of a pod spec, with their states if `statuses` has any.
pub(super) fn containers(spec: &Value, statuses: &Value, level: usize, sheet: &mut Sheet) {
    let lists = [
        ("Init Containers", "/initContainer"),
        ("Containers", "/container"),
        ("Ephemeral Containers", "/ephemeralContainer"),
    ];
    for (heading, stem) in lists {
        let containers = json::items(spec, &format!("{stem}s"));
        let statuses = json::items(statuses, &format!("{stem}Statuses"));
        if containers.is_empty() {
            continue;
        }
        sheet.heading(level, heading);
        for item in containers {
            let name = json::text(item, "/name");
            let status = statuses.iter().find(|status| json::text(status, "/name") == name);
            sheet.heading(level + 1, name);
            container(Container::of(item), status, level + 2, sheet);
        }
    }
}

fn container(item: &Container, status: Option<&Value>, level: usize, sheet: &mut Sheet) {
    if let Some(status) = status {
        sheet.field(level, "Container ID", ContainerStatus::of(status).container_id());
    }
    sheet.field(level, "Image", item.image());
    if let Some(status) = status {
        sheet.field(level, "Image ID", ContainerStatus::of(status).image_id());
    }
    let ports = |field: &str| {
        let each = item.ports().iter().map(|port| {
            let protocol = non_empty_or(port.protocol(), "TCP");
            format!("{}/{protocol}", json::int(port, field))
        });
        each.collect::<Vec<_>>().join(", ")
    };
    sheet.field(level, "Ports", &ports("/containerPort"));
    sheet.field(level, "Host Ports", &ports("/hostPort"));
    for (name, pointer) in [("Command", "/command"), ("Args", "/args")] {
        let words: Vec<String> = json::items(item, pointer).iter().map(shown).collect();
        if !words.is_empty() {
            sheet.list(level, name, words);
        }
    }
    if let Some(status) = status {
        states(ContainerStatus::of(status), level, sheet);
    }
    for (name, pointer) in [("Limits", "/resources/limits"), ("Requests", "/resources/requests")] {
        let amounts: Vec<String> = json::entries(item, pointer)
            .map(|(key, value)| format!("{key}: {}", shown(value)))
            .collect();
        if !amounts.is_empty() {
            sheet.list(level, name, amounts);
        }
    }
    for (name, pointer) in [
        ("Liveness", "/livenessProbe"),
        ("Readiness", "/readinessProbe"),
        ("Startup", "/startupProbe"),
    ] {
        if let Some(probe) = item.pointer(pointer) {
            sheet.field(level, name, &self::probe(probe));
        }
    }
    sheet.list(level, "Environment", environment(item));
    let mounts = item.volume_mounts().iter().map(|mount| {
        let is_read_only = mount.read_only();
        let mode = if is_read_only { "ro" } else { "rw" };
        let path = mount.mount_path();
        let from = mount.name();
        format!("{path} from {from} ({mode})")
    });
    sheet.list(level, "Mounts", mounts.collect());
}

fn states(status: &ContainerStatus, level: usize, sheet: &mut Sheet) {
    state("State", status.state(), level, sheet);
    if json::entries(status, "/lastState").next().is_some() {
        state("Last State", status.last_state(), level, sheet);
    }
    let is_ready = status.ready();
    sheet.field(level, "Ready", if is_ready { "True" } else { "False" });
    sheet.number(level, "Restart Count", status, "/restartCount");
}

fn state(name: &str, state: &Value, level: usize, sheet: &mut Sheet) {
    let Some((kind, detail)) = json::entries(state, "").next() else {
        sheet.field(level, name, "Waiting");
        return;
    };
    let detail = ContainerStateTerminated::of(detail);
    let title = match kind {
        "running" => "Running",
        "terminated" => "Terminated",
        _ => "Waiting",
    };
    sheet.field(level, name, title);
    sheet.field_opt(level + 1, "Reason", detail.reason());
    sheet.field_opt(level + 1, "Message", detail.message().trim());
    if kind == "terminated" {
        sheet.number(level + 1, "Exit Code", detail, "/exitCode");
    }
    sheet.field_opt(level + 1, "Started", detail.started_at_text());
    sheet.field_opt(level + 1, "Finished", detail.finished_at_text());
}

/// Formats a probe, as in `http-get http://:8080/healthz delay=0s timeout=1s period=10s #success=1 #failure=3`.
fn probe(probe: &Value) -> String {
    let port = |pointer| shown_at(probe, pointer);
    let what = if let Some(http) = probe.get("httpGet") {
        let http = HTTPGetAction::of(http);
        let scheme = non_empty_or(http.scheme(), "http").to_lowercase();
        let host = http.host();
        let path = http.path();
        format!("http-get {scheme}://{host}:{}{path}", port("/httpGet/port"))
    } else if let Some(tcp) = probe.get("tcpSocket") {
        let host = json::text(tcp, "/host");
        format!("tcp-socket {host}:{}", port("/tcpSocket/port"))
    } else if probe.get("grpc").is_some() {
        format!("grpc :{}", port("/grpc/port"))
    } else {
        format!("exec [{}]", joined(probe, "/exec/command", " "))
    };
    let or =
        |field: &str, default: i64| probe.get(field).and_then(Value::as_i64).unwrap_or(default);
    format!(
        "{what} delay={}s timeout={}s period={}s #success={} #failure={}",
        or("initialDelaySeconds", 0),
        or("timeoutSeconds", 1),
        or("periodSeconds", 10),
        or("successThreshold", 1),
        or("failureThreshold", 3),
    )
}

fn environment(container: &Container) -> Vec<String> {
    let from = container.env_from().iter().map(|source| {
        let (kind, name) = if source.get("secretRef").is_some() {
            ("Secret", source.secret_ref().name())
        } else {
            ("ConfigMap", source.config_map_ref().name())
        };
        format!("all of {kind} {name}")
    });
    let single = container.env().iter().map(|variable| {
        let name = variable.name();
        format!("{name}: {}", variable_value(variable))
    });
    from.chain(single).collect()
}

fn variable_value(variable: &Value) -> String {
    let at = |pointer: &str| json::text(variable, pointer);
    if let Some(source) = variable.get("valueFrom") {
        for (kind, field) in [("secret", "secretKeyRef"), ("config map", "configMapKeyRef")] {
            if let Some(reference) = source.get(field) {
                let [key, name] = ["/key", "/name"].map(|at| json::text(reference, at));
                return format!("<set to the key '{key}' in {kind} '{name}'>");
            }
        }
        let resource = at("/valueFrom/resourceFieldRef/resource");
        let field = non_empty_or(at("/valueFrom/fieldRef/fieldPath"), resource);
        return format!("({field})");
    }
    at("/value").to_owned()
}

/// Describes the volumes of a pod spec: name, type and source fields.
pub(super) fn volumes(spec: &PodSpec, level: usize, sheet: &mut Sheet) {
    let volumes = spec.volumes();
    if volumes.is_empty() {
        return;
    }
    sheet.heading(level, "Volumes");
    for volume in volumes {
        sheet.heading(level + 1, volume.name());
        for (kind, detail) in json::entries(volume, "").filter(|(key, _)| *key != "name") {
            sheet.field(level + 2, "Type", kind);
            for (key, value) in json::entries(detail, "") {
                let sources = json::items(value, "").iter().filter(|_| key == "sources");
                let kinds = sources
                    .flat_map(|source| json::entries(source, "").map(|(kind, _)| kind))
                    .collect::<Vec<_>>()
                    .join(", ");
                sheet.field(level + 2, key, non_empty_or(&kinds, &shown(value)));
            }
        }
    }
}
