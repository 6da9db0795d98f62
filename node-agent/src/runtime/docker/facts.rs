//! Reads what a container was started with from Docker's inspection, which includes the image's settings. Pure.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bollard::models::ContainerInspectResponse;
use skiff_api::observation::ContainerFacts;

use super::{DockerRuntime, exec, list};
use crate::runtime::{ContainerId, ExecOutcome, ExecSpec, RuntimeError};

/// For how many containers the output of a failed command is kept. A node has at most about 250 pods.
const OUTPUTS_MAX: usize = 256;
/// How much of each is kept.
const OUTPUT_BYTES_MAX: usize = 1024;

/// What the last failed probe or hook of each container has printed, oldest first.
pub(super) type FailedCommands = Mutex<VecDeque<(ContainerId, String)>>;

impl DockerRuntime {
    /// Runs a probe or a hook, and keeps its output if it fails.
    pub(super) async fn run_handler(
        &self,
        id: &ContainerId,
        spec: &ExecSpec,
    ) -> Result<ExecOutcome, RuntimeError> {
        let outcome = exec::exec(&self.docker, id, spec).await?;
        if let ExecOutcome::Exited { code, output } = &outcome
            && *code != 0
        {
            let start = output.get(..OUTPUT_BYTES_MAX).unwrap_or(output);
            let mut all = self.failed_commands.lock().unwrap_or_else(PoisonError::into_inner);
            let failed = (id.clone(), String::from_utf8_lossy(start).trim().to_owned());
            // A pod that stops takes the output of its last hook with it.
            if !all.contains(&failed) {
                tracing::info!(container = %id.0, code, output = failed.1, "a probe or a hook has failed");
            }
            all.retain(|(other, _)| other != id);
            if all.len() == OUTPUTS_MAX {
                all.pop_front();
            }
            all.push_back(failed);
        }
        Ok(outcome)
    }

    pub(super) async fn facts_of(
        &self,
        id: &ContainerId,
    ) -> Result<Option<ContainerFacts>, RuntimeError> {
        let found = list::inspect(&self.docker, &id.0).await?;
        let all = self.failed_commands.lock().unwrap_or_else(PoisonError::into_inner);
        let output = all.iter().find(|(other, _)| other == id).map(|(_, output)| output.clone());
        let failed_command = output.unwrap_or_default();
        Ok(found.map(|container| ContainerFacts { failed_command, ..of(container) }))
    }
}

fn of(container: ContainerInspectResponse) -> ContainerFacts {
    let config = container.config.unwrap_or_default();
    let variables = config.env.iter().flatten().filter_map(|entry| {
        let (name, value) = entry.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    });
    let arguments = container.args.unwrap_or_default();
    ContainerFacts {
        env: variables.collect(),
        command: container.path.into_iter().chain(arguments).collect(),
        user: config.user.unwrap_or_default(),
        working_dir: config.working_dir.unwrap_or_default(),
        ..ContainerFacts::default()
    }
}
