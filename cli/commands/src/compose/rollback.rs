//! `skiff rollback`: shows the plan, asks, and waits until the earlier release runs.

use std::io::IsTerminal as _;

use skiff_operations::release::{Goal, Project};

use super::releases;
use crate::args::{Connection, ProjectArgs, RollbackArgs};
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::{operation, plan};

/// Runs `skiff rollback`.
pub(crate) async fn run(connection: &Connection, args: &RollbackArgs) -> Result<(), CliError> {
    let cluster = connect::connect(&super::in_namespace(connection, &ProjectArgs::default()))?;
    let project = releases::find(&cluster, args.project_name.as_deref()).await?;
    if args.with_data {
        return Box::pin(with_data(&project, args)).await;
    }
    let goal = args.number.map_or(Goal::Previous, Goal::Number);
    let rollback = Box::pin(project.plan_rollback(goal)).await?;
    let asks = !args.yes && std::io::stdin().is_terminal();
    if asks || args.dry_run {
        plan::show(&rollback.plan, None)?;
    } else {
        rollback.plan.notes.iter().for_each(|note| print::note(note));
    }
    let question = rollback.to.question(&project.name);
    if args.dry_run {
        return Ok(());
    }
    if asks && !print::confirm(&question, "nothing was changed")? {
        return Err(CliError::usage("nothing was changed"));
    }
    operation::roll_back(&project, rollback.to, args.timeout, args.force).await
}

/// It loses writes, so it also asks where there is no terminal.
async fn with_data(project: &Project, args: &RollbackArgs) -> Result<(), CliError> {
    let planned = Box::pin(project.plan_data_rollback(args.number, args.data_before)).await?;
    let plan = &planned.code.plan;
    if args.yes && !args.dry_run {
        plan.notes.iter().for_each(|note| print::note(note))
    } else {
        plan::show(plan, None)?;
    }
    if args.dry_run {
        return Ok(());
    }
    if !args.yes && !print::confirm(&planned.question(&project.name), "nothing was changed")? {
        return Err(CliError::usage("nothing was changed"));
    }
    let done = Box::pin(project.roll_back_with_data(&planned, args.timeout, args.force)).await;
    print::note(&done.map_err(operation::explain)?);
    Ok(())
}
