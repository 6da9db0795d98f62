//! Answers the inquiries of a diagnosis: from nodes, other servers, the journal and parsers. What does not arrive in
//! time stays unanswered, and the verdict says so.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use skiff_api::{Key, Kind, Object, Revision};
use skiff_diagnosis::observe::{Answer, Answers, Inquiry};
use skiff_diagnosis::{Context, Observations, Observer};
use skiff_engine::Viewer;
use skiff_engine::journal::{Entry, EntryStore, HelmAdvice, Horizon, Past};
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::{Scanner, certificate};
use crate::cluster::members::{self, is_active};
use crate::util::{lock, now};

/// The time for one request to a machine.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for all requests of one diagnosis.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(6);
/// How many requests one node gets at once.
const REQUESTS_PER_NODE: usize = 4;
/// The time for one search of the journal, and for all of one diagnosis.
const JOURNAL_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(300), Duration::from_millis(1500));
/// How many changes of some objects are read.
const CHANGES_MAX: usize = 5;
/// How long an answer is reused by later scans: a measurement, and one that costs a call to Docker or the journal.
const FRESH_FOR: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(30));

/// The answers that have been received, with the time until which each is reused.
#[derive(Clone, Default)]
pub(super) struct Cache(Arc<Mutex<BTreeMap<String, Cached>>>);

struct Cached {
    answer: Option<Answer>,
    expires: Instant,
}

/// The observations of one diagnosis. Its methods block, so it is used on a blocking thread.
pub(super) struct Inquirer {
    scanner: Scanner,
    pub(super) viewer: Viewer,
    pub(super) observed: Observations,
    runtime: Handle,
    began: Instant,
    cache: Cache,
    spent: Mutex<Spent>,
}

#[derive(Default)]
struct Spent {
    on_requests: Duration,
    on_journal: Duration,
    silent_nodes: BTreeSet<Arc<str>>,
}

impl Scanner {
    pub(super) fn inquirer(&self, viewer: Viewer, cache: Cache) -> Inquirer {
        let began = Instant::now();
        lock(&cache.0).retain(|_, cached| began < cached.expires + FRESH_FOR.1);
        let state = &viewer.state;
        let members = members::of(state);
        let raft = self.cluster.store().status();
        let name_of =
            |id| members.get(id).map_or_else(|| id.to_string(), |member| member.name.clone());
        let observed = Observations {
            voters: raft.voters.iter().map(|id| (name_of(id), is_active(&raft, *id))).collect(),
            learners: raft.learners.iter().map(|id| (name_of(id), is_active(&raft, *id))).collect(),
            server_addresses: members
                .values()
                .map(|member| (member.name.clone(), member.address.clone()))
                .collect(),
            gateways: self.reports.gateways.known(state, began.into_std()),
            route_failures: self.reports.gateways.failures(state, began.into_std()),
            route_requests: self.reports.gateways.requests(),
            activity: self.activity.by_pod(),
            unconfirmed_upgrade: crate::cluster::upgrade::pending_version(state),
            ca_expires: self.cluster.pki().authorities().signing().expires_at(),
            expired_nodes: self.reports.nodes.expired(),
            address_problems: self.reports.address_problems.borrow().clone(),
            panics: self.reports.panics.list(),
        };
        Inquirer {
            scanner: self.clone(),
            viewer,
            observed,
            runtime: Handle::current(),
            began,
            cache,
            spent: Mutex::default(),
        }
    }
}

impl crate::api::plan::Observatory for Scanner {
    fn observe(&self, viewer: &Viewer) -> (Observations, Box<dyn Observer>) {
        let inquirer = self.inquirer(viewer.clone(), Cache::default());
        (inquirer.observed.clone(), Box::new(inquirer))
    }
}

impl Observer for Inquirer {
    fn answer(&self, inquiries: &[Inquiry]) -> Vec<Option<Answer>> {
        let ids: Vec<_> = inquiries.iter().map(Inquiry::id).collect();
        let mut by_node: BTreeMap<Option<&Arc<str>>, Vec<&Inquiry>> = BTreeMap::new();
        for (inquiry, id) in inquiries.iter().zip(&ids) {
            if lock(&self.cache.0).get(id).is_some_and(|cached| self.began < cached.expires) {
                continue;
            }
            match inquiry {
                Inquiry::Certificate(secret) => {
                    self.keep(inquiry, Some(Answer::Certificate(certificate::read(secret))))
                }
                Inquiry::Ingress(ingress) => self.keep(inquiry, self.review(ingress)),
                Inquiry::Rollback(revision) => {
                    self.keep(inquiry, self.rollback(Revision(*revision)))
                }
                Inquiry::Changes(keys) => self.keep(inquiry, self.changes(keys)),
                Inquiry::Node(_)
                | Inquiry::Image(..)
                | Inquiry::Server(_)
                | Inquiry::Log(..)
                | Inquiry::Container(..)
                | Inquiry::Port(..)
                | Inquiry::Denials => by_node.entry(inquiry.node()).or_default().push(inquiry),
            }
        }
        let began = Instant::now();
        let deadline = began + REQUESTS_TIMEOUT.saturating_sub(lock(&self.spent).on_requests);
        let queues = by_node.into_values().map(|mut queue| {
            // Ports and disks matter most, and need the least of Docker.
            queue.sort_by_key(|inquiry| is_costly(inquiry));
            stream::iter(queue).for_each_concurrent(REQUESTS_PER_NODE, |inquiry| {
                Box::pin(self.request(inquiry, deadline))
            })
        });
        self.runtime.block_on(join_all(queues));
        lock(&self.spent).on_requests += began.elapsed();
        let cache = lock(&self.cache.0);
        ids.iter().map(|id| cache.get(id)?.answer.clone()).collect()
    }
}

