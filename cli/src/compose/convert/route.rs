//! Converts a service's `x-skiff` to an Ingress, and decides whether its versions may overlap during an update.

use serde_json::{Value, json};
use skiff_api::gateway::ACME;
use skiff_node_contract::answer::PORT as HTTP;
use skiff_operations::release::CHECK;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::ports::Port;
use super::{Context, Draft, names, text};
use crate::json;

/// Top-level domains for which no public CA issues certificates.
const PRIVATE: [&str; 10] = [
    "arpa",
    "corp",
    "example",
    "home",
    "internal",
    "invalid",
    "lan",
    "local",
    "localhost",
    "test",
];
/// How long a container may take to open its port before it is restarted.
const START_SECONDS_MAX: u32 = 3600;

/// How a service receives requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    pub hosts: Vec<String>,
    /// Those of them that get a certificate.
    pub certified: Vec<String>,
    pub wants_https: bool,
    pub port: Option<u16>,
    /// The path of its first answer, or `false`.
    check: Option<String>,
}

/// What decides whether two versions of a service may run at once.
#[derive(Clone, Copy)]
pub(super) struct Sharing {
    /// What they can never share.
    pub obstacle: Option<&'static str>,
    pub writes_data: bool,
    /// Whether it has several pods anyway.
    pub is_replicated: bool,
    /// Whether it runs as an older version of Skiff has converted it.
    pub stays_exclusive: bool,
}

impl Route {
    /// Consumes `x-skiff`. `is_pending` means that the image is yet to be built.
    pub(super) fn take(
        draft: &mut Draft<'_>,
        context: &Context<'_>,
        listed: &[Port],
        is_pending: bool,
    ) -> Self {
        let mut fields = draft.fields.take_fields("x-skiff");
        let host = |item: &Item<'_>| item.read("a host name such as shop.example.com", host);
        let mut hosts = Vec::from_iter(fields.take_items("host").iter().filter_map(host));
        let mut wants_https = fields.take("https").is_none_or(|item| item.is_on());
        if let Some(clone) = &context.target.clone {
            hosts = hosts.iter().map(|host| clone.derive(host)).collect();
            wants_https &= !hosts.iter().any(|host| clone.is_derived(host));
        }
        let mut ports = Vec::from_iter(
            listed
                .iter()
                .filter(|port| port.protocol == "TCP")
                .map(|port| port.inside),
        );
        if let Some(item) = fields.take("port") {
            ports = Vec::from_iter(item.read("a port from 1 to 65535", |text| {
                text.parse::<u16>().ok().filter(|port| *port > 0)
            }));
        } else if let (Some(image), []) = (context.target.images.get(&draft.name), &ports[..]) {
            ports.clone_from(&image.ports);
        }
        ports.dedup();
        let port = ports.first().copied().filter(|_| ports.len() == 1);
        if port.is_none() && !hosts.is_empty() && !is_pending {
            let found = if ports.is_empty() {
                "no port is".to_owned()
            } else {
                format!("the ports {ports:?} are")
            };
            fields.error(format!("{found} exposed; name the one for HTTP with `skiff deploy --port`, or with `port` in x-skiff"));
        }
        let check = fields.take("check").and_then(|item| {
            if hosts.is_empty() {
                item.error("needs a host; use a healthcheck for a service without one");
            }
            item.read("a path such as /health, or false", check)
        });
        for (_, item) in fields.into_items() {
            item.error("x-skiff has only host, port, https and check");
        }
        let certified = hosts
            .iter()
            .filter(|host| wants_https && (context.target.has_own_acme || is_public(host)));
        Self {
            certified: certified.cloned().collect(),
            hosts,
            wants_https,
            port,
            check,
        }
    }

    /// The port that the gateways connect to.
    pub(super) fn published(&self) -> Option<u16> {
        self.port.filter(|_| !self.hosts.is_empty())
    }

