//! Admission webhooks: matches them to a write, builds their requests, interprets their responses and locates their
//! backends. Follows Kubernetes' "Dynamic Admission Control". This module never calls a webhook; the control plane
//! does.

mod conditions;
mod verdict;

use serde_json::{Value, json};
use skiff_api::webhook::Webhook;
use skiff_api::{Key, Kind, LabelSelector, Labels, Object, Resource, Subresource, View, json};
use skiff_objects::AnyObject as _;

use crate::State;
use crate::policy::backup::clones::CLONE_OF;

pub(super) use verdict::Malformed;
pub use verdict::Verdict;

/// The operation of an admission request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are Kubernetes' admission operations")]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    /// The operation's name in rules and reviews, and the kind of its options object.
    pub(super) const fn names(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::Create => ("CREATE", Some("CreateOptions")),
            Self::Update => ("UPDATE", Some("UpdateOptions")),
            Self::Delete => ("DELETE", Some("DeleteOptions")),
            Self::Connect => ("CONNECT", None),
        }
    }
}

/// Describes a write for webhook matching. The old and new objects are passed separately, in the [`Resource::internal`]
/// version, or as null if absent.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The operation.
    pub operation: Operation,
    /// The requested resource.
    pub of: &'a Resource,
    /// The requested subresource, if any.
    pub part: Option<Subresource>,
    /// The object's namespace; empty for cluster-scoped kinds.
    pub namespace: &'a str,
    /// The object's name; empty if it is only in the request body.
    pub name: &'a str,
    /// The requesting user.
    pub user: &'a str,
    /// The requesting user's groups.
    pub groups: &'a [String],
    /// Whether this is a dry run.
    pub dry_run: bool,
}

/// A webhook whose rules match a write.
#[derive(Clone, Debug)]
pub struct Match<'a> {
    /// The webhook.
    pub hook: &'a Webhook,
    /// Whether the webhook may change the object.
    pub is_mutating: bool,
    /// The API version in which objects are sent to the webhook.
    pub of: Resource,
    configuration: &'a Object,
}

impl Attempt<'_> {
    /// The webhooks whose rules match the write, in call order.
    #[must_use]
    pub fn matches<'s>(&self, state: &'s State) -> Vec<Match<'s>> {
        let mut found = Vec::new();
        // Never call webhooks for webhook configurations, so that administrators can always remove a failing one.
        if self.of.group() == Kind::MutatingWebhookConfiguration.info().group {
            return found;
        }
        for configuration in state.webhook_configurations() {
            let View::Webhooks(hooks) = configuration.view() else {
                continue;
            };
            let is_mutating = configuration.kind() == Kind::MutatingWebhookConfiguration;
            found.extend(hooks.iter().filter_map(|hook| {
                let of = self.version_for(hook)?;
                Some(Match { hook, is_mutating, of, configuration })
            }));
        }
        found
    }

    fn version_for(&self, hook: &Webhook) -> Option<Resource> {
        let others = self.of.versions().filter(|_| hook.matches_equivalent);
        let mut versions = std::iter::once(self.of.clone()).chain(others);
        versions.find(|of| hook.covers(self.operation.names().0, of, self.part))
    }

    /// Whether a webhook's namespace and object selectors match the old or the new object.
    #[must_use]
    pub fn is_selected(&self, state: &State, hook: &Webhook, old: &Value, new: &Value) -> bool {
        self.matches_selectors(state, [&hook.namespaces, &hook.objects], old, new)
    }

    pub(super) fn matches_selectors(
        &self,
        state: &State,
        [for_namespaces, for_objects]: [&LabelSelector; 2],
        old: &Value,
        new: &Value,
    ) -> bool {
        let labels = |object: &Value| Labels::from_json(Some(object.metadata().labels()));
        let mut objects = [new, old].into_iter().filter(|object| !object.is_null());
        let in_namespace = match self.of.kind() {
            Kind::Namespace => {
                objects.clone().take(1).all(|own| for_namespaces.matches(&labels(own)))
            }
            _ => binds(state, for_namespaces, self.namespace),
        };
        in_namespace && objects.any(|object| for_objects.matches(&labels(object)))
    }

    /// Builds the `AdmissionReview` to send to a webhook.
    #[must_use]
    pub fn review(&self, to: &Match<'_>, uid: &str, old: &Value, new: &Value) -> Value {
        let version = format!("admission.k8s.io/{}", to.hook.review_version);
        json!({"apiVersion": version, "kind": "AdmissionReview", "request": self.request(&to.of, uid, old, new)})
    }

    /// Builds an `AdmissionRequest` with the objects in the version `to`.
    pub(super) fn request(&self, to: &Resource, uid: &str, old: &Value, new: &Value) -> Value {
        let kind = |of: &Resource| {
            let (group, version, kind) = of.body_kind(self.part);
            json!({"group": group, "version": version, "kind": kind})
        };
        let plural = self.of.kind().info().plural;
        let resource = |of: &Resource| json!({"group": of.group(), "version": of.version(), "resource": plural});
        let (operation, options) = self.operation.names();
        let options = options.map(|kind| json!({"apiVersion": "meta.k8s.io/v1", "kind": kind}));
        let name = if self.name.is_empty() { json::name(new) } else { self.name };
        let namespace = if self.of.kind() == Kind::Namespace { name } else { self.namespace };
        let groups = self.groups;
        let part = self.part.map_or("", Subresource::path);
        let mut request = json!({
            "uid": uid, "operation": operation, "name": name, "namespace": namespace,
            "kind": kind(to), "resource": resource(to), "subResource": part,
            "requestKind": kind(self.of), "requestResource": resource(self.of), "requestSubResource": part,
            "userInfo": {"username": self.user, "groups": groups},
            "object": self.shown(to, new), "oldObject": self.shown(to, old),
            "dryRun": self.dry_run, "options": options,
        });
        crate::object::edit::map(&mut request).retain(|_, value| *value != "");
        request
    }

    /// Whether the request body has the resource's own kind, as opposed to a Scale or an Eviction.
    #[must_use]
    pub fn is_of_own_kind(&self) -> bool {
        self.of.body_kind(self.part) == self.of.body_kind(None)
    }

    /// Converts an object to the version that the webhook expects.
    fn shown(&self, to: &Resource, object: &Value) -> Value {
        let mut object = object.clone();
        if self.is_of_own_kind() {
            self.of.internal().convert(&mut object, to);
        }
        object
    }
}

/// How many clones of clones are followed. The labels could also form a circle.
const ORIGINALS_MAX: usize = 8;

/// Whether a selector matches a namespace, or the original of that clone, whose data and keys it has.
fn binds(state: &State, selector: &LabelSelector, namespace: &str) -> bool {
    let find = |name: &str| state.get(&Key::cluster(Kind::Namespace, name));
    let Some(own) = find(namespace) else {
        return true;
    };
    let chain = std::iter::successors(Some(own), |clone| find(clone.meta().labels.get(CLONE_OF)?));
    chain.take(ORIGINALS_MAX).any(|namespace| selector.matches(&namespace.meta().labels))
}
