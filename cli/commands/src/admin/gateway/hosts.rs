//! `skiff gateway hosts`, `transfer` and `share`: shows and changes which namespaces may use a host name.

use serde_json::{Value, json};
use skiff_api::gateway::host_names::{HOST_NAMES, Owners, Ownership, encode, record};
use skiff_api::k8s_openapi::api::core::v1::Namespace;
use skiff_api::{Key, Kind, Reason};
use skiff_client::{Client, ClientError, ListOptions, Patch, WriteOptions};
use skiff_engine::journal::undo::HOST_NAME_PROGRAM;

use crate::args::{GatewayShowArgs, HostArgs, ShareArgs};
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::table::{Table, non_empty_or};

/// How often a change is tried while the controller writes the same Namespace.
const ATTEMPTS: usize = 5;

async fn namespaces(client: &Client) -> Result<Vec<Namespace>, ClientError> {
    let all = ListOptions::default();
    Ok(client.list(Kind::Namespace, None, &all).await?.items)
}

fn read(namespaces: &[Namespace]) -> Owners {
    Owners::read(namespaces.iter().map(|namespace| &namespace.metadata))
}

/// The owners of all host names.
pub async fn owners(client: &Client) -> Result<Owners, ClientError> {
    Ok(read(&namespaces(client).await?))
}

/// Runs `skiff gateway hosts`.
pub(super) async fn list(cluster: &Cluster, args: &GatewayShowArgs) -> Result<(), CliError> {
    let owners = owners(&cluster.client).await?;
    if let Some(format) = args.output {
        return print::document(format, &json!({"hosts": owners.all()}));
    }
    let mut table = Table::new(&["HOST", "OWNER", "SHARED WITH"]);
    for (host, Ownership { owner, guests, .. }) in owners.all() {
        let guests = guests.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        let guests = non_empty_or(&guests, "<none>").to_owned();
        table.row(vec![host.clone(), owner.clone(), guests]);
    }
    if table.is_empty() {
        print::note("No namespace has a host name");
        return Ok(());
    }
    print::text(&table.text(true))
}

/// Runs `skiff gateway transfer`.
pub(super) async fn transfer(cluster: &Cluster, args: &HostArgs) -> Result<(), CliError> {
    let HostArgs { host, to } = args;
    let target = Key::cluster(Kind::Namespace, to);
    cluster.client.get::<Value>(&target).await?;
    let moved = |before: Option<&Ownership>| {
        let mut after = before.cloned().unwrap_or_else(|| Ownership::of(to));
        after.owner.clone_from(to);
        after.guests.remove(to);
        Ok(after)
    };
    let before = change(&cluster.client, host, moved).await?;
    if let Some(former) = before.filter(|ownership| ownership.owner != *to) {
        print::note(&format!("The Ingresses of {} no longer serve it.", former.owner));
    }
    print::line(&format!("{host} belongs to namespace {to}"))
}

/// Runs `skiff gateway share`.
pub(super) async fn share(cluster: &Cluster, args: &ShareArgs) -> Result<(), CliError> {
    let HostArgs { host, to } = &args.host;
    if !args.remove {
        let guest = Key::cluster(Kind::Namespace, to);
        cluster.client.get::<Value>(&guest).await?;
    }
    let shared = |before: Option<&Ownership>| {
        let unowned = || CliError::Usage(format!("{host} has no owner; see `skiff gateway hosts`"));
        let mut after = before.cloned().ok_or_else(unowned)?;
        if after.owner == *to {
            return Err(CliError::Usage(format!(
                "{to} owns {host}; `skiff gateway transfer` changes that"
            )));
        }
        if args.remove {
            after.guests.remove(to)
        } else {
            after.guests.insert(to.clone())
        };
        Ok(after)
    };
    change(&cluster.client, host, shared).await?;
    let right = if args.remove { "may not use" } else { "may add paths to" };
    print::line(&format!("namespace {to} {right} {host}"))
}

/// Changes the record of a name, and returns what it was.
async fn change(
    client: &Client,
    host: &str,
    changed: impl Fn(Option<&Ownership>) -> Result<Ownership, CliError>,
) -> Result<Option<Ownership>, CliError> {
    let client = &client.for_command(HOST_NAME_PROGRAM);
    for _ in 0..ATTEMPTS {
        let namespaces = namespaces(client).await?;
        let before = read(&namespaces).all().get(host).cloned();
        let after = changed(before.as_ref())?;
        // The oldest Namespace that has the name decides.
        let holders = namespaces.iter().map(|namespace| &namespace.metadata);
        let holder = match &before {
            Some(before) => holders
                .filter(|metadata| record(metadata).get(host) == Some(before))
                .min_by_key(|metadata| (&metadata.creation_timestamp, &metadata.name)),
            None => {
                holders.into_iter().find(|metadata| metadata.name.as_ref() == Some(&after.owner))
            }
        };
        let Some(holder) = holder else { continue };
        let mut names = record(holder);
        names.insert(host.to_owned(), after);
        let annotations = json!({HOST_NAMES: encode(&names)});
        let metadata =
            json!({"resourceVersion": holder.resource_version, "annotations": annotations});
        let patch = Patch::Merge(json!({"metadata": metadata}));
        let key = Key::cluster(Kind::Namespace, holder.name.as_deref().unwrap_or_default());
        match client.patch::<Value>(&key, None, &patch, &WriteOptions::default()).await {
            Err(error) if error.is(Reason::Conflict) => {}
            patched => return Ok(patched.map(|_| before)?),
        }
    }
    Err(CliError::Failed(format!("the owner of {host} keeps changing; try again")))
}
