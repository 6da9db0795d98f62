//! `skiff compose up` and `skiff deploy`: builds a project's images, converts it, and hands the objects to a release.
//! The project's objects change only after all builds and checks have passed.

mod access;
mod addresses;
mod anonymous;
pub(super) mod build;
pub(super) mod claims;
mod clone;
mod directories;
mod docker;
mod former;
mod hostnames;
mod images;
pub(super) mod import;
mod logins;
mod losses;
mod packer;
mod platform;
pub(super) mod pull;
mod push;
mod replace;
mod routes;
mod target;
pub(super) mod undeployed;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use skiff_api::Key;
use skiff_operations::objects::write::Reach;
use skiff_operations::release::{self, Attempt, Basis, Intent, Options, Running};
use skiff_records::release::{Action, Source};
use tokio::time::Instant;

use super::convert::{self, Conversion};
use super::host_data::HostData;
use super::project::{Project, ProjectName};
use super::{control, grace, marks, placement, source, text, variables, versions};
use crate::args::{Connection, UpArgs};
use crate::client::connect::{self, Cluster};
use crate::client::find::missing_namespace;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::{operation, plan};

/// How long a command that has already failed tries to say so in the cluster.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A deployment that has not begun.
pub(super) struct Request<'a> {
    pub id: &'a ProjectName,
    pub dir: &'a Path,
    /// The names of its Compose files.
    pub files: Vec<String>,
    pub args: &'a UpArgs,
    /// Gives the project, which may keep settings of the current release.
    pub project: &'a dyn Fn(&Basis) -> Result<Project, CliError>,
    /// Gives the flags that change a setting of the current release.
    pub changing_flags: &'a dyn Fn(&Basis) -> Vec<String>,
}

/// A project whose images are built.
struct Prepared<'a> {
    project: Project,
    conversion: Conversion,
    target: release::Target,
    images: images::Built<'a>,
    claims: Vec<claims::Change>,
    keeping: anonymous::Keeping,
    /// The contact address for ACME, if it is to be stored.
    contact: Option<String>,
    /// The node for its directories and new claims.
    node: Option<String>,
}

/// Runs `skiff compose up`.
pub(super) async fn run(connection: &Connection, args: &UpArgs) -> Result<(), CliError> {
    let connection = &super::in_namespace(connection, &args.target.project);
    let project = or_refused(connection, args, Box::pin(read(connection, args)).await).await?;
    let request = Request {
        id: &project.id,
        dir: &project.dir,
        files: project.file_names(),
        args,
        project: &|_| Ok(project.clone()),
        changing_flags: &|_| Vec::new(),
    };
    if args.release.dry_run || !(args.force_recreate || args.grace.seconds.is_some()) {
        return Box::pin(request.run(connection)).await;
    }
    let cluster = connect::connect(connection)?;
    let mut before = marks::project(&cluster, &project.id).workloads().await?;
    let named = match args.services[..] {
        [] => project.enabled(),
        _ => text::names(&args.services),
    };
    before.retain(|(key, _)| named.contains(&*key.name));
    let released = async {
        Box::pin(request.run(connection)).await?;
        if args.force_recreate {
            control::restart_unchanged(&cluster, &before, args.release.timeout).await?;
        }
        Ok(())
    };
    grace::within(&cluster, &before, args.grace, Box::pin(released)).await
}

/// Reads and checks the project, with its variables in the cluster. A mistake in the files is reported also without a cluster.
async fn read(connection: &Connection, args: &UpArgs) -> Result<Project, CliError> {
    let mut project = Project::read(&args.target.project)?;
    let stored = async {
        let cluster = connect::connect(connection)?;
        Ok::<_, CliError>(marks::project(&cluster, &project.id).variables().await?.values)
    };
    let stored = stored.await;
    if let Some(stored) = stored.as_ref().ok().filter(|stored| !stored.is_empty()) {
        variables::name_hidden(&project, stored);
        project = project.with(stored.clone())?;
    }
    for (service, count) in &args.scale {
        project.scale(service, *count)?;
    }
    let selected = text::names(&args.services);
    project.check(&convert::Destination { is_up: true, selected, ..Default::default() })?;
    stored.map(|_| project)
}

