//! `skiff scale`: sets a workload's replica count through the scale subresource.

use serde_json::{Value, json};
use skiff_api::{Key, Subresource};
use skiff_client::request::object_path;
use skiff_client::{Patch, Request, WriteOptions};
use skiff_objects::Scale;

use crate::args::ScaleArgs;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::print;

/// Runs `skiff scale`.
pub(crate) async fn run(cluster: &Cluster, args: &ScaleArgs) -> Result<(), CliError> {
    for key in resource::named_keys(cluster, &args.resources)? {
        let info = key.kind.info();
        if !info.has(Subresource::Scale) {
            return Err(CliError::Usage(format!("{} cannot be scaled", info.plural)));
        }
        scale(cluster, &key, args).await?;
        let name = resource::display(key.kind, &key.name);
        print::line(&format!("{name} scaled"))?;
    }
    Ok(())
}

async fn scale(cluster: &Cluster, key: &Key, args: &ScaleArgs) -> Result<(), CliError> {
    let client = &cluster.client;
    let options = WriteOptions::by("kubectl");
    let scale = Some(Subresource::Scale);
    let Some(expected) = args.current_replicas else {
        let patch = Patch::Merge(json!({"spec": {"replicas": args.replicas}}));
        let _: Value = client.patch(key, scale, &patch, &options).await?;
        return Ok(());
    };
    let mut current: Scale = client.json(Request::get(object_path(key, scale))).await?;
    let found = current.spec().replicas();
    if found != i64::from(expected) {
        return Err(CliError::Usage(format!(
            "Expected replicas to be {expected}, was {found}; nothing was changed"
        )));
    }
    // The write carries the resourceVersion that was read, so a concurrent change causes a conflict.
    current.spec_mut().set_replicas(args.replicas);
    let _: Value = client.replace(key, scale, &current, &options).await?;
    Ok(())
}
