//! Carries out the steps of [`plan`](super::plan), and waits for each.

use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;
use skiff_api::{Reason, protocol};
use skiff_client::Request;
use skiff_upgrade::switch::SWITCH_MAX;
use skiff_upgrade::wire::View;
use tokio::time::sleep;

use super::plan::{Goal, Obstacle, UpgradeAction};
use crate::admin::cluster::post;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// Interval between requests for the state of the processes.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a process may be unreachable or not ready before the command gives up. This covers a restart.
const OBSTACLE_MAX: Duration = Duration::from_secs(20);
/// Number of leadership transfers after which the command gives up. One is needed unless elections interfere.
const TRANSFERS_MAX: usize = 10;

/// Why not all processes were switched.
pub(super) enum Stopped {
    /// A process refused its binary, or went back by itself.
    Rejected(String),
    Error(CliError),
}

impl From<CliError> for Stopped {
    fn from(error: CliError) -> Self {
        Self::Error(error)
    }
}

impl From<Stopped> for CliError {
    fn from(stopped: Stopped) -> Self {
        match stopped {
            Stopped::Rejected(why) => Self::Failed(why),
            Stopped::Error(error) => error,
        }
    }
}

/// The state of one process, or of all.
pub(super) async fn view(cluster: &Cluster, process: Option<&str>) -> Result<View, CliError> {
    let request = Request::get(protocol::UPGRADE_PROCESSES).query_opt("process", process);
    match cluster.client.json(request).await {
        Err(error) if error.is_not_found() => Err(CliError::usage(
            "the server's version does not support `skiff upgrade`; run `skiff install` with the new binary on each machine",
        )),
        viewed => Ok(viewed?),
    }
}

/// Waits until a step is safe, and returns it with the state that it is based on.
pub(super) async fn next(
    cluster: &Cluster,
    goal: &Goal<'_>,
) -> Result<(View, UpgradeAction), CliError> {
    let began = Instant::now();
    let mut deadline = began + OBSTACLE_MAX;
    loop {
        let error = match view(cluster, None).await {
            Err(error) => error,
            Ok(view) => match goal.next(&view) {
                Ok(step) => return Ok((view, step)),
                Err(Obstacle::Permanent(why)) => return Err(CliError::Usage(why)),
                Err(Obstacle::Temporary(why)) => CliError::Usage(why),
                Err(Obstacle::Switching(process)) => {
                    deadline = (Instant::now() + OBSTACLE_MAX).min(began + SWITCH_MAX);
                    CliError::Usage(format!("{process} is still restarting for another upgrade"))
                }
            },
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Switches one process after the other until the goal is reached.
pub(super) async fn run(cluster: &Cluster, goal: &Goal<'_>) -> Result<(), Stopped> {
    let (mut transfers, mut switched) = (0, Vec::new());
    loop {
        match next(cluster, goal).await?.1 {
            UpgradeAction::Done => return Ok(()),
            UpgradeAction::Switch { process, .. } if switched.contains(&process) => {
                let why = format!(
                    "something else has changed the binary of {process}, such as another `skiff upgrade`"
                );
                return Err(CliError::Failed(why).into());
            }
            UpgradeAction::Switch { process, build } => {
                print::line(&format!("Restarting {process} with build {build}"))?;
                switch(cluster, &process, &build).await?;
                switched.push(process);
            }
            UpgradeAction::Transfer(_) if transfers == TRANSFERS_MAX => {
                let why = "cannot transfer leadership; see `skiff cluster status`";
                return Err(CliError::Failed(why.to_owned()).into());
            }
            UpgradeAction::Transfer(to) => {
                transfers += 1;
                match post(cluster, protocol::CLUSTER_TRANSFER, &json!({"to": to})).await {
                    Ok(_) => print::line(&format!("Transferred leadership to server/{to}"))?,
                    Err(error) => print::warning(&format!("cannot transfer leadership: {error}")),
                }
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// Has a machine switch one process, and waits for the outcome.
async fn switch(cluster: &Cluster, process: &str, build: &str) -> Result<(), Stopped> {
    let request = Request::new(Method::POST, protocol::UPGRADE_PROCESSES);
    let request = request.query("process", process).query("build", build);
    // Any other error leaves open whether the switch has started: the server that relays it may be the one to restart.
    let unsure = match cluster.client.bytes(request).await {
        Err(error) if error.is(Reason::BadRequest) => {
            return Err(Stopped::Rejected(format!("{process}: {error}")));
        }
        requested => requested.err(),
    };
    let began = Instant::now();
    while began.elapsed() < SWITCH_MAX {
        sleep(POLL_INTERVAL).await;
        let seen = view(cluster, Some(process)).await.ok();
        let report = seen.and_then(|mut view| view.processes.pop()?.report);
        let Some(report) = report.filter(|report| !report.switching) else {
            continue;
        };
        return match (report.failure, unsure) {
            _ if report.build == build => Ok(()),
            (Some(failure), _) => Err(Stopped::Rejected(format!("{process}: {failure}"))),
            (None, Some(error)) => Err(CliError::from(error).into()),
            (None, None) => Err(Stopped::Rejected(format!(
                "{process} did not restart; on its machine, run: journalctl -u 'skiff*'"
            ))),
        };
    }
    let why = format!("{process} has not come back; on its machine, run: journalctl -u 'skiff*'");
    Err(CliError::Failed(why).into())
}
