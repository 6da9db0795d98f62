//! The state of a CA rotation, stored in the Secret `kube-system/skiff-ca`. Each server applies it independently. No
//! I/O.
//!
//! | stage | trusted | signs server certificates | signs client certificates |
//! |---|---|---|---|
//! | introduced | both | the old CA | the new CA |
//! | in use | both | the new CA | the new CA |
//! | settled | the new CA | the new CA | the new CA |
//!
//! A server must never meet a peer whose certificate is from a CA that it does not trust. So a stage begins only after
//! every server has applied the previous one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use skiff_api::identity::CERTIFIED_BY;
use skiff_api::json::annotation;
use skiff_api::{Key, Kind, Object};
use skiff_engine::{Draft, Stamper, State, Write};

use crate::identity::credentials::has_agent;
use crate::util::secret_text;

/// Namespace and name of the Secret that holds the CA rotation state. Nodes can never read it, even if their pods
/// reference it.
const SECRET: (&str, &str) = ("kube-system", "skiff-ca");
const TYPE: &str = "skiff.io/ca";

/// The current stage of the CA rotation, and a step number that keeps growing across rotations. A server ignores a step
/// lower than the one it has applied, because its replicated state may be older than the keys on its disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CaRotation {
    pub(crate) step: u64,
    pub(crate) stage: Stage,
}

/// A stage of CA rotation. All certificates and keys are in PEM.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Both CAs are trusted; the servers still present certificates from the old one.
    Introduced {
        /// The new CA's certificate.
        ca: String,
        /// The new CA's private key.
        key: String,
    },
    /// The servers present certificates from the new CA; the old one is still trusted.
    InUse {
        /// The new CA's certificate.
        ca: String,
        /// The old CA's certificate.
        old: String,
    },
    /// Only the new CA is trusted.
    Settled {
        /// The new CA's certificate.
        ca: String,
    },
}

/// Prints only the stage's name, never a key.
impl std::fmt::Debug for Stage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl Stage {
    /// The stage's name, as stored in the Secret and shown to users.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Introduced { .. } => "introduced",
            Self::InUse { .. } => "in-use",
            Self::Settled { .. } => "settled",
        }
    }

    fn entries(&self) -> Vec<(&'static str, &str)> {
        match self {
            Self::Introduced { ca, key } => vec![("ca.crt", ca), ("ca.key", key)],
            Self::InUse { ca, old } => vec![("ca.crt", ca), ("old.crt", old)],
            Self::Settled { ca } => vec![("ca.crt", ca)],
        }
    }
}

/// Whether this is the rotation Secret, which may hold the new CA's key.
pub(crate) fn is_rotation_secret(namespace: &str, name: &str) -> bool {
    (namespace, name) == SECRET
}

/// Key of the rotation Secret.
pub(crate) fn key() -> Key {
    Key::new(Kind::Secret, SECRET.0, SECRET.1)
}

impl CaRotation {
    /// Reads the rotation from the state; `None` if the CA has never been rotated.
    pub(crate) fn read(state: &State) -> Option<Self> {
        let secret = state.get(&key())?.to_value();
        let text = |name: &str| secret_text(&secret, name);
        let stage = match text("stage")?.as_str() {
            "introduced" => Stage::Introduced { ca: text("ca.crt")?, key: text("ca.key")? },
            "in-use" => Stage::InUse { ca: text("ca.crt")?, old: text("old.crt")? },
            "settled" => Stage::Settled { ca: text("ca.crt")? },
            _ => return None,
        };
        let step = text("step")?.parse().ok()?;
        Some(Self { step, stage })
    }

