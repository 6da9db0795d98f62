//! A service of a Compose file → the objects that run it: a Deployment, or a Pod if it ends by itself,
//! and the Services by whose names others find it.

use serde_json::{Map, Value, json};

use super::build::Build;
use super::container;
use super::content::Contents;
use super::convert::Context;
use super::item::{Fields, Item};
use super::networks::{self, Networks};
use super::ports::{self, Port};
use super::storage::Storage;

/// Fields without a counterpart of which there is more to say than that.
const HINTS: [(&str, &str); 8] = [
    ("devices", "a pod gets no devices of its node"),
    ("external_links", "name a Service of type ExternalName"),
    (
        "init",
        "there is no init process; the program itself must end on SIGTERM",
    ),
    (
        "logging",
        "the node keeps what containers print, see `skiff logs`",
    ),
    ("network_mode", "only host has a counterpart"),
    ("ulimits", "the limits of the node's Docker Engine hold"),
    ("develop", "this is for `docker compose watch`"),
    ("volumes_from", "name the volumes here as well"),
];

/// How long a service runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    /// It is started again whenever it ends.
    Always,
    /// It is started again until it succeeds.
    UntilSuccess,
    /// It runs once.
    Once,
}

/// The objects of one service.
#[derive(Clone, Debug)]
pub(super) struct Unit {
    /// Its name in the cluster.
    pub name: String,
    /// Its objects; the workload is the first.
    pub objects: Vec<Value>,
    /// Whether it writes to a folder of a node.
    pub is_on_node: bool,
    /// Whether something says when it is ready.
    pub has_check: bool,
}

