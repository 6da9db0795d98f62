//! `skiff node clean`: removes what permanently stopped agents have left on this machine.

use std::io::{self, IsTerminal as _};

use skiff_node_agent::machine::{self, Standing, Traces, look};

use crate::args::CleanArgs;
use crate::error::CliError;
use crate::{print, process};

/// Lists the leftovers, asks for confirmation and removes them.
pub(crate) async fn run(args: &CleanArgs) -> Result<(), CliError> {
    let (gone, others) = sorted(args).await?;
    for traces in &others {
        print::line(&kept(traces))?;
    }
    if gone.is_empty() {
        return print::line("Nothing to remove.");
    }
    for traces in &gone {
        print::line(&format!("{}: {traces}", named(traces)))?;
    }
    if !args.yes && !is_agreed()? {
        return print::line("Nothing was removed.");
    }
    // Scan again: an agent may have started while the prompt was open.
    let (still, others) = sorted(args).await?;
    let gone: Vec<Traces> = still
        .into_iter()
        .filter(|now| gone.iter().any(|shown| shown.whose == now.whose))
        .collect();
    machine::remove(&gone, &others).await.map_err(incomplete)?;
    print::line("Removed.")?;
    for traces in gone.iter().filter(|one| one.standing == Standing::Stopped) {
        if let Some(dir) = &traces.data_dir {
            let dir = dir.display();
            print::line(&format!("The agent's data is still in {dir}."))?;
        }
    }
    Ok(())
}

/// Scans the machine. Returns the leftovers to remove and those to keep.
async fn sorted(args: &CleanArgs) -> Result<(Vec<Traces>, Vec<Traces>), CliError> {
    let failed = |source| process::process("cannot determine what to remove", source);
    machine::all_are_known().map_err(failed)?;
    let all = look(&args.docker_host).await.map_err(failed)?;
    Ok(all.into_iter().partition(|traces| is_wanted(traces, args)))
}

fn is_wanted(traces: &Traces, args: &CleanArgs) -> bool {
    let named = args.instance.as_ref();
    named.is_none_or(|named| traces.whose.instance == *named)
        && match traces.standing {
            Standing::Runs(_) => false,
            Standing::Gone => true,
            Standing::Stopped => args.all,
            // An unknown agent may still use these resources, so require an explicit `--instance`.
            Standing::Unknown => args.all && named.is_some(),
        }
}

fn named(traces: &Traces) -> String {
    format!("{} of {}", traces.whose.node, traces.whose.instance)
}

/// A line that explains why an agent's resources are kept.
fn kept(traces: &Traces) -> String {
    let named = named(traces);
    let dir = traces.data_dir.as_deref().unwrap_or_else(|| "".as_ref());
    match traces.standing {
        Standing::Runs(pid) => format!("{named} is running (process {pid}); kept."),
        Standing::Stopped => format!(
            "{named} is stopped and can be restarted from {}; kept (use --all to remove): {traces}",
            dir.display()
        ),
        Standing::Unknown => {
            let instance = &traces.whose.instance;
            format!(
                "{named} has an unknown agent that may still need it; kept (use --all --instance \
                     {instance} to remove): {traces}"
            )
        }
        Standing::Gone => format!("{named} is gone but does not match --instance; kept: {traces}"),
    }
}

fn is_agreed() -> Result<bool, CliError> {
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
