//! Serves undo. The steps that reverse a command, or return an object to a past time, pass the write path on a fork
//! with the user's own rights. They are then committed as one guarded write: all of it or nothing.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State as Shared;
use axum::response::Response;
use http::request::Parts;
use skiff_api::json::at;
use skiff_api::{Key, Kind, Millis, Object, Reason, Revision, Status, finding::Reference};
use skiff_diagnosis::plan::{Plan, Scenario};
use skiff_engine::admit::{DeleteOptions, Propagation, ownership::Writer};
use skiff_engine::journal::Recorded;
use skiff_engine::journal::undo::{Inverse, RETURN_PROGRAM, UndoWrite, reattach_data, recreated};
use skiff_engine::policy::backup::points;
use skiff_engine::write::Operation;
use skiff_engine::{Author, Fork, Write};
use skiff_objects::{AnyObject as _, PersistentVolumeClaim};

use super::Api;
use super::journal::{key_in, time_in};
use super::plan::Sandbox;
use super::store::existing;
use crate::http::failure::ErrorResponse;
use crate::http::query::Query;
use crate::http::response::{Refused, bad_request, ok, refuse};
use crate::identity::audit::Entry;
use crate::identity::auth::Identity;
use crate::util::stamper;

/// The claims whose restore commands fit into one message.
const ADVISED_CLAIMS_MAX: usize = 3;

/// How often an undo starts again because a controller has written one of its objects meanwhile.
const TRIES: usize = 16;

/// What an undo takes back.
enum Subject {
    Command(Recorded),
    /// All changes to an object after a time.
    Object(Key, Millis),
}

fn require_journal(api: &Api) -> Result<(), Refused> {
    if !api.store.journal().is_enabled() {
        return Err(bad_request("undo needs a journal: --journal-max-size must not be 0"));
    }
    Ok(())
}

/// Undoes the command in the parameter `id`, or the user's last in the parameter `namespace`.
pub(super) async fn command(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    outer: Parts,
) -> Result<Response, ErrorResponse> {
    require_journal(&api)?;
    let query = Query::parse(outer.uri.query())?;
    let id = query.number("id")?.map(|id| Revision(id.cast_unsigned()));
    let namespace = query.get("namespace").unwrap_or_default().to_owned();
    let viewer = api.viewer(&who).await?;
    let found = api.analyze(&viewer, move |past| match id {
        Some(id) => Ok((past.command(id)?, Vec::new())),
        None => past.last_command(&namespace),
    });
    let (command, skipped) = found.await??;
    let view = command.view();
    if view.undone {
        let why = format!("command {} has already been undone", view.id);
        return Err(refuse(Reason::Conflict, why).into());
    }
    let mut plan = undo(&api, &who, &outer, Subject::Command(command)).await?;
    plan.undoes = Some(view);
    plan.notes.splice(..0, skipped);
    Ok(ok(&plan))
}

/// Returns an object to the time in the parameter `at`.
pub(super) async fn object(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    outer: Parts,
) -> Result<Response, ErrorResponse> {
    require_journal(&api)?;
    let query = Query::parse(outer.uri.query())?;
    let key = key_in(&query, &api.read().await?)?;
    let time = time_in(&query)?.ok_or_else(|| bad_request("at: required"))?;
    api.require(&who, "get", &key, "").await?;
    Ok(ok(&undo(&api, &who, &outer, Subject::Object(key, time)).await?))
}

/// Carries out an undo. With the parameter `dryRun`, only forecasts it.
async fn undo(
    api: &Arc<Api>,
    who: &Identity,
    outer: &Parts,
    subject: Subject,
) -> Result<Plan, ErrorResponse> {
    let is_forecast = Query::parse(outer.uri.query())?.get("dryRun").is_some();
    let mut author = Author {
        user: who.user.to_string(),
        session: stamper().uid().to_string(),
        program: RETURN_PROGRAM.into(),
        undoes: 0,
    };
    let what = match &subject {
        Subject::Command(command) => {
            author.program = "skiff undo".into();
            author.undoes = command.view().id;
            format!("command {}", author.undoes)
        }
        Subject::Object(key, _) => format!("the changes to {}", Reference::from(key)),
    };
    let subject = Arc::new(subject);
    for _ in 0..TRIES {
        let viewer = api.viewer(who).await?;
        let subject = Arc::clone(&subject);
        let inverse = api.analyze(&viewer, move |past| match &*subject {
            Subject::Command(command) => past.invert(command),
            Subject::Object(key, time) => past.return_to(key, *time),
        });
        let mut inverse = inverse.await??;
        let sandbox = Sandbox::new(api, outer, &viewer, is_forecast);
        let (fork, write) = admit(&sandbox, &what, &mut inverse).await?;
        let mut plan = match write {
            _ if is_forecast => sandbox.forecast(&viewer, Scenario::default()).await?,
            Some(write) if !api.commit_fork(&fork, Some(author.clone()), write.clone()).await? => {
                continue;
            }
            Some(_) | None => Plan { settled: true, ..Plan::default() },
        };
        let keys: Vec<_> = inverse.steps.iter().map(|(key, _)| key.to_string()).collect();
        Entry::of(&outer.extensions).annotate("skiff.io/objects".into(), keys.join(", "));
        // Volumes that only hand a claim's data back would read as a loss of data. A note says what happens.
        plan.changes.retain(|change| {
            change.object.kind != Kind::PersistentVolume.info().name
                || inverse.steps.iter().any(|(key, _)| Reference::from(key) == change.object)
        });
        plan.notes.append(&mut inverse.notes);
        return Ok(plan);
    }
    Err(refuse(Reason::Conflict, "the objects keep changing; nothing was undone, try again").into())
}

