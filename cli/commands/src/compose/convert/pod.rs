//! Converts the fields of a service that belong to the pod: its namespaces, name resolution, sysctls and platform.

use serde_json::{Value, json};
use skiff_node_contract::alias::is_alias;
use skiff_node_contract::compose::{HOSTNAME_MAX, Options};
use skiff_node_contract::sysctl::allows_sysctl;

use super::build::ObjectBuilder;
use super::item::Fields;
use super::{Context, text};

/// A pod's resolver appends the namespace's domain only to names with fewer dots than this.
const NDOTS: usize = 5;

/// The network that a service runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NetworkMode {
    Pod,
    Host,
    None,
}

impl NetworkMode {
    /// Consumes `network_mode`, and the ports if they have no effect in that mode.
    pub(super) fn take(service: &mut Fields<'_>) -> Self {
        let Some(item) = service.take("network_mode") else {
            return Self::Pod;
        };
        let mode = match item.text().unwrap_or_default().as_str() {
            "host" => Self::Host,
            "none" => Self::None,
            "" | "bridge" | "default" => return Self::Pod,
            other => {
                item.error(format!("not supported: the service would have its own address, and its traffic would not pass through {other}; run both programs in one container"));
                return Self::Pod;
            }
        };
        service.ignore(&["ports", "expose"]);
        mode
    }
}

/// The pod-level fields of the pod spec. `dots` is the highest number of dots in a name of the project.
pub(super) fn take(
    service: &mut Fields<'_>,
    mode: NetworkMode,
    dots: usize,
    context: &Context<'_>,
    options: &mut Options,
) -> ObjectBuilder {
    let mut pod = ObjectBuilder::default();
    if mode == NetworkMode::Host {
        pod.set("hostNetwork", true).set("dnsPolicy", "ClusterFirstWithHostNet");
    }
    for (field, name) in [("pid", "hostPID"), ("ipc", "hostIPC")] {
        if service.peek(field).is_some_and(|mode| mode == "host") {
            pod.switch(name, service.take(field).is_some());
        }
    }
    // A container of Docker Compose has neither variables such as `DB_PORT=tcp://…` nor a token in `/run/secrets`.
    pod.set("enableServiceLinks", false).set("automountServiceAccountToken", false);
    pod.set("runtimeClassName", service.take_text("runtime").filter(|name| name != "runc"));
    match service.take_text("hostname").filter(|name| !name.is_empty()) {
        None => {}
        Some(_) if mode == NetworkMode::Host => {
            service.warn("hostname is ignored on the host's network")
        }
        Some(name) if text::name(&name) == name => _ = pod.set("hostname", name),
        Some(name) if is_alias(&name) && name.len() <= HOSTNAME_MAX => {
            options.hostname = Some(name)
        }
        Some(name) => service.warn(format!("the hostname {name:?} is not valid; ignored")),
    }
    pod.set("hostAliases", hosts(service, options));
    pod.set("dnsConfig", dns(service, dots));
    let grace = service.take("stop_grace_period").and_then(|item| item.seconds());
    options.stops_promptly = grace.is_none();
    pod.set("terminationGracePeriodSeconds", grace.map(|seconds| seconds.max(1)));
    // Kubernetes accepts a stop signal only in a pod that states its operating system.
    pod.set("os", service.peek("stop_signal").map(|_| json!({"name": "linux"})));
    pod.set("securityContext", security(service, context));
    let platform = service.take_text("platform").unwrap_or_default().to_ascii_lowercase();
    if let Some(arch) = architecture(&platform) {
        pod.put_in("nodeSelector", "kubernetes.io/arch", arch);
    }
    pod
}

/// The architecture of a platform such as `linux/x86_64`, as nodes name it.
fn architecture(platform: &str) -> Option<&str> {
    Some(match platform.split('/').find(|part| !matches!(*part, "" | "linux"))? {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "armhf" | "armel" => "arm",
        "i386" => "386",
        other => other,
    })
}

fn dns(service: &mut Fields<'_>, dots: usize) -> ObjectBuilder {
    let mut searches = Vec::new();
    for domain in service.take_texts("dns_search") {
        match domain.trim_end_matches('.').to_ascii_lowercase() {
            name if text::is_domain(&name) => searches.push(name),
            _ => service.warn(format!("dns_search {domain:?} is not a domain; ignored")),
        }
    }
    let mut options = Vec::new();
    for option in service.take_texts("dns_opt") {
        match option.split_once(':') {
            Some(("ndots", _)) => {
                service.warn("the dns_opt ndots is ignored; the names of services depend on it")
            }
            Some((name, value)) => options.push(json!({"name": name, "value": value})),
            None => options.push(json!({"name": option})),
        }
    }
    if dots >= NDOTS {
        options.push(json!({"name": "ndots", "value": (dots + 1).to_string()}));
    }
    let mut dns = ObjectBuilder::default();
    dns.set("searches", searches).set("options", options);
    dns
}

fn security(service: &mut Fields<'_>, context: &Context<'_>) -> ObjectBuilder {
    let (mut groups, mut sysctls) = (Vec::new(), Vec::new());
    for item in service.take_items("group_add") {
        let group = item.text().unwrap_or_default();
        match group.parse::<u32>() {
            Ok(id) => groups.push(id),
            Err(_) => item.warn(format!("the group {group} is left out; specify its numeric ID")),
        }
    }
    let nodes = &context.target.sysctls;
    for (name, item) in service.take_fields("sysctls").into_items() {
        let is_granted =
            !nodes.is_empty() && nodes.iter().all(|granted| allows_sysctl(granted, &name));
        if is_granted || allows_sysctl(&[], &name) {
            sysctls.push(json!({"name": name, "value": item.text().unwrap_or_default()}));
        } else {
            item.warn(format!("left out; `skiff compose up` sets it if every agent has --allowed-unsafe-sysctls {name}"));
        }
    }
    let mut security = ObjectBuilder::default();
    security.set("supplementalGroups", groups).set("sysctls", sysctls);
    security
}

/// Converts `extra_hosts`, a list of `NAME:IP` or `NAME=IP`, to `hostAliases` with one entry for each address.
fn hosts(service: &mut Fields<'_>, options: &mut Options) -> Vec<Value> {
    let mut hosts: std::collections::BTreeMap<std::net::IpAddr, Vec<String>> = Default::default();
    for item in service.take_items("extra_hosts") {
        let line = item.text().unwrap_or_default().to_ascii_lowercase();
        let (name, address) = line.split_once(['=', ':']).unwrap_or((&line, ""));
        match address.trim_matches(['[', ']']).parse() {
            Ok(ip) if text::is_domain(name) => hosts.entry(ip).or_default().push(name.to_owned()),
            Err(_) if address == "host-gateway" && is_alias(name) => {
                options.node_names.push(name.to_owned())
            }
            Ok(_) | Err(_) => {
                item.warn(format!("{line} is left out; expected a domain name and an IP address"))
            }
        }
    }
    hosts.into_iter().map(|(ip, names)| json!({"ip": ip, "hostnames": names})).collect()
}
