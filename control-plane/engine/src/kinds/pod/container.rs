//! Validates containers: names, images, ports, environment and mounts.

use std::collections::BTreeSet;

use crate::kinds::port::{PROTOCOLS, port_number};
use crate::object::field::{At, Errors};
use crate::object::names;

use super::volume::{no_backsteps, relative_path};
use super::{downward_api, ephemeral, probe, resize, resources, security};

pub(super) const PULL_POLICIES: [&str; 3] = ["Always", "IfNotPresent", "Never"];
const PROPAGATIONS: [&str; 3] = ["Bidirectional", "HostToContainer", "None"];
const MESSAGE_POLICIES: [&str; 2] = ["FallbackToLogsOnError", "File"];

const NO_SOURCE: &str =
    "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or `secretKeyRef`";
const SEVERAL_SOURCES: &str = "may not have more than one field specified at a time";

/// The pod-level context for validating a container.
pub(super) struct Pod<'a, 'v> {
    /// The pod's spec.
    pub(super) spec: &'a At<'a, 'v>,
    /// The names of the pod's volumes.
    pub(super) volumes: BTreeSet<&'v str>,
    /// Whether the pod uses the host network.
    pub(super) host_network: bool,
}

/// Checks all containers of a pod.
pub(super) fn validate(pod: &Pod<'_, '_>, errors: &mut Errors) {
    let spec = pod.spec;
    let (main, init) = (spec.field("containers"), spec.field("initContainers"));
    if main.len() == 0 {
        errors.required(&main, "");
    }
    let mut seen = BTreeSet::new();
    for container in main.each() {
        check_container(&container, pod, errors);
        named_once(&container, &mut seen, errors);
        probe::validate(spec, &container, errors);
        let detail = "may not be set for non-init containers";
        errors.forbidden_if_set(&container.field("restartPolicy"), detail);
    }
    host_port_conflicts(&main, errors);
    for container in init.each() {
        check_container(&container, pod, errors);
        named_once(&container, &mut seen, errors);
        let policy = container.field("restartPolicy");
        match policy.text() {
            "Always" => probe::validate(spec, &container, errors),
            _ if !policy.exists() => probe::forbid(&container, errors),
            _ => errors.not_supported(&policy, &["Always"]),
        }
    }
    let targets = seen.clone();
    for container in spec.field("ephemeralContainers").each() {
        check_container(&container, pod, errors);
        named_once(&container, &mut seen, errors);
        ephemeral::validate(&container, &targets, errors);
    }
}

fn named_once<'v>(container: &At<'_, 'v>, seen: &mut BTreeSet<&'v str>, errors: &mut Errors) {
    let name = container.field("name");
    if !name.text().is_empty() && !seen.insert(name.text()) {
        errors.duplicate(&name, name.text());
    }
}

fn check_container(container: &At<'_, '_>, pod: &Pod<'_, '_>, errors: &mut Errors) {
    let (name, image) = (container.field("name"), container.field("image"));
    errors.check_required(&name, names::dns_label);
    if image.text().is_empty() {
        errors.required(&image, "");
    } else if image.text().trim() != image.text() {
        errors.invalid(&image, "must not have leading or trailing whitespace");
    }
    errors.one_of(&container.field("imagePullPolicy"), &PULL_POLICIES);
    let message = container.field("terminationMessagePolicy");
    errors.one_of(&message, &MESSAGE_POLICIES);
    ports(container, pod, errors);
    for variable in container.field("env").each() {
        environment(&variable, errors);
    }
    for source in container.field("envFrom").each() {
        environment_from(&source, errors);
    }
    mounts(container, pod, errors);
    devices(container, pod, errors);
    resources::validate(&container.field("resources"), errors);
    resize::policies(pod.spec, container, errors);
    security::container(pod.spec, &container.field("securityContext"), errors);
}

fn ports(container: &At<'_, '_>, pod: &Pod<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for port in container.field("ports").each() {
        let name = port.field("name");
        if !name.text().is_empty() {
            errors.check(&name, names::port_name);
            errors.unique(&name, &mut seen);
        }
        let (inner, outer) = (port.field("containerPort"), port.field("hostPort"));
        match inner.int() {
            None | Some(0) => errors.required(&inner, ""),
            Some(_) => port_number(&inner, errors),
        }
        if let Some(number) = outer.int().filter(|number| *number != 0) {
            port_number(&outer, errors);
            if pod.host_network && inner.int() != Some(number) {
                errors.invalid(&outer, "must match `containerPort` when `hostNetwork` is true");
            }
        }
        errors.one_of(&port.field("protocol"), &PROTOCOLS);
    }
}

