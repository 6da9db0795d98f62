//! `skiff upgrade`: copies a binary to every machine, then restarts one process at a time. The command keeps no state:
//! each step is derived from what the processes report, so it can be interrupted and run again.

mod package;
mod plan;
mod rollout;

pub(crate) use plan::VOTERS_FOR_QUORUM;

use std::collections::BTreeMap;
use std::path::Path;

use http::Method;
use serde::Deserialize;
use serde_json::json;
use skiff_api::protocol;
use skiff_client::Request;
use skiff_upgrade::build;
use skiff_upgrade::wire::{Change, Pending, View};
#[cfg(feature = "node")]
use {
    crate::args::UpgradeStep,
    skiff_control_plane::cluster::members::Formats,
    skiff_upgrade::{Role, switch, wire::Description},
};

use self::package::Binary;
use self::plan::{Goal, Order};
use self::rollout::Stopped;
use crate::admin::cluster::post;
use crate::args::{Connection, UpgradeArgs};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::{print, progress};

/// Runs `skiff upgrade`.
pub(crate) async fn run(connection: &Connection, args: &UpgradeArgs) -> Result<(), CliError> {
    let binary = args.file.as_deref().map(Binary::open).transpose()?;
    let cluster = connect::connect(connection)?;
    let view = rollout::view(&cluster, None).await?;
    plan::check_names(&view, &args.skip).map_err(CliError::Usage)?;
    match (binary, view.pending.clone()) {
        (Some(binary), _) => upgrade(&cluster, &binary, &view, &args.skip).await,
        (None, Some(pending)) if args.confirm => confirm(&cluster, &view, pending).await,
        (None, Some(pending)) => roll_back(&cluster, pending, &args.skip).await,
        (None, None) if args.confirm => print::line("There is no upgrade to confirm."),
        (None, None) => Err(CliError::usage(
            "there is no unconfirmed upgrade to roll back; to install an earlier version, run: skiff upgrade FILE",
        )),
    }
}

/// Runs `skiff upgrade-step`.
#[cfg(feature = "node")]
pub(crate) async fn step(step: UpgradeStep) -> Result<(), CliError> {
    let (role, id) = match step {
        UpgradeStep::Server { build } => (Role::Server, build),
        UpgradeStep::Agent { build } => (Role::Agent, build),
        UpgradeStep::Describe => {
            let formats = Formats::default();
            let description = Description {
                version: build::VERSION.to_owned(),
                oldest_format: formats.oldest,
                newest_format: formats.newest,
            };
            return print::line(&json!(description).to_string());
        }
    };
    let switched = switch::supervise(role, &id).await;
    switched.map_err(|source| CliError::process(format!("cannot switch to build {id}"), source))?;
    print::line(&format!("{} runs build {id}", role.unit()))
}

async fn upgrade(
    cluster: &Cluster,
    binary: &Binary,
    first: &View,
    skip: &[String],
) -> Result<(), CliError> {
    let id = &binary.build;
    let everyone = first.processes.iter().map(|process| process.id.clone());
    let goal = Goal {
        builds: everyone.map(|process| (process, id.clone())).collect(),
        skip,
        order: Order::ServersFirst,
    };
    let (view, _) = rollout::next(cluster, &goal).await?;
    let abandoned = plan::abandoned(&view, id).map_err(CliError::Usage)?;
    let from = goal.outdated(&view);
    if from.is_empty() {
        print::line(&format!("The cluster already runs build {id}."))?;
        return view.pending.as_ref().map_or(Ok(()), explain_pending);
    }
    if plan::pauses_api(&view, &from) {
        print::warning("with fewer than three servers, the API pauses while a server restarts");
    }
    let pending = Pending {
        version: distribute(cluster, binary, &from).await?,
        build: id.clone(),
        format: 0,
        from,
    };
    if let Some(build) = abandoned {
        change(cluster, &Change::End(build)).await?;
    }
    change(cluster, &Change::Begin(pending.clone())).await?;
    match rollout::run(cluster, &goal).await {
        Ok(()) => explain_pending(&pending),
        Err(Stopped::Rejected(why)) => Err(undo(cluster, pending, skip, &why).await),
        Err(Stopped::Error(error)) => {
            print::note(
                "To continue, run this command again. To go back, run: skiff upgrade --rollback",
            );
            Err(error)
        }
    }
}

