//! Deals with the objects that exist before `up`: those of others, and those that the Compose file no longer has.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::ListOptions;
use skiff_node_contract::alias::ALIASES;
use skiff_objects::AnyObject as _;
use skiff_operations::objects::delete;
use skiff_operations::objects::write::Desired;
use skiff_operations::release::view::service_of;
use skiff_operations::release::{self, Stored, Target};
use tokio::time::Instant;

use crate::client::connect::Cluster;
use crate::compose::convert::{PRECEDES, VARIABLES};
use crate::compose::project::Project;
use crate::compose::{marks, text, versions};
use crate::json;
use crate::output::error::CliError;
use crate::output::{age, print};
use crate::verbs::operation;

/// A younger object may belong to a deployment that is still running.
const UNUSED_AGE_MIN: Duration = Duration::from_secs(3600);
/// Only a finalizer delays the deletion of a Secret.
const DELETION_MAX: Duration = Duration::from_secs(10);

/// Fails if a wanted object exists and is not the project's, or if a new DNS name leads to another's Service already.
pub(super) async fn check_others(
    cluster: &Cluster,
    project: &Project,
    target: &Target,
    own: &[(Key, Value)],
) -> Result<(), CliError> {
    let is_own = |key: &Key| own.iter().any(|(own, _)| own == key);
    let label = text::label(&project.id.name);
    // Another deployment of the project may have created it during the build.
    let is_foreign = |found: &Value| marks::label(found, marks::LABEL) != Some(&label);
    let services = target.services.iter().flat_map(|service| &service.objects);
    for Desired { key, .. } in services.chain(&target.shared).filter(|wanted| !is_own(&wanted.key))
    {
        if let Some(found) = cluster.client.get_opt(key).await?.filter(is_foreign) {
            return Err(clash(project, &operation::part(key), &found));
        }
    }
    let services = target.objects().filter(|manifest| manifest.key.kind == Kind::Service);
    let names: BTreeSet<&str> = services.flat_map(|manifest| dns_names(&manifest.value)).collect();
    let stored = own.iter().filter(|(key, _)| key.kind == Kind::Service);
    let present: BTreeSet<&str> = stored.flat_map(|(_, service)| dns_names(service)).collect();
    let all =
        cluster.list(Kind::Service, Some(&cluster.namespace), &ListOptions::default()).await?;
    for other in
        all.iter().filter(|other| !is_own(&json::key(Kind::Service, other)) && is_foreign(other))
    {
        for name in dns_names(other).filter(|name| names.contains(name)) {
            let what = format!("the DNS name {name} of service {}", json::name(other));
            if !present.contains(name) {
                return Err(clash(project, &what, other));
            }
            print::warning(&format!(
                "{what} leads to this project too; give one of them another namespace"
            ));
        }
    }
    Ok(())
}

/// Names the owner of an object that is in the way. It never advises deleting that, since it may be a database.
fn clash(project: &Project, what: &str, found: &Value) -> CliError {
    let name = &project.id.name;
    let namespace = json::namespace(found);
    let helm = json::annotation(found, "meta.helm.sh/release-name");
    let (owner, same) = match marks::label(found, marks::LABEL) {
        Some(owner) if project.has_file() => (
            format!("project {owner}"),
            format!(" If this is a checkout of {owner}, pass -p {owner}."),
        ),
        Some(owner) => (format!("project {owner}"), String::new()),
        None if helm.is_empty() => {
            ("a manifest or a command outside any project".to_owned(), String::new())
        }
        None => (format!("the Helm release {helm}"), String::new()),
    };
    let mut offered = text::name(name);
    if offered == namespace {
        offered += "-2";
    }
    let in_file = if project.has_file() {
        format!(", or `x-skiff: {{namespace: {offered}}}` in its file")
    } else {
        String::new()
    };
    CliError::Usage(format!(
        "{what} in namespace {namespace} belongs to {owner}. Give {name} its own namespace with `-n {offered}`{in_file}.{same}"
    ))
}

fn dns_names(service: &Value) -> impl Iterator<Item = &str> {
    json::annotation(service, ALIASES).split_terminator(',').chain([json::name(service)])
}

/// The objects to delete because the Compose file no longer has their service. Without `removes`, it only warns. A
/// former step of `pre_start` is deleted in any case.
pub(super) fn orphans(
    project: &Project,
    target: &Target,
    existing: &[Stored],
    removes: bool,
) -> Vec<Key> {
    let removes = removes || project.is_on("COMPOSE_REMOVE_ORPHANS");
    let mut leaving = Vec::new();
    let mut staying = BTreeSet::new();
    let is_written = |name: &str| target.services.iter().any(|service| service.name == name);
    let is_left_out = |name: &str| project.defines(name) && !is_written(name);
    for (key, object) in existing {
        let is_wanted = |name: &String| project.defines(name) || is_written(name);
        let service =
            if key.kind != Kind::PersistentVolumeClaim { service_of(object) } else { None };
        match service.filter(|name| !is_wanted(name)) {
            Some(_) if marks::label(object, PRECEDES).is_some_and(is_left_out) => {}
            Some(_) if removes || marks::label(object, PRECEDES).is_some() => {
                leaving.push(key.clone())
            }
            service => staying.extend(service),
        }
    }
    if !project.is_on("COMPOSE_IGNORE_ORPHANS") {
        for name in staying {
            print::warning(&format!(
                "the service {name} is no longer in the Compose file; delete it with --remove-orphans"
            ));
        }
    }
    leaving
}

/// Deletes the variables and files that no pod and no earlier version uses. The releases keep their own copies. The
/// release has succeeded, so after a failure the next one tries again.
pub(super) async fn remove_old_versions(
    project: &release::Project,
    existing: &[Stored],
) -> Option<()> {
    let mut old: Vec<_> = existing
        .iter()
        .filter(|(_, object)| {
            let created = object.metadata().creation_timestamp();
            [VARIABLES, versions::LABEL].iter().any(|label| marks::label(object, label).is_some())
                && created.is_some_and(|at| age::now().since(at) > UNUSED_AGE_MIN)
        })
        .collect();
    let client = &project.client;
    let all = ListOptions::default();
    for kind in [Kind::ReplicaSet, Kind::Pod, Kind::CronJob] {
        if old.is_empty() {
            break;
        }
        let users = client.list::<Value>(kind, Some(&project.namespace), &all);
        let users = Value::from(users.await.ok()?.items).to_string();
        old.retain(|(key, _)| !users.contains(&*key.name));
    }
    let deadline = Instant::now() + DELETION_MAX;
    delete::all(client, &old, deadline, &project.observer).await.ok()
}
