//! `skiff create` and `skiff replace -f`.

pub(crate) mod generate;

use serde_json::Value;

use crate::args::{CreateArgs, CreateKind, DryRun, ReplaceArgs};
use crate::client::connect::Cluster;
use crate::client::input::{self, Manifest};
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff create`. The objects must not exist yet.
pub(crate) async fn create(cluster: &Cluster, args: &CreateArgs) -> Result<(), CliError> {
    if let Some(kind) = &args.kind {
        return create_generated(cluster, kind, args).await;
    }
    let mut outcome = Ok(());
    for manifest in input::read(cluster, &args.files.files).await? {
        let result = create_one(cluster, &manifest, args.dry_run).await;
        print_result(result, "created", args.dry_run, &mut outcome)?;
    }
    outcome
}

async fn create_generated(
    cluster: &Cluster,
    what: &CreateKind,
    args: &CreateArgs,
) -> Result<(), CliError> {
    if !args.files.files.is_empty() {
        return Err(CliError::usage("give either --filename or a kind"));
    }
    let (kind, new, mut object) = generate::object(what)?;
    let namespace = Some(cluster.namespace.as_str())
        .filter(|_| kind.info().scope == skiff_api::Scope::Namespaced);
    resource::stamp(kind, &mut object);
    if let Some(meta) = crate::json::map_at(&mut object, "metadata") {
        meta.insert("name".into(), new.name.clone().into());
        meta.extend(
            namespace
                .filter(|_| cluster.namespace_named)
                .map(|name| ("namespace".into(), name.into())),
        );
    }
    if args.dry_run != DryRun::Client {
        let options = args.dry_run.strict_options("kubectl-create");
        object = cluster.client.create(kind, namespace, &object, &options).await?;
    }
    match new.output {
        Some(format) => print::document(format, &object),
        None => print::line(&format!(
            "{} created{}",
            resource::display(kind, &new.name),
            args.dry_run.suffix()
        )),
    }
}

/// Runs `skiff replace`. The objects must already exist.
pub(crate) async fn replace(cluster: &Cluster, args: &ReplaceArgs) -> Result<(), CliError> {
    let manifests = input::read(cluster, &args.files.files).await?;
    manifests.iter().try_for_each(Manifest::named)?;
    let mut outcome = Ok(());
    for manifest in manifests {
        let result = replace_one(cluster, &manifest, args.dry_run).await;
        print_result(result, "replaced", args.dry_run, &mut outcome)?;
    }
    outcome
}

/// Prints the result for one object. A failure is recorded in `outcome`, so that the other objects are still processed.
fn print_result(
    result: Result<String, CliError>,
    word: &str,
    dry_run: DryRun,
    outcome: &mut Result<(), CliError>,
) -> Result<(), CliError> {
    match result {
        Ok(name) => print::line(&format!("{name} {word}{}", dry_run.suffix())),
        Err(error @ CliError::At { .. }) => {
            print::error(&error);
            *outcome = Err(CliError::Reported);
            Ok(())
        }
        Err(error) => Err(error),
    }
}

async fn create_one(
    cluster: &Cluster,
    manifest: &Manifest,
    dry_run: DryRun,
) -> Result<String, CliError> {
    let key = &manifest.key;
    if dry_run == DryRun::Client {
        return Ok(resource::display(key.kind, &key.name));
    }
    let options = dry_run.strict_options("kubectl-create");
    let (client, namespace) = (&cluster.client, Some(&*key.namespace));
    let request = client.create(key.kind, namespace, &manifest.value, &options);
    let created: Value = request.await.map_err(|error| manifest.failed(error))?;
    Ok(resource::display_object(key.kind, &created))
}

async fn replace_one(
    cluster: &Cluster,
    manifest: &Manifest,
    dry_run: DryRun,
) -> Result<String, CliError> {
    let key = &manifest.key;
    let client = &cluster.client;
    // If the manifest has no resourceVersion, the server replaces the object unconditionally and retries on conflicts.
    let done: Result<Value, _> = if dry_run == DryRun::Client {
        client.get(key).await
    } else {
        let options = dry_run.strict_options("kubectl-replace");
        client.replace(key, None, &manifest.value, &options).await
    };
    done.map_err(|error| manifest.failed(error))?;
    Ok(resource::display(key.kind, &key.name))
}
