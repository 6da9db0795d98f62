//! Chooses the source of `skiff volume restore`, restores claims from the trash, and runs `skiff volume purge`.

use http::Method;
use serde_json::Value;
use skiff_api::json::{self, annotation, text};
use skiff_api::volume::inventory::{self, Operation, Role};
use skiff_api::volume::{self, COPY_OF, LAST_BACKUP, TAKEN};
use skiff_api::{Key, Kind, protocol};
use skiff_client::{ListOptions, Request};

use super::Claim;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::{age, print};

/// Runs `skiff volume restore`.
pub(super) async fn restore(
    cluster: &Cluster,
    name: &str,
    from: Option<String>,
    node: Option<String>,
    restart_pods: bool,
) -> Result<(), CliError> {
    let key = cluster.key(Kind::PersistentVolumeClaim, name);
    let claim: Option<Value> = cluster.client.get_opt(&key).await?;
    let volumes = volumes(cluster).await?;
    let bound = claim
        .as_ref()
        .and_then(|claim| volumes.iter().find(|one| volume::are_bound(claim, one)));
    let own = copies(&volumes, &key);
    let from = match from {
        Some(from) => from,
        None => default_source(name, bound, &own)?,
    };
    let source = volumes.iter().find(|one| location(one) == from);
    let is_taken_over = |source: &&Value| match claim {
        Some(_) => Role::of(source).is_trash() && node.is_none(),
        None => node.is_none(),
    };
    match source.filter(is_taken_over) {
        Some(source) => take_over(cluster, &key, source, restart_pods).await?,
        None if restart_pods => {
            return Err(CliError::Usage(format!(
                "--restart-pods works only for a restore from the trash without --node, and the source is {from}"
            )));
        }
        None => {
            Claim::read(cluster, name)
                .await?
                .restore(&from, node)
                .await?
        }
    }
    let others = own
        .into_iter()
        .filter(|one| Role::of(one) == Role::Deleted && location(one) != from);
    for other in others {
        print::note(&format!(
            "The trash also has {}; choose it with --from.",
            describe(other)
        ));
    }
    Ok(())
}

/// The claim's last backup, or else the data that was deleted last.
fn default_source(name: &str, bound: Option<&Value>, own: &[&Value]) -> Result<String, CliError> {
    let last = bound.map(|volume| annotation(volume, LAST_BACKUP).to_owned());
    let deleted = || {
        own.iter()
            .find(|one| Role::of(one) == Role::Deleted)
            .map(|one| location(one))
    };
    last.filter(|last| !last.is_empty()).or_else(deleted).ok_or_else(|| {
        let offers: String = own.iter().map(|one| format!("\n  {}", describe(one))).collect();
        CliError::Failed(format!("no backup of claim {name} is recorded, and it is not in the trash; specify one with --from{offers}"))
    })
}

async fn take_over(
    cluster: &Cluster,
    claim: &Key,
    source: &Value,
    restart_pods: bool,
) -> Result<(), CliError> {
    let operation = Operation::Restore {
        volume: json::name(source).into(),
        namespace: claim.namespace.to_string(),
        claim: claim.name.to_string(),
        restart_pods,
    };
    let answer = send(cluster, &operation).await?;
    print::line(&format!(
        "{} is restored from {}",
        claim.name,
        describe(source)
    ))?;
    match text(&answer, "/volume") {
        "" => Ok(()),
        replaced => print::line(&format!(
            "The data that it replaces is in the trash as pv/{replaced}"
        )),
    }
}

/// Runs `skiff volume purge`.
pub(super) async fn purge(cluster: &Cluster, names: &[String]) -> Result<(), CliError> {
    let (volumes, mut chosen) = (volumes(cluster).await?, Vec::new());
    for name in names {
        if let Some(volume) = name.strip_prefix("pv/") {
            chosen.push(volume);
            continue;
        }
        let key = cluster.key(Kind::PersistentVolumeClaim, name);
        let mut own = copies(&volumes, &key);
        own.retain(|one| Role::of(one).is_trash());
        match own[..] {
            [one] => chosen.push(json::name(one)),
            [] => {
                return Err(CliError::Failed(format!(
                    "claim {}/{name} is not in the trash; see `skiff volume ls -A`",
                    key.namespace
                )));
            }
            _ => {
                let offers: String = own
                    .iter()
                    .map(|one| format!("\n  {}", describe(one)))
                    .collect();
                return Err(CliError::Failed(format!(
                    "claim {name} is in the trash more than once; name the data to purge{offers}"
                )));
            }
        }
    }
    for name in chosen {
        send(cluster, &Operation::Purge(name.into())).await?;
        print::line(&format!("pv/{name} is being purged"))?;
    }
    Ok(())
}

async fn volumes(cluster: &Cluster) -> Result<Vec<Value>, CliError> {
    Ok(cluster
        .list(Kind::PersistentVolume, None, &ListOptions::default())
        .await?)
}

/// The usable copies, trash and unknown data of a claim, newest first.
fn copies<'a>(volumes: &'a [Value], claim: &Key) -> Vec<&'a Value> {
    let name = format!("{}/{}", claim.namespace, claim.name);
    let mut own = Vec::from_iter(volumes.iter().filter(|one| {
        annotation(one, COPY_OF) == name
            && !volume::is_incomplete(one)
            && !inventory::is_missing(one)
            && text(one, "/metadata/deletionTimestamp").is_empty()
    }));
    own.sort_by_key(|one| std::cmp::Reverse(annotation(one, TAKEN)));
    own
}

fn location(volume: &Value) -> String {
    format!("pv/{}", json::name(volume))
}

fn describe(volume: &Value) -> String {
    let role = format!("{:?}", Role::of(volume)).to_lowercase();
    format!(
        "{} ({role}, {} ago)",
        location(volume),
        age::since(annotation(volume, TAKEN), age::now())
    )
}

async fn send(cluster: &Cluster, operation: &Operation) -> Result<Value, CliError> {
    let request =
        Request::new(Method::POST, protocol::VOLUME_TRASH).json("application/json", operation)?;
    Ok(cluster.client.json(request).await?)
}
