//! `skiff apply`: applies each object with a three-way merge and optionally waits for the workloads.

pub(super) mod prune;
mod wait;

pub(crate) use wait::until_ready;

use skiff_api::Key;
use skiff_operations::objects::merge::LAST_APPLIED;
use skiff_operations::objects::write::{Change, Reach};

use crate::args::{ApplyArgs, DryRun};
use crate::client::connect::Cluster;
use crate::client::input::{self, Manifest};
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff apply`.
pub(crate) async fn run(cluster: &Cluster, args: &ApplyArgs) -> Result<(), CliError> {
    let mut manifests = input::read(cluster, &args.files.files).await?;
    manifests.iter().try_for_each(Manifest::named)?;
    prune::select(&args.pruning, &mut manifests)?;
    let obsolete = prune::obsolete(cluster, &args.pruning, &manifests).await?;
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
pub async fn all(
    cluster: &Cluster,
    manifests: &[Manifest],
    dry_run: DryRun,
) -> Result<Vec<Key>, CliError> {
    let mut outcome = Ok(());
    let mut applied = Vec::new();
    for manifest in manifests {
        match apply(cluster, manifest, dry_run).await {
            Ok(change) => {
                print_change(&manifest.key, change, dry_run)?;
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

/// Prints the result of applying one object.
pub(crate) fn print_change(key: &Key, change: Change, dry_run: DryRun) -> Result<(), CliError> {
    let name = resource::display(key.kind, &key.name);
    if matches!(change, Change::Adopted { .. }) {
        print::warning(&format!(
            "resource {name} is missing the {LAST_APPLIED} annotation that apply requires; it will be added"
        ));
    }
    print::line(&format!("{name} {}{}", change.word(), dry_run.suffix()))
}

async fn apply(
    cluster: &Cluster,
    manifest: &Manifest,
    dry_run: DryRun,
) -> Result<Change, CliError> {
    let reach = match dry_run {
        DryRun::None => Reach::Store,
        DryRun::Client => Reach::Client,
        DryRun::Server => Reach::Admission,
    };
    let written = manifest.desired().write(&cluster.client, reach).await;
    written.map_err(|error| manifest.failed(error))
}
