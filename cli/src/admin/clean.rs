//! `skiff node clean`: removes what permanently stopped agents have left on this machine.

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_node_agent::agent::cleanup::{self, AgentResources, AgentStatus, scan};

use crate::args::CleanArgs;

/// Lists the leftovers, asks for confirmation and removes them.
pub(crate) async fn run(args: &CleanArgs) -> Result<(), CliError> {
    let (gone, others) = find_leftovers(args).await?;
    for resources in &others {
        print::line(&kept(resources))?;
    }
    if gone.is_empty() {
        return print::line("Nothing to remove.");
    }
    for resources in &gone {
        print::line(&format!("{}: {resources}", named(resources)))?;
    }
    if !args.yes && !print::confirm("Remove these leftovers?", "nothing was removed")? {
        return print::line("Nothing was removed.");
    }
    // Scan again: an agent may have started while the prompt was open.
    let (still, others) = find_leftovers(args).await?;
    let gone: Vec<AgentResources> =
        still.into_iter().filter(|now| gone.iter().any(|shown| shown.agent == now.agent)).collect();
    cleanup::remove(&gone, &others).await.map_err(incomplete)?;
    print::line("Removed.")?;
    for resources in gone.iter().filter(|agent| agent.status == AgentStatus::Stopped) {
        if let Some(dir) = &resources.data_dir {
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
    let failed = |source| {
        CliError::process("cannot scan this machine for the leftovers of stopped agents", source)
    };
    cleanup::check_all_agents_recorded().map_err(failed)?;
    let all = scan(&args.docker_host).await.map_err(failed)?;
    Ok(all.into_iter().partition(|resources| is_wanted(resources, args)))
}

fn is_wanted(resources: &AgentResources, args: &CleanArgs) -> bool {
    let named = args.instance.as_ref();
    named.is_none_or(|named| resources.agent.instance == *named)
        && match resources.status {
            AgentStatus::Running(_) => false,
            AgentStatus::Gone => true,
            AgentStatus::Stopped => args.all,
            // The agent that owns these resources may still be running, so the user must name it with `--instance`.
            AgentStatus::Unknown => args.all && named.is_some(),
        }
}

fn named(resources: &AgentResources) -> String {
    format!("{} of {}", resources.agent.node, resources.agent.instance)
}

/// A line that explains why an agent's resources are kept.
fn kept(resources: &AgentResources) -> String {
    let named = named(resources);
    let dir = resources.data_dir.as_deref().unwrap_or_else(|| "".as_ref());
    match resources.status {
        AgentStatus::Running(pid) => format!("{named} is running (process {pid}); kept."),
        AgentStatus::Stopped => format!(
            "{named} is stopped and can be restarted from {}; kept (use --all to remove): {resources}",
            dir.display()
        ),
        AgentStatus::Unknown => {
            let instance = &resources.agent.instance;
            format!(
                "{named} has an unknown agent that may still need it; kept (use --all --instance \
                     {instance} to remove): {resources}"
            )
        }
        AgentStatus::Gone => {
            format!("{named} is gone but does not match --instance; kept: {resources}")
        }
    }
}

/// The error for leftovers that could not be removed.
pub(crate) fn incomplete(left: Vec<String>) -> CliError {
    CliError::Failed(format!("some leftovers could not be removed: {}", left.join("; ")))
}

#[cfg(test)]
mod tests;
