//! `skiff compose up` and `skiff deploy`: builds a project's images, converts it, starts each service as soon as its
//! dependencies allow, and waits until all are ready. The cluster changes only after all builds and checks have passed.

mod docker;
mod images;
mod logins;
mod platform;
mod progress;
mod push;
mod replace;
mod routes;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use tokio::time::{Instant, sleep};

use super::convert::{Conversion, Dependency, DependencyCondition, SELECTED_NODE, Step, Target};
use super::marks;
use super::placement::{self, HostData};
use super::project::Project;
use crate::args::{DryRun, UpArgs};
use crate::client::connect::Cluster;
use crate::client::input::Manifest;
use crate::client::resource;
use crate::json;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;
use crate::output::table::non_empty_or;
use crate::verbs::rollout::POLL_INTERVAL;
use crate::verbs::rollout::state::State;
use crate::verbs::{apply, plan};
use progress::Snapshot;

/// How long to wait for new claims to be bound. After that, their pods report what is wrong.
const BINDING_WAIT: Duration = Duration::from_secs(30);

/// The manifests of the services that have not been applied yet.
type Pending<'a> = BTreeMap<&'a str, Vec<Manifest>>;

/// Runs `skiff compose up`.
pub(super) async fn run(
    cluster: &Cluster,
    project: &Project,
    args: &UpArgs,
) -> Result<(), CliError> {
    let existing = marks::existing(cluster, &project.id).await?;
    let mut target = placement::target(cluster, project, &existing, &args.target).await?;
    let contact = routes::prepare(cluster, project, &mut target, args).await?;
    let draft = project.check(&target)?;
    let mut images = images::Images::new(cluster, project, &existing);
    target.images = Box::pin(images.prepare(&draft, args.build)).await?;
    let logins = logins::prepare(project, &draft.steps, &existing, &mut target, args).await?;
    let mut conversion = project.convert(&target)?;
    conversion.shared.extend(logins);
    marks::annotate_hashes(&mut conversion);
    let release = Release::new(cluster, project, args, &conversion, &target);
    replace::check_others(cluster, project, &release.wanted(), &existing).await?;
    let namespace = release.missing_namespace().await?;
    if args.release.dry_run {
        return release.forecast(namespace, &existing, images.names()).await;
    }
    Box::pin(images.send()).await?;
    if let Some(contact) = contact {
        routes::accept_terms(cluster, &contact).await?;
    }
    apply::all(cluster, namespace.as_slice(), DryRun::None).await?;
    Box::pin(release.apply(existing)).await
}

/// The objects of a project, ready to be applied.
struct Release<'a> {
    cluster: &'a Cluster,
    project: &'a Project,
    args: &'a UpArgs,
    steps: &'a [Step],
    shared: Vec<Manifest>,
    pending: Pending<'a>,
}

impl<'a> Release<'a> {
    fn new(
        cluster: &'a Cluster,
        project: &'a Project,
        args: &'a UpArgs,
        conversion: &'a Conversion,
        target: &Target,
    ) -> Self {
        let manifests = |objects: &[Value], service: &str| {
            marks::manifests(project, &cluster.namespace, objects, service)
        };
        let mut shared = manifests(&conversion.shared, "");
        // An existing claim may have been resized or moved, or be shared with another project.
        shared.retain(|one| {
            one.key.kind != Kind::PersistentVolumeClaim || !target.claims.contains(&*one.key.name)
        });
        let units = conversion.steps.iter().map(|step| &step.unit);
        let pending = units
            .map(|unit| (&*unit.name, manifests(&unit.objects, &unit.name)))
            .collect();
        Self {
            cluster,
            project,
            args,
            steps: &conversion.steps,
            shared,
            pending,
        }
    }

    fn wanted(&self) -> Vec<&Manifest> {
        self.shared
            .iter()
            .chain(self.pending.values().flatten())
            .collect()
    }