const fn is_costly(inquiry: &Inquiry) -> bool {
    matches!(
        inquiry,
        Inquiry::Log(..)
            | Inquiry::Container(..)
            | Inquiry::Image(..)
            | Inquiry::Changes(_)
            | Inquiry::Rollback(_)
    )
}

impl Inquirer {
    pub(super) fn context(&self) -> Context<'_> {
        Context { viewer: &self.viewer, observed: &self.observed, observer: self, now: now() }
    }

    /// How long it has waited for other machines.
    pub(super) fn waited(&self) -> Duration {
        lock(&self.spent).on_requests
    }

    pub(super) fn answers(&self) -> Answers {
        let cache = lock(&self.cache.0);
        cache.iter().filter_map(|(id, cached)| Some((id.clone(), cached.answer.clone()?))).collect()
    }

    /// Without a new answer the last one stands, so that a slow machine does not end an alert.
    fn keep(&self, inquiry: &Inquiry, answer: Option<Answer>) {
        let lifetime = if is_costly(inquiry) { FRESH_FOR.1 } else { FRESH_FOR.0 };
        let id = inquiry.id();
        let mut cache = lock(&self.cache.0);
        let answer = answer.or_else(|| cache.remove(&id)?.answer);
        cache.insert(id, Cached { answer, expires: Instant::now() + lifetime });
    }

    async fn request(&self, inquiry: &Inquiry, deadline: Instant) {
        let node = inquiry.node();
        if Instant::now() >= deadline
            || node.is_some_and(|node| lock(&self.spent).silent_nodes.contains(node))
        {
            return;
        }
        let fetch = Box::pin(self.scanner.fetch(&self.viewer.state, inquiry));
        let answer = timeout_at(deadline.min(Instant::now() + ANSWER_TIMEOUT), fetch).await;
        if answer.is_err() && matches!(inquiry, Inquiry::Node(_)) {
            lock(&self.spent).silent_nodes.extend(node.cloned());
        }
        self.keep(inquiry, answer.ok().flatten());
    }

    fn review(&self, ingress: &Object) -> Option<Answer> {
        let mut value = ingress.to_value();
        // These are meant for cert-manager. If it does not act on them, the missing certificate is the problem.
        if let Some(all) =
            value.pointer_mut("/metadata/annotations").and_then(serde_json::Value::as_object_mut)
        {
            all.retain(|name, _| !name.contains("cert-manager.io/"));
        }
        let classes: Vec<_> =
            self.viewer.state.list(Kind::IngressClass, None).map(Object::to_value).collect();
        Some(Answer::Ingress(self.scanner.ingress_check?(&value, &classes)))
    }

    fn search(&self, find: impl FnOnce(Past<'_>) -> Option<Answer>) -> Option<Answer> {
        JOURNAL_TIMEOUT.1.checked_sub(lock(&self.spent).on_journal)?;
        let began = Instant::now();
        let source = &Hurried(self.scanner.cluster.store().journal());
        let found = find(Past { viewer: &self.viewer, source });
        lock(&self.spent).on_journal += began.elapsed();
        found
    }

    fn changes(&self, keys: &[Key]) -> Option<Answer> {
        self.search(|past| Some(Answer::Changes(past.history(keys, CHANGES_MAX, false))))
    }

    fn rollback(&self, revision: Revision) -> Option<Answer> {
        self.search(|past| match past.helm_advice(&past.command(revision).ok()?)? {
            HelmAdvice::Run(line) => Some(Answer::Rollback(line)),
            HelmAdvice::Uninstalled | HelmAdvice::Unknown => None,
        })
    }
}

/// A journal whose scans each end a fixed time after their first entry.
struct Hurried<'a>(&'a dyn EntryStore);

impl EntryStore for Hurried<'_> {
    fn scan(
        &self,
        newest: Revision,
        visit: &mut dyn FnMut(&Entry<'_>) -> ControlFlow<()>,
    ) -> Option<Horizon> {
        let end = OnceCell::new();
        self.0.scan(newest, &mut |entry| {
            let deadline = *end.get_or_init(|| Instant::now() + JOURNAL_TIMEOUT.0);
            if Instant::now() < deadline { visit(entry) } else { ControlFlow::Break(()) }
        })
    }
}
