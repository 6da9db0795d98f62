//! `skiff undo`: shows the plan for reversing a command, and carries it out after confirmation.

use std::time::{Duration, Instant};

use http::Method;
use skiff_api::finding::Reference;
use skiff_api::{Kind, protocol};
use skiff_client::{ClientError, Request};
use skiff_engine::journal::Verb;
use skiff_engine::journal::undo::STILL_DELETING;
use skiff_engine::plan::{ObjectChange, Plan};

use super::history::needs_upgrade;
use crate::args::UndoCommandArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// How often to check whether a deletion has finished.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn awaits_deletion(error: &ClientError) -> bool {
    let details = error.status().and_then(|status| status.details.as_ref());
    details.is_some_and(|details| {
        !details.causes.is_empty()
            && details
                .causes
                .iter()
                .all(|cause| cause.reason == STILL_DELETING)
    })
}

/// Refuses a plan that does more than the command line can have meant.
fn check_plan(
    plan: &Plan,
    id: u64,
    namespace: Option<&str>,
    args: &UndoCommandArgs,
) -> Result<(), CliError> {
    let mut objects = plan.changes.iter().map(|change| &change.object);
    if let Some(namespace) = namespace
        && let Some(object) = objects.find(|object| is_elsewhere(object, namespace))
    {
        return Err(CliError::Usage(format!(
            "nothing was undone: command {id} changed {object}, outside namespace {namespace}; to undo all of it, run `skiff undo {id}` without --namespace"
        )));
    }
    // Nobody has seen which command is the last one: after a failed apply, it is the one before.
    let is_unseen = args.yes && args.id.is_none();
    if is_unseen && let Some(change) = plan.changes.iter().find(|one| may_delete_claim(plan, one)) {
        return Err(CliError::Usage(format!(
            "nothing was undone: undoing command {id} deletes {}, which --yes confirms only with an ID; run `skiff undo {id} --yes`",
            change.object
        )));
    }
    Ok(())
}

/// Whether an object lies outside a namespace. A PersistentVolume does not, because it follows its claim.
fn is_elsewhere(object: &Reference, namespace: &str) -> bool {
    let is_the_namespace = is_a(object, Kind::Namespace) && object.name == namespace;
    !(object.namespace == namespace || is_the_namespace || is_a(object, Kind::PersistentVolume))
}

/// An unfinished forecast may lack the claims that are deleted with a namespace or a StatefulSet.
fn may_delete_claim(plan: &Plan, change: &ObjectChange) -> bool {
    let is = |kind| is_a(&change.object, kind);
    let may_own_claims = is(Kind::Namespace) || is(Kind::StatefulSet);
    change.action == Verb::Delete
        && (is(Kind::PersistentVolumeClaim) || (may_own_claims && !plan.settled))
}

fn is_a(object: &Reference, kind: Kind) -> bool {
    object.kind == kind.to_string()
}

pub(crate) async fn run(cluster: &Cluster, args: &UndoCommandArgs) -> Result<(), CliError> {
    let namespace = cluster.namespace_named.then_some(&*cluster.namespace);
    let request = |id: Option<u64>| {
        Request::new(Method::POST, protocol::UNDO)
            .query_opt("id", id.map(|id| id.to_string()))
            .query_opt("namespace", namespace)
    };
    let (began, mut notice) = (
        Instant::now(),
        Some("Waiting for the deletion to finish, so that the objects can be created again."),
    );
    let mut id = args.id;
    let plan: Plan = loop {
        match cluster
            .client
            .json(request(id).query("dryRun", "All"))
            .await
        {
            Err(error) if awaits_deletion(&error) && began.elapsed() < args.timeout => {
                // Stay with this command, even if the user runs another meanwhile.
                id = id.or_else(|| error.status()?.details.as_ref()?.name.parse().ok());
                notice.take().into_iter().for_each(print::note)
            }
            planned => break planned.map_err(needs_upgrade)?,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    super::plan::show(&plan, args.output)?;
    let Some(id) = plan
        .undoes
        .as_ref()
        .map(|command| command.id)
        .filter(|_| plan.has_changes())
    else {
        return Err(CliError::usage(
            "this command left nothing to take back; to undo an earlier one, give its ID from `skiff history`",
        ));
    };
    check_plan(&plan, id, namespace, args)?;
    if args.dry_run {
        return Ok(());
    }
    if !args.yes && !print::confirm("Undo this command?", "nothing was undone")? {
        return Err(CliError::usage("nothing was undone"));
    }
    let done: Plan = cluster.client.json(request(Some(id))).await?;
    done.notes
        .iter()
        .filter(|note| !plan.notes.contains(note))
        .for_each(|note| print::warning(note));
    print::note(&format!("Command {id} is undone."));
    Ok(())
}
