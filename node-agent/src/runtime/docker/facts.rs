//! Reads what a container was started with from Docker's inspection, which includes the image's settings. Pure.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use bollard::models::ContainerInspectResponse;
use skiff_api::observation::{ContainerFacts, Span};

use super::{DockerRuntime, exec, list};
use crate::identity::wall_clock;
use crate::runtime::{ContainerId, ExecOutcome, ExecSpec, RuntimeError};

/// For how many containers the commands are kept. A node has at most about 250 pods.
const CONTAINERS_MAX: usize = 256;
/// How much of a failed command's output is kept.
const OUTPUT_BYTES_MAX: usize = 1024;

/// The probes and hooks of a container.
#[derive(Clone, Debug, Default)]
pub(super) struct Commands {
    /// What the last failed one has printed.
    failed: String,
    /// When the last two ran.
    spans: Vec<Span>,
}

/// Those of each container, the least recently used first.
pub(super) type AllCommands = Mutex<VecDeque<(ContainerId, Commands)>>;

impl DockerRuntime {
    /// Runs a probe or a hook. Keeps its time, and its output if it fails.
    pub(super) async fn run_handler(
        &self,
        id: &ContainerId,
        spec: &ExecSpec,
    ) -> Result<ExecOutcome, RuntimeError> {
        let from = wall_clock().0;
        let outcome = exec::exec(&self.docker, id, spec).await?;
        let mut all = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.iter().position(|(other, _)| other == id).and_then(|at| all.remove(at));
        let mut commands = known.map(|(_, commands)| commands).unwrap_or_default();
        let span = Span { from, until: wall_clock().0 };
        commands.spans = commands.spans.pop().into_iter().chain([span]).collect();
        if let ExecOutcome::Exited { code, output } = &outcome
            && *code != 0
        {
            let start = output.get(..OUTPUT_BYTES_MAX).unwrap_or(output);
            let output = String::from_utf8_lossy(start).trim().to_owned();
            // A pod that stops takes the output of its last hook with it.
            if output != commands.failed || commands.spans.len() == 1 {
                tracing::info!(container = %id.0, code, output, "a probe or a hook has failed");
            }
            commands.failed = output;
        }
        if all.len() == CONTAINERS_MAX {
            all.pop_front();
        }
        all.push_back((id.clone(), commands));
        Ok(outcome)
    }

    pub(super) async fn facts_of(
        &self,
        id: &ContainerId,
    ) -> Result<Option<ContainerFacts>, RuntimeError> {
        let found = list::inspect(&self.docker, &id.0).await?;
        let all = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let own = all.iter().find(|(other, _)| other == id).map(|(_, commands)| commands.clone());
        let Commands { failed: failed_command, spans: commands } = own.unwrap_or_default();
        Ok(found.map(|container| ContainerFacts { failed_command, commands, ..of(container) }))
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
