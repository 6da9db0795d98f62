//! `skiff rollback`: shows the plan, asks, and waits until the earlier release runs.

use std::io::IsTerminal as _;

use skiff_operations::release::{DataGoal, Goal, RollbackOptions};

use super::releases;
use crate::admin::backup;
use crate::args::{Connection, ProjectArgs, RollbackArgs};
use crate::client::connect;
use crate::output::error::CliError;
use crate::output::print;
use crate::verbs::{operation, plan};

/// Runs `skiff rollback`.
pub(crate) async fn run(connection: &Connection, args: &RollbackArgs) -> Result<(), CliError> {
    let cluster = connect::connect(&super::in_namespace(connection, &ProjectArgs::default()))?;
    let project = releases::find(&cluster, args.project_name.as_deref()).await?;
    let rollback = if args.with_data {
        let now = project.now().await?;
        let at = args.at.as_deref().map(|text| backup::time(text, now));
        let at = at.transpose()?;
        let goal = DataGoal { number: args.number, before: args.data_before, at };
        Box::pin(project.plan_data_rollback(goal)).await?
    } else {
        Box::pin(project.plan_rollback(args.number.map_or(Goal::Previous, Goal::Number))).await?
    };
    // With data it loses writes, so it also asks where there is no terminal.
    let asks = !args.yes && (args.with_data || std::io::stdin().is_terminal());
    // The plan has the changes to objects, and so lacks the restart that new data causes.
    if (asks || args.dry_run) && (!args.with_data || rollback.plan.has_problems()) {
        plan::show(&rollback.plan, None)?;
    } else {
        rollback.plan.notes.iter().for_each(|note| print::note(note));
    }
    if args.dry_run {
        return Ok(());
    }
    let question = rollback.decision.question(&project.name);
    if asks && !print::confirm(&question, "nothing was changed")? {
        return Err(CliError::usage("nothing was changed"));
    }
    let options = RollbackOptions {
        timeout: args.timeout,
        force: args.force,
        takes_point: !args.point.no_restore_point,
        pause_max: args.point.max_pause,
    };
    operation::roll_back(&project, rollback.decision, options).await.map(drop)
}
