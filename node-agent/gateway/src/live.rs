//! The active routing table: each route with its upstreams, counters and rate limiter. This state is carried over when
//! the table is rebuilt.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use skiff_api::observation::{
    ROUTE_FAILURES_MAX, Responses, RouteFailures, RouteFault, RouteRequests, SERVICES_COUNTED_MAX,
};
use skiff_api::usage::Duties;
use skiff_network::Catalog;

use crate::balance::affinity::Affinity;
use crate::balance::{Rate, Tick};
use crate::canary_stats::CanaryStats;
use crate::limiter::Limiter;
use crate::metrics::{RouteStats, Version};
use crate::outcomes::{Outcomes, Subject};
use crate::route::{Ambiguous, Backend, IngressRef, Route, RouteId, Table};
use crate::serve::upstream::Upstream;

/// A route and its runtime state.
#[derive(Debug)]
pub(crate) struct LiveRoute {
    pub(crate) route: Route,
    pub(crate) stable: Option<Arc<Upstream>>,
    pub(crate) canary: Option<Arc<Upstream>>,
    pub(crate) stats: Arc<RouteStats>,
    pub(crate) limiters: Vec<Arc<Limiter>>,
    /// Present while automatic canary analysis is running.
    pub(crate) canary_stats: Option<Arc<CanaryStats>>,
    stable_outcomes: Option<Arc<Outcomes>>,
    canary_outcomes: Option<Arc<Outcomes>>,
}

impl LiveRoute {
    /// The outcomes of the requests to one version. An Ingress's routes to the same Service share them.
    pub(crate) fn outcomes(&self, version: Version) -> Option<&Outcomes> {
        match version {
            Version::Stable => self.stable_outcomes.as_deref(),
            Version::Canary => self.canary_outcomes.as_deref(),
        }
    }

    /// Whether the route has a rewrite or [`Extras`](crate::route::Extras), and so needs the slow path.
    pub(crate) fn is_special(&self) -> bool {
        self.route.rewrite.is_some() || self.route.settings.extras.is_some()
    }

    /// The version (stable or canary) of the endpoint in a session cookie, so that a session stays with its version.
    /// `None` unless both versions receive traffic.
    pub(crate) fn version_of(&self, endpoint: Affinity) -> Option<Version> {
        let canary = self.route.canary.as_ref()?;
        let both = (1..100).contains(&canary.weight_percent);
        let has = |upstream: &Option<Arc<Upstream>>| {
            let upstream = if both { upstream.as_ref() } else { None };
            upstream.is_some_and(|upstream| upstream.has(endpoint))
        };
        if has(&self.canary) {
            return Some(Version::Canary);
        }
        has(&self.stable).then_some(Version::Stable)
    }
}

/// The routing table and the runtime state of all routes.
#[derive(Debug, Default)]
pub(crate) struct LiveTable {
    table: Table,
    routes: Vec<Arc<LiveRoute>>,
    upstreams: HashMap<Backend, Arc<Upstream>>,
    limiters: HashMap<(IngressRef, Rate), Arc<Limiter>>,
    /// Keyed by Ingress and canary service.
    canary_stats_by_service: HashMap<(IngressRef, String), Arc<CanaryStats>>,
    outcomes: BTreeMap<Destination, Arc<Outcomes>>,
}

/// An Ingress, and the name of a Service that it routes to. The name is empty for a route that the gateway has refused.
type Destination = (IngressRef, Arc<str>);

/// A route's stable destination, and that of its canary.
fn destinations(route: &Route) -> [Option<Destination>; 2] {
    let name = |backend: &Backend| Arc::clone(&backend.service.name);
    let stable = route.backend.as_ref().map(name).unwrap_or_default();
    let canary = route.canary.as_ref().map(|canary| name(&canary.backend));
    [Some(stable), canary].map(|service| Some((route.ingress.clone(), service?)))
}

fn by_destination(table: &Table) -> BTreeMap<Destination, Vec<&Route>> {
    let mut routes = BTreeMap::<_, Vec<_>>::new();
    for route in &table.routes {
        for destination in destinations(route).into_iter().flatten() {
            routes.entry(destination).or_default().push(route);
        }
    }
    routes
}

impl LiveTable {
    /// Builds the state for a new table. Reuses the upstreams, counters and limiters that are still needed.
    pub(crate) fn next(&self, table: Table, catalog: &Catalog, workers: usize, now: Tick) -> Self {
        let mut next = Self { outcomes: self.next_outcomes(&table), ..Self::default() };
        let known: HashMap<_, _> =
            self.routes.iter().map(|live| &live.stats).map(|stats| (&stats.label, stats)).collect();
        for route in &table.routes {
            let mut upstream = |backend: &Backend| {
                let all = next.upstreams.entry(backend.clone());
                let upstream = all.or_insert_with(|| match self.upstreams.get(backend) {
                    Some(known) => Arc::clone(known),
                    None => {
                        let new = Arc::new(Upstream::new(backend.clone()));
                        new.update_endpoints(catalog, workers, now);
                        new
                    }
                });
                Arc::clone(upstream)
            };
            let stable = route.backend.as_ref().ok().map(&mut upstream);
            let canary = route.canary.as_ref().map(|canary| upstream(&canary.backend));
            let limiters = route
                .settings
                .rates
                .iter()
                .map(|&rate| {
                    let key = (route.ingress.clone(), rate);
                    let known = self.limiters.get(&key).cloned();
                    let limiter = || known.unwrap_or_else(|| Arc::new(Limiter::new(rate)));
                    Arc::clone(next.limiters.entry(key).or_insert_with(limiter))
                })
                .collect();
            let canary_stats = self.canary_stats(route, &mut next.canary_stats_by_service);
            let stats = RouteStats::new(route);
            let stats = match known.get(&stats.label) {
                Some(known) => Arc::clone(known),
                None => Arc::new(stats),
            };
            let [stable_outcomes, canary_outcomes] =
                destinations(route).map(|to| next.outcomes.get(&to?).cloned());
            next.routes.push(Arc::new(LiveRoute {
                route: route.clone(),
                stable,
                canary,
                stats,
                limiters,
                canary_stats,
                stable_outcomes,
                canary_outcomes,
            }));
        }
        next.table = table;
        next
    }

