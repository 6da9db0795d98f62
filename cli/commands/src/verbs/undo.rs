//! `skiff undo`: shows the plan for reversing a command or returning an object to a past time, and carries it out
//! after confirmation.

use std::time::{Duration, Instant};

use http::Method;
use skiff_api::finding::Reference;
use skiff_api::{Key, Kind, Millis, protocol};
use skiff_client::{ClientError, Request, request::about};
use skiff_diagnosis::plan::{ObjectChange, Plan};
use skiff_engine::journal::undo::STILL_DELETING;
use skiff_engine::journal::{CommandView, Verb};
use skiff_operations::release::{Goal, Project, Return, Rollback, RollbackOptions, Undo};

use super::history::{object_key, server_time};
use super::operation;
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
            && details.causes.iter().all(|cause| cause.reason == STILL_DELETING)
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
    let is_unseen = args.yes && args.subject.is_empty();
    if is_unseen
        && let Some(change) = plan.changes.iter().find(|change| may_delete_claim(plan, change))
    {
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

/// What is taken back.
enum Subject {
    /// A command; without an ID, the user's last.
    Command(Option<u64>),
    /// All changes to an object after a time.
    Object(Key, Millis),
}

impl Subject {
    async fn of(cluster: &Cluster, args: &UndoCommandArgs) -> Result<Self, CliError> {
        let usage = || {
            CliError::usage(
                "give a command's ID, as in `skiff undo 4711`, or an object and a time, as in `skiff undo deploy/web --to 10m`",
            )
        };
        let words = args.subject.join("/");
        match args.to {
            Some(_) if !words.contains('/') => Err(usage()),
            Some(moment) => {
                let key = object_key(cluster, &args.subject)?;
                Ok(Self::Object(key, server_time(cluster, moment).await?))
            }
            None if args.subject.is_empty() => Ok(Self::Command(None)),
            None => Ok(Self::Command(Some(words.parse().map_err(|_| usage())?))),
        }
    }

    fn request(&self, cluster: &Cluster) -> Request {
        match self {
            Self::Command(id) => Request::new(Method::POST, protocol::UNDO)
                .query_opt("id", id.map(|id| id.to_string()))
                .query_opt("namespace", named_namespace(cluster)),
            Self::Object(key, time) => Request {
                method: Method::POST,
                ..about(protocol::UNDO_OBJECT, key).query("at", time.rfc3339_micro())
            },
        }
    }

    /// Asks for the plan, and waits for objects that are still being deleted.
    async fn plan(&mut self, cluster: &Cluster, timeout: Duration) -> Result<Plan, ClientError> {
        let began = Instant::now();
        let mut notice =
            Some("Waiting for the deletion to finish, so that the objects can be created again.");
        loop {
            let request = self.request(cluster).query("dryRun", "All");
            match cluster.client.json(request).await {
                Err(error) if awaits_deletion(&error) && began.elapsed() < timeout => {
                    // Stay with this command, even if the user runs another meanwhile.
                    if let Self::Command(id) = self {
                        *id = id.or_else(|| error.status()?.details.as_ref()?.name.parse().ok());
                    }
                    notice.take().into_iter().for_each(print::note)
                }
                planned => return planned,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn named_namespace(cluster: &Cluster) -> Option<&str> {
    cluster.namespace_named.then_some(&*cluster.namespace)
}

/// Like [`check_plan`], for an object. A time that is too early would delete it.
fn check_return(
    plan: &Plan,
    namespace: Option<&str>,
    args: &UndoCommandArgs,
) -> Result<(), CliError> {
    for change in &plan.changes {
        let object = &change.object;
        if let Some(namespace) = namespace.filter(|namespace| is_elsewhere(object, namespace)) {
            return Err(CliError::Usage(format!(
                "nothing was undone: {object} is outside namespace {namespace}; run it without --namespace"
            )));
        }
        if args.yes && may_delete_claim(plan, change) {
            return Err(CliError::Usage(format!(
                "nothing was undone: this deletes {object}, which --yes confirms only with a command's ID; run it without --yes"
            )));
        }
    }
    Ok(())
}

pub(crate) async fn run(cluster: &Cluster, args: &UndoCommandArgs) -> Result<(), CliError> {
    let mut subject = Subject::of(cluster, args).await?;
    let answer = subject.plan(cluster, args.timeout).await;
    match Undo::of(&cluster.client, &answer, operation::printer()).await? {
        Undo::Journal => reverse(cluster, subject, answer?, args).await,
        Undo::Refused => {
            print::note("The failed deployment has left nothing to take back.");
            args.output.map_or(Ok(()), |format| super::plan::show(&Plan::default(), Some(format)))
        }
        Undo::Release { project, goal, command } => {
            Box::pin(roll_back(cluster, project, goal, *command, args)).await
        }
    }
}

/// Undoes a release.
async fn roll_back(
    cluster: &Cluster,
    mut project: Project,
    goal: Goal,
    command: CommandView,
    args: &UndoCommandArgs,
) -> Result<(), CliError> {
    let id = command.id;
    let Rollback { decision, mut plan } = Box::pin(project.plan_rollback(goal)).await?;
    plan.undoes = Some(command);
    super::plan::show(&plan, args.output)?;
    check_plan(&plan, id, named_namespace(cluster), args)?;
    if args.dry_run {
        return Ok(());
    }
    let asks = !args.yes && decision.to != Return::Nothing;
    if asks && !print::confirm(&decision.question(&project.name), "nothing was undone")? {
        return Err(CliError::usage("nothing was undone"));
    }
    if args.output.is_some() {
        // Standard output has only the plan.
        project.observer = std::sync::Arc::new(drop);
    }
    let options = RollbackOptions {
        takes_point: !args.point.no_restore_point,
        pause_max: args.point.max_pause,
        ..RollbackOptions::new(args.timeout)
    };
    let done = operation::roll_back(&project, decision, options).await?;
    if done != Return::Nothing {
        print::note(&format!("Command {id} is undone."));
    }
    Ok(())
}

/// Reverses the writes in the journal.
async fn reverse(
    cluster: &Cluster,
    mut subject: Subject,
    plan: Plan,
    args: &UndoCommandArgs,
) -> Result<(), CliError> {
    super::plan::show(&plan, args.output)?;
    let question;
    let result;
    match &mut subject {
        Subject::Command(chosen) => {
            let command = plan.undoes.as_ref().filter(|_| plan.has_changes());
            let id = command.map(|command| command.id).ok_or_else(|| CliError::usage(
                "this command left nothing to take back; to undo an earlier one, give its ID from `skiff history`",
            ))?;
            check_plan(&plan, id, named_namespace(cluster), args)?;
            *chosen = Some(id);
            question = "Undo this command?".to_owned();
            result = format!("Command {id} is undone.");
        }
        Subject::Object(..) if !plan.has_changes() => return Ok(()),
        Subject::Object(key, time) => {
            check_return(&plan, named_namespace(cluster), args)?;
            let what = format!("{} to {}", Reference::from(&*key), time.rfc3339());
            question = format!("Return {what}?");
            result = format!("Returned {what}. `skiff undo` takes that back.");
        }
    }
    if args.dry_run {
        return Ok(());
    }
    if !args.yes && !print::confirm(&question, "nothing was undone")? {
        return Err(CliError::usage("nothing was undone"));
    }
    let done: Plan = cluster.client.json(subject.request(cluster)).await?;
    done.notes
        .iter()
        .filter(|note| !plan.notes.contains(note))
        .for_each(|note| print::warning(note));
    print::note(&result);
    offer_restarts(cluster, &plan, args).await
}

/// `--yes` confirms only the undo, because a restart can be an outage.
async fn offer_restarts(
    cluster: &Cluster,
    plan: &Plan,
    args: &UndoCommandArgs,
) -> Result<(), CliError> {
    for outdated in &plan.outdated {
        let workload = &outdated.workload;
        let ask =
            || print::confirm(&format!("Restart {workload}, whose pods hold an undone value?"), "");
        if !outdated.restart.is_empty() && (args.restart || (!args.yes && ask()?)) {
            super::plan::send(cluster, &outdated.restart).await?;
            print::note(&format!("{workload} is restarting."));
        } else {
            print::warning(&format!("{workload}: {}", outdated.message));
        }
    }
    Ok(())
}
