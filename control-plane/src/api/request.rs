//! A parsed and authorized request for stored objects: user, verb, target and options.

use std::sync::{Arc, Mutex};

use http::request::Parts;
use http::{HeaderMap, Method};
use skiff_api::{FieldSelector, Key, Kind, Resource, Subresource};
use skiff_engine::State;
use skiff_engine::admit::webhook::{Attempt, Operation};
use skiff_engine::rbac::Action;

use super::encode::Encoder;
use super::path::ResourcePath;
use super::{Api, not_allowed, not_found};
use crate::api::webhooks::Review;
use crate::http::negotiate;
use crate::http::query::Query;
use crate::http::response::Refused;
use crate::identity::audit::{AuditTarget, DRY_RUN, Entry};
use crate::identity::auth::{
    AccessRequest, Attributes, Identity, Origin, Requester, permit, unauthorized,
};
use crate::identity::authn::{Authentication, Credential};
use crate::util::{lock, now};

/// Maximum number of warnings per response. Each is a header, and clients limit the number of headers.
const WARNINGS_MAX: usize = 64;

/// The RBAC verb of a request.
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
    /// Derives the verb from the HTTP method and the target.
    ///
    /// # Errors
    /// 405 if the target does not support the method.
    pub(super) fn of(
        method: &Method,
        target: &ResourcePath,
        query: &Query,
    ) -> Result<Self, Refused> {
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
            _ if target.finalizes && method != Method::PUT => return Err(not_allowed()),
            ("GET" | "HEAD", None) if target.is_watch || query.flag("watch") => Self::Watch,
            _ if target.is_watch => return Err(not_allowed()),
            ("GET" | "HEAD", None) if !named => Self::List,
            ("GET" | "HEAD", Some(Subresource::Log)) => Self::Get,
            ("GET" | "HEAD", _) if is_written => Self::Get,
            ("POST", None) if !named => Self::Create,
            ("POST", Some(Subresource::Binding | Subresource::Eviction | Subresource::Token)) => {
                Self::Create
            }
            // Exec, attach and port-forward need the `create` verb even with GET: a WebSocket starts with a GET, and
            // read permission must not grant a shell.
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
        // A namespaced object can only be created under a namespace's path.
        let lacks_namespace = verb == Self::Create
            && target.namespace.is_none()
            && target.kind().info().scope == skiff_api::Scope::Namespaced;
        if lacks_namespace { Err(not_allowed()) } else { Ok(verb) }
    }

    pub(super) const fn as_str(self) -> &'static str {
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

/// An authorized request for stored objects, without its body.
pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) verb: Verb,
    pub(super) target: ResourcePath,
    pub(super) query: Query,
    pub(super) headers: HeaderMap,
    pub(super) who: Identity,
    pub(super) origin: Option<Origin>,
    pub(super) caller: Option<Authentication>,
    pub(super) audit: Entry,
    /// Warnings for the response; sent whether or not the request succeeds.
    pub(super) warnings: Mutex<Vec<String>>,
    /// Receives the writes instead of the store, if the request is part of a plan or an undo.
    pub(super) sandbox: Option<Arc<super::plan::Sandbox>>,
}