fn explain_pending(pending: &Pending) -> Result<(), CliError> {
    print::text(&format!(
        "The upgrade to {} is not confirmed yet. Check your applications, then run one of:\n  \
         skiff upgrade --confirm\n  skiff upgrade --rollback\n",
        build::label(&pending.version, &pending.build)
    ))
}

/// The server's response to a binary.
#[derive(Deserialize)]
struct Distributed {
    version: String,
    /// Why a process did not accept the binary, by process id.
    errors: BTreeMap<String, String>,
}

/// Copies the binary to the machines of `processes`, and returns its version.
async fn distribute(
    cluster: &Cluster,
    binary: &Binary,
    processes: &BTreeMap<String, String>,
) -> Result<String, CliError> {
    print::line(&format!("Copying build {} to the machines", binary.build))?;
    let request = Request::new(Method::PUT, protocol::UPGRADE_PROCESSES);
    let mut request = request.query("sha256", &binary.sha256);
    for process in processes.keys() {
        request = request.query("process", process);
    }
    let path: &Path = &binary.path;
    let failed = CliError::file("read", path);
    let file = tokio::fs::File::open(path).await.map_err(failed)?;
    let size = file.metadata().await.map_err(failed)?.len();
    let pieces = skiff_image::chunks(Box::new(file.into_std().await));
    let response = progress::upload(&cluster.client, request, pieces, Some(size)).await;
    let response = response.map_err(|source| CliError::process("nothing was upgraded", source))?;
    let distributed: Distributed = serde_json::from_slice(&response)
        .map_err(|source| CliError::process("cannot parse the server's response", source))?;
    if distributed.errors.is_empty() {
        return Ok(distributed.version);
    }
    let errors = distributed.errors.iter();
    let errors: Vec<_> = errors.map(|(id, error)| format!("{id}: {error}")).collect();
    let message = format!("nothing was upgraded: {}", errors.join("; "));
    Err(CliError::Failed(message))
}

/// Switches back the processes that this command has upgraded, after one of them rejected the binary.
async fn undo(cluster: &Cluster, pending: Pending, skip: &[String], why: &str) -> CliError {
    print::warning(&format!("{why}; undoing the upgrade"));
    let goal = Goal {
        builds: pending.from,
        skip,
        order: Order::AgentsFirst,
    };
    let undone = async {
        rollout::run(cluster, &goal).await?;
        // An earlier run may have upgraded other processes. Those stay, and so does the record.
        if plan::is_running(&rollout::view(cluster, None).await?, &pending.build) {
            return Ok(
                "other processes still run the new build; to switch them back, run: skiff upgrade --rollback",
            );
        }
        change(cluster, &Change::End(pending.build)).await?;
        Ok::<_, CliError>("the cluster runs the old version")
    };
    CliError::Failed(match undone.await {
        Ok(outcome) => format!("the upgrade failed: {why}; {outcome}"),
        Err(error) => format!(
            "the upgrade failed, and so did undoing it: {error}; then run: skiff upgrade --rollback"
        ),
    })
}

async fn confirm(cluster: &Cluster, view: &View, pending: Pending) -> Result<(), CliError> {
    let behind = plan::confirmable(view, &pending.build).map_err(CliError::Usage)?;
    let label = build::label(&pending.version, &pending.build);
    change(cluster, &Change::End(pending.build)).await?;
    if !behind.is_empty() {
        let behind = behind.join(", ");
        print::warning(&format!(
            "not upgraded: {behind}; to upgrade them, run: skiff upgrade FILE"
        ));
    }
    print::line(&format!("Confirmed the upgrade to {label}."))
}

async fn roll_back(cluster: &Cluster, pending: Pending, skip: &[String]) -> Result<(), CliError> {
    let goal = Goal {
        builds: pending.from,
        skip,
        order: Order::AgentsFirst,
    };
    rollout::run(cluster, &goal).await?;
    let view = rollout::view(cluster, None).await?;
    let label = build::label(&pending.version, &pending.build);
    change(cluster, &Change::End(pending.build.clone())).await?;
    if !skip.is_empty() || plan::is_running(&view, &pending.build) {
        print::warning(
            "processes that were skipped or added later keep their version; to change it, run: skiff upgrade FILE",
        );
    }
    print::line(&format!("Rolled back the upgrade to {label}."))
}

async fn change(cluster: &Cluster, change: &Change) -> Result<(), CliError> {
    let posted = post(cluster, protocol::UPGRADE, &json!(change)).await;
    posted.map(drop)
}