    /// The write that stores this rotation step, replacing the one in `state`.
    pub(crate) fn write(&self, state: &State, stamper: &mut Stamper) -> Option<Write> {
        let draft = match state.get(&key()) {
            Some(old) => Draft::of(old),
            None => Draft::new(Kind::Secret, SECRET.0, SECRET.1, stamper).with("type", TYPE.into()),
        };
        let step = self.step.to_string();
        let heads = [("step", step.as_str()), ("stage", self.stage.name())];
        let entries = heads.into_iter().chain(self.stage.entries());
        let data: Map<String, Value> =
            entries.map(|(name, text)| (name.to_owned(), STANDARD.encode(text).into())).collect();
        draft.with("data", data.into()).write()
    }

    /// Whether a rotation is in progress.
    pub(crate) const fn is_in_progress(&self) -> bool {
        match self.stage {
            Stage::Introduced { .. } | Stage::InUse { .. } => true,
            Stage::Settled { .. } => false,
        }
    }
}

/// Names of the nodes that have a certificate.
pub(crate) fn certified(state: &State) -> Vec<String> {
    let nodes = state.list(Kind::Node, None);
    nodes.filter(|node| is_certified(node)).map(|node| node.key().name.to_string()).collect()
}

/// Names of the nodes whose certificate is not from the CA with this hash.
pub(crate) fn nodes_on_other_ca(state: &State, ca_hash: &str) -> Vec<String> {
    let nodes = state.list(Kind::Node, None);
    let by_other = |node: &&Object| {
        is_certified(node) && annotation(&node.to_value(), CERTIFIED_BY) != ca_hash
    };
    nodes.filter(by_other).map(|node| node.key().name.to_string()).collect()
}

/// Whether an agent has joined as this node. Other Nodes were created manually.
fn is_certified(node: &Object) -> bool {
    node.node().is_some_and(|known| !known.public_keys.is_empty()) || has_agent(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::join::AGENT_ID;
    use serde_json::json;
    use skiff_api::Millis;
    use skiff_api::identity::PUBLIC_KEY;
    use skiff_engine::Command;

    #[test]
    fn users_of_the_old_ca_are_named() {
        let node = |name: &str, annotations: Value| {
            let node = json!({"apiVersion": "v1", "kind": "Node",
                "metadata": {"name": name, "annotations": annotations}});
            Write::create(Object::from_value(node).unwrap())
        };
        let mut state = State::default();
        let writes = vec![
            node("renewed", json!({PUBLIC_KEY: "a", CERTIFIED_BY: "new"})),
            node("late", json!({PUBLIC_KEY: "b", CERTIFIED_BY: "old"})),
            node("older", json!({PUBLIC_KEY: "c"})),
            node("ancient", json!({AGENT_ID: "x"})),
            node("by-hand", json!({})),
        ];
        let (term, at) = (1, Millis(0));
        state.apply(&Command { term, at, writes });
        assert_eq!(nodes_on_other_ca(&state, "new"), ["ancient", "late", "older"]);
        assert_eq!(certified(&state), ["ancient", "late", "older", "renewed"]);
    }

    #[test]
    fn a_stage_reads_back_and_leaves_no_key_behind() {
        let [ca, key, old] = ["CA", "KEY", "OLD"].map(str::to_owned);
        let stages = [
            Stage::Introduced { ca: ca.clone(), key },
            Stage::InUse { ca: ca.clone(), old },
            Stage::Settled { ca },
        ];
        let mut state = State::default();
        assert_eq!(CaRotation::read(&state), None);
        let mut stamper = Stamper::new(Millis(0), 1);
        for (step, stage) in (1..).zip(stages) {
            let rotation = CaRotation { step, stage };
            let write = rotation.write(&state, &mut stamper).unwrap();
            let (term, at, writes) = (1, Millis(0), vec![write]);
            state.apply(&Command { term, at, writes });
            assert_eq!(CaRotation::read(&state).as_ref(), Some(&rotation));
            assert_eq!(rotation.write(&state, &mut stamper), None);
            let has_key =
                secret_text(&state.get(&super::key()).unwrap().to_value(), "ca.key").is_some();
            assert_eq!(has_key, step == 1, "{rotation:?}");
        }
    }
}
