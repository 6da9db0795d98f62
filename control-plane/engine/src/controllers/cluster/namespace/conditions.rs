//! The conditions that say what a terminating namespace waits for. Types and reasons are Kubernetes'.
//!
//! The leader's loop for extension APIs reports in two of them, and the namespace controller waits until both are
//! false.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_api::{Kind, Millis, Object};
use skiff_objects::AnyObject as _;

use crate::object::condition::{self, Condition};
use crate::{Draft, State, Write};

/// Maximum number of causes that one message names.
const NAMED_MAX: usize = 20;

/// A condition type, with the reason and message of each status.
struct Type {
    name: &'static str,
    done: (&'static str, &'static str),
    waiting: (&'static str, &'static str),
}

const DISCOVERY: Type = Type {
    name: "NamespaceDeletionDiscoveryFailure",
    done: ("ResourcesDiscovered", "All resources successfully discovered"),
    waiting: (
        "DiscoveryFailed",
        "Discovery failed for some groups; repair or delete their APIServices",
    ),
};
const DELETION: Type = Type {
    name: "NamespaceDeletionContentFailure",
    done: ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
    waiting: ("ContentDeletionFailed", "Extension APIs have not deleted all their objects"),
};
const CONTENT: Type = Type {
    name: "NamespaceContentRemaining",
    done: ("ContentRemoved", "All content successfully removed"),
    waiting: ("SomeResourcesRemain", "Some resources are remaining"),
};
const FINALIZERS: Type = Type {
    name: "NamespaceFinalizersRemaining",
    done: ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
    waiting: ("SomeFinalizersRemain", "Some content in the namespace has finalizers remaining"),
};
/// Admission validates all group versions, so this condition is never true.
const PARSED: Condition<'static> = Condition {
    kind: "NamespaceDeletionGroupVersionParsingFailure",
    status: "False",
    reason: "ParsedGroupVersions",
    message: "All legacy kube types successfully parsed",
};

impl Type {
    fn set(&self, stored: &mut Value, mut causes: Vec<String>, now: Millis) {
        causes.sort();
        if causes.len() > NAMED_MAX {
            let omitted = causes.split_off(NAMED_MAX).len();
            causes.push(format!("and {omitted} more"));
        }
        let listed = format!("{}: {}", self.waiting.1, causes.join(", "));
        let (status, (reason, message)) = if causes.is_empty() {
            ("False", self.done)
        } else {
            ("True", (self.waiting.0, listed.as_str()))
        };
        condition::set(stored, &Condition { kind: self.name, status, reason, message }, now);
    }
}

/// What keeps a namespace's objects in extension APIs from being gone.
#[derive(Clone, Debug, Default)]
pub struct ExtensionContent {
    /// A message for each API whose resources could not be discovered.
    pub undiscovered: Vec<String>,
    /// A message for each resource that failed, or that still has objects.
    pub undeleted: Vec<String>,
}

impl ExtensionContent {
    /// The namespaces whose objects in extension APIs are to be deleted now.
    pub fn awaited(state: &State, now: Millis) -> impl Iterator<Item = &Object> {
        state.list(Kind::Namespace, None).filter(move |namespace| {
            super::emptied_from(namespace, now).is_some_and(|begins| begins <= now)
                && !super::has_pods(state, namespace)
                && !Self::is_gone(namespace)
        })
    }

    /// Whether the namespace's objects in extension APIs were reported as gone.
    pub(super) fn is_gone(namespace: &Object) -> bool {
        let value = namespace.to_value();
        [DISCOVERY, DELETION]
            .iter()
            .all(|of| value.condition(of.name).is_some_and(|found| found.status() == "False"))
    }

    /// The write that puts this report into the namespace's conditions.
    #[must_use]
    pub fn report(self, namespace: &Object, now: Millis) -> Option<Write> {
        let mut draft = Draft::of(namespace);
        self.set(draft.status_mut(), now);
        draft.write()
    }

    pub(super) fn set(self, status: &mut Value, now: Millis) {
        DISCOVERY.set(status, self.undiscovered, now);
        condition::set(status, &PARSED, now);
        DELETION.set(status, self.undeleted, now);
    }
}

/// Sets the conditions about the objects that Skiff itself still stores.
pub(super) fn set_remaining<'a>(
    status: &mut Value,
    content: impl Iterator<Item = &'a Object>,
    now: Millis,
) {
    let (mut kinds, mut finalizers) = (BTreeMap::new(), BTreeMap::new());
    for object in content {
        *kinds.entry(object.kind()).or_insert(0_usize) += 1;
        for finalizer in object.meta().finalizers.iter() {
            *finalizers.entry(finalizer).or_insert(0_usize) += 1;
        }
    }
    let kinds = kinds.into_iter().map(|(kind, count)| {
        let info = kind.info();
        format!("{}.{} has {count} resource instances", info.plural, info.group)
    });
    CONTENT.set(status, kinds.collect(), now);
    let finalizers =
        finalizers.into_iter().map(|(name, count)| format!("{name} in {count} resource instances"));
    FINALIZERS.set(status, finalizers.collect(), now);
}
