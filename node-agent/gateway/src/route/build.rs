//! Builds the routing table from Ingresses. If two define the same host and path, the older one wins.

mod hosts;
mod warnings;

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::{
    Ingress, IngressBackend, IngressClass, IngressRule, IngressSpec,
};
use skiff_api::gateway::login_secret;
use skiff_network::ServiceKey;

use self::hosts::Hosts;
pub use self::warnings::warnings;
use super::annotations::{self, ParsedAnnotations};
use super::{
    Backend, Canary, IngressRef, IngressWarning, PathKind, Pattern, PortRef, Route, Settings,
    Table, is_ours, normalize,
};

/// The path of the rules that cert-manager adds to an Ingress for its HTTP-01 challenges.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

/// The host of a rule; `None` for all hosts.
type Host = Option<Arc<str>>;

/// Builds the table from the Ingresses that this gateway serves. Also returns the warnings about them.
#[must_use]
pub fn build(ingresses: &[Ingress], classes: &[IngressClass]) -> (Table, BTreeSet<IngressWarning>) {
    let ours = in_order(ingresses, classes).into_iter().filter_map(Parsed::read);
    let (canaries, main): (Vec<_>, Vec<_>) = ours.partition(|parsed| parsed.read.nginx.is_canary);
    let mut builder = Builder { hosts: Hosts::of(&main), ..Builder::default() };
    for parsed in main.iter().chain(&canaries) {
        for fault in &parsed.read.faults {
            builder.note(&parsed.owner, "BadAnnotation", fault.clone());
        }
    }
    for parsed in &main {
        parsed.rules().for_each(|rule| builder.add_rule(parsed, rule));
    }
    // Add default backends last, so that the explicit rules of every Ingress take precedence.
    for parsed in &main {
        parsed.defaults().for_each(|rule| builder.add_rule(parsed, rule));
    }
    canaries.iter().for_each(|canary| builder.add_canary(canary));
    main.iter().for_each(|parsed| builder.add_host_routes(parsed));
    (builder.table, builder.notes)
}

/// An Ingress with its parsed annotations.
struct Parsed<'a> {
    spec: &'a IngressSpec,
    owner: IngressRef,
    read: ParsedAnnotations,
    /// The Ingress names the class `nginx`, and so expects the defaults of ingress-nginx.
    is_nginx: bool,
}

/// One path of an Ingress, or its default backend for one host.
struct Rule<'a> {
    host: Host,
    path: &'a str,
    /// Never `Pattern`.
    kind: PathKind,
    /// The prefix also matches in the middle of a segment.
    is_string_prefix: bool,
    backend: &'a IngressBackend,
}

impl<'a> Parsed<'a> {
    fn read((ingress, owner): (&'a Ingress, IngressRef)) -> Option<Self> {
        Some(Self {
            spec: ingress.spec.as_ref()?,
            read: annotations::read(ingress, &owner, &services(ingress)),
            owner,
            is_nginx: skiff_api::gateway::class_of(ingress) == Some("nginx"),
        })
    }

    fn rules(&self) -> impl Iterator<Item = Rule<'_>> {
        self.spec.rules.iter().flatten().flat_map(move |rule| {
            rule.http.iter().flat_map(|http| &http.paths).map(move |at| {
                let path = at.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
                Rule {
                    host: host(rule),
                    path,
                    kind: if at.path_type == "Exact" { PathKind::Exact } else { PathKind::Prefix },
                    is_string_prefix: self.is_nginx
                        && at.path_type == "ImplementationSpecific"
                        && !path.ends_with('/'),
                    backend: &at.backend,
                }
            })
        })
    }

    fn defaults(&self) -> impl Iterator<Item = Rule<'_>> {
        self.spec.default_backend.iter().flat_map(|backend| {
            self.hosts().into_iter().map(move |host| Rule {
                host,
                path: "/",
                kind: PathKind::Default,
                is_string_prefix: false,
                backend,
            })
        })
    }

    /// The hosts in the rules. Without rules, that is all hosts.
    fn hosts(&self) -> BTreeSet<Host> {
        let hosts: BTreeSet<_> = self.spec.rules.iter().flatten().map(host).collect();
        if hosts.is_empty() {
            return BTreeSet::from([None]);
        }
        hosts
    }
}

