//! The leader's registry of gateways and their latest reports. It is kept only in memory, because gateways report again
//! within seconds.
//!
//! `POST /skiff/v1/network/gateways` accepts a [`Report`] from an administrator, or from a node whose gateway an
//! administrator has approved. A gateway inside a server reports as an administrator. The response says how many of the
//! reported canaries are under evaluation. `GET` returns the active gateways ([`Heard`]), which only the leader knows.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use axum::extract::State as Shared;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use bytes::Bytes;
use skiff_api::gateway::{Challenge, Gateway, Heard, Host, Known, PATH, Report, Told};
use skiff_api::observation::{
    ROUTE_FAILURES_MAX, Responses, RouteFailures, RouteRequests, SERVICES_COUNTED_MAX, SLOW,
};
use skiff_api::usage::{Duties, Traffics};
use skiff_api::{Key, Kind};
use skiff_engine::State;
use skiff_engine::controllers::GatewayAddresses;
use skiff_store::Store;
use tokio::sync::Notify;

use super::canary::Canaries;
use crate::cluster::members;
use crate::http::response::{self, Refused, bad_request};
use crate::identity::auth::Identity;
use crate::util::lock;

/// A gateway counts as gone after this long without a report: several report intervals.
const REPORT_EXPIRY: Duration = Duration::from_secs(10);

/// Polling interval while waiting for gateways to receive ACME challenges.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The gateways' latest reports, and the instructions that the leader returns to them. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Gateways(Arc<Mutex<GatewayRegistry>>);

#[derive(Debug, Default)]
struct GatewayRegistry {
    latest: BTreeMap<(Host, String), Last>,
    /// The ACME challenges sent to every gateway in the response to its report.
    challenges: Vec<Challenge>,
    /// For autoscalers: the Services whose requests gateways must count, or hold while the Service is scaled to zero.
    duties: Option<Duties>,
    /// Notified when a gateway reports that it is holding a request.
    held: Arc<Notify>,
    /// Notified when a gateway reports a request that has just been slow.
    slow: Arc<Notify>,
    /// The responses since [`Gateways::take_totals`].
    totals: Totals,
}

/// Responses by Service; under `None`, all of them.
type Totals = BTreeMap<Option<Key>, Responses>;

/// The parts of a report that `skiff_api` has no type for.
#[derive(Default)]
struct Details {
    failures: Vec<RouteFailures>,
    requests: Vec<RouteRequests>,
    services: Totals,
}

#[derive(Debug)]
struct Last {
    gateway: Gateway,
    traffic: Traffics,
    failures: Vec<RouteFailures>,
    requests: Vec<RouteRequests>,
    at: Instant,
    /// Number of reports received from this gateway.
    reports: u64,
    /// The gateway's counters.
    totals: Totals,
}

/// Guard that keeps ACME challenges published to the gateways until it is dropped.
#[derive(Debug)]
pub(crate) struct PublishedChallenges(Gateways);

impl Drop for PublishedChallenges {
    fn drop(&mut self) {
        self.0.lock().challenges.clear();
    }
}

/// Guard that withdraws the autoscalers' duties when it is dropped. Gateways then keep what they have, so a server that
/// is elected again never sends them the duties of its earlier term.
#[derive(Debug)]
pub(crate) struct PublishedDuties(Gateways);

impl PublishedDuties {
    /// Sets the Services whose requests gateways must count or hold. Each gateway receives the list in the response to
    /// its next report.
    pub(crate) fn set(&self, duties: Duties) {
        self.0.lock().duties = Some(duties);
    }
}

impl Drop for PublishedDuties {
    fn drop(&mut self) {
        self.0.lock().duties = None;
    }
}

/// The router for the `gateways` endpoint. Each request carries its [`Identity`] as an extension.
pub(crate) fn router(store: Store, gateways: Gateways, canaries: Canaries) -> Router {
    Router::new().route(PATH, get(list).post(report)).with_state((store, gateways, canaries))
}

type Parts = (Store, Gateways, Canaries);