/// Passes on the result of a step outside the attempt. A failure is noted in the cluster, for a later `undo`.
pub(super) async fn or_refused<T>(
    connection: &Connection,
    args: &UpArgs,
    result: Result<T, CliError>,
) -> Result<T, CliError> {
    if result.is_err() && !args.release.dry_run {
        tokio::time::timeout(REFUSAL_TIMEOUT, Box::pin(note_refusal(connection))).await.ok();
    }
    result
}

/// If the namespace does not exist, the note goes to that of the kubeconfig.
async fn note_refusal(connection: &Connection) -> Option<()> {
    let cluster = connect::connect(connection).ok()?;
    let noted = release::note_refusal(&cluster.client, &cluster.namespace).await;
    noted.err().filter(skiff_client::ClientError::is_not_found)?;
    let unnamed = Connection { namespace: None, ..connection.clone() };
    let namespace = connect::config(&unnamed).ok()?.namespace;
    release::note_refusal(&cluster.client, &namespace).await.ok()
}

/// What remains to do for a project's images.
struct CompletedImages {
    /// The pull secrets to write.
    logins: Vec<Value>,
    /// The records of `pull` to delete.
    pulled: Vec<Key>,
    /// The new services whose image cannot be pulled, and can be built.
    to_build: BTreeSet<String>,
}

