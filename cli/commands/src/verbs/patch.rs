//! `skiff patch`: updates objects with a patch from the command line or a file.

use std::fs;

use serde_json::Value;
use skiff_api::{Key, Subresource, manifest};
use skiff_client::request::object_path;
use skiff_client::{Patch, Request};

use crate::args::{DryRun, PatchArgs, PatchType};
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff patch`.
pub(crate) async fn run(cluster: &Cluster, args: &PatchArgs) -> Result<(), CliError> {
    if args.dry_run == DryRun::Client {
        let why = "--dry-run=client is not supported, because the server applies the patch; use --dry-run=server";
        return Err(CliError::usage(why));
    }
    let patch = read(args)?;
    let part = match args.subresource.as_deref() {
        None => None,
        Some("status") => Some(Subresource::Status),
        Some("scale") => Some(Subresource::Scale),
        Some("resize") => Some(Subresource::Resize),
        Some(other) => {
            let why = format!(
                "invalid subresource value: {other:?}. Must be one of [resize scale status]"
            );
            return Err(CliError::Usage(why));
        }
    };
    for key in resource::named_keys(cluster, &args.resources)? {
        let has_changed = patch_one(cluster, &key, part, &patch, args.dry_run).await?;
        let remark = if has_changed { "" } else { " (no change)" };
        let name = resource::display(key.kind, &key.name);
        print::line(&format!("{name} patched{remark}{}", args.dry_run.suffix()))?;
    }
    Ok(())
}

/// Patches an object and returns whether it changed.
async fn patch_one(
    cluster: &Cluster,
    key: &Key,
    part: Option<Subresource>,
    patch: &Patch,
    dry_run: DryRun,
) -> Result<bool, CliError> {
    let client = &cluster.client;
    let before: Value = client.json(Request::get(object_path(key, part))).await?;
    let options = dry_run.options("kubectl-patch");
    let after: Value = client.patch(key, part, patch, &options).await?;
    let without_revision = |mut object: Value| {
        if let Some(meta) = json::map_at(&mut object, "metadata") {
            meta.remove("resourceVersion");
            meta.remove("managedFields");
        }
        object
    };
    Ok(without_revision(before) != without_revision(after))
}

/// Reads the patch, as JSON or YAML, from `--patch` or `--patch-file`.
fn read(args: &PatchArgs) -> Result<Patch, CliError> {
    let (name, text) = match (&args.patch, &args.patch_file) {
        (Some(text), _) => ("--patch".to_owned(), text.clone()),
        (None, Some(path)) => {
            let text = fs::read_to_string(path).map_err(CliError::file("read", path))?;
            (path.display().to_string(), text)
        }
        (None, None) => {
            let why = "must specify --patch or --patch-file containing the contents of the patch";
            return Err(CliError::usage(why));
        }
    };
    let patch = manifest::parse_value(&name, &text)?;
    Ok(match args.patch_type {
        PatchType::Strategic => Patch::Strategic(patch),
        PatchType::Merge => Patch::Merge(patch),
        PatchType::Json => Patch::Json(patch),
    })
}