fn host_port_conflicts(containers: &At<'_, '_>, errors: &mut Errors) {
    let mut taken = BTreeSet::new();
    for container in containers.each() {
        for port in container.field("ports").each() {
            let outer = port.field("hostPort");
            let Some(number) = outer.int().filter(|number| *number != 0) else {
                continue;
            };
            let (protocol, ip) = (port.field("protocol").text(), port.field("hostIP").text());
            let binding = format!("{protocol}/{ip}/{number}");
            if let Some(binding) = taken.replace(binding) {
                errors.duplicate(&outer, binding);
            }
        }
    }
}

fn environment(variable: &At<'_, '_>, errors: &mut Errors) {
    errors.check_required(&variable.field("name"), names::env_name);
    let from = variable.field("valueFrom");
    if !from.exists() {
        return;
    }
    if !variable.field("value").text().is_empty() {
        errors.invalid_as(&from, "", "may not be specified when `value` is not empty");
    }
    const SOURCES: [&str; 4] = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef"];
    let found = SOURCES.into_iter().filter(|source| from.field(source).exists());
    match found.count() {
        0 => errors.invalid_as(&from, "", NO_SOURCE),
        1 => {}
        _ => errors.invalid_as(&from, "", SEVERAL_SOURCES),
    }
    for source in ["configMapKeyRef", "secretKeyRef"] {
        let reference = from.field(source);
        if reference.exists() {
            key_reference(&reference, errors);
        }
    }
    downward_api::field(&from.field("fieldRef"), &downward_api::ENV_PATHS, errors);
    downward_api::resource(&from.field("resourceFieldRef"), errors);
}

fn key_reference(reference: &At<'_, '_>, errors: &mut Errors) {
    errors.check_required(&reference.field("name"), names::dns_subdomain);
    errors.check_required(&reference.field("key"), names::config_key);
}

fn environment_from(source: &At<'_, '_>, errors: &mut Errors) {
    errors.check_unless_empty(&source.field("prefix"), names::env_name);
    let (map, secret) = (source.field("configMapRef"), source.field("secretRef"));
    match (map.exists(), secret.exists()) {
        (false, false) => {
            errors.invalid_as(source, "", "must specify one of: `configMapRef` or `secretRef`");
        }
        (true, true) => errors.invalid_as(source, "", SEVERAL_SOURCES),
        (true, false) | (false, true) => {}
    }
    for reference in [map, secret] {
        if reference.exists() {
            errors.check_required(&reference.field("name"), names::dns_subdomain);
        }
    }
}

fn mounts(container: &At<'_, '_>, pod: &Pod<'_, '_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for mount in container.field("volumeMounts").each() {
        let (name, path) = (mount.field("name"), mount.field("mountPath"));
        if name.text().is_empty() {
            errors.required(&name, "");
        } else if !pod.volumes.contains(name.text()) {
            errors.not_found(&name);
        }
        if path.text().is_empty() {
            errors.required(&path, "");
        } else if !seen.insert(path.text()) {
            errors.invalid(&path, "must be unique");
        }
        let (inner, expression) = (mount.field("subPath"), mount.field("subPathExpr"));
        relative_path(&inner, errors);
        relative_path(&expression, errors);
        if inner.exists() && expression.exists() {
            errors.invalid(&expression, "subPathExpr and subPath are mutually exclusive");
        }
        propagation(&mount, container, errors);
        recursive_read_only(&mount, errors);
    }
}

fn devices(container: &At<'_, '_>, pod: &Pod<'_, '_>, errors: &mut Errors) {
    let (devices, mounts) = (container.field("volumeDevices"), container.field("volumeMounts"));
    if devices.len() == 0 {
        return;
    }
    let [mut names, mut paths] = ["name", "mountPath"]
        .map(|field| mounts.each().map(|mount| mount.field(field).text()).collect());
    for device in devices.each() {
        let (name, path) = (device.field("name"), device.field("devicePath"));
        if !pod.volumes.contains(name.text()) {
            errors.not_found(&name);
        }
        errors.unique(&name, &mut names);
        errors.non_empty(&path);
        errors.unique(&path, &mut paths);
        no_backsteps(&path, errors);
    }
}

fn propagation(mount: &At<'_, '_>, container: &At<'_, '_>, errors: &mut Errors) {
    let wanted = mount.field("mountPropagation");
    errors.one_of_if_set(&wanted, &PROPAGATIONS);
    let context = container.field("securityContext");
    if wanted.text() == "Bidirectional" && !context.field("privileged").is_true() {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.forbidden(&wanted, detail);
    }
}

fn recursive_read_only(mount: &At<'_, '_>, errors: &mut Errors) {
    let wanted = mount.field("recursiveReadOnly");
    match wanted.text() {
        _ if !wanted.exists() => {}
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if !mount.field("readOnly").is_true() {
                errors.forbidden(&wanted, "may only be specified when readOnly is true");
            }
            if !matches!(mount.field("mountPropagation").text(), "" | "None") {
                let detail = "may only be specified when mountPropagation is None or not specified";
                errors.forbidden(&wanted, detail);
            }
        }
        _ => errors.not_supported(&wanted, &["Disabled", "Enabled", "IfPossible"]),
    }
}