impl Call {
    /// Parses the request head and authorizes it. This is the only way to create a `Call`.
    ///
    /// # Errors
    /// 401 or 403 if access is denied, 400 or 405 for an invalid query or method.
    pub(super) async fn begin(
        api: Arc<Api>,
        target: ResourcePath,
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
            sandbox: parts.extensions.remove(),
        };
        let ResourcePath { of, namespace, name, .. } = call.target.clone();
        let action = Action {
            subresource: call.target.subresource_name(),
            ..Action::new(call.verb.as_str(), of.group(), of.kind().info().plural, None)
        };
        call.audit.about(AuditTarget { action, namespace, name });
        call.authorize(call.verb).await.inspect_err(|_| call.api.denials.record(&call))?;
        call.audit.allowed();
        Ok(call)
    }

    /// The caller, as a Kubernetes `UserInfo`.
    pub(super) fn user_info(&self) -> serde_json::Value {
        user_info(&self.who, self.caller.as_ref())
    }

    /// Checks that the client may use `verb` on the target.
    ///
    /// # Errors
    /// 403 if not; 503 if the decision needs a leader and there is none.
    pub(super) async fn authorize(&self, verb: Verb) -> Result<(), Refused> {
        // A user may be allowed to read only one object or one node's pods, so pass the field selector to
        // authorization. This applies only to list and watch. A malformed selector counts as empty.
        let fields = self
            .query
            .get("fieldSelector")
            .filter(|_| matches!(verb, Verb::List | Verb::Watch))
            .map(FieldSelector::parse)
            .and_then(Result::ok)
            .unwrap_or_default();
        let name = self.target.name.as_deref();
        let what = Attributes {
            verb: verb.as_str(),
            kind: self.target.kind(),
            group: self.target.of.group(),
            subresource: self.target.subresource,
            namespace: self.target.namespace.as_deref(),
            name: name.or_else(|| fields.exact("metadata.name")),
            node_selector: fields.exact("spec.nodeName"),
        };
        let who = Requester::known(&self.who);
        let what = match name.filter(|_| self.target.finalizes) {
            Some(namespace) => {
                let subresource = self.target.subresource_name();
                AccessRequest::Action(namespace, Action { subresource, ..what.action() })
            }
            None => AccessRequest::Objects(what),
        };
        permit(&self.api.store, &who, &what).await
    }

    /// Adds warnings to the response, without duplicates.
    pub(super) fn warn(&self, warnings: Vec<String>) {
        for warning in warnings {
            let mut all = lock(&self.warnings);
            if all.len() < WARNINGS_MAX && !all.contains(&warning) {
                all.push(warning);
            }
        }
    }

    /// Drains the collected warnings and adds the API version's deprecation warning, if any.
    pub(super) fn take_warnings(&self) -> Vec<String> {
        let mut all = lock(&self.warnings);
        all.drain(..).chain(self.target.of.deprecation()).collect()
    }

    /// The webhook review for a write; `None` if no webhook's rules match it. `key` is `None` for a new object.
    pub(super) fn review<'a>(
        &'a self,
        state: &'a State,
        operation: Operation,
        key: Option<&'a Key>,
        dry_run: bool,
    ) -> Option<Review<'a>> {
        self.api.webhooks.review(state, self.attempt(operation, key, dry_run))
    }

    /// Runs webhooks and admission policies for a request body that is not stored, such as an Eviction.
    ///
    /// # Errors
    /// The first denial.
    pub(super) async fn review_unstored(
        &self,
        state: &State,
        operation: Operation,
        dry_run: bool,
        body: &mut serde_json::Value,
    ) -> Result<(), Refused> {
        let (key, old) = (self.key()?, &serde_json::Value::Null);
        let attempt = self.attempt(operation, Some(&key), dry_run);
        let review = self.api.webhooks.review(state, attempt);
        skiff_engine::write::apply_mutating_policies(state, self, &attempt, body)?;
        if let Some(review) = &review {
            self.warn(review.mutate(old, body).await?);
        }
        skiff_engine::write::apply_policies(state, self, &attempt, old, body)?;
        if let Some(review) = &review {
            self.warn(review.validate(old, body).await?);
        }
        Ok(())
    }

    fn attempt<'a>(
        &'a self,
        operation: Operation,
        key: Option<&'a Key>,
        dry_run: bool,
    ) -> Attempt<'a> {
        let namespace = key.map(|key| &*key.namespace);
        Attempt {
            operation,
            of: &self.target.of,
            part: self.target.subresource,
            namespace: namespace.or(self.target.namespace.as_deref()).unwrap_or(""),
            name: key.map_or("", |key| &key.name),
            user: &self.who.user,
            groups: &self.who.groups,
            dry_run,
        }
    }

    /// Whether any webhook's rules match a create, update or delete of the request's target.
    pub(super) fn may_be_reviewed(&self) -> bool {
        let (state, key) = (self.api.store.state(), self.key().ok());
        let writes = [Operation::Create, Operation::Update, Operation::Delete];
        writes.into_iter().any(|write| self.review(&state, write, key.as_ref(), false).is_some())
    }

    /// The resource in the request path, if it is a custom resource.
    pub(super) fn custom(&self) -> Option<&Resource> {
        Some(&self.target.of).filter(|of| of.kind().is_custom())
    }

    /// The key of the object in the request path.
    ///
    /// # Errors
    /// 404 if the path refers to a collection.
    pub(super) fn key(&self) -> Result<Key, Refused> {
        self.target.key().ok_or_else(not_found)
    }

    /// An encoder for the response form that the client requested.
    ///
    /// # Errors
    /// 406 if the client accepts no supported media type.
    pub(super) fn encoder(&self) -> Result<Encoder, Refused> {
        let form = negotiate::form(&self.headers, self.query.get("includeObject"))?;
        Ok(Encoder { of: self.target.of.clone(), form, now: now() })
    }

    /// Whether the request is a dry run (`dryRun=All`).
    ///
    /// # Errors
    /// 422 for any other value.
    pub(super) fn dry_run(&self) -> Result<bool, Refused> {
        self.dry_run_or([])
    }

    /// Like `dry_run`, but also considers `listed`, the `dryRun` values from the request body.
    ///
    /// # Errors
    /// 422 for any value other than `All`.
    pub(super) fn dry_run_or<'a>(
        &'a self,
        listed: impl IntoIterator<Item = &'a str>,
    ) -> Result<bool, Refused> {
        let mut is_dry = false;
        for value in self.query.all("dryRun").chain(listed) {
            if value != "All" {
                let message =
                    format!("dryRun: Unsupported value: {value:?}: supported values: \"All\"");
                return Err(super::refuse(skiff_api::Reason::Invalid, message));
            }
            is_dry = true;
        }
        if is_dry {
            self.audit.remark(DRY_RUN.to_owned());
        }
        Ok(is_dry)
    }
}

/// The Kubernetes `UserInfo` of a request's sender.
pub(super) fn user_info(who: &Identity, caller: Option<&Authentication>) -> serde_json::Value {
    caller.map_or_else(
        || Credential::from(who.clone()).user_info(),
        |caller| caller.acting.user_info(),
    )
}