impl Request<'_> {
    pub(super) async fn run(&self, connection: &Connection) -> Result<(), CliError> {
        let cluster = connect::connect(connection)?;
        let source = source::of(self.dir, self.files.clone()).await;
        if self.args.release.dry_run {
            return Box::pin(self.forecast(&cluster, &source)).await;
        }
        let begun = Box::pin(self.begin(&cluster, source)).await;
        let (mut attempt, prepared) = or_refused(connection, self.args, begun).await?;
        let basis = attempt.basis().clone();
        attempt.release_mut().flags = (self.changing_flags)(&basis);
        let released = Box::pin(self.release(&cluster, &basis, &mut attempt, prepared)).await;
        let number = attempt.release().number;
        let message = released.as_ref().err().map(CliError::line).unwrap_or_default();
        let message = message.trim_start_matches("error: ");
        if matches!(
            released,
            Err(CliError::Usage(_) | CliError::Reported | CliError::Document { .. })
        ) {
            attempt.withdraw(message).await;
        } else {
            attempt.end(message).await;
        }
        let (prepared, running) = released?;
        print::note(&format!("Release {number} of {} is current.", self.id.name));
        let announced = self.announce(&cluster, &prepared, &running, &basis).await;
        or_refused(connection, self.args, announced).await
    }

    /// Says where each service can be reached.
    async fn announce(
        &self,
        cluster: &Cluster,
        prepared: &Prepared<'_>,
        running: &[Running],
        basis: &Basis,
    ) -> Result<(), CliError> {
        let deadline = Instant::now() + self.args.release.timeout;
        for (step, running) in prepared.conversion.steps.iter().zip(running) {
            let name = &step.unit.name;
            addresses::announce(name, running)?;
            if !running.is_stopped && step.unit.precedes.is_none() {
                routes::announce(cluster, &prepared.project, step, &basis.live, deadline).await?;
            }
        }
        Ok(())
    }

    /// Records the attempt. A namespace is created for that only after the build has succeeded.
    async fn begin<'a>(
        &self,
        cluster: &'a Cluster,
        source: Source,
    ) -> Result<(Attempt, Option<Prepared<'a>>), CliError> {
        let mut prepared = None;
        if let Some(namespace) = missing_namespace(cluster).await? {
            prepared = Some(Box::pin(self.prepare(cluster, &Basis::default(), &source)).await?);
            let change = namespace.write(&cluster.client, Reach::Store).await?;
            print::line(&format!("{} {}", operation::part(&namespace.key), change.word()))?;
        }
        let intent = Intent { action: Action::Deploy, source };
        let project = marks::project(cluster, self.id);
        let attempt = Attempt::begin(&project, intent, self.args.release.timeout).await?;
        // Another command may have made the first release meanwhile.
        let is_first = attempt.release().number == 1;
        if attempt.basis().record.current().is_none()
            && let Some(other) = project.other_namespace().await
        {
            print::warning(&format!(
                "{} is new in namespace {}; to update the one in {other}, pass -n {other}",
                project.name, project.namespace
            ));
        }
        Ok((attempt, prepared.filter(|_| is_first)))
    }

    /// What the conversion must know of the cluster, apart from routes and images.
    async fn destination(
        &self,
        cluster: &Cluster,
        project: &Project,
        basis: &Basis,
    ) -> Result<convert::Destination, CliError> {
        let args = self.args;
        let asked = placement::Asked {
            node: args.target.node.as_deref(),
            services: &args.services,
            starts_empty: args.start_empty,
            is_import: false,
        };
        let mut known = placement::target(cluster, project, basis, asked).await?;
        known.moves_directories = true;
        known.without_dependencies = args.no_deps;
        known.serving_http = routes::serving_http(project, basis);
        known.clone = clone::hosts(cluster).await?;
        known.hostnames = hostnames::recorded(cluster, basis).await?;
        Ok(known)
    }

    async fn prepare<'a>(
        &self,
        cluster: &'a Cluster,
        basis: &Basis,
        source: &Source,
    ) -> Result<Prepared<'a>, CliError> {
        let project = &(self.project)(basis)?;
        let args = self.args;
        if !args.release.force {
            basis.check_source(source).map_err(skiff_operations::Error::from)?;
        }
        let mut known = Box::pin(self.destination(cluster, project, basis)).await?;
        let contact = routes::prepare(cluster, project, &mut known, args).await?;
        let draft = project.check(&known)?;
        losses::check(project, &draft, basis, &known, args)?;
        let drafted = target::of(project, &draft, &known, args);
        Box::pin(access::check(cluster, project, basis, &drafted, args)).await?;
        hostnames::pass_on(basis, &drafted, &mut known.hostnames);
        let mut images = images::Images::new(cluster, project, basis);
        // As under Docker, a service with `image` and `build` is built if its first pull fails.
        let mut unpulled = BTreeSet::new();
        let (logins, pulled) = loop {
            known.images = Box::pin(images.prepare(&draft, args, &unpulled)).await?;
            let completed =
                Box::pin(self.complete_images(cluster, basis, project, &draft, &mut known)).await?;
            if completed.to_build.is_subset(&unpulled) {
                break (completed.logins, completed.pulled);
            }
            unpulled.extend(completed.to_build);
        };
        let mut conversion = project.convert(&known)?;
        variables::record_parts(project, &known, &mut conversion)?;
        if known.clone.is_some() {
            // A clone's claims stay local.
            conversion.wishes.clear();
        }
        if project.has_file() && basis.record.current().is_none() {
            Box::pin(former::check(cluster, &project.id, &conversion, &known)).await?;
        }
        directories::name_new(&conversion, &known);
        let adapted = anonymous::prepare(cluster, &mut conversion, &basis.live, args.start_empty);
        let keeping = Box::pin(adapted).await?;
        versions::apply(&mut conversion);
        conversion.shared.extend(logins);
        marks::annotate_hashes(&mut conversion);
        let images = images.finish();
        let mut target = target::of(project, &conversion, &known, args);
        target.left_data.extend(anonymous::disposable_claims(&conversion, basis));
        target.leaving = replace::orphans(project, &target, &basis.live, args.remove_orphans);
        target.leaving.extend(pulled);
        access::complete(basis, &mut target);
        target.built = images.names();
        if known.clone.is_some() && !args.release.force {
            clone::check(&cluster.namespace, &target)?;
        }
        replace::check_others(cluster, project, &target, &basis.live).await?;
        Ok(Prepared {
            project: project.clone(),
            claims: claims::changes(cluster, &conversion).await?,
            keeping,
            conversion,
            target,
            images,
            contact,
            node: known.node,
        })
    }

    /// Adds what registries and nodes know of the images.
    async fn complete_images(
        &self,
        cluster: &Cluster,
        basis: &Basis,
        project: &Project,
        draft: &Conversion,
        known: &mut convert::Destination,
    ) -> Result<CompletedImages, CliError> {
        let args = self.args;
        let steps = &draft.steps;
        let logins = logins::prepare(project, steps, &basis.live, known, args.with_registry_auth);
        let logins = logins.await?;
        let inspector =
            pull::Inspector { cluster, basis, logins: &logins, timeout: args.release.timeout };
        let to_build = inspector.complete(steps, known, args).await?;
        let pulled = inspector.records(steps);
        Ok(CompletedImages { logins, pulled, to_build })
    }

    async fn forecast(&self, cluster: &Cluster, source: &Source) -> Result<(), CliError> {
        let basis = Box::pin(marks::project(cluster, self.id).preview()).await?;
        let prepared = Box::pin(self.prepare(cluster, &basis, source)).await?;
        let project = marks::project(cluster, self.id);
        project.check_data(&basis, &prepared.target, self.args.release.force).await?;
        for line in prepared.claims.iter().flat_map(claims::Change::lines) {
            print::note(&line);
        }
        for (path, claim) in &prepared.target.moves {
            print::note(&format!(
                "The volume {claim} gets the data of {path}; its services stop meanwhile."
            ));
        }
        let (mut question, recreated) = prepared.target.question(&basis.live);
        for key in recreated {
            print::note(&format!("{} would be created again.", operation::part(&key)));
        }
        let namespace = missing_namespace(cluster).await?;
        let creation = namespace.and_then(|namespace| namespace.request(None));
        question.requests.splice(..0, creation);
        plan::dry_run(cluster, &question).await
    }

    async fn release<'a>(
        &self,
        cluster: &'a Cluster,
        basis: &Basis,
        attempt: &mut Attempt,
        prepared: Option<Prepared<'a>>,
    ) -> Result<(Prepared<'a>, Vec<Running>), CliError> {
        let args = &self.args.release;
        let prepared = match prepared {
            Some(prepared) => prepared,
            None => Box::pin(self.prepare(cluster, basis, &attempt.release().source)).await?,
        };
        let project = &prepared.project;
        attempt.release_mut().migrate.clone_from(&project.migrate);
        let target = &prepared.target;
        if let Some(kept) = basis.inherited()
            && prepared.images.are_all_kept()
        {
            attempt.release_mut().source = kept.source.clone();
        }
        let located = |error| target::locate(error, project, target);
        Box::pin(attempt.check(target, args.force)).await.map_err(located)?;
        Box::pin(prepared.images.send()).await?;
        attempt.set_daily_points(prepared.conversion.has_daily_points);
        let options = Options {
            timeout: args.timeout,
            watch: args.watch.unwrap_or_default(),
            is_patient: project.has_file(),
            checks_answers: !args.force,
            takes_point: !args.point.no_restore_point,
            pause_max: args.point.max_pause,
        };
        if args.rehearse && basis.record.current().is_none() {
            print::note("There is nothing to rehearse on, because this is the first release.");
        } else if args.rehearse {
            let unguarded = marks::project(cluster, self.id);
            Box::pin(attempt.rehearse(&unguarded, target, options)).await?;
        }
        if let Some(contact) = &prepared.contact {
            routes::accept_terms(cluster, contact).await?;
        }
        Box::pin(prepared.prepare_data(cluster, attempt, args.timeout)).await?;
        let running = Box::pin(attempt.run(target, options)).await;
        let running = running.map_err(|failure| located(operation::explain(failure)))?;
        replace::remove_old_versions(attempt.project(), &basis.live).await;
        Ok((prepared, running))
    }
}

impl Prepared<'_> {
    /// Records where the project's directories are, and converts or keeps its volumes.
    async fn prepare_data(
        &self,
        cluster: &Cluster,
        attempt: &mut Attempt,
        timeout: Duration,
    ) -> Result<(), CliError> {
        let guarded = Cluster {
            client: attempt.project().client.clone(),
            namespace: cluster.namespace.clone(),
            ..*cluster
        };
        let live = &attempt.basis().live;
        let wanted = self.target.objects().map(|desired| &desired.value);
        let objects = wanted.chain(live.iter().map(|(_, object)| object));
        let mut data = HostData::of(objects, &cluster.namespace);
        data.paths.clone_from(&self.conversion.host_paths);
        data.record(&guarded, &self.project.id).await?;
        Box::pin(claims::apply(&guarded, &self.claims, attempt.lease(), timeout)).await?;
        if !self.target.moves.is_empty() {
            let place = (&self.project.id, self.node.as_deref().unwrap_or_default());
            Box::pin(directories::move_into_claims(
                &guarded,
                attempt,
                place,
                &self.target,
                timeout,
            ))
            .await?;
            attempt.refresh().await?;
        }
        self.keeping.announce(&guarded).await
    }
}
