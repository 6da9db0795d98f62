//! The routing table and route lookup: first by host, then by path.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use super::{Ambiguous, PathKind, Pattern, Route, RouteId, normalize};

/// The routes of one host, keyed by normalized path.
#[derive(Clone, Debug, Default)]
struct Paths {
    exact: HashMap<Box<str>, RouteId>,
    /// Keys have no trailing slash.
    prefix: HashMap<Box<str>, RouteId>,
    /// The length of the longest key in `prefix`. Lookups skip longer prefixes of the request path.
    longest: usize,
    /// Ordered as in ingress-nginx: longest expression first, then reverse alphabetical.
    patterns: Vec<(Arc<Pattern>, RouteId)>,
}

/// All routes, indexed for lookup.
#[derive(Clone, Debug, Default)]
pub struct Table {
    /// The routes, the oldest Ingress first.
    pub routes: Vec<Route>,
    hosts: HashMap<Box<str>, Paths>,
    /// Keyed by the domain after `*.`.
    wildcards: HashMap<Box<str>, Paths>,
    any: Paths,
}

impl Table {
    /// Finds the route of a request. Tries the rules of the exact host, then of a wildcard host, then those without a
    /// host.
    ///
    /// # Errors
    /// [`Ambiguous`] if a lenient server would read the path as belonging to a different route. The request could
    /// otherwise bypass that route's authentication.
    pub fn find(&self, host: &str, path: &str) -> Result<Option<RouteId>, Ambiguous> {
        let mut host = Cow::Borrowed(without_port(host));
        let path = normalize::normalized(path);
        if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
            host = host.to_ascii_lowercase().into();
        }
        let found = self.find_lower(&host, &path);
        match normalize::lenient(&path) {
            Some(other) if self.find_lower(&host, &other) != found => Err(Ambiguous),
            Some(_) | None => Ok(found),
        }
    }

    fn find_lower(&self, host: &str, path: &str) -> Option<RouteId> {
        let own = self.hosts.get(host);
        let wild = || {
            let (label, rest) = host.split_once('.')?;
            (!label.is_empty()).then(|| self.wildcards.get(rest))?
        };
        own.and_then(|paths| paths.find(path))
            .or_else(|| wild().and_then(|paths| paths.find(path)))
            .or_else(|| self.any.find(path))
    }

    /// Adds a route. If one with the same host and path exists, returns its ID as the error.
    pub(super) fn add(&mut self, route: Route) -> Result<(), RouteId> {
        let id = self.routes.len();
        let paths = self.paths_mut(route.host.as_deref());
        let position = route.pattern.as_ref().map(|pattern| paths.position(pattern)).transpose()?;
        if route.kind != PathKind::Pattern {
            paths.add(route.kind, &normalize::normalized(&route.path), id)?;
        }
        if let Some((position, pattern)) = position.zip(route.pattern.clone()) {
            paths.patterns.insert(position, (pattern, id));
        }
        self.routes.push(route);
        Ok(())
    }

    /// Gives `alias` the routes that `host` has now. Returns false if `alias` has routes of its own.
    pub(super) fn add_alias(&mut self, alias: &str, host: &str) -> bool {
        if self.has_host(alias) {
            return false;
        }
        *self.paths_mut(Some(alias)) = self.paths(Some(host)).cloned().unwrap_or_default();
        true
    }

    pub(super) fn has_host(&self, host: &str) -> bool {
        self.paths(Some(host)).is_some()
    }

    /// The route of `/` among the rules for exactly this host.
    pub(super) fn root_of(&self, host: Option<&str>) -> Option<&Route> {
        self.routes.get(self.paths(host)?.find("/")?)
    }

    fn paths(&self, host: Option<&str>) -> Option<&Paths> {
        let Some(host) = host else {
            return Some(&self.any);
        };
        match host.strip_prefix("*.") {
            Some(rest) => self.wildcards.get(rest),
            None => self.hosts.get(host),
        }
    }

    fn paths_mut(&mut self, host: Option<&str>) -> &mut Paths {
        let Some(host) = host else {
            return &mut self.any;
        };
        match host.strip_prefix("*.") {
            Some(rest) => self.wildcards.entry(rest.into()).or_default(),
            None => self.hosts.entry(host.into()).or_default(),
        }
    }
}

impl Paths {
    fn add(&mut self, kind: PathKind, path: &str, id: RouteId) -> Result<(), RouteId> {
        let (paths, path) = match kind {
            PathKind::Exact => (&mut self.exact, path),
            PathKind::Prefix | PathKind::Pattern | PathKind::Default => {
                (&mut self.prefix, path.trim_end_matches('/'))
            }
        };
        if let Some(known) = paths.get(path) {
            return Err(*known);
        }
        paths.insert(path.into(), id);
        if kind != PathKind::Exact {
            self.longest = self.longest.max(path.len());
        }
        Ok(())
    }

    /// Where a new expression belongs in `patterns`. The error is the route that already has it.
    fn position(&self, pattern: &Pattern) -> Result<usize, RouteId> {
        let order = |pattern: &Pattern| (pattern.text().len(), pattern.text().to_owned());
        let position = order(pattern);
        let position = self.patterns.partition_point(|(known, _)| order(known) > position);
        match self.patterns.get(position) {
            Some((known, id)) if **known == *pattern => Err(*id),
            Some(_) | None => Ok(position),
        }
    }

    /// Finds the route of a path. Among matching literal paths and regular expressions, the one with the longest text
    /// wins.
    fn find(&self, path: &str) -> Option<RouteId> {
        let literal = self.find_literal(path);
        if self.patterns.is_empty() {
            return literal.map(|(id, _)| id);
        }
        let length = literal.map_or(0, |(_, length)| length);
        let mut longer =
            self.patterns.iter().take_while(|(pattern, _)| pattern.text().len() > length);
        let found = longer.find(|(pattern, _)| pattern.is_match(path)).map(|(_, id)| *id);
        found.or(literal.map(|(id, _)| id))
    }

    /// Finds the exact match, or else the longest prefix match by whole segments. Also returns the matched length.
    fn find_literal(&self, path: &str) -> Option<(RouteId, usize)> {
        if let Some(exact) = self.exact.get(path) {
            return Some((*exact, path.len()));
        }
        let mut begin = path.trim_end_matches('/');
        if begin.len() > self.longest {
            // Cut the path to the length of the longest prefix rule. If the cut splits a segment, drop that segment,
            // since a partial segment cannot match.
            let ends_there = path.as_bytes().get(self.longest) == Some(&b'/');
            // If the cut falls inside a UTF-8 character, back up to a character boundary.
            let mut ends = (0..=self.longest).rev();
            begin = ends.find_map(|end| begin.get(..end))?;
            if !ends_there {
                begin = begin.rsplit_once('/').map_or("", |(begin, _)| begin);
            }
        }
        loop {
            if let Some(found) = self.prefix.get(begin) {
                return Some((*found, begin.len()));
            }
            if begin.is_empty() {
                return None;
            }
            begin = begin.rsplit_once('/').map_or("", |(begin, _)| begin);
        }
    }
}

/// Strips the port and a trailing dot from a `Host` value.
pub(crate) fn without_port(host: &str) -> &str {
    let name = host_name(host);
    name.strip_suffix('.').unwrap_or(name)
}

/// Strips only the port from a `Host` value.
pub(crate) fn host_name(host: &str) -> &str {
    if host.starts_with('[') {
        return host.split_inclusive(']').next().unwrap_or(host);
    }
    host.split_once(':').map_or(host, |(name, _)| name)
}
