//! `skiff apply --prune`: deletes the objects that were applied earlier and are no longer in the manifests.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::{Key, Kind, LabelSelector, Labels, Scope};
use skiff_client::{DeleteOptions, ListOptions, Propagation};
use skiff_objects::AnyObject as _;
use skiff_operations::objects::merge;

use crate::args::{DryRun, Pruning};
use crate::client::connect::Cluster;
use crate::client::input::Manifest;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// kubectl's kinds, without those whose deletion loses data: namespaces, claims and volumes.
const KINDS: [Kind; 13] = [
    Kind::Ingress,
    Kind::CronJob,
    Kind::Job,
    Kind::DaemonSet,
    Kind::Deployment,
    Kind::StatefulSet,
    Kind::ReplicaSet,
    Kind::ReplicationController,
    Kind::Pod,
    Kind::Service,
    Kind::Endpoints,
    Kind::ConfigMap,
    Kind::Secret,
];

/// Keeps the manifests that `--selector` matches.
pub(crate) fn select(args: &Pruning, manifests: &mut Vec<Manifest>) -> Result<(), CliError> {
    let Some(text) = &args.selector else {
        return Ok(());
    };
    let selector =
        LabelSelector::parse(text).map_err(|why| CliError::Usage(format!("--selector: {why}")))?;
    manifests.retain(|manifest| {
        let labels = manifest.value.metadata().labels().entries();
        selector
            .matches(&labels.map(|(key, value)| (key, json::text(value, ""))).collect::<Labels>())
    });
    if manifests.is_empty() || text.trim().is_empty() {
        return Err(CliError::Usage(format!("no manifest has the labels {text:?}")));
    }
    Ok(())
}

/// The objects to delete, with their UIDs. Only the namespaces of the manifests are searched.
pub(crate) async fn obsolete(
    cluster: &Cluster,
    args: &Pruning,
    manifests: &[Manifest],
) -> Result<Vec<(Key, String)>, CliError> {
    if !args.prune || manifests.is_empty() {
        return Ok(Vec::new());
    }
    let named =
        args.prune_allowlist.iter().map(|word| kind(word)).collect::<Result<Vec<_>, _>>()?;
    let kinds = if named.is_empty() { &KINDS[..] } else { &named };
    let namespaces: BTreeSet<_> =
        manifests.iter().map(|manifest| &*manifest.key.namespace).chain([""]).collect();
    let options = args.selector.clone().map(ListOptions::labels).unwrap_or_default();
    let mut all = Vec::new();
    for &kind in kinds {
        for namespace in namespaces
            .iter()
            .filter(|name| name.is_empty() == (kind.info().scope == Scope::Cluster))
        {
            let scope = Some(*namespace).filter(|name| !name.is_empty());
            let found = cluster.list(kind, scope, &options).await?;
            let applied = found.iter().filter(|object| was_applied(object));
            all.extend(
                applied.map(|object| (json::key(kind, object), object.metadata().uid().to_owned())),
            );
        }
    }
    all.retain(|(key, _)| manifests.iter().all(|manifest| manifest.key != *key));
    Ok(all)
}

/// Parses kubectl's `GROUP/VERSION/KIND`, or a resource's name.
fn kind(word: &str) -> Result<Kind, CliError> {
    match word.trim_start_matches("core/").rsplit_once('/') {
        Some((version, name)) => {
            Kind::find(version, name).ok_or_else(|| CliError::UnknownKind(word.to_owned()))
        }
        None => resource::kind(word),
    }
}

/// Whether an object comes from `apply`, and not from a controller, `skiff deploy` or `skiff compose`.
fn was_applied(object: &Value) -> bool {
    !json::annotation(object, merge::LAST_APPLIED).is_empty()
        && json::controller(object).is_none()
        && object
            .metadata()
            .labels()
            .entries()
            .all(|(key, _)| !key.starts_with("compose.skiff.io/"))
}

pub(super) async fn delete(
    cluster: &Cluster,
    objects: &[(Key, String)],
    dry_run: DryRun,
) -> Result<(), CliError> {
    for (key, uid) in objects {
        let options = DeleteOptions {
            uid: Some(uid.clone()),
            dry_run: dry_run == DryRun::Server,
            propagation: Some(Propagation::Background),
            ..DeleteOptions::default()
        };
        if dry_run != DryRun::Client
            && let Err(error) = cluster.client.delete(key, &options).await
            && !error.is_not_found()
        {
            return Err(error.into());
        }
        print::line(&format!(
            "{} pruned{}",
            resource::display(key.kind, &key.name),
            dry_run.suffix()
        ))?;
    }
    Ok(())
}
