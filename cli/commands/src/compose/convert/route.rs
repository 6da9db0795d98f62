//! Converts the route in a service's `x-skiff` to Ingresses, and decides whether its versions may overlap during an update.

use serde_json::{Value, json};
use skiff_api::gateway::{ACME, CLASS};
use skiff_node_contract::answer::PORT as HTTP;
use skiff_objects::ContainerPort;
use skiff_operations::release::CHECK;

use super::build::ObjectBuilder;
use super::guard::Guard;
use super::item::{Fields, Item};
use super::ports::Port;
use super::{Context, names, text};

/// Top-level domains for which no public CA issues certificates.
const PRIVATE: [&str; 10] =
    ["arpa", "corp", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"];
/// How long a container may take to open its port before it is restarted.
const START_SECONDS_MAX: u32 = 3600;

/// The annotation that redirects plain HTTP, only for the host names with a certificate.
pub(crate) const HTTPS_ONLY: &str = "nginx.ingress.kubernetes.io/ssl-redirect";
const BODY_LIMIT: &str = "gateway.skiff.io/body-limit";
const RESPONSE_TIMEOUT: &str = "gateway.skiff.io/response-timeout";
const REDIRECT: &str = "gateway.skiff.io/permanent-redirect";
const REDIRECT_CODE: &str = "gateway.skiff.io/permanent-redirect-code";

/// The host names of one Ingress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Site {
    /// The name of the Ingress.
    pub name: String,
    pub hosts: Vec<String>,
    /// Those of them that get a certificate.
    pub certified: Vec<String>,
}

/// How a service receives requests.
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    pub served: Site,
    /// The names that redirect to the first served one. They have their own certificate, so that a missing DNS record
    /// for one of them does not cost the site its own.
    pub redirected: Site,
    is_https_only: bool,
    guard: Guard,
    body_bytes_max: Option<i64>,
    response_timeout: Option<String>,
    pub wants_https: bool,
    pub port: Option<u16>,
    /// Whether `x-skiff` names that port.
    is_port_named: bool,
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
}

impl Site {
    fn new(name: String, hosts: Vec<String>, wants_https: bool, context: &Context<'_>) -> Self {
        let can_certify = |host: &&String| context.target.has_own_acme || is_public(host);
        let certified = hosts.iter().filter(|host| wants_https && can_certify(host));
        Self { name, certified: certified.cloned().collect(), hosts }
    }

    /// The Secret with its certificate.
    pub(crate) fn secret(&self) -> String {
        format!("{}-tls", self.name)
    }

    /// Whether one of its names can be in the public DNS.
    pub(crate) fn is_public(&self) -> bool {
        self.hosts.iter().any(|host| is_public(host))
    }

    pub(crate) fn url(&self, host: &str) -> String {
        if self.certified.iter().any(|certified| certified == host) {
            format!("https://{host}")
        } else {
            format!("http://{host}")
        }
    }

    fn ingress(&self, service: &str, mut annotations: ObjectBuilder) -> Value {
        let backend = json!({"service": {"name": backend_name(service), "port": {"name": HTTP}}});
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let rule = |host: &String| json!({"host": host, "http": {"paths": paths}});
        let mut spec = ObjectBuilder::default();
        spec.set("ingressClassName", CLASS);
        spec.set("rules", self.hosts.iter().map(rule).collect::<Vec<_>>());
        if !self.certified.is_empty() {
            annotations.set(ACME, "true");
            spec.set("tls", json!([{"hosts": self.certified, "secretName": self.secret()}]));
        }
        let mut meta = ObjectBuilder::default();
        meta.set("name", self.name.as_str()).set("annotations", annotations);
        meta.put_in("labels", "app", service);
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": Value::from(meta), "spec": Value::from(spec)})
    }
}