async fn report(
    Shared((store, gateways, canaries)): Shared<Parts>,
    who: Option<Extension<Identity>>,
    body: Bytes,
) -> Response {
    let take = || {
        let (state, now) = (store.state(), Instant::now());
        let report: Report = serde_json::from_slice(&body).map_err(|err| {
            bad_request(format!("the request body is not a valid gateway report: {err}"))
        })?;
        // A node can only report for its own gateway, so ignore the name in its report.
        let mut gateway = report.gateway;
        let host = match who.as_ref().and_then(|Extension(who)| who.node()) {
            Some(node) => {
                node.clone_into(&mut gateway.name);
                Host::Node
            }
            None => Host::Server,
        };
        let named = (host, gateway.name.clone());
        let judged = canaries.take(&named, &report.instance, report.canaries, &state, now);
        let response = gateways.record_report(
            named,
            gateway,
            report.traffic,
            Details::read(&body, &state),
            now,
        );
        Ok(response::ok(&Told { judged, ..response }))
    };
    take().unwrap_or_else(|refused: Refused| response::status(&refused))
}

impl Details {
    /// A record that only a newer version can read must not invalidate the report.
    fn read(body: &[u8], state: &State) -> Self {
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Part {
            failures: Vec<serde_json::Value>,
            requests: Vec<serde_json::Value>,
            services: BTreeMap<String, Responses>,
        }
        let part: Part = serde_json::from_slice(body).unwrap_or_default();
        let services = part.services.into_iter().take(SERVICES_COUNTED_MAX);
        let existing = services.filter_map(|(name, counted)| {
            let (namespace, name) = name.split_once('/')?;
            let service = state.get(&Key::new(Kind::Service, namespace, name))?;
            Some((Some(service.key().clone()), counted))
        });
        Self {
            failures: readable(part.failures),
            requests: readable(part.requests),
            services: existing.collect(),
        }
    }
}

fn readable<T: serde::de::DeserializeOwned>(records: Vec<serde_json::Value>) -> Vec<T> {
    let records = records.into_iter().take(ROUTE_FAILURES_MAX);
    records.filter_map(|record| serde_json::from_value(record).ok()).collect()
}

/// Whether a record is about a request that has just been slow, or has timed out.
pub(crate) fn is_being_slow(record: &RouteFailures) -> bool {
    let took = record.last_span.map_or(0, |span| span.until.saturating_sub(span.from));
    Duration::from_millis(took.unsigned_abs()) >= SLOW
        && Duration::from_millis(record.last_millis_ago) < REPORT_EXPIRY
}

async fn list(Shared((store, gateways, _)): Shared<Parts>) -> Response {
    let gateways = gateways.known(&store.state(), Instant::now());
    response::ok(&Heard { gateways })
}

impl Gateways {
    /// The gateways that have reported recently, sorted by host and name.
    pub(crate) fn known(&self, state: &State, now: Instant) -> Vec<Known> {
        let mut registry = self.lock();
        let all = &mut registry.latest;
        all.retain(|_, last| now.saturating_duration_since(last.at) < REPORT_EXPIRY);
        let known = all.iter().map(|((host, name), last)| {
            let ago = now.saturating_duration_since(last.at).as_millis();
            Known {
                gateway: last.gateway.clone(),
                host: *host,
                address: address(*host, name, &last.gateway, state),
                heard_millis_ago: u64::try_from(ago).unwrap_or(u64::MAX),
            }
        });
        known.collect()
    }

    /// The routes with recent failures at the active gateways, each with its gateway's name.
    pub(crate) fn failures(&self, state: &State, now: Instant) -> Vec<(String, RouteFailures)> {
        let mut found = Vec::new();
        for known in self.known(state, now) {
            let name = known.gateway.name;
            let registry = self.lock();
            let last = registry.latest.get(&(known.host, name.clone()));
            for mut record in last.into_iter().flat_map(|last| last.failures.clone()) {
                record.last_millis_ago =
                    record.last_millis_ago.saturating_add(known.heard_millis_ago);
                found.push((name.clone(), record));
            }
        }
        found
    }

    /// The latest requests of the routes at the active gateways.
    pub(crate) fn requests(&self) -> Vec<RouteRequests> {
        let registry = self.lock();
        let latest = registry.latest.values().filter(|last| last.at.elapsed() < REPORT_EXPIRY);
        let mut merged = BTreeMap::<_, RouteRequests>::new();
        for (last, route) in latest.flat_map(|last| last.requests.iter().map(move |of| (last, of)))
        {
            let age = u64::try_from(last.at.elapsed().as_millis()).unwrap_or(u64::MAX);
            let mut aged = route.clone();
            for record in &mut aged.troubles {
                record.last_millis_ago = record.last_millis_ago.saturating_add(age);
            }
            merged
                .entry((&route.namespace, &route.ingress, &route.service))
                .and_modify(|sum| sum.merge(aged.clone()))
                .or_insert(aged);
        }
        merged.into_values().collect()
    }

