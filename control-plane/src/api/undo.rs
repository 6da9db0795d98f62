//! Serves undo. The inverse of a command passes the write path on a fork, with the user's own rights, and is then
//! committed as one guarded write: all of it or nothing.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State as Shared;
use axum::response::Response;
use http::request::Parts;
use skiff_api::json::text;
use skiff_api::{Key, Reason, Revision, Status};
use skiff_engine::admit::ownership::Writer;
use skiff_engine::admit::{DeleteOptions, Propagation};
use skiff_engine::journal::Recorded;
use skiff_engine::journal::undo::{Inverse, Step, reattach_data, recreated};
use skiff_engine::plan::{Plan, Scenario};
use skiff_engine::write::Operation;
use skiff_engine::{Author, Fork, Outcome, Write};

use super::Api;
use super::plan::Sandbox;
use super::store::existing;
use crate::http::failure::Failure;
use crate::http::query::Query;
use crate::http::response::{Refused, bad_request, ok, refuse};
use crate::identity::audit::Entry;
use crate::identity::auth::Identity;
use crate::util::stamper;

/// How often an undo starts again because a controller has written one of its objects meanwhile.
const TRIES: usize = 16;

/// Undoes the command in the parameter `id`, or the user's last in the parameter `namespace`.
/// With `dryRun`, only forecasts that.
pub(super) async fn handle(
    Shared(api): Shared<Arc<Api>>,
    Extension(who): Extension<Identity>,
    outer: Parts,
) -> Result<Response, Failure> {
    let query = Query::parse(outer.uri.query())?;
    let (id, is_forecast) = (
        query.number("id")?.map(|id| Revision(id.cast_unsigned())),
        query.get("dryRun").is_some(),
    );
    if !api.store.journal().is_enabled() || !api.store.records_authors() {
        return Err(bad_request("undo needs a journal: --journal-max-size must not be 0, and an upgrade must be confirmed first").into());
    }
    let namespace = query.get("namespace").unwrap_or_default().to_owned();
    let command = Arc::new(find_command(&api, &who, id, namespace).await?);
    let view = command.view();
    if view.undone {
        return Err(refuse(
            Reason::Conflict,
            format!("command {} has already been undone", view.id),
        )
        .into());
    }
    for _ in 0..TRIES {
        let (viewer, command) = (api.viewer(&who).await?, Arc::clone(&command));
        let mut inverse = api
            .analyze(&viewer, move |past| past.invert(&command))
            .await??;
        let sandbox = Sandbox::new(&api, &outer, &viewer, is_forecast);
        let (fork, write) = admit(&sandbox, view.id, &mut inverse).await?;
        let author = Author {
            user: who.user.to_string(),
            session: stamper().uid().to_string(),
            program: "skiff undo".into(),
            undoes: view.id,
        };
        let plan = match write {
            _ if is_forecast => sandbox.forecast(&viewer, Scenario::default()).await?,
            Some(write) if !commit(&api, &fork, author, &write).await? => continue,
            Some(_) | None => Plan {
                settled: true,
                ..Plan::default()
            },
        };
        let keys = Vec::from_iter(inverse.steps.iter().map(|(key, _)| key.to_string()));
        Entry::of(&outer.extensions).annotate("skiff.io/objects".into(), keys.join(", "));
        return Ok(ok(&Plan {
            undoes: Some(view),
            notes: inverse.notes,
            ..plan
        }));
    }
    Err(refuse(
        Reason::Conflict,
        "the objects keep changing; nothing was undone, try again",
    )
    .into())
}

async fn find_command(
    api: &Api,
    who: &Identity,
    id: Option<Revision>,
    namespace: String,
) -> Result<Recorded, Failure> {
    let viewer = api.viewer(who).await?;
    let found = api.analyze(&viewer, move |past| match id {
        Some(id) => past.command(id),
        None => past.last_command(&namespace),
    });
    Ok(found.await??)
}

/// Takes all steps in the sandbox, and returns their result as one write.
async fn admit(
    sandbox: &Arc<Sandbox>,
    id: u64,
    inverse: &mut Inverse,
) -> Result<(Fork, Option<Write>), Failure> {
    for (key, step) in &inverse.steps {
        Box::pin(take_step(sandbox, key, step, &mut inverse.notes))
            .await
            .map_err(|status| Status {
                message: format!("cannot undo command {id}: {}", status.message),
                ..*status
            })?;
    }
    let fork = sandbox.fork().clone();
    let write = fork.as_write();
    if write
        .as_ref()
        .is_some_and(|write| write.size() > Write::BYTES_MAX)
    {
        let why = format!(
            "the undo exceeds the {} MB of one atomic write; restore the objects with `skiff get --at`, and their data with `skiff volume restore`",
            Write::BYTES_MAX >> 20
        );
        return Err(refuse(Reason::RequestEntityTooLarge, why).into());
    }
    Ok((fork, write))
}

/// Returns whether the write was applied.
async fn commit(api: &Api, fork: &Fork, author: Author, write: &Write) -> Result<bool, Refused> {
    let lock = api.lock_allocations().await?;
    Ok(!fork.collides_with(&api.store.state())
        && matches!(
            api.propose_locked(lock, Some(author), write.clone())
                .await?[..],
            [Outcome::Done(_)]
        ))
}

fn collection_path(key: &Key, api_version: &str) -> String {
    let root = if api_version.contains('/') {
        "apis"
    } else {
        "api"
    };
    match &*key.namespace {
        "" => format!("/{root}/{api_version}/{}", key.kind.info().plural),
        namespace => format!(
            "/{root}/{api_version}/namespaces/{namespace}/{}",
            key.kind.info().plural
        ),
    }
}

async fn take_step(
    sandbox: &Arc<Sandbox>,
    key: &Key,
    step: &Step,
    notes: &mut Vec<String>,
) -> Result<(), Refused> {
    let state = sandbox.fork().state.clone();
    let options = DeleteOptions {
        propagation: Some(Propagation::Background),
        ..DeleteOptions::default()
    };
    let (method, operation) = match step {
        Step::Create(last) => (
            "POST",
            Operation::Create(&key.namespace, recreated(&state, key, last, notes)),
        ),
        Step::Update(value) => (
            "PUT",
            Operation::Update(existing(&state, key)?, value.clone()),
        ),
        Step::Delete => (
            "DELETE",
            Operation::Delete(existing(&state, key)?, &options),
        ),
    };
    let path = match step {
        Step::Create(last) => collection_path(key, text(last, "/apiVersion")),
        Step::Update(_) | Step::Delete => {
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
        .run_blocking(
            &call,
            call.decide(&state, Writer::Applier, false, operation),
        )
        .await?;
    call.commit(decided)
        .await?
        .ok_or_else(|| Status::stale(key.kind, &key.name))?;
    if let Step::Create(last) = step
        && reattach_data(&mut sandbox.fork(), key, last, &mut stamper())?
    {
        notes.push(format!("Claim {} gets its data back.", key.name));
    }
    Ok(())
}
