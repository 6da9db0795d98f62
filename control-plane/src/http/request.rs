//! A request about objects, taken apart: who wants to do what with which objects, and how.

use std::sync::{Arc, Mutex, PoisonError};

use http::request::Parts;
use http::{HeaderMap, Method};
use skiff_api::{FieldSelector, Key, Kind, Millis, Resource, Subresource};
use skiff_engine::ownership::Writer;
use skiff_engine::rbac::Action;
use skiff_engine::webhook::{Attempt, Operation};
use skiff_engine::{State, admit};

use super::encode::Encoder;
use super::negotiate;
use super::path::Target;
use super::query::Query;
use super::reply::Refused;
use super::store::stamp;
use super::{Api, not_allowed, not_found};
use crate::audit::{About, DRY_RUN, Entry};
use crate::auth::{
    Attributes, Change, Identity, Origin, What, Who, authorize, permit, unauthorized,
};
use crate::authn::{Caller, Credential};
use crate::webhooks::Review;

/// Warnings in one answer; each is a header, and clients bound the number of those.
const WARNINGS_MAX: usize = 64;

/// What a request wants to do, in the words of authorization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
}

impl Verb {
    /// The verb of a method on a target.
    ///
    /// # Errors
    /// 405 if the target has no such method.
    pub(super) fn of(method: &Method, target: &Target, query: &Query) -> Result<Self, Refused> {
        let named = target.name.is_some();
        let is_written = matches!(
            target.subresource,
            None | Some(
                Subresource::Status
                    | Subresource::Approval
                    | Subresource::Scale
                    | Subresource::Resize
                    | Subresource::EphemeralContainers
                    | Subresource::Proxy
            )
        );
        let verb = match (method.as_str(), target.subresource) {
            ("GET" | "HEAD", None) if query.flag("watch") => Self::Watch,
            ("GET" | "HEAD", None) if !named => Self::List,
            ("GET" | "HEAD", Some(Subresource::Log)) => Self::Get,
            ("GET" | "HEAD", _) if is_written => Self::Get,
            ("POST", None) if !named => Self::Create,
            ("POST", Some(Subresource::Binding | Subresource::Eviction | Subresource::Token)) => {
                Self::Create
            }
            // A WebSocket begins with a GET, and the right to read must not give a shell.
            (
                "GET" | "POST",
                Some(Subresource::Exec | Subresource::Attach | Subresource::PortForward),
            )
            | ("POST", Some(Subresource::Proxy)) => Self::Create,
            ("OPTIONS", Some(Subresource::Proxy)) => Self::Get,
            ("PUT", _) if named && is_written => Self::Update,
            ("PATCH", _) if named && is_written => Self::Patch,
            ("DELETE", None | Some(Subresource::Proxy)) if named => Self::Delete,
            ("DELETE", None) if target.kind() != Kind::Namespace => Self::DeleteCollection,
            _ => return Err(not_allowed()),
        };
        // Creating needs a namespace to create in.
        let nowhere = verb == Self::Create
            && target.namespace.is_none()
            && target.kind().info().scope == skiff_api::Scope::Namespaced;
        if nowhere {
            Err(not_allowed())
        } else {
            Ok(verb)
        }
    }

    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

/// A request about objects, without its body.
pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) verb: Verb,
    pub(super) target: Target,
    pub(super) query: Query,
    pub(super) headers: HeaderMap,
    pub(super) who: Identity,
    pub(super) origin: Option<Origin>,
    pub(super) caller: Option<Caller>,
    pub(super) audit: Entry,
    /// What the answer warns of, whether the request succeeds or not.
    pub(super) warnings: Mutex<Vec<String>>,
}

impl Call {
    /// Takes the head of a request apart and authorizes it. There is no other way to a `Call`.
    ///
    /// # Errors
    /// 401, 403; 400 and 405 for a head that makes no sense.
    pub(super) async fn begin(
        api: Arc<Api>,
        target: Target,
        mut parts: Parts,
    ) -> Result<Self, Refused> {
        let who = parts.extensions.remove().ok_or_else(unauthorized)?;
        let query = Query::parse(parts.uri.query())?;
        let call = Self {
            api,
            verb: Verb::of(&parts.method, &target, &query)?,
            target,
            query,
            headers: parts.headers,
            who,
            origin: parts.extensions.remove(),
            caller: parts.extensions.remove(),
            audit: Entry::of(&parts.extensions),
            warnings: Mutex::default(),
        };
        let Target {
            of,
            namespace,
            name,
            subresource,
        } = call.target.clone();
        let action = Action {
            subresource: subresource.map_or("", Subresource::path),
            ..Action::new(call.verb.word(), of.group(), of.kind().info().plural, None)
        };
        call.audit.about(About {
            action,
            namespace,
            name,
        });
        call.authorize(call.verb).await?;
        call.audit.allowed();
        Ok(call)
    }

    /// Who asks, as Kubernetes' `UserInfo`.
    pub(super) fn user_info(&self) -> serde_json::Value {
        user_info(&self.who, self.caller.as_ref())
    }

