//! Restores one claim from any entry of the catalogue, and purges entries.

use http::Method;
use serde_json::Value;
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::inventory::{FORMER_ROLE, Operation, Role, data_name};
use skiff_api::volume::{self, BACKUP_TO, BACKUP_WARNING, TAKEN};
use skiff_api::{Key, protocol};
use skiff_backup::claim::{Copier as _, Written};
use skiff_client::Request;
use skiff_engine::policy::backup::points::{Point, SCHEDULE, Standing, name_of};
use skiff_engine::policy::backup::release_points;
use skiff_records::lease::LeaseId;

use super::catalog::{self, describe, offers};
use super::replace::{Goal, NewData, Pods, Replacement};
use super::restore::{self, Hazard, Options, Report, Scope};
use super::{Claim, DataFailure, Invalid, Repository, Session, WAIT, age_of, nodes_of, volume_key};
use crate::Error;

/// The restore of one claim.
pub struct Recovery {
    /// The connection.
    pub session: Session,
    /// The claim.
    pub claim: Key,
    /// The node for the data.
    pub node: Option<String>,
    /// Whether the pods that use the claim are replaced.
    pub restarts_pods: bool,
    /// The lease of the claim's project, if it has one.
    pub leases: Vec<LeaseId>,
    /// What the user has agreed to.
    pub accepted: Vec<Hazard>,
}

impl Recovery {
    /// Restores from a location of the catalogue or of a bucket, or else from the newest usable entry. A restore from a
    /// schedule has a report.
    ///
    /// # Errors
    /// If there is no such data, or the claim cannot take it.
    pub async fn run(&self, from: Option<String>) -> Result<Option<Report>, Error> {
        let Self { session, claim, .. } = self;
        let stored: Option<Value> = session.client.get_opt(claim).await?;
        let all = catalog::read(&session.client, None).await?.points;
        let mut own = all.clone();
        own.retain(|point| point.claim == name_of(claim));
        let from = match from {
            Some(from) => from,
            None => default_source(&name_of(claim), &own, self.restarts_pods)?,
        };
        if from.starts_with(release_points::LOCATION) {
            return Err(Invalid::ReleasePoint(from).into());
        }
        mention_others(session, &own, &from);
        let source = own.iter().chain(&all).find(|point| point.location == from);
        let is_whole_volume = from.starts_with("pv/") && self.node.is_none();
        let source =
            source.filter(|point| is_whole_volume && (stored.is_none() || point.role.is_trash()));
        match (source, from.strip_prefix(SCHEDULE)) {
            (Some(source), _) => self.take_over(source).await?,
            (None, Some(schedule)) => return Box::pin(self.of_schedule(schedule)).await.map(Some),
            (None, None) => {
                let from = from.as_str();
                let copy = |to: String| async move { session.copy(from, &to).await };
                Box::pin(self.of_archive(from, copy)).await?;
            }
        }
        Ok(None)
    }

    async fn of_schedule(&self, schedule: &str) -> Result<Report, Error> {
        let repository = Repository::of(&self.session, Some(schedule), None).await?;
        let options = Options {
            node: self.node.clone(),
            takes_newest: true,
            restarts_pods: self.restarts_pods,
            leases: self.leases.clone(),
            accepted: self.accepted.clone(),
            ..Options::default()
        };
        let scope = Scope::Claim { from: self.claim.clone(), to: self.claim.clone() };
        restore::run(&repository, &scope, &options).await
    }

    async fn take_over(&self, source: &Point) -> Result<(), Error> {
        let Self { session, claim, .. } = self;
        let operation = Operation::Restore {
            volume: volume_name(source),
            namespace: claim.namespace.to_string(),
            claim: claim.name.to_string(),
            restart_pods: self.restarts_pods,
        };
        let answer = send(session, &operation).await?;
        session.done(format!("{} is restored from {}", claim.name, describe(source)));
        match text(&answer, "/volume") {
            "" => {}
            replaced => {
                session.done(format!("The data that it replaces is in the trash as pv/{replaced}"))
            }
        }
        Ok(())
    }

    /// Restores from the archive or the volume `from`, which `write` copies to the location that it is given.
    ///
    /// # Errors
    /// If the copy fails, or the claim cannot take it.
    pub async fn of_archive<F, E>(&self, from: &str, write: impl Fn(String) -> F) -> Result<(), E>
    where
        F: Future<Output = Result<Written, E>>,
        E: From<Error>,
    {
        let session = &self.session;
        let claim = Claim::at(session, self.claim.clone()).await?;
        let source = self.volume(from.strip_prefix("pv/")).await?;
        let hazard = Hazard::IncompleteData;
        let is_guarded = !claim.volume.is_null() && !self.accepted.contains(&hazard);
        let avoid = |defect: &str| -> Result<(), Error> {
            if is_guarded && !defect.is_empty() {
                let text = format!("the backup is incomplete: {defect}");
                return Err(DataFailure::Hazardous(text, hazard).into());
            }
            Ok(())
        };
        avoid(annotation(&source, BACKUP_WARNING))?;
        if volume::is_incomplete(&source) {
            avoid("it was interrupted, or is still being written")?;
            session.warn(format!(
                "the backup {from} is marked incomplete: it was interrupted, or is still being written"
            ));
        }
        restore::check_users(session, &self.claim, self.restarts_pods, &[]).await?;
        let new =
            NewData { claim: self.claim.clone(), node: self.node.clone(), goal: Goal::Restore };
        let replacement = Replacement {
            claims: vec![new],
            pods: if self.restarts_pods { Pods::Users } else { Pods::Refuse },
            leases: self.leases.clone(),
            ..Replacement::default()
        };
        // An archive has its warning at its end.
        let fill = |_, copy| {
            let writing = write(format!("pv/{copy}"));
            async move {
                let written = writing.await?;
                avoid(written.warning.as_deref().unwrap_or_default())?;
                Ok::<_, E>(written)
            }
        };
        let (copied, replaced) = Box::pin(session.replace_data(&replacement, fill)).await?;
        claim.settle_ambiguity(&source).await?;
        let restored = Claim::at(session, self.claim.clone()).await?;
        for copied in &copied {
            restored.report_restore(from, &source, copied);
        }
        session.name_former_data(&replaced);
        if self.restarts_pods {
            session.until_restarted(&replaced, WAIT).await?;
        }
        Ok(())
    }

