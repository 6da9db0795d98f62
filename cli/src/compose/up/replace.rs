//! Deals with the objects that exist before `up`: those of others, those that cannot be updated, and those that the
//! Compose file no longer has.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_client::{ListOptions, Patch, WriteOptions};
use skiff_node_contract::alias::ALIASES;
use tokio::time::Instant;

use crate::client::connect::Cluster;
use crate::client::input::Manifest;
use crate::client::{merge, resource};
use crate::compose::project::Project;
use crate::compose::{convert::VARIABLES, down, marks, text};
use crate::json;
use crate::output::error::CliError;
use crate::output::{age, print};

/// A younger Secret may belong to a deployment that is still running.
const VARIABLES_AGE_MIN: std::time::Duration = std::time::Duration::from_secs(3600);

/// Fails if a wanted object exists and is not the project's. Warns about DNS names that others have too.
pub(super) async fn check_others(
    cluster: &Cluster,
    project: &Project,
    wanted: &[&Manifest],
    own: &[(Key, Value)],
) -> Result<(), CliError> {
    let is_own = |key: &Key| own.iter().any(|(own, _)| own == key);
    for Manifest { key, .. } in wanted.iter().filter(|manifest| !is_own(&manifest.key)) {
        // Another deployment of the project may have created it during the build.
        let is_foreign = |found: Value| {
            marks::label(&found, marks::LABEL) != Some(&text::label(&project.id.name))
        };
        if cluster.client.get_opt(key).await?.is_some_and(is_foreign) {
            return Err(CliError::Usage(format!(
                "{} already exists and does not belong to project {}; delete it, or choose another namespace with --namespace",
                resource::display(key.kind, &key.name),
                project.id.name
            )));
        }
    }
    let services = wanted
        .iter()
        .filter(|manifest| manifest.key.kind == Kind::Service);
    let names: BTreeSet<&str> = services
        .flat_map(|manifest| dns_names(&manifest.value))
        .collect();
    let all = cluster
        .list(
            Kind::Service,
            Some(&cluster.namespace),
            &ListOptions::default(),
        )
        .await?;
    for other in all
        .iter()
        .filter(|other| !is_own(&json::key(Kind::Service, other)))
    {
        for name in dns_names(other).filter(|name| names.contains(name)) {
            let other = json::name(other);
            print::warning(&format!(
                "service/{other} has the DNS name {name} too; choose another namespace with --namespace"
            ));
        }
    }
    Ok(())
}

fn dns_names(service: &Value) -> impl Iterator<Item = &str> {
    json::annotation(service, ALIASES)
        .split_terminator(',')
        .chain([json::name(service)])
}

/// The name of the service that an object belongs to, unless it is shared.
fn service_of(object: &Value) -> Option<&str> {
    let pointers = [
        "/spec/template/metadata/labels/app",
        "/spec/selector/app",
        "/spec/podSelector/matchLabels/app",
        "/metadata/labels/app",
    ];
    pointers
        .iter()
        .find_map(|pointer| object.pointer(pointer)?.as_str())
}

/// The objects to delete because the Compose file no longer has their service. Without `removes`, it only warns.
pub(super) fn orphans<'a>(
    project: &Project,
    existing: &'a [(Key, Value)],
    removes: bool,
) -> Vec<&'a (Key, Value)> {
    let orphans = Vec::from_iter(existing.iter().filter(|(key, object)| {
        key.kind != Kind::PersistentVolumeClaim
            && service_of(object).is_some_and(|name| !project.defines(name))
    }));
    if removes || project.is_on("COMPOSE_REMOVE_ORPHANS") {
        return orphans;
    }
    if !project.is_on("COMPOSE_IGNORE_ORPHANS") {
        for name in BTreeSet::from_iter(orphans.iter().filter_map(|(_, object)| service_of(object)))
        {
            print::warning(&format!(
                "the service {name} is no longer in the Compose file; delete it with --remove-orphans"
            ));
        }
    }
    Vec::new()
}

/// Prepares for applying the objects of one service: deletes those that it no longer has, and those that cannot be
/// updated.
pub(super) async fn prepare(
    cluster: &Cluster,
    service: &str,
    wanted: &[Manifest],
    existing: &mut Vec<(Key, Value)>,
    deadline: Instant,
) -> Result<(), CliError> {
    let find = |key: &Key| wanted.iter().find(|manifest| manifest.key == *key);
    let own = Vec::from_iter(existing.extract_if(.., |(key, object)| {
        find(key).is_some() || service_of(object) == Some(service)
    }));
    let recreates = |object: &Value| json::text(object, "/spec/strategy/type") == "Recreate";
    for (key, object) in &own {
        // If the server has filled in `rollingUpdate`, applying another strategy would not remove it.
        if find(key).is_some_and(|manifest| recreates(&manifest.value)) && !recreates(object) {
            let patch = Patch::Merge(
                json!({"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}),
            );
            let _: Value = cluster
                .client
                .patch(key, None, &patch, &WriteOptions::default())
                .await?;
        }
    }
    let leaving = Vec::from_iter(own.iter().filter(|one| is_leaving(service, wanted, one)));
    down::remove(cluster, &leaving, deadline).await
}

/// Whether an object must be deleted before those of a service are applied.
pub(super) fn is_leaving(service: &str, wanted: &[Manifest], (key, object): &(Key, Value)) -> bool {
    match (
        key.kind,
        wanted.iter().find(|manifest| manifest.key == *key),
    ) {
        (Kind::Pod, Some(manifest)) => {
            matches!(json::text(object, "/status/phase"), "Succeeded" | "Failed")
                || json::annotation(object, merge::LAST_APPLIED)
                    != merge::last_applied(&manifest.value)
        }
        (Kind::Service, Some(_)) => json::text(object, "/spec/clusterIP") != "None",
        (_, Some(_)) => false,
        (kind, None) => service_of(object) == Some(service) && marks::SERVICE_KINDS.contains(&kind),
    }
}

/// Deletes the Secrets with variables that no pod and no earlier version uses.
pub(super) async fn remove_old_variables(
    cluster: &Cluster,
    existing: &[(Key, Value)],
    deadline: Instant,
) -> Result<(), CliError> {
    let mut old = Vec::from_iter(existing.iter().filter(|(_, object)| {
        let created = skiff_api::Millis::parse(json::text(object, "/metadata/creationTimestamp"));
        marks::label(object, VARIABLES).is_some()
            && created.is_some_and(|at| age::now().since(at) > VARIABLES_AGE_MIN)
    }));
    for kind in [Kind::ReplicaSet, Kind::Pod, Kind::CronJob] {
        if old.is_empty() {
            break;
        }
        // The deployment has succeeded, and the next one tries again.
        let Ok(users) = cluster
            .list(kind, Some(&cluster.namespace), &ListOptions::default())
            .await
        else {
            return Ok(());
        };
        let users = Value::from(users).to_string();
        old.retain(|(key, _)| !users.contains(&*key.name));
    }
    down::remove(cluster, &old, deadline).await
}