    /// Refuses a verb that the client may not use on the target.
    ///
    /// # Errors
    /// 403; 503 if that depends on a leader and there is none.
    pub(super) async fn authorize(&self, verb: Verb) -> Result<(), Refused> {
        // A selector that can't be read selects nothing that would widen what is allowed.
        // Other verbs do not obey one.
        let fields = self
            .query
            .get("fieldSelector")
            .filter(|_| matches!(verb, Verb::List | Verb::Watch))
            .map(FieldSelector::parse);
        let fields = fields.and_then(Result::ok).unwrap_or_default();
        let what = Attributes {
            verb: verb.word(),
            kind: self.target.kind(),
            group: self.target.of.group(),
            subresource: self.target.subresource,
            namespace: self.target.namespace.as_deref(),
            name: self
                .target
                .name
                .as_deref()
                .or_else(|| fields.exact("metadata.name")),
            node_selector: fields.exact("spec.nodeName"),
        };
        permit(
            &self.api.store,
            &Who::known(&self.who),
            &What::Objects(what),
        )
        .await
    }

    /// Refuses a change that the client may not make, though it may make others of this kind.
    ///
    /// # Errors
    /// 403.
    pub(super) fn authorize_change(
        &self,
        change: Change<'_>,
        state: &State,
    ) -> Result<(), Refused> {
        self.audit.change(change);
        let what = What::Change(change);
        let who = Who {
            origin: self.origin,
            ..Who::known(&self.who)
        };
        authorize(&who, &what, state)?;
        if let Some(node) = self.who.node() {
            self.api.nodes.has_written(node);
        }
        Ok(())
    }

    /// Adds warnings to the answer, each once.
    pub(super) fn warn(&self, warnings: Vec<String>) {
        for warning in warnings {
            let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() < WARNINGS_MAX && !all.contains(&warning) {
                all.push(warning);
            }
        }
    }

    /// The warnings of the answer.
    pub(super) fn take_warnings(&self) -> Vec<String> {
        let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        all.drain(..).chain(self.target.of.deprecation()).collect()
    }

    /// What admission needs to know of the request.
    pub(super) fn admission<'a>(
        &'a self,
        state: &'a State,
        writer: Writer<'a>,
    ) -> admit::Request<'a> {
        admit::Request {
            state,
            stamp: stamp(),
            user: &self.who.user,
            writer,
            custom: self.custom(),
        }
    }

    /// The review of a write by webhooks, if the rules of any cover it. A new object has no `key` yet.
    pub(super) fn review<'a>(
        &'a self,
        state: &'a State,
        operation: Operation,
        key: Option<&'a Key>,
        dry_run: bool,
    ) -> Option<Review<'a>> {
        let namespace = key.map(|key| &*key.namespace);
        let attempt = Attempt {
            operation,
            of: &self.target.of,
            part: self.target.subresource,
            namespace: namespace.or(self.target.namespace.as_deref()).unwrap_or(""),
            name: key.map_or("", |key| &key.name),
            user: &self.who.user,
            groups: &self.who.groups,
            dry_run,
        };
        self.api.webhooks.review(state, attempt)
    }

    /// Whether the rules of a webhook name some write to the request's target.
    pub(super) fn may_be_reviewed(&self) -> bool {
        let (state, key) = (self.api.store.state(), self.key().ok());
        let writes = [Operation::Create, Operation::Update, Operation::Delete];
        writes
            .into_iter()
            .any(|write| self.review(&state, write, key.as_ref(), false).is_some())
    }

    /// The version of a custom kind that the path names.
    pub(super) fn custom(&self) -> Option<&Resource> {
        Some(&self.target.of).filter(|of| of.kind().is_custom())
    }

    /// The object's key.
    ///
    /// # Errors
    /// 404 if the path names a collection.
    pub(super) fn key(&self) -> Result<Key, Refused> {
        self.target.key().ok_or_else(not_found)
    }

    /// How the client wants to read objects of the kind.
    ///
    /// # Errors
    /// 406 if it accepts no form that is served.
    pub(super) fn encoder(&self) -> Result<Encoder, Refused> {
        let form = negotiate::form(&self.headers, self.query.get("includeObject"))?;
        Ok(Encoder {
            of: self.target.of.clone(),
            form,
            now: now(),
        })
    }

    /// Whether the request only tries: `dryRun=All`.
    ///
    /// # Errors
    /// 422 for another word.
    pub(super) fn dry_run(&self) -> Result<bool, Refused> {
        self.dry_run_or([])
    }

    /// The same, with the values of `dryRun` in a body.
    ///
    /// # Errors
    /// 422 for another word.
    pub(super) fn dry_run_or<'a>(
        &'a self,
        listed: impl IntoIterator<Item = &'a str>,
    ) -> Result<bool, Refused> {
        let is_dry = dry_run(self.query.all("dryRun").chain(listed))?;
        if is_dry {
            self.audit.remark(DRY_RUN.to_owned());
        }
        Ok(is_dry)
    }
}

/// Kubernetes' `UserInfo` of a request's sender.
pub(super) fn user_info(who: &Identity, caller: Option<&Caller>) -> serde_json::Value {
    caller.map_or_else(
        || Credential::from(who.clone()).user_info(),
        |caller| caller.acting.user_info(),
    )
}

/// Reads the values of `dryRun`.
///
/// # Errors
/// 422 for any other than `All`.
fn dry_run<'a>(values: impl Iterator<Item = &'a str>) -> Result<bool, Refused> {
    let mut found = false;
    for value in values {
        if value != "All" {
            let message =
                format!("dryRun: Unsupported value: {value:?}: supported values: \"All\"");
            return Err(super::refuse(skiff_api::Reason::Invalid, message));
        }
        found = true;
    }
    Ok(found)
}

/// The time.
pub(super) fn now() -> Millis {
    jiff::Timestamp::now().into()
}