/// The TLS Secrets of this gateway's Ingresses, each with its hosts. A Secret without hosts is the default for hosts
/// that have no Secret.
#[must_use]
pub fn tls_secrets(
    ingresses: &[Ingress],
    classes: &[IngressClass],
) -> Vec<(IngressRef, Arc<str>, Vec<String>)> {
    let mut found = Vec::new();
    for (ingress, owner) in in_order(ingresses, classes) {
        let sections = ingress.spec.iter().flat_map(|spec| &spec.tls).flatten();
        for section in sections {
            let secret = section.secret_name.as_deref();
            if let Some(secret) = secret.filter(|name| !name.is_empty()) {
                let hosts =
                    section.hosts.iter().flatten().map(|host| host.to_ascii_lowercase()).collect();
                found.push((owner.clone(), Arc::from(secret), hosts));
            }
        }
    }
    found
}

/// The basic auth Secrets that this gateway's Ingresses refer to.
#[must_use]
pub fn login_secrets(
    ingresses: &[Ingress],
    classes: &[IngressClass],
) -> Vec<(IngressRef, Arc<str>)> {
    let named = |(ingress, owner): (&Ingress, IngressRef)| {
        let annotations = ingress.metadata.annotations.as_ref()?;
        let lookup = |name: &str| annotations.get(name).map(String::as_str);
        let secret = login_secret(&owner.namespace, lookup)?.into();
        Some((owner, secret))
    };
    let ours = in_order(ingresses, classes);
    ours.into_iter().filter_map(named).collect()
}

/// This gateway's Ingresses in order of precedence: by creation time, then by name.
fn in_order<'a>(
    ingresses: &'a [Ingress],
    classes: &[IngressClass],
) -> Vec<(&'a Ingress, IngressRef)> {
    let mut ours: Vec<_> = ingresses
        .iter()
        .filter(|ingress| is_ours(ingress, classes))
        .map(|ingress| (ingress, IngressRef::of(ingress)))
        .collect();
    ours.sort_by(|(a, a_name), (b, b_name)| {
        let age = |ingress: &Ingress| ingress.metadata.creation_timestamp.as_ref().map(|at| at.0);
        age(a).cmp(&age(b)).then_with(|| a_name.cmp(b_name))
    });
    ours
}

impl IngressRef {
    /// The reference to `ingress`.
    #[must_use]
    pub fn of(ingress: &Ingress) -> Self {
        let text = |text: &Option<String>| Arc::from(text.as_deref().unwrap_or_default());
        Self {
            namespace: text(&ingress.metadata.namespace),
            name: text(&ingress.metadata.name),
            uid: text(&ingress.metadata.uid),
        }
    }
}

#[derive(Default)]
struct Builder {
    hosts: Hosts,
    table: Table,
    notes: BTreeSet<IngressWarning>,
}

impl Builder {
    fn note(&mut self, owner: &IngressRef, reason: &'static str, message: String) {
        self.notes.insert(IngressWarning { ingress: owner.clone(), reason, message });
    }

    fn add_rule(&mut self, of: &Parsed<'_>, rule: Rule<'_>) {
        let (mut backend, mut canary) = self.backends(of, &rule);
        let rewrite = if rule.kind != PathKind::Default {
            of.read.special.rewrite_of(rule.path)
        } else {
            None
        };
        let (kind, pattern) = match self.matcher(of, &rule) {
            Ok(matcher) => matcher,
            Err(why) => {
                self.note(&of.owner, "BadPath", why.clone());
                // Without a route, the requests for a protected path would reach a less specific rule.
                let is_protected = backend.is_err() || of.read.settings.access().is_some();
                if !is_protected {
                    return;
                }
                let Some(pattern) = Pattern::covering(rule.path) else {
                    return;
                };
                (backend, canary) = (Err(why.into()), None);
                (PathKind::Pattern, Some(pattern))
            }
        };
        self.add(Route {
            ingress: of.owner.clone(),
            settings: self.settings(of, &rule),
            host: rule.host,
            path: rule.path.into(),
            kind,
            backend,
            canary,
            pattern: pattern.map(Arc::new),
            rewrite: rewrite.cloned(),
        });
    }

    fn add(&mut self, route: Route) {
        let url = format!("{}{}", route.host.as_deref().unwrap_or("*"), route.path);
        let (owner, kind) = (route.ingress.clone(), route.kind);
        if let Err(known) = self.table.add(route)
            && let Some(known) = self.table.routes.get(known)
            && kind != PathKind::Default
        {
            // Whoever may read the Event need not have access to other namespaces.
            let older = if known.ingress.namespace == owner.namespace {
                format!("the older Ingress {}", known.ingress)
            } else {
                "an older Ingress of another namespace".to_owned()
            };
            let message = format!("{url} is already served by {older}");
            self.note(&owner, "DuplicateRoute", message);
        }
    }

