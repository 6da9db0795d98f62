//! Node taints and pod tolerations, which decide which pods a node rejects or evicts.

use std::time::Duration;

use serde_json::Value;

use crate::time::Millis;

/// The taint key for a node whose agent reports that it is not ready.
pub const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The taint key for a node whose agent has stopped sending heartbeats.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// The taint key for a node that has failed again before it had been steady.
pub const UNSTEADY: &str = "skiff.io/unsteady";

/// The taint key for a node whose disk is nearly full.
pub const DISK_PRESSURE: &str = "node.kubernetes.io/disk-pressure";

/// How long a pod without a matching toleration stays on a not-ready or unreachable node. The same default as in
/// Kubernetes.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// The effect of a taint on pods that do not tolerate it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// No new pods are scheduled on the node.
    NoSchedule,
    /// New pods are scheduled on other nodes if possible.
    PreferNoSchedule,
    /// Running pods are evicted, and no new pods are scheduled.
    NoExecute,
}

impl Effect {
    /// The wire representation.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::NoSchedule => "NoSchedule",
            Self::PreferNoSchedule => "PreferNoSchedule",
            Self::NoExecute => "NoExecute",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        [Self::NoSchedule, Self::PreferNoSchedule, Self::NoExecute]
            .into_iter()
            .find(|effect| effect.word() == word)
    }
}

/// An entry of a node's `spec.taints`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Taint {
    /// The taint's key.
    pub key: Box<str>,
    /// The taint's value, often empty.
    pub value: Box<str>,
    /// The taint's effect.
    pub effect: Effect,
    /// `timeAdded`, if set.
    pub added: Option<Millis>,
}

impl Taint {
    /// Parses an entry of `spec.taints`; `None` if its effect is unknown.
    #[must_use]
    pub fn read(taint: &Value) -> Option<Self> {
        Some(Self {
            key: text(&taint["key"]),
            value: text(&taint["value"]),
            effect: Effect::parse(taint["effect"].as_str()?)?,
            added: taint["timeAdded"].as_str().and_then(Millis::parse),
        })
    }
}

impl crate::NodeView {
    /// Whether the node has the taint [`UNSTEADY`].
    #[must_use]
    pub fn is_unsteady(&self) -> bool {
        self.taints.iter().any(|taint| &*taint.key == UNSTEADY)
    }
}

/// An entry of a pod's `spec.tolerations`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Toleration {
    key: Box<str>,
    /// The taint value to match; `None` for the operator `Exists`.
    value: Option<Box<str>>,
    /// The taint effect to match; `None` matches all effects.
    effect: Option<Effect>,
    /// How long a `NoExecute` taint is tolerated, in seconds; `None` means forever.
    pub seconds: Option<i64>,
}

impl Toleration {
    /// Parses an entry of `spec.tolerations`.
    #[must_use]
    pub fn read(toleration: &Value) -> Self {
        let exists = toleration["operator"].as_str() == Some("Exists");
        Self {
            key: text(&toleration["key"]),
            value: (!exists).then(|| text(&toleration["value"])),
            effect: toleration["effect"].as_str().and_then(Effect::parse),
            seconds: toleration["tolerationSeconds"].as_i64(),
        }
    }

    /// Whether this toleration applies to `NoExecute` taints with this key, and so overrides the default toleration.
    #[must_use]
    pub fn is_about(&self, key: &str) -> bool {
        (self.key.is_empty() || *self.key == *key)
            && matches!(self.effect, None | Some(Effect::NoExecute))
    }

    /// Whether this toleration matches `taint`.
    #[must_use]
    pub fn tolerates(&self, taint: &Taint) -> bool {
        let key = self.key == taint.key || (self.key.is_empty() && self.value.is_none());
        key && self.effect.is_none_or(|effect| effect == taint.effect)
            && self.value.as_ref().is_none_or(|value| *value == taint.value)
    }
}

/// How long a pod with these tolerations may stay on a node with this `NoExecute` taint; `None` means forever.
#[must_use]
pub fn tolerated(tolerations: &[Toleration], taint: &Taint) -> Option<Duration> {
    let mut matching =
        tolerations.iter().filter(|toleration| toleration.tolerates(taint)).peekable();
    if matching.peek().is_none() {
        return Some(Duration::ZERO);
    }
    let seconds = matching.filter_map(|toleration| toleration.seconds).min()?;
    Some(Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// Like [`tolerated`], for the not-ready or unreachable taint `key`. Defaults to [`PATIENCE`] if no toleration applies.
#[must_use]
pub(crate) fn tolerated_or_default(tolerations: &[Toleration], key: &str) -> Option<Duration> {
    if !tolerations.iter().any(|toleration| toleration.is_about(key)) {
        return Some(PATIENCE);
    }
    let taint = Taint { key: key.into(), value: "".into(), effect: Effect::NoExecute, added: None };
    tolerated(tolerations, &taint)
}

fn text(value: &Value) -> Box<str> {
    value.as_str().unwrap_or("").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_toleration_covers_a_taint() {
        let taint =
            Taint::read(&json!({"key": "gpu", "value": "a", "effect": "NoExecute"})).unwrap();
        let cases = [
            ("the same key and value", json!({"key": "gpu", "value": "a"}), true),
            ("another value", json!({"key": "gpu", "value": "b"}), false),
            ("any value of the key", json!({"key": "gpu", "operator": "Exists"}), true),
            ("anything", json!({"operator": "Exists"}), true),
            ("the same effect", json!({"key": "gpu", "value": "a", "effect": "NoExecute"}), true),
            ("another effect", json!({"key": "gpu", "value": "a", "effect": "NoSchedule"}), false),
            ("another key", json!({"key": "cpu", "operator": "Exists"}), false),
            ("no key and no operator", json!({"value": "a"}), false),
        ];
        for (name, toleration, expected) in cases {
            assert_eq!(Toleration::read(&toleration).tolerates(&taint), expected, "{name}");
        }
    }

    #[test]
    fn an_unreachable_node_is_tolerated_for_a_while() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let cases = [
            ("nothing is said", json!([]), seconds(300)),
            ("of another taint", json!([{"key": "gpu"}]), seconds(300)),
            ("of everything", json!([{"operator": "Exists"}]), None),
            (
                "the shortest counts",
                json!([{"key": UNREACHABLE, "operator": "Exists", "tolerationSeconds": 9},
                    {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 7}]),
                seconds(7),
            ),
            (
                "of a value that the taint has not",
                json!([{"key": UNREACHABLE, "value": "x"}]),
                seconds(0),
            ),
        ];
        for (name, list, expected) in cases {
            let list: Vec<_> = list.as_array().unwrap().iter().map(Toleration::read).collect();
            assert_eq!(tolerated_or_default(&list, UNREACHABLE), expected, "{name}");
        }
    }
}
