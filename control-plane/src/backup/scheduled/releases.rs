//! The steps of a release that need an administrator: its restore point, and the clone for its rehearsal. Whoever may
//! create and delete pods in a namespace can already read and change its data, and may ask for them.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use axum::response::Response;
use axum::{Extension, extract::State as Shared};
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::request::Parts;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason};
use skiff_backup::wire::{Rehearsal, ReleaseData};
use skiff_engine::policy::release::{is_project_name, lease_of};
use skiff_engine::rbac::Action;
use skiff_records::lease::{LEASE_PARAMETER, LeaseId};
use tokio::sync::OwnedMutexGuard;

use super::points::{Project, Requester};
use super::{Backups, policy};
use crate::api::{Api, exchange::Caller};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::{bad_request, refuse};
use crate::http::{progress::Progress, query::Query};
use crate::identity::auth::{Identity, demand};
use crate::nodes::volumes::with_progress;
use crate::util::lock;

/// Lets one step at a time work for each namespace.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    pub(super) async fn take(&self, namespace: &str) -> OwnedMutexGuard<()> {
        let turn = {
            let mut all = lock(&self.0);
            all.retain(|_, turn| turn.strong_count() > 0);
            let turn = all.get(namespace).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(namespace.to_owned(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }
}

pub(super) async fn serve(
    Shared(backups): Shared<Backups>,
    Extension(who): Extension<Identity>,
    Extension(api): Extension<Arc<Api>>,
    request: Parts,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let query = Query::parse(request.uri.query())?;
    let [namespace, name] = ["namespace", "project"].map(|key| query.get(key).unwrap_or_default());
    let store = &backups.transfer.store;
    for verb in ["create", "delete"] {
        demand(store, &who, namespace, Action::new(verb, "", "pods", None)).await?;
    }
    if namespace.is_empty() || namespace == policy::NAMESPACE {
        return Err(bad_request("name a namespace other than kube-system").into());
    }
    if !is_project_name(name) {
        return Err(bad_request("the project's name is invalid").into());
    }
    let step: ReleaseData = read(&body)?;
    let lease = query.get(LEASE_PARAMETER).map(|lease| LeaseId::from_parameter(namespace, lease));
    if lease.as_ref().is_some_and(|lease| lease_of(&store.state(), lease).is_none()) {
        return Err(refuse(Reason::Expired, "another command has taken over the project").into());
    }
    let progress = Progress::new();
    let project = Project {
        backups,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        progress: progress.clone(),
    };
    let requester = Requester { lease, caller: Caller { api, who, request } };
    let work = async move {
        let result = Box::pin(project.perform(step, &requester)).await;
        let result = result.map_err(|error| bad_request(error.to_string()))?;
        Ok(Value::from_iter([("result", result)]))
    };
    Ok(with_progress(work.boxed(), progress))
}

impl Project {
    async fn perform(&self, step: ReleaseData, requester: &Requester) -> io::Result<Value> {
        let _turn = if matches!(
            step,
            ReleaseData::List | ReleaseData::IsUntouched(_) | ReleaseData::IsEmpty(_)
        ) {
            None
        } else {
            Some(self.backups.turns.take(&self.namespace).await)
        };
        Ok(match step {
            ReleaseData::List => {
                let state = self.state();
                json!(self.read(&state)?.whole(&state).collect::<Vec<_>>())
            }
            ReleaseData::Take { before, claims, pause_max_millis } => {
                json!(
                    self.take(before, &claims, pause_max_millis.map(Duration::from_millis)).await?
                )
            }
            ReleaseData::Stage(point) => self.stage(point).await?.into(),
            ReleaseData::Switch { point, by, writes } => {
                json!(self.switch(point, by, writes, requester).await?)
            }
            ReleaseData::IsUntouched(pod) => self.is_untouched(&pod).await?.into(),
            ReleaseData::IsEmpty(claim) => self.is_empty(&claim).await?.into(),
            ReleaseData::Purge => self.purge().await?.into(),
            ReleaseData::BeginRehearsal => json!(self.begin_rehearsal().await?),
            ReleaseData::EndRehearsal => {
                self.backups
                    .clones()?
                    .end_rehearsal(self.backups.client()?, &self.namespace)
                    .await?;
                Value::Null
            }
        })
    }

    async fn begin_rehearsal(&self) -> io::Result<Rehearsal> {
        // Otherwise a user could fill the cluster with the clones of clones.
        let state = self.state();
        let own = state.get(&Key::cluster(Kind::Namespace, &self.namespace));
        if own.is_some_and(|namespace| {
            namespace.meta().labels.get(policy::clones::DRILL_OF).is_some()
        }) {
            return Err(io::Error::other("the namespace is itself a temporary clone"));
        }
        self.backups.clones()?.begin_rehearsal(self.backups.client()?, &self.namespace).await
    }
}
