//! The ingress-nginx annotations that reach beyond their Ingress's own rules, because nginx configures a whole host at
//! once. No Ingress may close or receive the requests of another namespace's routes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::StatusCode;

use super::{Builder, Host, Parsed, Rule, backend};
use crate::route::{Canary, Extras, PathKind, Route, Settings, Template};

/// What the Ingresses of each host imply for all of its rules.
#[derive(Default)]
pub(super) struct Hosts {
    /// The hosts whose paths are all expressions, with the namespaces that ask for that.
    patterns: BTreeMap<Host, BTreeSet<Arc<str>>>,
    /// The paths of the rules that are not `Exact`.
    prefixes: BTreeSet<(Host, String)>,
    /// Why the routes of a host and namespace are not served.
    closed: BTreeMap<(Host, Arc<str>), Arc<str>>,
    /// The hosts in any `spec.tls`.
    encrypted: BTreeSet<String>,
}

impl Hosts {
    pub(super) fn of(ingresses: &[Parsed<'_>]) -> Self {
        let mut hosts = Self::default();
        for ingress in ingresses {
            let namespace = || Arc::clone(&ingress.owner.namespace);
            for rule in ingress.rules() {
                if ingress.read.nginx.spreads_patterns && ingress.read.special.is_pattern(rule.path)
                {
                    hosts.patterns.entry(rule.host.clone()).or_default().insert(namespace());
                }
                if rule.kind != PathKind::Exact {
                    hosts.prefixes.insert((rule.host, rule.path.to_owned()));
                }
            }
            if ingress.read.closes_hosts {
                let why = format!(
                    "the Ingress {} restricts access to this host in a way that is not supported",
                    ingress.owner
                );
                let keys = ingress.hosts().into_iter().map(|host| (host, namespace()));
                hosts.closed.extend(keys.map(|key| (key, why.as_str().into())));
            }
            let named = ingress.spec.tls.iter().flatten().flat_map(|tls| &tls.hosts).flatten();
            hosts.encrypted.extend(named.map(|host| host.to_ascii_lowercase()));
        }
        hosts
    }

    /// Whether a rule is an expression because another rule of its host is one.
    pub(super) fn makes_pattern(&self, of: &Parsed<'_>, rule: &Rule<'_>) -> bool {
        self.patterns.get(&rule.host).is_some_and(|namespaces| match rule.kind {
            PathKind::Default => false,
            // As an expression, an exact path would hide a prefix of the same text.
            PathKind::Exact => {
                namespaces.contains(&of.owner.namespace)
                    && !self.prefixes.contains(&(rule.host.clone(), rule.path.to_owned()))
            }
            PathKind::Prefix | PathKind::Pattern => true,
        })
    }

    pub(super) fn closed(&self, of: &Parsed<'_>, host: &Host) -> Option<Arc<str>> {
        self.closed.get(&(host.clone(), Arc::clone(&of.owner.namespace))).cloned()
    }

    /// Whether any Ingress configures a certificate for a host of `of`.
    pub(super) fn has_tls(&self, of: &Parsed<'_>, host: &Host) -> bool {
        let mut own = of.spec.tls.iter().flatten();
        let Some(host) = host else {
            return own.next().is_some();
        };
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
        own.any(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty))
            || self.encrypted.contains(&**host)
            || wildcard.is_some_and(|wildcard| self.encrypted.contains(&wildcard))
    }
}

impl Builder {
    /// Applies `app-root`, `from-to-www-redirect` and `server-alias`. Runs after all rules, which take precedence.
    pub(super) fn add_host_routes(&mut self, of: &Parsed<'_>) {
        let special = &of.read.special;
        let app_root = of.read.settings.extras.as_ref().and_then(|extras| extras.app_root.as_ref());
        for host in of.hosts() {
            let root = self.table.root_of(host.as_deref());
            let is_redirectable = root.is_none_or(|root| {
                root.ingress != of.owner && root.ingress.namespace == of.owner.namespace
            });
            if let Some(to) = app_root
                && is_redirectable
            {
                self.add_redirect(
                    of,
                    host.clone(),
                    PathKind::Exact,
                    (StatusCode::FOUND, to.clone()),
                );
            }
            if let Some(host) = host.filter(|host| special.redirects_www && !host.starts_with('*'))
            {
                let from =
                    host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
                if let Ok(to) = Template::parse(&format!("$scheme://{host}$request_uri"))
                    && !self.table.has_host(&from)
                {
                    self.add_redirect(
                        of,
                        Some(from.into()),
                        PathKind::Prefix,
                        (StatusCode::PERMANENT_REDIRECT, to),
                    );
                }
            }
        }
        let Some(host) = of.hosts().into_iter().flatten().next() else {
            return;
        };
        for alias in &special.aliases {
            if !self.table.add_alias(alias, &host) {
                let message =
                    format!("server-alias: {alias} is ignored, because it has rules of its own");
                self.note(&of.owner, "DuplicateRoute", message);
            }
        }
    }

    fn add_redirect(
        &mut self,
        of: &Parsed<'_>,
        host: Host,
        kind: PathKind,
        redirect: (StatusCode, Template),
    ) {
        let Some(rule) = of.rules().next() else {
            return;
        };
        let extras = Extras { redirect: Some(redirect), ..Extras::default() };
        let route = Route {
            ingress: of.owner.clone(),
            host,
            path: "/".into(),
            kind,
            backend: backend(&of.owner.namespace, rule.backend),
            canary: None,
            settings: Arc::new(Settings { extras: Some(Arc::new(extras)), ..Settings::default() }),
            pattern: None,
            rewrite: None,
        };
        self.add(route);
    }

    /// Attaches the rules of a canary Ingress to the routes with the same host and path.
    pub(super) fn add_canary(&mut self, of: &Parsed<'_>) {
        let rules = Arc::new(of.read.nginx.canary.clone());
        for rule in of.rules().chain(of.defaults()).filter(|_| of.read.refused.is_none()) {
            let is_main = |route: &&mut Route| {
                route.host == rule.host
                    && *route.path == *rule.path
                    && (route.kind == rule.kind || route.kind == PathKind::Pattern)
                    && route.ingress.namespace == of.owner.namespace
            };
            let main = self.table.routes.iter_mut().find(is_main);
            let why = match (main, backend(&of.owner.namespace, rule.backend)) {
                (None, _) => {
                    "no Ingress in this namespace has the same host, path and path type".into()
                }
                (_, Err(why)) => why,
                (Some(main), _) if main.backend.is_err() => "the main Ingress is not served".into(),
                (Some(main), _) if main.canary.is_some() => {
                    "the main Ingress already has a canary".into()
                }
                (Some(main), _)
                    if of
                        .read
                        .settings
                        .access()
                        .is_some_and(|own| Some(own) != main.settings.access()) =>
                {
                    "its access controls differ from those of the main Ingress".into()
                }
                (Some(main), Ok(mut backend)) => {
                    backend.speaks_http2 =
                        main.backend.as_ref().is_ok_and(|main| main.speaks_http2);
                    main.canary = Some(Canary {
                        backend,
                        weight_percent: rules.weight_percent(),
                        header: None,
                        auto: None,
                        rules: Some(Arc::clone(&rules)),
                    });
                    continue;
                }
            };
            let url = format!("{}{}", rule.host.as_deref().unwrap_or("*"), rule.path);
            self.note(
                &of.owner,
                "CanaryIgnored",
                format!("the canary gets no requests for {url}: {why}"),
            );
        }
    }
}
