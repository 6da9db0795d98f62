//! `skiff node clean`: removes what permanently stopped agents have left on this machine.

use std::io::{self, IsTerminal as _};

use skiff_node_agent::agent::cleanup::{self, AgentResources, AgentStatus, scan};

use crate::args::CleanArgs;
use crate::output::error::CliError;
use crate::output::print;
use crate::process;

/// Lists the leftovers, asks for confirmation and removes them.
pub(crate) async fn run(args: &CleanArgs) -> Result<(), CliError> {
    let (gone, others) = find_leftovers(args).await?;
    for traces in &others {
        print::line(&kept(traces))?;
    }
    if gone.is_empty() {
        return print::line("Nothing to remove.");
    }
    for traces in &gone {
        print::line(&format!("{}: {traces}", named(traces)))?;
    }
    if !args.yes && !confirm()? {
        return print::line("Nothing was removed.");
    }
    // Scan again: an agent may have started while the prompt was open.
    let (still, others) = find_leftovers(args).await?;
    let gone: Vec<AgentResources> = still
        .into_iter()
        .filter(|now| gone.iter().any(|shown| shown.agent == now.agent))
        .collect();
    cleanup::remove(&gone, &others).await.map_err(incomplete)?;
    print::line("Removed.")?;
    for traces in gone.iter().filter(|one| one.status == AgentStatus::Stopped) {
        if let Some(dir) = &traces.data_dir {
            let dir = dir.display();
            print::line(&format!("The agent's data is still in {dir}."))?;
        }
    }
    Ok(())
}

/// Scans the machine. Returns the leftovers to remove and those to keep.
async fn find_leftovers(
    args: &CleanArgs,
) -> Result<(Vec<AgentResources>, Vec<AgentResources>), CliError> {
    let failed = |source| process::process("cannot determine what to remove", source);
    cleanup::check_all_agents_recorded().map_err(failed)?;
    let all = scan(&args.docker_host).await.map_err(failed)?;
    Ok(all.into_iter().partition(|traces| is_wanted(traces, args)))
}

fn is_wanted(traces: &AgentResources, args: &CleanArgs) -> bool {
    let named = args.instance.as_ref();
    named.is_none_or(|named| traces.agent.instance == *named)
        && match traces.status {
            AgentStatus::Running(_) => false,
            AgentStatus::Gone => true,
            AgentStatus::Stopped => args.all,
            // An unknown agent may still use these resources, so require an explicit `--instance`.
            AgentStatus::Unknown => args.all && named.is_some(),
        }
}

fn named(traces: &AgentResources) -> String {
    format!("{} of {}", traces.agent.node, traces.agent.instance)
}

/// A line that explains why an agent's resources are kept.
fn kept(traces: &AgentResources) -> String {
    let named = named(traces);
    let dir = traces.data_dir.as_deref().unwrap_or_else(|| "".as_ref());
    match traces.status {
        AgentStatus::Running(pid) => format!("{named} is running (process {pid}); kept."),
        AgentStatus::Stopped => format!(
            "{named} is stopped and can be restarted from {}; kept (use --all to remove): {traces}",
            dir.display()
        ),
        AgentStatus::Unknown => {
            let instance = &traces.agent.instance;
            format!(
                "{named} has an unknown agent that may still need it; kept (use --all --instance \
                     {instance} to remove): {traces}"
            )
        }
        AgentStatus::Gone => {
            format!("{named} is gone but does not match --instance; kept: {traces}")
        }
    }
}

fn confirm() -> Result<bool, CliError> {
    if !io::stdin().is_terminal() {
        let why = "nothing was removed: standard input is not a terminal; use --yes to confirm";
        return Err(CliError::Usage(why.into()));
    }
    print::text("Remove this? [y/N] ")?;
    let mut answer = String::new();
    let read = io::stdin().read_line(&mut answer);
    read.map_err(|source| process::process("cannot read the confirmation", source))?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

/// The error for leftovers that could not be removed.
pub(crate) fn incomplete(left: Vec<String>) -> CliError {
    CliError::Failed(format!(
        "some leftovers could not be removed: {}",
        left.join("; ")
    ))
}

#[cfg(test)]
mod tests;
