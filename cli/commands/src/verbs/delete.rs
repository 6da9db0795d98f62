//! `skiff delete`: deletes objects selected by name, manifest, label or type, then waits until they are gone.

use std::time::Duration;

use serde_json::Value;
use skiff_api::Key;
use skiff_client::{ClientError, DeleteOptions, Propagation};
use skiff_objects::AnyObject as _;
use skiff_operations::objects::delete::until_gone;
use tokio::time::Instant;

use crate::args::{DeleteArgs, DryRun};
use crate::client::connect::Cluster;
use crate::client::input;
use crate::client::resource::{self, Filter};
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::non_empty_or;

/// Interval between checks for whether an object is gone.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `skiff delete`.
pub(crate) async fn run(cluster: &Cluster, args: &DeleteArgs) -> Result<(), CliError> {
    if args.force && args.grace_period.is_some_and(|seconds| seconds > 0) {
        return Err(CliError::usage(
            "--force and --grace-period greater than 0 cannot be specified together",
        ));
    }
    let mut outcome = Ok(());
    let keys = selected(cluster, args).await?;
    if args.force && args.dry_run == DryRun::None {
        print::warning(
            "Immediate deletion does not wait for confirmation that the running resource has \
             been terminated. The resource may continue to run on the cluster indefinitely.",
        );
    }
    let mut leaving = Vec::new();
    for key in keys {
        match delete(cluster, args, &key).await {
            Ok(uid) => {
                let force = if args.force { "force " } else { "" };
                let (kind, suffix) = (resource::qualified(key.kind), args.dry_run.suffix());
                print::line(&format!("{kind} {:?} {force}deleted{suffix}", key.name))?;
                leaving.push((key, uid));
            }
            Err(error) if error.is_not_found() && args.ignore_not_found => {}
            Err(error) if error.is_not_found() => {
                print::error(&error.into());
                outcome = Err(CliError::Reported);
            }
            Err(error) => return Err(error.into()),
        }
    }
    if args.wait && args.dry_run == DryRun::None {
        let deadline = (!args.timeout.is_zero()).then(|| Instant::now() + args.timeout);
        for (key, uid) in leaving {
            until_gone(&cluster.client, &key, &uid, deadline).await?;
        }
    }
    outcome
}

/// The keys of the objects that the arguments select.
async fn selected(cluster: &Cluster, args: &DeleteArgs) -> Result<Vec<Key>, CliError> {
    if !args.files.is_empty() {
        let manifests = input::read(cluster, &args.files).await?;
        manifests.iter().try_for_each(input::Manifest::named)?;
        return Ok(manifests.into_iter().map(|manifest| manifest.key).collect());
    }
    let targets = resource::resolve(cluster, &args.resources).await?;
    let mut keys = Vec::new();
    for target in &targets {
        if !target.names.is_empty() {
            if args.selector.is_some() || args.all {
                let message = "names cannot be combined with --selector or --all";
                return Err(CliError::usage(message));
            }
            let key = |name: &String| cluster.key(target.kind, name);
            keys.extend(target.names.iter().map(key));
            continue;
        }
        if args.selector.is_none() && !args.all {
            return Err(CliError::usage(
                "resource(s) were provided, but no name was specified; give names, or use --selector or --all",
            ));
        }
        let filter = Filter::by_labels(args.selector.as_deref(), args.all_namespaces);
        let found = resource::fetch(cluster, std::slice::from_ref(target), &filter).await?;
        keys.extend(found.iter().map(|(kind, object)| json::key(*kind, object)));
    }
    if keys.is_empty() {
        resource::note_empty(cluster, &targets, args.all_namespaces);
    }
    Ok(keys)
}

/// Deletes an object and returns its UID.
async fn delete(cluster: &Cluster, args: &DeleteArgs, key: &Key) -> Result<String, ClientError> {
    use crate::args::Cascade::{Background, Foreground, Orphan};
    if args.dry_run == DryRun::Client {
        let object: Value = cluster.client.get(key).await?;
        return Ok(object.metadata().uid().to_owned());
    }
    let options = DeleteOptions {
        propagation: Some(match args.cascade {
            Background => Propagation::Background,
            Foreground => Propagation::Foreground,
            Orphan => Propagation::Orphan,
        }),
        grace_seconds: args.force.then_some(0).or(args.grace_period),
        uid: None,
        dry_run: args.dry_run == DryRun::Server,
    };
    let answer = cluster.client.delete(key, &options).await?;
    let uid = json::text(&answer, "/metadata/uid");
    Ok(non_empty_or(uid, json::text(&answer, "/details/uid")).to_owned())
}