/// Takes a whole service. `is_awaited` says that others wait for its end.
pub(super) fn unit(
    name: &str,
    mut service: Fields<'_>,
    is_awaited: bool,
    context: &Context<'_>,
    (networks, contents): (&Networks, &mut Contents<'_>),
) -> Unit {
    let mut deploy = service.take_fields("deploy");
    let run = run(&mut service, &mut deploy, is_awaited);
    let is_on_host = network_is_hosts(&mut service);
    let ports = if is_on_host {
        Vec::new()
    } else {
        ports::take(&mut service)
    };
    let storage = Storage::take(name, &mut service, context, contents);
    let mut container = container::take(name, &mut service, context);
    let has_check = container.has("readinessProbe");
    container.set("ports", ports::of_container(&ports));
    container.set("resources", container::resources(&mut service, &mut deploy));
    container.set("volumeMounts", storage.mounts);
    let is_on_node = storage.is_on_node;
    if is_on_node && context.node.is_none() {
        service.differs("finds its files only on one node; name that with --node NAME");
    }
    let mut pod = pod(&mut service, is_on_host);
    if let Some(node) = context.node.filter(|_| is_on_node) {
        pod.put_in("nodeSelector", "kubernetes.io/hostname", node);
    }
    pod.set("containers", vec![Value::from(container)]);
    pod.set("volumes", storage.volumes);
    let mut labels = networks.labels(name);
    labels.insert("app".to_owned(), name.into());
    let mut meta = Build::default();
    meta.set("labels", labels);
    meta.set("annotations", annotations(&mut service));
    let replicas = replicas(&mut service, &mut deploy, run);
    finish(service, deploy);
    let is_alone = is_on_node || ports.iter().any(|port| port.outside.is_some());
    let workload = match run {
        Run::Always => deployment(name, replicas, is_alone, meta, pod),
        Run::UntilSuccess => single(name, "OnFailure", meta, pod),
        Run::Once => single(name, "Never", meta, pod),
    };
    let mut objects = vec![workload];
    if !is_on_host && (run == Run::Always || !ports.is_empty()) {
        objects.extend(names(name, networks, &ports));
    }
    Unit {
        name: name.to_owned(),
        objects,
        is_on_node,
        has_check,
    }
}

/// Tells what of a service is left.
fn finish(mut service: Fields<'_>, mut deploy: Fields<'_>) {
    if let Some(mode) = deploy.take("mode")
        && mode.value != "replicated"
    {
        mode.differs("runs as often as replicas says, not once on each node");
    }
    deploy.finish();
    for (field, hint) in HINTS {
        if let Some(item) = service.take(field) {
            item.differs(hint);
        }
    }
    service.finish();
}

/// The Services of a unit, and the rule that opens its published ports.
fn names(name: &str, networks: &Networks, ports: &[Port]) -> Vec<Value> {
    let aliases = networks.aliases(name);
    let names = std::iter::once(name.to_owned()).chain(aliases);
    let services = names.map(|alias| networks::service(&alias, name, ports));
    services.chain(networks.opening(name, ports)).collect()
}

fn run(service: &mut Fields<'_>, deploy: &mut Fields<'_>, is_awaited: bool) -> Run {
    let mut policy = deploy.take_fields("restart_policy");
    let condition = policy.take("condition").or_else(|| service.take("restart"));
    policy.finish();
    let default = if is_awaited { Run::Once } else { Run::Always };
    let Some(condition) = condition else {
        return default;
    };
    let read = |text: &str| match text {
        "always" | "unless-stopped" | "any" => Some(Run::Always),
        "no" | "none" | "false" => Some(Run::Once),
        text => text.starts_with("on-failure").then_some(Run::UntilSuccess),
    };
    let run = condition.read("one of always, unless-stopped, on-failure and no", read);
    if condition
        .value
        .as_str()
        .is_some_and(|text| text.contains(':'))
    {
        condition.differs("it is tried again without end");
    }
    run.unwrap_or(default)
}

fn replicas(service: &mut Fields<'_>, deploy: &mut Fields<'_>, run: Run) -> Option<i64> {
    let scale = service.take("scale");
    let replicas = deploy.take("replicas").or(scale)?;
    if run != Run::Always {
        replicas.differs("what ends by itself runs as one pod");
    }
    replicas.int().filter(|replicas| *replicas != 1)
}

/// Takes `network_mode: host`; other modes are left to be told.
fn network_is_hosts(service: &mut Fields<'_>) -> bool {
    let is_hosts = service.peek("network_mode").and_then(Value::as_str) == Some("host");
    if is_hosts {
        service.pass_over(&["network_mode", "ports", "expose"]);
    }
    is_hosts
}

/// The fields of a pod that are not about one container.
fn pod(service: &mut Fields<'_>, is_on_host: bool) -> Build {
    let mut pod = Build::default();
    let text = |item: Option<Item<'_>>| item.and_then(|item| item.text());
    if is_on_host {
        pod.set("hostNetwork", true)
            .set("dnsPolicy", "ClusterFirstWithHostNet");
    }
    // A service `db` would give all others a `DB_PORT` of `tcp://…`.
    pod.set("enableServiceLinks", false);
    pod.set("runtimeClassName", text(service.take("runtime")));
    pod.set("hostname", text(service.take("hostname")));
    pod.set("hostAliases", hosts(service));
    let mut dns = Build::default();
    dns.set("nameservers", service.take_texts("dns"));
    dns.set("searches", service.take_texts("dns_search"));
    pod.set("dnsConfig", dns);
    let grace = service
        .take("stop_grace_period")
        .and_then(|item| item.seconds());
    pod.set("terminationGracePeriodSeconds", grace);
    let mut security = Build::default();
    let groups = service
        .take("group_add")
        .map(Item::items)
        .unwrap_or_default();
    let groups = groups.iter().filter_map(|item| item.int());
    security.set(
        "supplementalGroups",
        groups.map(Value::from).collect::<Vec<_>>(),
    );
    let sysctls = service.take_fields("sysctls").into_items().into_iter();
    let sysctls = sysctls.map(|(name, item)| json!({"name": name, "value": item.text()}));
    security.set("sysctls", sysctls.collect::<Vec<_>>());
    pod.set("securityContext", security);
    let arch = text(service.take("platform"));
    if let Some(arch) = arch
        .as_deref()
        .and_then(|platform| platform.split('/').nth(1))
    {
        pod.put_in("nodeSelector", "kubernetes.io/arch", arch);
    }
    pod
}

/// Further lines of `/etc/hosts`: `NAME:IP` or `NAME=IP`, or a mapping.
fn hosts(service: &mut Fields<'_>) -> Vec<Value> {
    let Some(item) = service.take("extra_hosts") else {
        return Vec::new();
    };
    let lines: Vec<(String, Item<'_>)> = if item.value.is_object() {
        let texts = item.fields().into_items().into_iter();
        texts
            .filter_map(|(name, ip)| Some((format!("{name}={}", ip.text()?), ip)))
            .collect()
    } else {
        let items = item.items().into_iter();
        items
            .filter_map(|item| Some((item.text()?, item)))
            .collect()
    };
    let mut hosts = Vec::new();
    for (line, item) in lines {
        let (name, ip) = line.split_once(['=', ':']).unwrap_or((&line, ""));
        match ip.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
            Ok(ip) => hosts.push(json!({"ip": ip.to_string(), "hostnames": [name]})),
            Err(_) => item.differs(format!("{line}: only a fixed address can be carried over")),
        }
    }
    hosts
}

/// Labels of containers are annotations: their values may be anything.
fn annotations(service: &mut Fields<'_>) -> Map<String, Value> {
    let mut annotations = Map::new();
    for field in ["labels", "annotations"] {
        for (name, item) in service.take_fields(field).into_items() {
            if name.starts_with("traefik.") {
                item.differs("nobody reads this label here; write an Ingress");
            }
            annotations.insert(name, item.text().unwrap_or_default().into());
        }
    }
    annotations
}

/// A Pod that ends by itself.
fn single(name: &str, restart: &str, mut meta: Build, mut pod: Build) -> Value {
    meta.set("name", name);
    pod.set("restartPolicy", restart);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": Value::from(meta), "spec": Value::from(pod)})
}

/// A Deployment. Pods that share a port of a node or a folder must not run beside their successors.
fn deployment(name: &str, replicas: Option<i64>, is_alone: bool, meta: Build, pod: Build) -> Value {
    let mut spec = Build::default();
    spec.set("replicas", replicas);
    spec.set("selector", json!({"matchLabels": {"app": name}}));
    spec.set("strategy", is_alone.then(|| json!({"type": "Recreate"})));
    spec.set(
        "template",
        json!({"metadata": Value::from(meta), "spec": Value::from(pod)}),
    );
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": Value::from(spec)})
}