    async fn missing_namespace(&self) -> Result<Option<Manifest>, CliError> {
        let key = Key::cluster(Kind::Namespace, &self.cluster.namespace);
        let is_missing = match self.cluster.client.get_opt::<Value>(&key).await {
            Err(error) if error.is(skiff_api::Reason::Forbidden) => false,
            found => found?.is_none(),
        };
        Ok(is_missing.then(|| Manifest {
            place: self.project.place(&Default::default()),
            value: serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": key.name}}),
            key,
        }))
    }

    async fn forecast(
        &self,
        namespace: Option<Manifest>,
        existing: &[(Key, Value)],
        images: Vec<String>,
    ) -> Result<(), CliError> {
        let mut leaving = replace::orphans(self.project, existing, self.args.remove_orphans);
        for (service, wanted) in &self.pending {
            leaving.extend(
                existing
                    .iter()
                    .filter(|one| replace::is_leaving(service, wanted, one)),
            );
        }
        let deleted = Vec::from_iter(leaving.into_iter().map(|(key, _)| key.clone()));
        let manifests = Vec::from_iter(
            namespace
                .into_iter()
                .chain(self.wanted().into_iter().cloned()),
        );
        plan::dry_run(self.cluster, &manifests, &deleted, images).await
    }

    async fn apply(mut self, existing: Vec<(Key, Value)>) -> Result<(), CliError> {
        let Self {
            cluster, project, ..
        } = self;
        let deadline = Instant::now() + self.args.release.timeout;
        let wanted = self.wanted().into_iter().map(|one| &one.value);
        let objects = wanted.chain(existing.iter().map(|(_, object)| object));
        HostData::of(objects, &cluster.namespace)
            .record(cluster, &project.id)
            .await?;
        let orphans = replace::orphans(project, &existing, self.args.remove_orphans);
        super::down::remove(cluster, &orphans, deadline).await?;
        if self.steps.is_empty() {
            return Ok(());
        }
        apply::all(cluster, &self.shared, DryRun::None).await?;
        until_bound(cluster, &self.shared, deadline).await?;
        let workloads =
            Vec::from_iter(self.pending.values().filter_map(|all| all.first().cloned()));
        let snapshot = self.start(existing.clone(), deadline).await?;
        for workload in &workloads {
            snapshot.check_current(workload)?;
            print::line(&format!(
                "{} ready",
                resource::display(workload.key.kind, &workload.key.name)
            ))?;
        }
        replace::remove_old_variables(cluster, &existing, deadline).await?;
        for step in self.steps {
            print_addresses(&snapshot, &step.unit.name)?;
            if snapshot.is_scaled_to_zero(&step.unit.name) {
                print::note(&format!(
                    "{} has 0 replicas, so nothing runs.",
                    step.unit.name
                ));
            } else {
                routes::announce(cluster, project, step, &existing, deadline).await?;
            }
        }
        Ok(())
    }

