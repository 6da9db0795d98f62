//! `skiff rollout`: watches and controls the rollout of a Deployment, StatefulSet or DaemonSet.

mod history;
mod status;

use serde_json::{Value, json};
use skiff_api::{Key, Kind};
use skiff_client::{Patch, WriteOptions};
use skiff_objects::Workload;

use crate::args::Rollout;
use crate::client::connect::Cluster;
use crate::client::resource;
use crate::output::error::CliError;
use crate::output::{age, print};

pub(crate) use skiff_operations::objects::POLL_INTERVAL;

/// The field manager name of `kubectl rollout`.
const MANAGER: &str = "kubectl-rollout";

/// Runs a `skiff rollout` subcommand.
pub(crate) async fn run(cluster: &Cluster, args: &Rollout) -> Result<(), CliError> {
    match args {
        Rollout::Status(args) => status::run(cluster, args).await,
        Rollout::History(args) => history::show(cluster, args).await,
        Rollout::Undo(args) => history::undo(cluster, args).await,
        Rollout::Restart(target) => {
            change(cluster, &target.resources, RolloutAction::Restart).await
        }
        Rollout::Pause(target) => change(cluster, &target.resources, RolloutAction::Pause).await,
        Rollout::Resume(target) => change(cluster, &target.resources, RolloutAction::Resume).await,
    }
}

#[derive(Clone, Copy)]
enum RolloutAction {
    Restart,
    Pause,
    Resume,
}

impl RolloutAction {
    fn word(self) -> &'static str {
        match self {
            Self::Restart => "restarted",
            Self::Pause => "paused",
            Self::Resume => "resumed",
        }
    }

    /// The patch for this action, or the reason why it does not apply to the workload.
    fn patch(self, deployment: &Workload) -> Result<Value, &'static str> {
        let paused = deployment.spec().paused();
        match self {
            Self::Restart if paused => {
                Err("can't restart paused deployment (run rollout resume first)")
            }
            Self::Restart => {
                let now = age::now().rfc3339();
                let annotations = json!({"kubectl.kubernetes.io/restartedAt": now});
                Ok(json!({"spec": {"template": {"metadata": {"annotations": annotations}}}}))
            }
            Self::Pause if deployment.kind() != "Deployment" => Err("pausing is not supported"),
            Self::Pause if paused => Err("is already paused"),
            Self::Pause => Ok(json!({"spec": {"paused": true}})),
            Self::Resume if !paused => Err("is not paused"),
            Self::Resume => Ok(json!({"spec": {"paused": null}})),
        }
    }
}

async fn change(
    cluster: &Cluster,
    words: &[String],
    action: RolloutAction,
) -> Result<(), CliError> {
    for key in workloads(cluster, words)? {
        let name = resource::display(key.kind, &key.name);
        let deployment: Workload = cluster.client.get(&key).await?;
        let kind = key.kind.info().qualified();
        let refused = |why| CliError::Usage(format!("{kind} {:?} {why}", key.name));
        let patch = Patch::Merge(action.patch(&deployment).map_err(refused)?);
        let options = WriteOptions::by(MANAGER);
        let _: Value = cluster.client.patch(&key, None, &patch, &options).await?;
        print::line(&format!("{name} {}", action.word()))?;
    }
    Ok(())
}

/// The keys of the named workloads. Fails for kinds that have no rollouts.
fn workloads(cluster: &Cluster, words: &[String]) -> Result<Vec<Key>, CliError> {
    let keys = resource::named_keys(cluster, words)?;
    for key in &keys {
        if ![Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet].contains(&key.kind) {
            let plural = key.kind.info().plural;
            return Err(CliError::Usage(format!(
                "{plural} have no rollouts; specify a deployment, statefulset or daemonset"
            )));
        }
    }
    Ok(keys)
}