    /// Waits until a gateway reports a request that [`is_being_slow`].
    pub(crate) async fn slow(&self) {
        let slow = Arc::clone(&self.lock().slow);
        slow.notified().await;
    }

    /// The addresses and ports at which clients reach the active gateways.
    pub(crate) fn reached(&self, state: &State, now: Instant) -> GatewayAddresses {
        let mut reached = GatewayAddresses::new();
        for known in self.known(state, now) {
            if let Some(address) = known.address {
                let ports = reached.entry(address).or_default();
                ports.insert(known.gateway.http.port());
                ports.extend(known.gateway.https.map(|https| https.port()));
            }
        }
        reached
    }

    /// Records a gateway's report and returns the response for it.
    fn record_report(
        &self,
        named: (Host, String),
        gateway: Gateway,
        mut traffic: Traffics,
        details: Details,
        now: Instant,
    ) -> Told {
        let mut registry = self.lock();
        let latency =
            traffic.0.get(skiff_api::usage::ALL_TRAFFIC).map_or(0, |all| all.latency_micros);
        let mut totals = details.services;
        let all = Responses {
            requests: gateway.requests,
            errors: gateway.errors,
            latency_micros: latency,
        };
        totals.insert(None, all);
        registry.count(&named, &totals);
        let duties = registry.duties.as_ref();
        traffic.0.retain(|service, _| duties.is_some_and(|all| all.contains_key(service)));
        if traffic.0.values().any(|traffic| traffic.is_held) {
            registry.held.notify_one();
        }
        if details.requests.iter().flat_map(|route| &route.troubles).any(is_being_slow) {
            registry.slow.notify_one();
        }
        let before = registry.latest.get(&named).map_or(0, |last| last.reports);
        let last = Last {
            gateway,
            traffic,
            failures: details.failures,
            requests: details.requests,
            at: now,
            reports: before + 1,
            totals,
        };
        registry.latest.insert(named, last);
        Told { judged: 0, challenges: registry.challenges.clone(), duties: registry.duties.clone() }
    }

    /// Returns the guard through which the autoscaling loop publishes its duties.
    pub(crate) fn publish_duties(&self) -> PublishedDuties {
        PublishedDuties(self.clone())
    }

    /// The sum of the traffic that all active gateways reported.
    pub(crate) fn traffic(&self) -> Traffics {
        let (registry, mut sum) = (self.lock(), Traffics::default());
        let latest = registry.latest.values().filter(|last| last.at.elapsed() < REPORT_EXPIRY);
        for (service, traffic) in latest.flat_map(|last| &last.traffic.0) {
            sum.add(service.clone(), *traffic);
        }
        sum
    }

    /// Waits until a gateway reports that it is holding a request for a Service that is scaled to zero.
    pub(crate) async fn held(&self) {
        let held = Arc::clone(&self.lock().held);
        held.notified().await;
    }

    /// Publishes ACME challenges and waits until all gateways have received them. Only one caller at a time may use
    /// this.
    pub(crate) async fn post(&self, challenges: Vec<Challenge>) -> PublishedChallenges {
        let count = |registry: &GatewayRegistry| -> BTreeMap<_, _> {
            registry.latest.iter().map(|(named, last)| (named.clone(), last.reports)).collect()
        };
        let posted = PublishedChallenges(self.clone());
        let before = {
            let mut registry = self.lock();
            registry.challenges = challenges;
            count(&registry)
        };
        // Wait for two more reports from each gateway: the response to the first delivers the challenges, and the
        // second confirms that they arrived. Give up after `REPORT_EXPIRY`, when a gateway that has not reported
        // counts as gone.
        let knows = |(named, now): (&(Host, String), &u64)| {
            let before = before.get(named).copied().unwrap_or(0);
            *now >= before + 2
        };
        let deadline = Instant::now() + REPORT_EXPIRY;
        while Instant::now() < deadline && !count(&self.lock()).iter().all(knows) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        posted
    }