impl Route {
    /// Consumes its keys of a service's `x-skiff`. `is_pending` means that the image is yet to be built.
    pub(super) fn take(
        service: &str,
        fields: &mut Fields<'_>,
        context: &Context<'_>,
        listed: &[Port],
        is_pending: bool,
    ) -> Self {
        let mut hosts = take_hosts(fields, "host");
        if hosts.is_empty() {
            let keys = [
                "check",
                "redirect-from",
                "allow",
                "auth",
                "max-body",
                "response-timeout",
                "https-only",
            ];
            for item in keys.iter().filter_map(|key| fields.take(key)) {
                item.error("needs a host");
            }
        }
        let mut redirected = take_hosts(fields, "redirect-from");
        if let Some(both) = redirected.iter().find(|name| hosts.contains(name)) {
            fields.error(format!("{both} is in both host and redirect-from"));
        }
        let mut wants_https = fields.take("https").is_none_or(|item| item.is_on());
        let mut is_https_only = match fields.take("https-only") {
            Some(item) => item.is_on(),
            None => !context.target.serving_http.contains(service),
        };
        if let Some(clone) = &context.target.clone {
            hosts = hosts.iter().map(|host| clone.derive(host)).collect();
            wants_https &= !hosts.iter().any(|host| clone.is_derived(host));
            // The server removes a clone's redirects.
            redirected.clear();
            is_https_only = false;
        }
        let exposed = context.target.images.get(service).map(|image| &image.ports[..]);
        let is_needed = !hosts.is_empty() && !is_pending;
        let is_port_named = fields.peek("port").is_some_and(|port| !port.is_null());
        let port = take_port(fields, listed, exposed.unwrap_or_default(), is_needed);
        let guard = Guard::take(service, fields, context);
        guard.check(port, listed, fields);
        let timeout = fields.take("response-timeout");
        let check = fields.take("check");
        let body = fields.take("max-body");
        let redirecting = text::distinct_name(&format!("{service}-redirect"));
        Self {
            served: Site::new(service.to_owned(), hosts, wants_https, context),
            redirected: Site::new(redirecting, redirected, wants_https, context),
            is_https_only,
            body_bytes_max: body
                .and_then(|item| item.read("a size such as 100m, or 0", text::size)),
            guard,
            response_timeout: timeout
                .and_then(|item| item.read("a time of up to 24h, such as 5m", duration)),
            wants_https,
            port,
            is_port_named,
            check: check.and_then(|item| item.read("a path such as /health, or false", path)),
        }
    }

    /// Whether it has a host name, and its `deploy` says that two versions may run at the same time.
    pub(super) fn asks_to_overlap(&self, deploy: &Fields<'_>) -> bool {
        let order = deploy.peek("update_config").and_then(|all| all.get("order"));
        !self.served.hosts.is_empty() && order.is_some_and(|order| order == "start-first")
    }

    /// Its Ingresses.
    pub(crate) fn sites(&self) -> impl Iterator<Item = &Site> {
        [&self.served, &self.redirected].into_iter().filter(|site| !site.hosts.is_empty())
    }

    /// The port that the gateways connect to.
    pub(super) fn published(&self) -> Option<u16> {
        if self.served.hosts.is_empty() { None } else { self.port }
    }

    /// The port at which the gateways are admitted. Without a host name, `port` admits them for an Ingress of the user.
    pub(super) fn gateway_port(&self) -> Option<Value> {
        if self.published().is_some() {
            Some(HTTP.into())
        } else if self.is_port_named {
            self.port.map(Value::from)
        } else {
            None
        }
    }

