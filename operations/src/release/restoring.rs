//! Takes the leases of the projects whose data a command replaces. The exchange depends on them, so it never crosses a
//! release or a migration.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Kind, json};
use skiff_client::ListOptions;
use skiff_objects::AnyObject as _;
use skiff_records::lease::LeaseId;
use skiff_records::release::{COMPOSE_PROJECT, LABEL};

use super::executor::Executor;
use super::ledger::Ledger;
use super::opening::Purpose;
use super::project::Project;
use crate::Error;
use crate::data::restore::{self, Options, Report, Scope};
use crate::data::{Repository, Session};

/// The leases that a command has.
#[derive(Default)]
pub struct Leases(Vec<Executor>);

impl Leases {
    /// Takes those of the projects in a scope, and waits up to `wait` for each.
    ///
    /// # Errors
    /// If a project stays busy, or another command releases it meanwhile.
    pub async fn take(session: &Session, scope: &Scope, wait: Duration) -> Result<Self, Error> {
        let mut projects = Vec::new();
        for (namespace, name) in projects_in(session, scope).await? {
            let project = Project {
                client: session.client.clone(),
                namespace,
                format_8_name: name.clone(),
                name,
                observer: session.observer.clone(),
            };
            let seen = match project.record().await {
                Err(Error::Damaged { .. }) => 0,
                record => record?.last_effective(),
            };
            projects.push((project, Purpose::Data { seen }));
        }
        let mut leases = Self::default();
        for (project, purpose) in projects {
            match Box::pin(Executor::open(&project, purpose, wait)).await {
                Ok(executor) => leases.0.push(executor),
                // Without its namespace, the project has no command at work either.
                Err(Error::Request(error)) if error.is_not_found() => {}
                Err(error) => {
                    leases.free().await;
                    return Err(error);
                }
            }
        }
        Ok(leases)
    }

    /// What an exchange depends on.
    #[must_use]
    pub fn ids(&self) -> Vec<LeaseId> {
        self.0.iter().map(|executor| executor.lease().clone()).collect()
    }

    /// Frees them.
    pub async fn free(self) {
        for executor in self.0 {
            Box::pin(executor.close("")).await;
        }
    }
}

/// Their namespaces and names. All commands take leases in this order, so none waits for another that waits for it.
async fn projects_in(
    session: &Session,
    scope: &Scope,
) -> Result<BTreeSet<(String, String)>, Error> {
    let client = &session.client;
    let records = ListOptions::labels(LABEL);
    let (objects, label): (Vec<Value>, _) = match scope {
        Scope::Project { namespace, name } => return Ok([(namespace.clone(), name.clone())].into()),
        Scope::Claim { to, .. } => {
            (client.get_opt(to).await?.into_iter().collect(), COMPOSE_PROJECT)
        }
        Scope::Namespace { to, .. } => {
            (client.list(Kind::ConfigMap, Some(to), &records).await?.items, LABEL)
        }
        Scope::All => (client.list(Kind::ConfigMap, None, &records).await?.items, LABEL),
    };
    let project = |object: &Value| {
        Some((
            json::namespace(object).to_owned(),
            object.metadata().labels().get(label)?.to_owned(),
        ))
    };
    Ok(objects.iter().filter_map(project).collect())
}

/// Restores from a repository. What fails after the first change is in the report.
///
/// # Errors
/// If it is refused before that, or a project stays busy.
pub async fn restore(
    repository: &Repository,
    scope: &Scope,
    options: &Options,
) -> Result<Report, Error> {
    let mut leases = Leases::default();
    if options.replaces_data(scope) && !options.dry_run {
        leases = Leases::take(&repository.session, scope, options.timeout).await?;
    }
    let mut options = Options { leases: leases.ids(), ..options.clone() };
    if options.overwrites(scope) && !matches!(scope, Scope::Claim { .. }) {
        let ledgers = leases.0.iter().map(|executor| &executor.ledger);
        options.record_writes = ledgers.filter_map(Ledger::forget_leftovers).collect();
    }
    let report = restore::run(repository, scope, &options).await;
    leases.free().await;
    report
}