    /// The responses since the last call.
    pub(crate) fn take_totals(&self) -> Totals {
        std::mem::take(&mut self.lock().totals)
    }

    fn lock(&self) -> MutexGuard<'_, GatewayRegistry> {
        lock(&self.0)
    }
}

impl GatewayRegistry {
    /// Adds what a gateway's counters have gained since its last report. Its first report adds nothing.
    fn count(&mut self, named: &(Host, String), counters: &Totals) {
        let earlier = self.latest.get(named).map_or(counters, |last| &last.totals);
        for (subject, now) in counters {
            let gained = now.since(earlier.get(subject).copied().unwrap_or_default());
            self.totals.entry(subject.clone()).or_default().add(gained);
        }
    }
}

/// The address at which clients reach a gateway: its listen address, or its host's address if it listens on all
/// interfaces.
fn address(host: Host, name: &str, gateway: &Gateway, state: &State) -> Option<String> {
    let listens = gateway.http.ip();
    if !listens.is_unspecified() {
        return Some(listens.to_string());
    }
    match host {
        Host::Node => {
            let node = state.get(&Key::cluster(Kind::Node, name))?;
            let external = skiff_api::routing::external_address(&node.to_value());
            Some(external.or(node.node()?.address)?.to_string())
        }
        Host::Server => {
            let members = members::of(state);
            let member = members.values().find(|member| member.name == name)?;
            let (host, _port) = member.address.rsplit_once(':')?;
            let plain = host.trim_start_matches('[').trim_end_matches(']');
            let nowhere = plain.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
            (!nowhere).then(|| plain.to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failures_age_and_expire_with_their_gateway() {
        let record = |last| {
            json!({"namespace": "d", "ingress": "i", "service": "s", "requests": 1, "failures": 1,
            "successesSince": 0, "last": last, "lastMillisAgo": 500})
        };
        let body = json!({"failures": [record("OfNewerVersion"), record("Connect")]});
        let details = Details::read(body.to_string().as_bytes(), &State::default());
        let report = Report::new("g", ([127, 0, 0, 1], 80).into(), None);
        let gateways = Gateways::default();
        let now = Instant::now();
        gateways.record_report(
            (Host::Node, "g".into()),
            report.gateway,
            report.traffic,
            details,
            now,
        );
        let ages = |later| {
            let found = gateways.failures(&State::default(), now + later);
            found.iter().map(|(_, record)| record.last_millis_ago).collect::<Vec<_>>()
        };
        assert_eq!(ages(Duration::from_secs(2)), [2500]);
        assert!(ages(REPORT_EXPIRY).is_empty());
        assert_eq!(Details::read(b"{}", &State::default()).failures, []);
    }

    #[test]
    fn the_duties_of_an_ended_term_are_not_sent() {
        let gateways = Gateways::default();
        let sent = || {
            let report = Report::new("g", ([127, 0, 0, 1], 80).into(), None);
            let response = gateways.record_report(
                (Host::Node, "g".into()),
                report.gateway,
                report.traffic,
                Details::default(),
                Instant::now(),
            );
            response.duties
        };
        let published = gateways.publish_duties();
        published.set(Duties::new());
        assert_eq!(sent(), Some(Duties::new()));
        drop(published);
        assert_eq!(sent(), None);
    }

    #[test]
    fn only_the_increase_of_an_existing_service_counts() {
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "d", "name": "web"}});
        let service = skiff_api::Object::from_value(service).unwrap();
        let key = Some(service.key().clone());
        let state = State::restore(skiff_api::Revision(1), [service]);
        let gateways = Gateways::default();
        for (name, requests, expected) in [("first", 50, 0), ("more", 57, 7), ("restarted", 2, 0)] {
            let counted = json!({"requests": requests});
            let body = json!({"services": {"d/web": counted, "d/absent": counted}});
            let details = Details::read(body.to_string().as_bytes(), &state);
            let report = Report::new("g", ([127, 0, 0, 1], 80).into(), None);
            gateways.record_report(
                (Host::Node, "g".into()),
                report.gateway,
                report.traffic,
                details,
                Instant::now(),
            );
            let totals = gateways.take_totals();
            assert_eq!((totals.len(), totals[&key].requests), (2, expected), "{name}");
        }
    }
}
