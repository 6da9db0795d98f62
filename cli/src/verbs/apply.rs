//! `skiff apply`: applies each object with a three-way merge and optionally waits for the workloads.

mod prune;
mod wait;

pub(crate) use wait::{follow, until_ready};

use serde_json::Value;
use skiff_api::Key;
use skiff_client::{ClientError, Patch};

use crate::args::{ApplyArgs, DryRun};
use crate::client::connect::Cluster;
use crate::client::input::{self, Manifest};
use crate::client::{merge, resource};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// The field manager name of `kubectl apply`. Skiff uses it too, so both tools own the same fields.
pub(super) const MANAGER: &str = "kubectl-client-side-apply";

/// Maximum number of attempts for an object that is being modified concurrently.
const CONFLICTS_MAX: usize = 5;

/// Runs `skiff apply`.
pub(crate) async fn run(cluster: &Cluster, args: &ApplyArgs) -> Result<(), CliError> {
    let mut manifests = input::read(cluster, &args.files.files).await?;
    manifests.iter().try_for_each(Manifest::named)?;
    prune::select(args, &mut manifests)?;
    let obsolete = prune::obsolete(cluster, args, &manifests).await?;
    let applied = all(cluster, &manifests, args.dry_run).await?;
    prune::delete(cluster, &obsolete, args.dry_run).await?;
    if args.wait && args.dry_run == DryRun::None {
        until_ready(cluster, &applied, args.timeout).await?;
    }
    Ok(())
}

/// Applies the manifests and prints the result for each.
///
/// # Errors
/// [`CliError::Reported`] if an object cannot be applied; the other objects are still applied.
pub(crate) async fn all(
    cluster: &Cluster,
    manifests: &[Manifest],
    dry_run: DryRun,
) -> Result<Vec<Key>, CliError> {
    let mut outcome = Ok(());
    let mut applied = Vec::new();
    for manifest in manifests {
        match apply(cluster, manifest, dry_run).await {
            Ok(change) => {
                let name = resource::display(manifest.key.kind, &manifest.key.name);
                let word = match change {
                    Change::Created => "created",
                    Change::Configured => "configured",
                    Change::Unchanged => "unchanged",
                };
                print::line(&format!("{name} {word}{}", dry_run.suffix()))?;
                applied.push(manifest.key.clone());
            }
            // Like kubectl, continue with the other objects after an invalid one.
            Err(error @ (CliError::At { .. } | CliError::Document { .. })) => {
                print::error(&error);
                outcome = Err(CliError::Reported);
            }
            Err(error) => return Err(error),
        }
    }
    outcome.map(|()| applied)
}

/// The result of applying one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Created,
    Configured,
    Unchanged,
}

async fn apply(
    cluster: &Cluster,
    manifest: &Manifest,
    dry_run: DryRun,
) -> Result<Change, CliError> {
    for attempt in 1.. {
        match attempt_apply(cluster, manifest, dry_run).await {
            Err(error) if attempt < CONFLICTS_MAX && is_race(&error) => {}
            result => return result.map_err(|error| manifest.failed(error)),
        }
    }
    Ok(Change::Unchanged)
}

/// Whether another client modified or created the object between this command's read and its write.
fn is_race(error: &ClientError) -> bool {
    use skiff_api::Reason::{AlreadyExists, Conflict};
    error.is(Conflict) || error.is(AlreadyExists)
}

async fn attempt_apply(
    cluster: &Cluster,
    manifest: &Manifest,
    dry_run: DryRun,
) -> Result<Change, ClientError> {
    let (client, key) = (&cluster.client, &manifest.key);
    let options = dry_run.strict_options(MANAGER);
    let Some(current) = client.get_opt::<Value>(key).await? else {
        if dry_run != DryRun::Client {
            let namespace = Some(&*key.namespace);
            let desired = merge::to_create(&manifest.value);
            let _: Value = client
                .create(key.kind, namespace, &desired, &options)
                .await?;
        }
        return Ok(Change::Created);
    };
    let last = json::annotation(&current, merge::LAST_APPLIED);
    if last.is_empty() {
        print::warning(&format!(
            "resource {} is missing the {} annotation that apply requires; it will be added",
            resource::display(key.kind, &key.name),
            merge::LAST_APPLIED,
        ));
    }
    let mut patch = patch_for(manifest, &current);
    if patch.as_object().is_none_or(serde_json::Map::is_empty) {
        return Ok(Change::Unchanged);
    }
    if dry_run == DryRun::Client {
        return Ok(Change::Configured);
    }
    // The patch replaces some lists entirely, so it is valid only for the revision that it was computed from.
    let revision = json::text(&current, "/metadata/resourceVersion");
    if let Some(meta) = json::map_at(&mut patch, "metadata") {
        meta.insert("resourceVersion".into(), revision.into());
    }
    // Only built-in kinds support strategic merge patches.
    let patch = if key.kind.is_custom() {
        Patch::Merge(patch)
    } else {
        Patch::Strategic(patch)
    };
    let after: Value = client.patch(key, None, &patch, &options).await?;
    let same = json::text(&after, "/metadata/resourceVersion") == revision;
    Ok(if same && dry_run == DryRun::None {
        Change::Unchanged
    } else {
        Change::Configured
    })
}

/// The three-way patch that applies a manifest to the current object.
pub(super) fn patch_for(manifest: &Manifest, current: &Value) -> Value {
    let last = json::annotation(current, merge::LAST_APPLIED);
    let desired = merge::with_last_applied(&manifest.value, last);
    let original: Option<Value> = serde_json::from_str(last).ok();
    merge::patch(
        manifest.key.kind.schema(),
        original.as_ref(),
        &desired,
        current,
    )
}
