//! `skiff upgrade`: copies to every machine the binary of its architecture, then restarts one process at a time. The
//! command keeps no state: each step is derived from what the processes report, so it can be interrupted and repeated.

mod assign;
pub mod package;
mod plan;
mod rollout;

pub(crate) use plan::VOTERS_FOR_QUORUM;

use std::collections::BTreeMap;
use std::path::Path;

use http::Method;
use serde::Deserialize;
use serde_json::json;
use skiff_api::{Kind, protocol};
use skiff_client::{ListOptions, Request};
use skiff_objects::Node;
use skiff_upgrade::wire::{Change, Pending, View};
use skiff_upgrade::{build, compatibility};

use self::assign::Offer;
use self::package::Binary;
use self::plan::{Earlier, Goal, Order};
use self::rollout::Stopped;
use crate::admin::cluster::post;
use crate::args::{Connection, UpgradeArgs};
use crate::client::connect::{self, Cluster};
use crate::output::error::CliError;
use crate::output::{print, progress};

/// Runs `skiff upgrade`.
pub(crate) async fn run(connection: &Connection, args: &UpgradeArgs) -> Result<(), CliError> {
    let binaries =
        args.files.iter().map(|file| Binary::open(file)).collect::<Result<Vec<_>, _>>()?;
    let cluster = connect::connect(connection)?;
    let view = rollout::view(&cluster, None).await?;
    plan::check_names(&view, &args.skip).map_err(CliError::Usage)?;
    if !binaries.is_empty() {
        return upgrade(&cluster, &binaries, &view, &args.skip).await;
    }
    match view.pending.clone() {
        Some(pending) if args.confirm => confirm(&cluster, &view, pending).await,
        Some(pending) => roll_back(&cluster, pending, &args.skip).await,
        None if args.confirm => print::line("There is no upgrade to confirm."),
        None => Err(CliError::usage(
            "there is no unconfirmed upgrade to roll back; to install an earlier version, run: skiff upgrade FILE",
        )),
    }
}

async fn upgrade(
    cluster: &Cluster,
    binaries: &[Binary],
    first: &View,
    skip: &[String],
) -> Result<(), CliError> {
    for process in &first.processes {
        if let Some(report) = &process.report {
            compatibility::check(&process.id, &report.version)?;
        }
    }
    let goal = Goal {
        builds: assigned(cluster, binaries, first, skip).await?,
        skip,
        order: Order::ServersFirst,
    };
    let (view, _) = rollout::next(cluster, &goal).await?;
    let is_needed = |binary: &&Binary| goal.builds.values().any(|id| *id == binary.build);
    let needed: Vec<_> = binaries.iter().filter(is_needed).collect();
    let Some(main) = needed.first() else {
        return Err(CliError::usage("--skip leaves no process to upgrade"));
    };
    let builds: BTreeMap<_, _> =
        needed.iter().map(|binary| (binary.architecture.clone(), binary.build.clone())).collect();
    let earlier = plan::earlier(&view, &builds).map_err(CliError::Usage)?;
    let from = goal.outdated(&view);
    if from.is_empty() {
        let ids = builds.into_values().collect::<Vec<_>>().join(" and ");
        print::line(&format!("The cluster already runs build {ids}."))?;
        return view.pending.as_ref().map_or(Ok(()), explain_pending);
    }
    if plan::pauses_api(&view, &from) {
        print::warning("with fewer than three servers, the API pauses while a server restarts");
    }
    let mut pending = Pending {
        version: distribute_all(cluster, &needed, &goal, &view).await?,
        build: main.build.clone(),
        builds,
        format: 0,
        from,
    };
    match earlier {
        Earlier::None => {}
        Earlier::Continued(build) => pending.build = build,
        Earlier::Abandoned(build) => change(cluster, &Change::End(build)).await?,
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

/// The build id that each process is to run.
async fn assigned(
    cluster: &Cluster,
    binaries: &[Binary],
    view: &View,
    skip: &[String],
) -> Result<BTreeMap<String, String>, CliError> {
    let offers: Vec<_> = binaries
        .iter()
        .map(|binary| Offer {
            file: binary.given.display().to_string(),
            architecture: &binary.architecture,
            build: &binary.build,
        })
        .collect();
    let all = ListOptions::default();
    let mut nodes = BTreeMap::new();
    for node in cluster.list(Kind::Node, None, &all).await? {
        let node = Node::of(&node);
        let name = node.metadata().name();
        let architecture = node.status().node_info().architecture();
        nodes.insert(name.to_owned(), architecture.to_owned());
    }
    assign::builds(view, &nodes, &offers, skip)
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

/// Copies each binary to the machines that are yet to run it, and returns the version that all of them have.
async fn distribute_all(
    cluster: &Cluster,
    binaries: &[&Binary],
    goal: &Goal<'_>,
    view: &View,
) -> Result<String, CliError> {
    let mut versions = Vec::new();
    for binary in binaries {
        let mut processes: Vec<_> = goal.outdated(view).into_keys().collect();
        processes.retain(|process| goal.builds.get(process) == Some(&binary.build));
        let version = if processes.is_empty() {
            assign::running_version(view, &binary.build)
        } else {
            Some(distribute(cluster, binary, &processes).await?)
        };
        versions.extend(version.map(|version| (binary.given.display().to_string(), version)));
    }
    assign::common_version(&versions)
}

/// Copies the binary to the machines of `processes`, and returns its version.
async fn distribute(
    cluster: &Cluster,
    binary: &Binary,
    processes: &[String],
) -> Result<String, CliError> {
    print::line(&format!(
        "Copying build {} to the {} machines",
        binary.build, binary.architecture
    ))?;
    let request = Request::new(Method::PUT, protocol::UPGRADE_PROCESSES);
    let request = request.query("architecture", &binary.architecture);
    let mut request = request.query("sha256", &binary.sha256);
    for process in processes {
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
    let errors: Vec<_> =
        distributed.errors.iter().map(|(id, error)| format!("{id}: {error}")).collect();
    let message = format!("nothing was upgraded: {}", errors.join("; "));
    Err(CliError::Failed(message))
}

/// Switches back the processes that this command has upgraded, after one of them rejected the binary.
async fn undo(cluster: &Cluster, pending: Pending, skip: &[String], why: &str) -> CliError {
    print::warning(&format!("{why}; undoing the upgrade"));
    let goal = Goal { builds: pending.from.clone(), skip, order: Order::AgentsFirst };
    let undone = async {
        rollout::run(cluster, &goal).await?;
        // An earlier run may have upgraded other processes. Those stay, and so does the record.
        let view = rollout::view(cluster, None).await?;
        if plan::is_running(&view, view.pending.as_ref().unwrap_or(&pending)) {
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
    let behind = plan::confirmable(view, &pending).map_err(CliError::Usage)?;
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
    let goal = Goal { builds: pending.from.clone(), skip, order: Order::AgentsFirst };
    rollout::run(cluster, &goal).await?;
    let view = rollout::view(cluster, None).await?;
    let label = build::label(&pending.version, &pending.build);
    change(cluster, &Change::End(pending.build.clone())).await?;
    if !skip.is_empty() || plan::is_running(&view, &pending) {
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
