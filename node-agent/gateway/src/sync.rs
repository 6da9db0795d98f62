//! Keeps the routing table, endpoints and certificates in sync with the API objects. `route`, `upstream::resolve` and
//! `tls` compute them; this module installs the results.

mod accounts;
mod acknowledge;
mod certificates;
mod events;
mod follow;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use skiff_api::gateway::Challenge;
use skiff_api::observation::GatewayReport;
use skiff_api::usage::Duties;
use skiff_network::Catalog;
use tokio::sync::{mpsc, watch};

use self::acknowledge::Removed;
use self::certificates::Keys;
use crate::route::{self, IngressWarning};
use crate::serve::Shared;
use crate::tls::Resolver;

pub use acknowledge::{Applied, PodUids};
pub(crate) use events::send_events;
pub(crate) use follow::follow;

/// Interval at which idle upstream connections are closed and certificate expiry is checked.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Capacity of the queue of warnings that are to become Events. Warnings that do not fit are queued later.
pub(crate) const NOTES_QUEUE: usize = 256;

/// The namespace and name of a Secret.
pub(crate) type Name = (Arc<str>, Arc<str>);

/// The value of one key of a Secret, or why it is unavailable.
pub(crate) type File = Result<Vec<u8>, Arc<str>>;

/// The certificate chain and private key of a TLS Secret, or why they are unavailable.
pub type Pair = Result<(Vec<u8>, Vec<u8>), Arc<str>>;

/// The Ingresses, IngressClasses and Secrets that configure a gateway. Services and endpoints come from the [`Catalog`]
/// instead.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Objects {
    /// All Ingresses, including those of other controllers, without what their namespaces may not serve.
    pub ingresses: Vec<Ingress>,
    /// All IngressClasses.
    pub classes: Vec<IngressClass>,
    /// The TLS Secrets that the Ingresses refer to, by namespace and name. A Secret has no entry until it has been
    /// read.
    pub secrets: BTreeMap<Name, Pair>,
    /// The htpasswd files that the Ingresses refer to, keyed like `secrets`.
    pub passwords: BTreeMap<Name, File>,
    /// Whether the initial list of every kind has been received.
    pub synced: bool,
}

impl Objects {
    /// The htpasswd file of a route.
    fn passwords_of(&self, route: &route::Route) -> Option<&File> {
        let login = route.settings.extras.as_ref()?.login.as_ref()?;
        self.passwords.get(&(route.ingress.namespace.clone(), login.secret.clone()))
    }
}

/// The input and output channels of a gateway.
#[derive(Debug)]
pub struct Sources {
    /// Ingresses, classes, Secrets.
    pub objects: watch::Receiver<Arc<Objects>>,
    /// Services and endpoints.
    pub catalog: watch::Receiver<Arc<Catalog>>,
    /// Output: warnings about Ingresses.
    pub notes: mpsc::Sender<IngressWarning>,
    /// Output: how far the gateway has followed the endpoints.
    pub applied: Applied,
    /// Pending ACME challenges.
    pub challenges: watch::Receiver<Vec<Challenge>>,
    /// The services for which autoscalers need requests counted or held.
    pub duties: watch::Receiver<Duties>,
    /// Output: the status report for the servers. Its initial value is [`Config::report`](crate::Config::report).
    pub reports: watch::Sender<Arc<GatewayReport>>,
}

/// Applies changes to the gateway and remembers what it applied last.
struct Syncer {
    shared: Arc<Shared>,
    resolver: Arc<Resolver>,
    workers: usize,
    objects: Arc<Objects>,
    catalog: Arc<Catalog>,
    removed: Removed,
    keys: Keys,
    /// Warnings from building the current routes.
    notes: BTreeSet<IngressWarning>,
    reported: BTreeSet<IngressWarning>,
    /// Whether some warnings did not fit into the queue.
    is_behind: bool,
}