    /// How a rule's path is matched.
    fn matcher(
        &self,
        of: &Parsed<'_>,
        rule: &Rule<'_>,
    ) -> Result<(PathKind, Option<Pattern>), String> {
        let pattern = if rule.kind != PathKind::Default && of.read.special.is_pattern(rule.path) {
            Pattern::parse(rule.path)?
        } else if self.hosts.makes_pattern(of, rule) {
            // A path that becomes an expression must still match all that it did, or another Ingress could remove its
            // protection.
            let literal = normalize::normalized(rule.path);
            return Ok((rule.kind, Pattern::parse(&literal).ok()));
        } else {
            let prefix = rule.is_string_prefix.then(|| Pattern::string_prefix(rule.path));
            return Ok((rule.kind, prefix.flatten()));
        };
        Ok((PathKind::Pattern, Some(pattern)))
    }

    /// The Ingress's settings, with those that depend on the rule.
    fn settings(&self, of: &Parsed<'_>, rule: &Rule<'_>) -> Arc<Settings> {
        let mut settings = Arc::clone(&of.read.settings);
        if of.is_nginx && rule.path.starts_with(ACME_CHALLENGES) {
            let settings = Arc::make_mut(&mut settings);
            settings.redirect_https = false;
            if let Some(extras) = &mut settings.extras {
                Arc::make_mut(extras).login = None;
            }
        } else if of.read.nginx.ssl_redirect.unwrap_or(of.is_nginx)
            && self.hosts.has_tls(of, &rule.host)
        {
            Arc::make_mut(&mut settings).redirect_https = true;
        }
        settings
    }

    /// Resolves an Ingress backend to the stable backend and its canary, if any.
    fn backends(
        &mut self,
        of: &Parsed<'_>,
        rule: &Rule<'_>,
    ) -> (Result<Backend, Arc<str>>, Option<Canary>) {
        let Parsed { owner, read, .. } = of;
        if let Some(why) = &read.refused {
            // The annotation parser has already emitted the warning.
            return (Err(Arc::clone(why)), None);
        }
        let closed = self.hosts.closed(of, &rule.host);
        let mut backend = closed.map_or_else(|| backend(&owner.namespace, rule.backend), Err);
        if let Err(why) = &backend {
            self.note(owner, "BackendRefused", why.to_string());
        }
        let found = backend.as_ref().ok();
        let mut canary = found.and_then(|backend| read.canary_of(backend));
        let canary_backend = canary.as_mut().map(|canary| &mut canary.backend);
        for backend in backend.as_mut().ok().into_iter().chain(canary_backend) {
            backend.speaks_http2 = read.special.speaks_http2;
        }
        (backend, canary)
    }
}

fn host(rule: &IngressRule) -> Host {
    let host = rule.host.as_deref().filter(|host| !host.is_empty())?;
    Some(host.to_ascii_lowercase().into())
}

/// The backends that an Ingress refers to, including its default backend.
fn services(ingress: &Ingress) -> BTreeSet<Backend> {
    let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
    let Some(spec) = &ingress.spec else {
        return BTreeSet::new();
    };
    let rules = spec.rules.iter().flatten();
    let paths = rules.flat_map(|rule| rule.http.iter().flat_map(|http| &http.paths));
    paths
        .map(|path| &path.backend)
        .chain(&spec.default_backend)
        .filter_map(|wire| backend(namespace, wire).ok())
        .collect()
}

fn backend(namespace: &str, wire: &IngressBackend) -> Result<Backend, Arc<str>> {
    let Some(service) = &wire.service else {
        return Err("resource backends are not supported; use a service backend".into());
    };
    let name = &service.name;
    let no_port = || Arc::from(format!("the backend for service {name} has no valid port"));
    let port = service.port.as_ref().ok_or_else(no_port)?;
    let port = match (&port.name, port.number) {
        (Some(name), _) if !name.is_empty() => PortRef::Name(name.as_str().into()),
        (_, Some(number)) => PortRef::Number(u16::try_from(number).map_err(|_| no_port())?),
        _ => return Err(no_port()),
    };
    Ok(Backend { service: ServiceKey::new(namespace, name), port, speaks_http2: false })
}