    /// Names the port among those of a container.
    pub(super) fn name_port(&self, ports: &mut Vec<Value>) {
        let Some(number) = self.port else {
            return;
        };
        let is_it = |port: &&mut ContainerPort| {
            port.container_port() == i64::from(number) && !port.has_protocol()
        };
        match ports.iter_mut().map(ContainerPort::of_mut).find(is_it) {
            Some(port) => port.set_name(HTTP),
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

    /// The Ingresses, and a Service with only the ready pods.
    pub(super) fn objects(&self, service: &str) -> Vec<Value> {
        let Some(first) = self.served.hosts.first() else {
            return Vec::new();
        };
        let ports = json!([{"name": HTTP, "port": 80, "targetPort": HTTP}]);
        let pods = json!({"clusterIP": "None", "selector": {"app": service}, "ports": ports});
        let redirects = self.is_https_only && !self.served.certified.is_empty();
        let mut settings = ObjectBuilder::default();
        settings.set(CHECK, self.check.as_deref());
        settings.set(HTTPS_ONLY, redirects.then_some("true"));
        settings.set(BODY_LIMIT, self.body_bytes_max.map(|bytes| bytes.to_string()));
        settings.set(RESPONSE_TIMEOUT, self.response_timeout.as_deref());
        self.guard.annotate(&mut settings);
        let mut objects = vec![
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": backend_name(service)}, "spec": pods}),
        ];
        objects.extend(self.guard.secret(service));
        objects.push(self.served.ingress(service, settings));
        if !self.redirected.hosts.is_empty() {
            let mut settings = ObjectBuilder::default();
            settings.set(REDIRECT, self.served.url(first) + "$request_uri");
            settings.set(REDIRECT_CODE, "308");
            objects.push(self.redirected.ingress(service, settings));
        }
        objects
    }

    /// Consumes `update_config`. Returns whether a new version starts before the old one stops.
    pub(super) fn starts_first(&self, deploy: &mut Fields<'_>, sharing: Sharing) -> bool {
        let mut update = deploy.take_fields("update_config");
        let order = |text: &str| {
            ["start-first", "stop-first"].contains(&text).then_some(text == "start-first")
        };
        let asked =
            update.take("order").and_then(|item| item.read("start-first or stop-first", order));
        let has_host = !self.served.hosts.is_empty();
        let is_wanted = asked.unwrap_or(has_host);
        // Files often share `start-first` through an anchor, so it is not enough for a service without a host name.
        let may_share = has_host && (asked == Some(true) || sharing.is_replicated);
        let volume = (sharing.writes_data && !may_share).then_some("a writable volume");
        let obstacle = sharing.obstacle.or(volume);
        if let Some(what) = obstacle
            && is_wanted
        {
            let hint = if sharing.obstacle.is_none() && has_host {
                ", and `order: start-first` lets two versions share the volume"
            } else {
                ""
            };
            update.warn(format!("requests wait during an update, because the service has {what}; `order: stop-first` accepts that{hint}"));
        }
        update.finish();
        is_wanted && obstacle.is_none()
    }
}

fn backend_name(service: &str) -> String {
    names::object_name(&text::distinct_name(&format!("{service}-{HTTP}")))
}

fn take_hosts(fields: &mut Fields<'_>, key: &str) -> Vec<String> {
    let read = |item: &Item<'_>| item.read("a host name such as shop.example.com", host);
    fields.take_items(key).iter().filter_map(read).collect()
}

/// Consumes `port`. Without it, the port is the only one that the service lists, or else that its image exposes.
fn take_port(
    fields: &mut Fields<'_>,
    listed: &[Port],
    exposed: &[u16],
    is_needed: bool,
) -> Option<u16> {
    let listed = listed.iter().filter(|port| port.protocol == "TCP");
    let mut ports: Vec<_> = listed.map(|port| port.inside).collect();
    if let Some(item) = fields.take("port") {
        ports = item
            .read("a port from 1 to 65535", |text| {
                text.parse::<u16>().ok().filter(|port| *port > 0)
            })
            .into_iter()
            .collect::<Vec<_>>();
    } else if ports.is_empty() {
        ports = exposed.to_vec();
    }
    ports.dedup();
    let found = match ports[..] {
        [only] => return Some(only),
        [] => "no port is".to_owned(),
        _ => format!("the ports {ports:?} are"),
    };
    if is_needed {
        fields.error(format!("{found} exposed; name the one for HTTP with `skiff deploy --port`, or with `port` in x-skiff"));
    }
    None
}

fn duration(text: &str) -> Option<String> {
    skiff_api::duration::parse(text).ok().map(|_| text.to_owned())
}

fn path(text: &str) -> Option<String> {
    let is_path = text.starts_with('/') && text.parse::<http::uri::PathAndQuery>().is_ok();
    (is_path || text == "false").then(|| text.to_owned())
}

fn host(text: &str) -> Option<String> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    (text::is_domain(&name) && name.parse::<std::net::IpAddr>().is_err()).then_some(name)
}

fn is_public(host: &str) -> bool {
    host.rsplit_once('.').is_some_and(|(_, top)| !PRIVATE.contains(&top))
}