    /// Applies the services and waits until all of them are ready.
    async fn start(
        &mut self,
        mut existing: Vec<(Key, Value)>,
        deadline: Instant,
    ) -> Result<Snapshot, CliError> {
        let Self { cluster, steps, .. } = *self;
        let mut progress = print::Progress::default();
        let mut warnings = progress::Warnings::default();
        loop {
            let snapshot = Snapshot::read(cluster, steps).await?;
            let free = startable(steps, &self.pending, &snapshot);
            for name in &free {
                progress.clear();
                let manifests = self.pending.remove(*name).unwrap_or_default();
                replace::prepare(cluster, name, &manifests, &mut existing, deadline).await?;
                apply::all(cluster, &manifests, DryRun::None).await?;
            }
            if !free.is_empty() {
                continue;
            }
            let mut waiting = None;
            let mut failed = None;
            for name in steps
                .iter()
                .map(|step| &*step.unit.name)
                .filter(|name| !self.pending.contains_key(name))
            {
                match self.state(&snapshot, name) {
                    State::Done(_) => continue,
                    State::Waiting(why) => waiting = waiting.or(Some((name, why))),
                    State::Failed(why) => failed = failed.or(Some((name, why))),
                }
                warnings.show(cluster, &snapshot, name, &mut progress).await;
            }
            let is_late = Instant::now() >= deadline;
            match (waiting, failed) {
                (None, None) => return Ok(snapshot),
                // A failure does not keep the services from starting that do not depend on it.
                (waiting, Some((name, why)))
                    if waiting.is_none() || self.pending.is_empty() || is_late =>
                {
                    progress.clear();
                    return Err(CliError::Failed(
                        snapshot.explain(cluster, name, &why).await,
                    ));
                }
                (Some((name, why)), _) if is_late => {
                    progress.clear();
                    return Err(self.timed_out(name, &snapshot.explain(cluster, name, &why).await));
                }
                (waiting, _) => progress.show(&waiting.unwrap_or_default().1),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn state(&self, snapshot: &Snapshot, name: &str) -> State {
        let mut dependencies = self.steps.iter().flat_map(|step| &step.after);
        let completion =
            dependencies.find(|one| one.name == name && one.until == DependencyCondition::Done);
        match snapshot.state(
            name,
            completion.map_or(DependencyCondition::Ready, |one| one.until),
        ) {
            // A service of a Compose file may exit until another one has started.
            State::Waiting(_) if !self.project.has_file() && snapshot.keeps_exiting(name) => {
                State::Failed(format!("the new version of {name} keeps exiting"))
            }
            state @ (State::Done(_) | State::Waiting(_) | State::Failed(_)) => state,
        }
    }

    fn timed_out(&self, name: &str, cause: &str) -> CliError {
        let seconds = self.args.release.timeout.as_secs();
        CliError::Timeout {
            message: format!("service {name} is not ready after {seconds}s: {cause}"),
            code: EXIT_TIMEOUT,
        }
    }
}

/// Waits until the new claims have their volumes on the chosen node. Before that, a pod could take one elsewhere.
async fn until_bound(
    cluster: &Cluster,
    shared: &[Manifest],
    deadline: Instant,
) -> Result<(), CliError> {
    let deadline = deadline.min(Instant::now() + BINDING_WAIT);
    for claim in shared
        .iter()
        .filter(|one| !json::annotation(&one.value, SELECTED_NODE).is_empty())
    {
        while Instant::now() < deadline
            && json::text(&cluster.client.get(&claim.key).await?, "/status/phase") != "Bound"
        {
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// The pending services whose dependencies are met.
fn startable<'a>(steps: &'a [Step], pending: &Pending<'_>, snapshot: &Snapshot) -> Vec<&'a str> {
    let is_met = |one: &Dependency| match snapshot.state(&one.name, one.until) {
        _ if pending.contains_key(&*one.name) => false,
        State::Done(_) => true,
        State::Waiting(_) => false,
        State::Failed(_) => !one.is_required,
    };
    let free = steps
        .iter()
        .filter(|step| pending.contains_key(&*step.unit.name) && step.after.iter().all(is_met));
    free.map(|step| &*step.unit.name).collect()
}

/// Where a port is published, if it is.
fn address(pod: &Value, port: &Value) -> Option<String> {
    let number = Some(json::int(port, "/hostPort")).filter(|number| *number != 0)?;
    let protocol = if json::text(port, "/protocol") == "UDP" {
        "/udp"
    } else {
        ""
    };
    let node = non_empty_or(json::text(pod, "/status/hostIP"), "its node");
    Some(match json::text(port, "/hostIP") {
        "" | "0.0.0.0" => format!(
            "{node}:{number}{protocol} and at the node's other addresses, including public ones"
        ),
        ip if ip.contains(':') => format!("[{ip}]:{number}{protocol}"),
        ip => format!("{ip}:{number}{protocol}"),
    })
}

/// Prints the addresses of a service's published ports.
fn print_addresses(snapshot: &Snapshot, name: &str) -> Result<(), CliError> {
    for pod in snapshot.pods(name) {
        for port in json::items(pod, "/spec/containers/0/ports") {
            if let Some(address) = address(pod, port) {
                print::line(&format!("{name} listens at {address}"))?;
            }
        }
    }
    Ok(())
}
