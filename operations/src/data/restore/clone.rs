//! A clone: a restore under a new name, of objects that `confine` has changed. It never writes to a namespace that
//! exists, and creates nothing unless the data fits.

use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind, Millis};
use skiff_client::DeleteOptions;
use skiff_engine::policy::backup::catalog::{Backup, Coverage};
use skiff_engine::policy::backup::clones::DRILL_OF;
use skiff_engine::policy::network::{CONFIG_NAME, CONFIG_NAMESPACE, Settings};
use skiff_objects::{ConfigMap, Namespace};
use tokio::time::Instant;

use super::confine::Confinement;
use super::{Options, Report, Scope, policy};
use crate::Error;
use crate::data::{DataFailure, Invalid, Repository, Session};
use crate::objects::delete;
use crate::objects::guards::Guards;

/// How long the clone of the previous drill or rehearsal may take to disappear.
const DELETION_MAX: Duration = Duration::from_secs(600);

/// What a clone is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// `skiff clone`.
    Use,
    /// A test of the newest backup.
    Drill,
    /// A test of a release, on the present data.
    Rehearsal,
}

/// The clone of a namespace.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The namespace.
    pub original: String,
    /// The clone's name.
    pub new: String,
    /// The time of the backup to copy. Without one, the running namespace is copied, except for a drill.
    pub at: Option<Millis>,
    /// The backup schedule, unless there is only one.
    pub schedule: Option<String>,
    /// After which time the clone is deleted.
    pub ttl: Duration,
    /// Whether its pods may connect to everything except the original's.
    pub allow_egress: bool,
    /// Whether its host names can be guessed.
    pub is_published: bool,
    /// What protects the original today, if the clone is of a backup.
    pub guards: Vec<Guards>,
}

impl Request {
    /// A temporary clone, whose name starts with `prefix`.
    #[must_use]
    pub fn temporary(prefix: &str, original: &str, ttl: Duration) -> Self {
        let name = format!("{:.63}", format!("{prefix}-{original}"));
        Self {
            original: original.to_owned(),
            new: name.trim_end_matches('-').to_owned(),
            ttl,
            ..Self::default()
        }
    }

    /// Refuses a name that exists, because that namespace may be somebody else's.
    ///
    /// # Errors
    /// If a name cannot be used.
    pub async fn check(&self, session: &Session) -> Result<(), Error> {
        let new = &self.new;
        if self.original == policy::NAMESPACE {
            return Err(Invalid::CloneOfSystem.into());
        }
        if new.is_empty() || *new == self.original {
            return Err(Invalid::CloneName.into());
        }
        let key = Key::cluster(Kind::Namespace, new);
        match session.client.get_opt::<Value>(&key).await? {
            Some(_) => Err(DataFailure::NamespaceExists(new.clone()).into()),
            None => Ok(()),
        }
    }

    /// Creates the clone. That of an earlier drill or rehearsal is deleted first.
    ///
    /// # Errors
    /// If it is refused before its first change.
    pub async fn create(&self, session: &Session, purpose: Purpose) -> Result<Report, Error> {
        let client = &session.client;
        if purpose != Purpose::Use
            && let Some(previous) = self.remove(session).await?
        {
            let deadline = Some(Instant::now() + DELETION_MAX);
            delete::until_gone(client, &previous, "", deadline).await?;
        }
        self.check(session).await?;
        let network = Key::new(Kind::ConfigMap, CONFIG_NAMESPACE, CONFIG_NAME);
        let network: ConfigMap = client.get_opt(&network).await?.unwrap_or_default();
        let confinement = Confinement::new(self, purpose, Settings::of(network.data()).pods);
        let scope = Scope::Namespace { from: self.original.clone(), to: self.new.clone() };
        let options = Options {
            at: self.at,
            guards: self.guards.clone(),
            takes_newest: true,
            ..Options::default()
        };
        let repository = if self.at.is_some() || purpose == Purpose::Drill {
            Some(Repository::of(session, self.schedule.as_deref(), None).await?)
        } else {
            None
        };
        let repository = repository.as_ref();
        Box::pin(super::restore(session, repository, &options, &scope, Some(&confinement))).await
    }

    /// Starts to delete the namespace, if it is marked as a temporary clone of the original. Returns its key then.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn remove(&self, session: &Session) -> Result<Option<Key>, Error> {
        let key = Key::cluster(Kind::Namespace, &self.new);
        let namespace: Namespace = session.client.get_opt(&key).await?.unwrap_or_default();
        if namespace.metadata().labels().get(DRILL_OF) != Some(&self.original) {
            return Ok(None);
        }
        if !namespace.metadata().has_deletion_timestamp() {
            session.client.delete(&key, &DeleteOptions::default()).await?;
        }
        Ok(Some(key))
    }
}

/// Refuses a drill of a backup that lacks a claim. A restore would take that claim from an earlier backup.
pub(super) fn check_complete(backup: &Backup, namespace: &str) -> Result<(), DataFailure> {
    let is_own = |claim: &&str| claim.split('/').next() == Some(namespace);
    match backup.claims_that_are(Coverage::Missing).find(is_own) {
        Some(claim) => Err(DataFailure::Partial(backup.id.clone(), claim.to_owned())),
        None => Ok(()),
    }
}