/// Applies changes from `sources` until the future is dropped. Sets `ready` once requests can be served.
pub(crate) async fn sync_routes(
    shared: Arc<Shared>,
    resolver: Arc<Resolver>,
    workers: usize,
    mut sources: Sources,
    ready: watch::Sender<bool>,
) {
    let mut syncer = Syncer {
        shared,
        resolver,
        workers,
        objects: Arc::default(),
        catalog: Arc::default(),
        removed: Removed::default(),
        keys: Keys::default(),
        notes: BTreeSet::new(),
        reported: BTreeSet::new(),
        is_behind: false,
    };
    let mut sweep = skiff_util::ticks::ticker(SWEEP_INTERVAL);
    loop {
        let objects = Arc::clone(&sources.objects.borrow_and_update());
        let catalog = Arc::clone(&sources.catalog.borrow_and_update());
        if objects.synced && catalog.synced {
            syncer.apply(objects, catalog, &sources);
            ready.send_replace(true);
        }
        syncer.removed.publish(
            syncer.catalog.revision,
            &sources.applied,
            syncer.shared.clock.tick(),
        );
        let is_waiting = !syncer.removed.is_empty();
        let woken = tokio::select! {
            () = tokio::time::sleep(acknowledge::POLL_INTERVAL), if is_waiting => Ok(()),
            woken = sources.objects.changed() => woken,
            woken = sources.catalog.changed() => woken,
            woken = sources.challenges.changed() => {
                let challenges = sources.challenges.borrow_and_update().clone();
                syncer.resolver.set_challenges(&challenges);
                syncer.shared.challenges.set(challenges);
                woken
            }
            Ok(()) = sources.duties.changed() => {
                syncer.shared.live().assign(&sources.duties.borrow());
                Ok(())
            }
            _ = sweep.tick() => {
                syncer.sweep(&sources.notes);
                Ok(())
            }
        };
        if woken.is_err() {
            // A source has closed. Keep serving the last known state.
            std::future::pending::<()>().await;
        }
    }
}

impl Syncer {
    fn apply(&mut self, objects: Arc<Objects>, catalog: Arc<Catalog>, sources: &Sources) {
        if Arc::ptr_eq(&catalog, &self.catalog) && Arc::ptr_eq(&objects, &self.objects) {
            return;
        }
        let now = self.shared.clock.tick();
        let live = self.shared.live();
        let before: Vec<_> =
            live.upstreams().flat_map(|upstream| upstream.current_endpoints()).collect();
        if !Arc::ptr_eq(&catalog, &self.catalog) {
            self.shared.set_catalog(Arc::clone(&catalog));
            let changed = catalog.changed_since(&self.catalog);
            let mut updated = BTreeSet::new();
            for upstream in live.upstreams() {
                if changed.contains(&upstream.backend.service)
                    && upstream.update_endpoints(&catalog, self.workers, now)
                {
                    updated.insert(&upstream.backend);
                }
            }
            if !updated.is_empty() {
                live.reset_outcomes(|_, backend| updated.contains(backend));
            }
        }
        if !Arc::ptr_eq(&objects, &self.objects) {
            let (table, mut notes) = route::build(&objects.ingresses, &objects.classes);
            // Install the passwords before the routes that require them.
            notes.extend(accounts::install(&self.shared.logins, &objects));
            live.reset_outcomes(|route, _| {
                objects.passwords_of(route) != self.objects.passwords_of(route)
            });
            let next = Arc::new(live.next(table, &catalog, self.workers, now));
            next.assign(&sources.duties.borrow());
            self.shared.set_live(Arc::clone(&next));
            live.retire_unused(&next);
            self.notes = notes;
            self.refresh_certificates(&objects, unix_seconds(), &sources.notes);
        }
        self.removed.extend(before, now);
        (self.objects, self.catalog) = (objects, catalog);
    }

    /// Installs the certificates that are valid at `now`, and reports new warnings.
    fn refresh_certificates(
        &mut self,
        objects: &Objects,
        now: i64,
        to: &mpsc::Sender<IngressWarning>,
    ) {
        let (certificates, bad) = self.keys.choose(objects, now);
        self.resolver.set(Arc::new(certificates));
        let notes = self.notes.iter().cloned().chain(bad);
        self.report_warnings(notes.collect(), to);
    }

    /// Logs and queues each warning that has not been reported yet. If the queue is full, the next call sends the rest.
    fn report_warnings(
        &mut self,
        mut notes: BTreeSet<IngressWarning>,
        to: &mpsc::Sender<IngressWarning>,
    ) {
        self.reported.retain(|note| notes.remove(note));
        for note in notes {
            self.is_behind = to.try_send(note.clone()).is_err();
            if self.is_behind {
                return;
            }
            tracing::warn!(ingress = %note.ingress, reason = note.reason, "{}", note.message);
            self.reported.insert(note);
        }
        self.is_behind = false;
    }

    fn sweep(&mut self, to: &mpsc::Sender<IngressWarning>) {
        let now = self.shared.clock.tick();
        for upstream in self.shared.live().upstreams() {
            upstream.sweep(now);
        }
        let now = unix_seconds();
        if self.is_behind || self.keys.is_due(now) {
            let objects = Arc::clone(&self.objects);
            self.refresh_certificates(&objects, now, to);
        }
    }
}

/// Wall-clock time in Unix seconds, for checking the validity of certificates.
fn unix_seconds() -> i64 {
    jiff::Timestamp::now().as_second()
}
