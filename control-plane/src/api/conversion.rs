//! Converts custom resources between versions through their CRD's webhook. Admission sees objects in the version of the
//! request, and the store gets them in the storage version. An object that already has the wanted version is never
//! sent, so such requests work while the webhook is down.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{Key, Object, Reason, Resource, Status};
use skiff_engine::admit::conversion::{self, Review};
use skiff_engine::write::Admitted;
use skiff_engine::{Change, State};
use skiff_objects::AnyObject as _;

use super::Api;
use super::filter::Filter;
use super::request::Call;
use super::webhooks::Webhooks;
use crate::util::stamper;

/// Timeout of one call. It equals the default of admission webhooks.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of objects per call.
const BATCH_OBJECTS: usize = 100;
/// No object is added to a call of this size, so that the response stays within the client's limit.
const BATCH_BYTES: usize = 1 << 20;
/// Size limit of the converted objects of one list, which are held in memory so that a failure can still be reported.
const LIST_BYTES_MAX: usize = 128 << 20;

impl Webhooks {
    /// Converts `objects` to the version `to` in one call.
    pub(super) async fn convert(
        &self,
        state: &State,
        to: &Resource,
        objects: Vec<Value>,
    ) -> Result<Vec<Value>, Status> {
        let Some((hook, first)) = to.conversion().zip(objects.first()) else {
            return Ok(objects);
        };
        let uid = stamper().uid();
        let review = Review { hook, uid: uid.as_str(), to, objects: &objects };
        let request = review.request().to_string().into();
        let answer = Box::pin(self.post(state, &hook.client, TIMEOUT, request)).await;
        answer.and_then(|body| review.read(&body)).map_err(|why| {
            let from = first.api_version();
            let kind = to.kind();
            let message = format!("conversion webhook for {from}, Kind={kind} failed: {why}");
            Status::failure(Reason::InternalError, message)
        })
    }
}

/// Converts objects to one version of a kind that has a conversion webhook.
pub(super) struct Converter {
    api: Arc<Api>,
    to: Resource,
}

impl Call {
    /// The converter to the request's version; `None` unless the kind has a conversion webhook.
    pub(super) fn converter(&self) -> Option<Converter> {
        self.target
            .of
            .conversion()
            .map(|_| Converter { api: Arc::clone(&self.api), to: self.target.of.clone() })
    }

    /// A stored object with the fields of the request's version.
    pub(super) async fn converted(&self, object: &Object) -> Result<Object, Status> {
        match self.converter() {
            Some(converter) => Box::pin(converter.convert_object(object)).await,
            None => Ok(object.clone()),
        }
    }

    /// A state in which the objects that match `filter` have the fields of the request's version. It may lack the
    /// objects up to the key `after`, and those that follow the first `limit + 1` matches.
    pub(super) async fn converted_state(
        &self,
        state: State,
        filter: &Filter,
        after: Option<&Key>,
        limit: Option<usize>,
    ) -> Result<State, Status> {
        match self.converter() {
            Some(converter) => Box::pin(converter.select(&state, filter, after, limit)).await,
            None => Ok(state),
        }
    }
}

impl Converter {
    /// Converts objects in place, in as few calls as the limits allow.
    pub(super) async fn all(&self, mut objects: Vec<&mut Object>) -> Result<(), Status> {
        let wanted = self.to.api_version();
        objects.retain(|object| object.api_version() != wanted);
        let mut rest = objects.into_iter();
        while rest.len() > 0 {
            let (mut batch, mut sent, mut bytes) = (Vec::new(), Vec::new(), 0);
            while batch.len() < BATCH_OBJECTS
                && bytes < BATCH_BYTES
                && let Some(object) = rest.next()
            {
                bytes += object.body().len();
                sent.push(conversion::source(&self.to, object));
                batch.push(object);
            }
            let state = self.api.store.state();
            let converted = self.api.webhooks.convert(&state, &self.to, sent).await?;
            for (object, value) in batch.into_iter().zip(converted) {
                *object = conversion::result(object, value)?;
            }
        }
        Ok(())
    }

    async fn convert_object(&self, object: &Object) -> Result<Object, Status> {
        let mut object = object.clone();
        self.all(vec![&mut object]).await?;
        Ok(object)
    }

    async fn select(
        &self,
        state: &State,
        filter: &Filter,
        after: Option<&Key>,
        limit: Option<usize>,
    ) -> Result<State, Status> {
        let coarse = filter.on_metadata();
        let mut candidates = coarse.select(state, after);
        let (mut matches, mut bytes) = (Vec::new(), 0);
        while limit.is_none_or(|limit| matches.len() <= limit) {
            let mut batch: Vec<Object> = candidates.by_ref().take(BATCH_OBJECTS).cloned().collect();
            if batch.is_empty() {
                break;
            }
            let wanted = self.to.api_version();
            let copied = batch.iter().filter(|object| object.api_version() != wanted);
            bytes += copied.map(|object| object.body().len()).sum::<usize>();
            if bytes > LIST_BYTES_MAX {
                let why = format!(
                    "cannot convert more than {LIST_BYTES_MAX} bytes for one list; set a limit or a label selector"
                );
                return Err(Status::failure(Reason::RequestEntityTooLarge, why));
            }
            self.all(batch.iter_mut().collect()).await?;
            matches.extend(batch.into_iter().filter(|object| filter.passes(object)));
        }
        Ok(State::restore(state.revision(), matches))
    }

    /// Converts both sides of a change, unless the metadata shows that it does not concern `filter`.
    pub(super) async fn change(&self, change: &mut Change, filter: &Filter) -> Result<(), Status> {
        if filter.on_metadata().transition(change).is_none() {
            return Ok(());
        }
        self.all(change.was.iter_mut().chain(&mut change.now).collect()).await
    }

    /// Makes an admitted request write the storage version. Returns the object as the client will read it, so nothing
    /// is stored that the webhook cannot convert back.
    pub(super) async fn store<'a>(
        &self,
        state: &'a State,
        admitted: &mut Admitted<'a>,
    ) -> Result<Object, Status> {
        let Some(to) =
            self.to.in_version(&self.to.stored_api_version()).filter(|_| admitted.stores())
        else {
            return Ok(admitted.object().clone());
        };
        let api = Arc::clone(&self.api);
        let stored = Self { api, to }.convert_object(admitted.object()).await?;
        let shown = self.convert_object(&stored).await?;
        admitted.store_as(state, stored);
        Ok(shown)
    }
}