    /// Names the port among those of a container.
    pub(super) fn name_port(&self, ports: &mut Vec<Value>) {
        let Some(number) = self.port else {
            return;
        };
        let is_it = |port: &&mut Value| {
            json::int(port, "/containerPort") == i64::from(number) && port.get("protocol").is_none()
        };
        match ports.iter_mut().find(is_it).and_then(Value::as_object_mut) {
            Some(port) => drop(port.insert("name".into(), HTTP.into())),
            None => ports.push(json!({"name": HTTP, "containerPort": number})),
        }
    }

    /// Keeps a new version from getting requests before it listens. Unlike a readiness probe, it leaves the image's
    /// `HEALTHCHECK` in force.
    pub(super) fn startup_probe(&self) -> Option<Value> {
        Some(
            json!({"tcpSocket": {"port": self.port?}, "periodSeconds": 1, "failureThreshold": START_SECONDS_MAX}),
        )
    }

    /// The Secret with a service's certificate.
    pub(crate) fn secret(service: &str) -> String {
        format!("{service}-tls")
    }

    /// The Ingress, and a Service with only the ready pods.
    pub(super) fn objects(&self, service: &str) -> Vec<Value> {
        if self.hosts.is_empty() {
            return Vec::new();
        }
        let name = names::object_name(&text::distinct_name(&format!("{service}-{HTTP}")));
        let ports = json!([{"name": HTTP, "port": 80, "targetPort": HTTP}]);
        let pods = json!({"clusterIP": "None", "selector": {"app": service}, "ports": ports});
        let backend = json!({"service": {"name": name, "port": {"name": HTTP}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let rules = self
            .hosts
            .iter()
            .map(|host| json!({"host": host, "http": {"paths": paths}}));
        let mut meta = ObjectBuilder::default();
        meta.set("name", service).put_in("labels", "app", service);
        if let Some(check) = &self.check {
            meta.put_in("annotations", CHECK, check.as_str());
        }
        let mut spec = ObjectBuilder::default();
        spec.set("rules", Vec::from_iter(rules));
        if !self.certified.is_empty() {
            meta.put_in("annotations", ACME, "true");
            spec.set(
                "tls",
                json!([{"hosts": self.certified, "secretName": Self::secret(service)}]),
            );
        }
        vec![
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": pods}),
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": Value::from(meta), "spec": Value::from(spec)}),
        ]
    }

    /// Consumes `update_config`. Returns whether a new version starts before the old one stops.
    pub(super) fn starts_first(&self, deploy: &mut Fields<'_>, sharing: Sharing) -> bool {
        let mut update = deploy.take_fields("update_config");
        let order = |text: &str| {
            ["start-first", "stop-first"]
                .contains(&text)
                .then_some(text == "start-first")
        };
        let asked = update
            .take("order")
            .and_then(|item| item.read("start-first or stop-first", order));
        let is_wanted = asked.unwrap_or(!self.hosts.is_empty());
        // Files often share `start-first` through an anchor, so it is not enough for a service without a host name.
        let may_share = !self.hosts.is_empty() && (asked == Some(true) || sharing.is_replicated);
        let volume = (sharing.writes_data && !may_share).then_some("a writable volume");
        let obstacle = sharing.obstacle.or(volume);
        if let Some(what) = obstacle.filter(|_| is_wanted) {
            let hint = match sharing.obstacle.is_none() && !self.hosts.is_empty() {
                true => ", and `order: start-first` lets two versions share the volume",
                false => "",
            };
            update.warn(format!("an update interrupts the service, because it has {what}; `order: stop-first` accepts that{hint}"));
        }
        update.finish();
        is_wanted && obstacle.is_none() && !(sharing.writes_data && sharing.stays_exclusive)
    }
}

fn check(text: &str) -> Option<String> {
    let is_path = text.starts_with('/') && text.parse::<http::uri::PathAndQuery>().is_ok();
    (is_path || text == "false").then(|| text.to_owned())
}

fn host(text: &str) -> Option<String> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    (text::is_domain(&name) && name.parse::<std::net::IpAddr>().is_err()).then_some(name)
}

fn is_public(host: &str) -> bool {
    host.rsplit_once('.')
        .is_some_and(|(_, top)| !PRIVATE.contains(&top))
}