/// Takes all steps in the sandbox, and returns their result as one write.
async fn admit(
    sandbox: &Arc<Sandbox>,
    what: &str,
    inverse: &mut Inverse,
) -> Result<(Fork, Option<Write>), ErrorResponse> {
    for (key, step) in &inverse.steps {
        Box::pin(take_step(sandbox, key, step, &mut inverse.notes)).await.map_err(|status| {
            Status { message: format!("cannot undo {what}: {}", status.message), ..*status }
        })?;
    }
    let fork = sandbox.fork().clone();
    let write = fork.as_write();
    if write.as_ref().is_some_and(|write| write.size() > Write::BYTES_MAX) {
        return Err(refuse(Reason::RequestEntityTooLarge, too_large(&fork, inverse)).into());
    }
    Ok((fork, write))
}

/// Says how to get back by hand what does not fit into one write.
fn too_large(fork: &Fork, inverse: &Inverse) -> String {
    let keys = inverse.steps.iter().map(|(key, _)| key);
    let mut claims =
        keys.filter(|key| key.kind == Kind::PersistentVolumeClaim && fork.base.get(key).is_none());
    let advice = |claim| points::advice(&fork.base, claim);
    let mut steps: Vec<_> = claims.by_ref().take(ADVISED_CLAIMS_MAX).map(advice).collect();
    steps.extend(
        claims
            .next()
            .map(|_| "do the same for the other claims in `skiff volume ls -A`".to_owned()),
    );
    steps.push("restore the objects with `skiff get --at`".to_owned());
    format!(
        "the undo exceeds the {} MB of one atomic write; {}",
        Write::BYTES_MAX >> 20,
        steps.join("; ")
    )
}

fn collection_path(key: &Key, api_version: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    match &*key.namespace {
        "" => format!("/{root}/{api_version}/{}", key.kind.info().plural),
        namespace => {
            format!("/{root}/{api_version}/namespaces/{namespace}/{}", key.kind.info().plural)
        }
    }
}

async fn take_step(
    sandbox: &Arc<Sandbox>,
    key: &Key,
    step: &UndoWrite,
    notes: &mut Vec<String>,
) -> Result<(), Refused> {
    let state = sandbox.fork().state.clone();
    let options =
        DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
    let (method, operation) = match step {
        UndoWrite::Create(last) => (
            "POST",
            Operation::Create(
                &key.namespace,
                recreated(&state, key, PersistentVolumeClaim::of(last), notes),
            ),
        ),
        UndoWrite::Update(value) => {
            ("PUT", Operation::Update(existing(&state, key)?, value.clone()))
        }
        UndoWrite::Delete => ("DELETE", Operation::Delete(existing(&state, key)?, &options)),
    };
    let path = match step {
        UndoWrite::Create(last) => collection_path(key, last.api_version()),
        UndoWrite::Update(_) | UndoWrite::Delete => {
            let encoded = skiff_client::request::object_path(key, None);
            format!(
                "{}/{}",
                collection_path(key, &existing(&state, key)?.api_version()),
                encoded.rsplit('/').next().unwrap_or_default()
            )
        }
    };
    let call = sandbox.begin(method, &path, "application/json").await?;
    // As an applier, the undo keeps the field managers that the objects had.
    let decided = call
        .api
        .run_blocking(&call, call.decide(&state, Writer::Applier, false, operation))
        .await?;
    let stored = call.commit(decided).await?.ok_or_else(|| Status::stale(key.kind, &key.name))?;
    match step {
        UndoWrite::Create(last) => finish_creation(sandbox, &stored, last, notes),
        UndoWrite::Update(_) | UndoWrite::Delete => Ok(()),
    }
}

/// Gives a claim its data back, and notes the loss of a custom resource's status.
fn finish_creation(
    sandbox: &Sandbox,
    created: &Object,
    last: &serde_json::Value,
    notes: &mut Vec<String>,
) -> Result<(), Refused> {
    let key = created.key();
    if reattach_data(&mut sandbox.fork(), key, PersistentVolumeClaim::of(last), &mut stamper())? {
        notes.push(format!("Claim {} gets its data back.", key.name));
    }
    if key.kind.is_custom() && at(last, "/status") != at(&created.to_value(), "/status") {
        notes.push(format!(
            "{} comes back without its status, which its operator must write again.",
            Reference::from(key)
        ));
    }
    Ok(())
}