    /// The outcomes for a new table. A destination keeps its own if its routes are unchanged.
    fn next_outcomes(&self, table: &Table) -> BTreeMap<Destination, Arc<Outcomes>> {
        let before = by_destination(&self.table);
        by_destination(table)
            .into_iter()
            .map(|(to, routes)| {
                let kept = self.outcomes.get(&to).filter(|_| before.get(&to) == Some(&routes));
                (to, kept.cloned().unwrap_or_default())
            })
            .collect()
    }

    /// Forgets the outcomes of the requests to each backend of a route for which `has_changed` returns true.
    pub(crate) fn reset_outcomes(&self, has_changed: impl Fn(&Route, &Backend) -> bool) {
        for live in &self.routes {
            for (version, upstream) in
                [(Version::Stable, &live.stable), (Version::Canary, &live.canary)]
            {
                if let Some(upstream) = upstream
                    && has_changed(&live.route, &upstream.backend)
                    && let Some(outcomes) = live.outcomes(version)
                {
                    outcomes.reset(Instant::now());
                }
            }
        }
    }

    fn subjects(&self, now: Instant) -> impl Iterator<Item = (Subject<'_>, &Outcomes)> {
        let wall_clock = SystemTime::now();
        self.outcomes.iter().map(move |((ingress, service), outcomes)| {
            (Subject { ingress, service, now, wall_clock }, &**outcomes)
        })
    }

    /// The destinations with recent failures, those with the most first.
    pub(crate) fn failures(&self, now: Instant) -> Vec<RouteFailures> {
        let mut failing: Vec<_> =
            self.subjects(now).filter_map(|(subject, of)| of.failures(subject)).collect();
        failing.sort_by_key(|record| {
            (record.last == RouteFault::Status(404), Reverse(record.failures))
        });
        failing.extend(self.subjects(now).flat_map(|(subject, of)| of.refusals(subject)));
        failing.truncate(ROUTE_FAILURES_MAX);
        failing
    }

    /// The latest requests of the destinations: first those with troubles, then those in use.
    pub(crate) fn requests(&self, now: Instant) -> Vec<RouteRequests> {
        let mut all: Vec<_> =
            self.subjects(now).filter_map(|(subject, of)| of.requests(subject)).collect();
        all.sort_by_key(|record| (record.troubles.is_empty(), record.last_millis_ago));
        all.truncate(ROUTE_FAILURES_MAX);
        all
    }

    /// The responses of the busiest Services.
    pub(crate) fn responses(&self) -> BTreeMap<String, Responses> {
        let mut sums = BTreeMap::<_, Responses>::new();
        for live in &self.routes {
            for (version, upstream) in
                [(Version::Stable, &live.stable), (Version::Canary, &live.canary)]
            {
                let counted = live.stats.of(version).responses();
                if let Some(upstream) = upstream.as_ref()
                    && counted.requests > 0
                {
                    sums.entry(upstream.backend.service.to_string()).or_default().add(counted);
                }
            }
        }
        let mut busiest: Vec<_> = sums.into_iter().collect();
        busiest.sort_unstable_by_key(|(_, counted)| Reverse(counted.requests));
        busiest.into_iter().take(SERVICES_COUNTED_MAX).collect()
    }

    /// The statistics of a route's canary, while automatic canary analysis is running. All routes of an Ingress share
    /// the same statistics, which survive rebuilds of the routing table.
    fn canary_stats(
        &self,
        route: &Route,
        next: &mut HashMap<(IngressRef, String), Arc<CanaryStats>>,
    ) -> Option<Arc<CanaryStats>> {
        let auto = route.canary.as_ref()?.auto.as_ref()?;
        if auto.verdict().is_some() {
            return None;
        }
        let key = (route.ingress.clone(), auto.step.service.clone());
        let known = self.canary_stats_by_service.get(&key).cloned();
        let stats = next.entry(key).or_insert_with(|| known.unwrap_or_default());
        Some(Arc::clone(stats))
    }

    /// Tells each upstream what its service's autoscaler needs: counting requests, or also holding them until a pod is
    /// ready.
    pub(crate) fn assign(&self, duties: &Duties) {
        for (backend, upstream) in &self.upstreams {
            let duty = duties.get(&backend.service.to_string());
            upstream.demand.set_duty(duty.copied());
        }
    }

    /// Closes the connections of the upstreams that `next` no longer uses.
    pub(crate) fn retire_unused(&self, next: &Self) {
        for (backend, upstream) in &self.upstreams {
            if !next.upstreams.contains_key(backend) {
                upstream.retire();
            }
        }
    }

    pub(crate) fn find(
        &self,
        host: &str,
        path: &str,
    ) -> Result<Option<&Arc<LiveRoute>>, Ambiguous> {
        let id: Option<RouteId> = self.table.find(host, path)?;
        Ok(id.and_then(|id| self.routes.get(id)))
    }

    pub(crate) fn routes(&self) -> &[Arc<LiveRoute>] {
        &self.routes
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.upstreams.values()
    }
}