    /// A PersistentVolume; null without a name.
    async fn volume(&self, name: Option<&str>) -> Result<Value, Error> {
        match name {
            Some(name) => Ok(self.session.client.get(&volume_key(name)).await?),
            None => Ok(Value::Null),
        }
    }
}

impl Claim {
    fn report_restore(&self, from: &str, source: &Value, copied: &Written) {
        let session = &self.session;
        let node = nodes_of(&self.volume).unwrap_or_default();
        let taken = if source.is_null() {
            copied.taken.as_deref().unwrap_or_default()
        } else {
            annotation(source, TAKEN)
        };
        let age = match taken {
            "" => "has no timestamp".into(),
            _ if annotation(source, FORMER_ROLE) == "live" => {
                "is the former live data of a claim".into()
            }
            taken => format!("is {} old ({taken})", age_of(taken)),
        };
        let name = &self.key.name;
        session.done(format!("{name} is restored on node {node} from {from}; the backup {age}"));
        let recorded = annotation(source, BACKUP_WARNING);
        match copied.warning.as_deref().unwrap_or(recorded) {
            "" => {}
            warning => session.warn(format!("the backup is incomplete: {warning}")),
        }
        if annotation(&self.volume, BACKUP_TO).strip_prefix("node/") == Some(&node) {
            session.warn(
                "scheduled backups will fail because their destination is now the volume's own node; choose another with `skiff volume backup --to`",
            );
        }
    }

    /// Records that unknown data, on all its nodes, is no longer newer than the claim that was restored from it.
    async fn settle_ambiguity(&self, source: &Value) -> Result<(), Error> {
        let is_rival = |volume: &&Value| {
            annotation(volume, FORMER_ROLE) == "live"
                && annotation(volume, volume::COPY_OF) == name_of(&self.key)
                && data_name(volume) == data_name(source)
        };
        if is_rival(&source) {
            for rival in self.volumes().await?.iter().filter(is_rival) {
                self.annotate(json::name(rival), FORMER_ROLE, "copy").await?;
            }
        }
        Ok(())
    }
}

fn default_source(name: &str, own: &[Point], prefers_trash: bool) -> Result<String, Error> {
    let eligible = own.iter().filter(|point| point.standing == Standing::Eligible);
    let newest = eligible.min_by_key(|point| prefers_trash && !point.role.is_trash());
    let none = || DataFailure::NoPoint(name.to_owned(), offers(own));
    Ok(newest.ok_or_else(none)?.location.clone())
}

/// Names the data that the user may want instead of that at `from`.
fn mention_others(session: &Session, own: &[Point], from: &str) {
    let chosen = own.iter().position(|point| point.location == from);
    for (index, point) in own.iter().enumerate() {
        let shown = describe(point);
        if Some(index) == chosen {
            if point.standing == Standing::Outdated {
                session.warn(format!("restoring from {shown}; another node had a newer image"));
            }
        } else if point.role == Role::Deleted {
            session.note(format!("The trash also has {shown}; choose it with --from."));
        } else if point.role == Role::Unknown {
            session.note(format!("A node also has {shown}; choose it with --from."));
        } else if point.role == Role::Backup && Some(index) < chosen {
            session.note(format!("There is also a newer backup: {shown}."));
        }
    }
}

/// The name of the one volume that a claim has in the trash.
///
/// # Errors
/// If it has none, or several.
pub async fn in_trash(session: &Session, claim: &Key) -> Result<String, Error> {
    let mut own = catalog::read(&session.client, Some(&claim.namespace)).await?.points;
    own.retain(|point| point.claim == name_of(claim) && point.role.is_trash());
    match own.as_slice() {
        [point] => Ok(volume_name(point)),
        [] => Err(DataFailure::NotInTrash(name_of(claim)).into()),
        _ => Err(DataFailure::InTrashTwice(claim.name.to_string(), offers(&own)).into()),
    }
}

/// The names of the volumes with the data that a claim has had before.
///
/// # Errors
/// If the catalogue cannot be read.
pub async fn previous(session: &Session, claim: &Key) -> Result<Vec<String>, Error> {
    let mut own = catalog::read(&session.client, Some(&claim.namespace)).await?.points;
    own.retain(|point| {
        point.claim == name_of(claim)
            && point.role == Role::Copy
            && point.location.starts_with("pv/")
    });
    Ok(own.iter().map(volume_name).collect())
}

/// Deletes the data of a PersistentVolume that no claim has, for good.
///
/// # Errors
/// If the server refuses.
pub async fn purge(session: &Session, volume: &str) -> Result<(), Error> {
    send(session, &Operation::Purge(volume.to_owned())).await?;
    session.done(format!("pv/{volume} is being purged"));
    Ok(())
}

fn volume_name(point: &Point) -> String {
    point.location.trim_start_matches("pv/").into()
}

async fn send(session: &Session, operation: &Operation) -> Result<Value, Error> {
    let request =
        Request::new(Method::POST, protocol::VOLUME_TRASH).json("application/json", operation)?;
    Ok(session.client.json(request).await?)
}
