//! Takes the leases of the projects whose data a command replaces. The exchange depends on them, so it never crosses a
//! release or a migration.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind, json};
use skiff_client::ListOptions;
use skiff_objects::AnyObject as _;
use skiff_records::lease::LeaseId;
use skiff_records::release::{COMPOSE_PROJECT, LABEL};

use super::executor::Executor;
use super::ledger::Ledger;
use super::opening::Purpose;
use super::project::Project;
use crate::Error;
use crate::data::restore::{self, Options, Report, Scope, clone};
use crate::data::{Repository, Session};
use crate::objects::guards::{Guards, passwords_of};
use crate::objects::write::copy;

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
            let project = Project::named(session, &namespace, name);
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

/// What protects the namespaces of a scope today.
async fn guards_in(session: &Session, scope: &Scope) -> Result<Vec<Guards>, Error> {
    let namespaces = match scope {
        Scope::Claim { .. } => Vec::new(),
        Scope::Project { namespace, .. } | Scope::Namespace { from: namespace, .. } => {
            vec![namespace.clone()]
        }
        Scope::All => {
            let all = session
                .client
                .list::<Value>(Kind::Namespace, None, &ListOptions::default())
                .await?;
            all.items.iter().map(|namespace| json::name(namespace).to_owned()).collect()
        }
    };
    let mut all = Vec::new();
    for namespace in namespaces {
        all.push(guards_of(session, namespace).await?);
    }
    Ok(all)
}

/// The Ingresses of a namespace with their passwords, and its projects, also those that are down.
async fn guards_of(session: &Session, namespace: String) -> Result<Guards, Error> {
    let client = &session.client;
    let mut objects = Vec::new();
    for ingress in
        client.list::<Value>(Kind::Ingress, Some(&namespace), &ListOptions::default()).await?.items
    {
        if let Some(name) = passwords_of(&ingress, &namespace) {
            let secret = client.get_opt(&Key::new(Kind::Secret, &namespace, name)).await?;
            objects.extend(secret.map(|secret| copy(Kind::Secret, &secret)));
        }
        objects.push(copy(Kind::Ingress, &ingress));
    }
    for name in Project::all_in(client, &namespace).await? {
        match Box::pin(Project::named(session, &namespace, name).basis()).await {
            // A restore is the remedy for that.
            Err(Error::Damaged { .. }) => {}
            basis => objects.extend(basis?.guards().objects),
        }
    }
    Ok(Guards { namespace, objects })
}

/// Creates a user's clone. One of a backup gets the protections that its original has today.
///
/// # Errors
/// If it is refused before its first change.
pub async fn create_clone(session: &Session, request: &clone::Request) -> Result<Report, Error> {
    let mut request = request.clone();
    if request.at.is_some() {
        request.guards.push(guards_of(session, request.original.clone()).await?);
    }
    Box::pin(request.create(session, clone::Purpose::Use)).await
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
    let guards = Box::pin(guards_in(&repository.session, scope)).await?;
    let mut leases = Leases::default();
    if options.replaces_data(scope) && !options.dry_run {
        leases = Leases::take(&repository.session, scope, options.timeout).await?;
    }
    let mut options = Options { leases: leases.ids(), guards, ..options.clone() };
    if options.overwrites(scope) && !matches!(scope, Scope::Claim { .. }) {
        let ledgers = leases.0.iter().map(|executor| &executor.ledger);
        options.record_writes = ledgers.filter_map(Ledger::forget_leftovers).collect();
    }
    let report = restore::run(repository, scope, &options).await;
    leases.free().await;
    report
}
