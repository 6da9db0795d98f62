//! Binds a node name to the first key that joins with it. The Node and its key are created in one write, so only one of
//! two concurrent agents gets the name.

use serde_json::json;
use skiff_api::identity::{CERTIFIED_BY, PUBLIC_KEY};
use skiff_api::{Key, Kind, Reason, Status};
use skiff_engine::{Draft, Outcome, Stamper, State, Write};
use skiff_store::Store;

use crate::http::response::unavailable;
use crate::identity::credentials::{self, KeyHash};
use crate::util::stamper;

/// Maximum attempts when the Node is changed concurrently.
const TRIES: usize = 16;

/// Binds a node name to a key and records which CA certifies it.
///
/// # Errors
/// 409, with the remedy, if the name is bound to another key; 503 if the write fails.
pub(super) async fn joined(
    store: &Store,
    node: &str,
    key: &KeyHash,
    certified_by: &str,
) -> Result<(), Status> {
    let decide =
        |state: &State, stamper: &mut Stamper| join(node, key, certified_by, state, stamper);
    write(store, decide).await
}

/// Records a certificate renewal on the Node. `asked` is the key of the new certificate. `shown` is the key that the
/// node authenticated with; `None` if an older server forwarded the request.
///
/// # Errors
/// 404 if the Node was deleted; 503 if the write fails.
pub(super) async fn renewed(
    store: &Store,
    node: &str,
    shown: Option<&KeyHash>,
    asked: &KeyHash,
    certified_by: Option<&str>,
) -> Result<(), Status> {
    write(store, |state, _| renew(node, shown, asked, certified_by, state)).await
}

async fn write(
    store: &Store,
    decide: impl Fn(&State, &mut Stamper) -> Result<Option<Write>, Status>,
) -> Result<(), Status> {
    for _ in 0..TRIES {
        let Some(write) = decide(&store.state(), &mut stamper())? else {
            return Ok(());
        };
        let outcomes = store.propose(vec![write]).await.map_err(unavailable)?;
        if matches!(*outcomes, [Outcome::Done(_)]) {
            return Ok(());
        }
    }
    Err(unavailable("the Node keeps being changed concurrently; try again"))
}

fn join(
    node: &str,
    key: &KeyHash,
    certified_by: &str,
    state: &State,
    stamper: &mut Stamper,
) -> Result<Option<Write>, Status> {
    let text = key.to_string();
    let Some(found) = state.get(&Key::cluster(Kind::Node, node)) else {
        let draft = Draft::new(Kind::Node, "", node, stamper)
            .with_meta("annotations", json!({PUBLIC_KEY: text, CERTIFIED_BY: certified_by}))
            .with("spec", json!({}));
        return Ok(Some(draft.create()));
    };
    if found.meta().deletion.is_some() {
        let why = "the node is being deleted; join again after the deletion has finished";
        return Err(Status::conflict(Kind::Node, node, why));
    }
    let keys = found.node().map_or(&[][..], |node| &node.public_keys);
    let mut draft = Draft::of(found);
    draft.annotate(CERTIFIED_BY, Some(certified_by));
    if keys.iter().any(|key| **key == *text) {
        return Ok(draft.write());
    }
    if keys.is_empty() && !credentials::has_agent(found) {
        draft.annotate(PUBLIC_KEY, Some(&text));
        return Ok(draft.write());
    }
    let why = format!(
        "a node named {node} already exists and has a different key. Join with another --name, or, if this machine \
         replaces that node, remove the node first: skiff node remove {node} --yes"
    );
    Err(Status::failure(Reason::Conflict, why))
}

fn renew(
    node: &str,
    shown: Option<&KeyHash>,
    asked: &KeyHash,
    certified_by: Option<&str>,
    state: &State,
) -> Result<Option<Write>, Status> {
    let found = state.get(&Key::cluster(Kind::Node, node));
    let found = found.ok_or_else(|| Status::not_found(Kind::Node, node))?;
    let known = found.node().and_then(|node| node.public_keys.first());
    let known = known.and_then(|key| KeyHash::parse(key));
    let mut draft = Draft::of(found);
    if certified_by.is_some() {
        draft.annotate(CERTIFIED_BY, certified_by);
    }
    // If no key is known for the node yet, record none now: it is recorded when the new certificate is first used.
    if let Some(shown) = shown.or(known.as_ref()) {
        draft.annotate(PUBLIC_KEY, Some(&credentials::renewed(shown, asked)));
    }
    Ok(draft.write())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::join::AGENT_ID;
    use skiff_api::{Millis, Object};
    use skiff_engine::Command;

    /// A state with a Node `n1` that has these annotations.
    fn state(annotations: &serde_json::Value) -> State {
        let node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": "n1", "annotations": annotations}});
        let create = Write::create(Object::from_value(node).unwrap());
        applied(State::default(), create)
    }

    fn applied(mut state: State, write: Write) -> State {
        state.apply(&Command { term: 1, at: Millis(0), writes: vec![write] });
        state
    }

    fn keys(state: &State, node: &str) -> String {
        let node = state.get(&Key::cluster(Kind::Node, node)).unwrap();
        node.node().unwrap().public_keys.join(",")
    }

    #[test]
    fn a_name_belongs_to_the_key_that_joined_first() {
        let [first, two] = [b"1", b"2"].map(|key| KeyHash::of(key));
        let ours = json!({PUBLIC_KEY: first.to_string()});
        // Columns: case name, annotations of the Node `n1`, key that joins as `n1`, key that owns the name afterwards
        // (or the error).
        let cases = [
            ("its own key again", ours.clone(), &first, Ok(&first)),
            ("another key", ours, &two, Err("skiff node remove n1 --yes")),
            ("made by hand", json!({"team": "blue"}), &two, Ok(&two)),
            ("an agent's of before", json!({AGENT_ID: "x"}), &first, Err("has a different key")),
        ];
        let mut stamper = Stamper::new(Millis(0), 1);
        for (name, annotations, key, expected) in cases {
            let state = state(&annotations);
            match (join("n1", key, "ca", &state, &mut stamper), expected) {
                (Ok(write), Ok(expected)) => {
                    let state = write.map_or(state.clone(), |write| applied(state, write));
                    assert_eq!(keys(&state, "n1"), expected.to_string(), "{name}");
                }
                (Err(status), Err(words)) => {
                    assert_eq!(status.code, 409, "{name}");
                    assert!(status.message.contains(words), "{name}: {}", status.message);
                }
                (found, _) => panic!("{name}: {found:?}"),
            }
        }
        let made = join("n2", &two, "ca", &State::default(), &mut stamper).unwrap();
        let state = applied(State::default(), made.unwrap());
        assert_eq!(keys(&state, "n2"), two.to_string(), "a new name");
    }

    #[test]
    fn a_renewal_transfers_the_name_from_the_presented_key() {
        let [old, new] = [b"1", b"2"].map(|key| KeyHash::of(key));
        let before = state(&json!({PUBLIC_KEY: old.to_string(), CERTIFIED_BY: "ca"}));
        assert_eq!(renew("n1", Some(&old), &old, Some("ca"), &before), Ok(None), "the same key");
        for shown in [Some(&old), None] {
            let write = renew("n1", shown, &new, Some("ca"), &before).unwrap().unwrap();
            let after = applied(before.clone(), write);
            assert_eq!(keys(&after, "n1"), format!("{new},{old}"));
            let write = renew("n1", Some(&new), &new, Some("ca"), &after).unwrap().unwrap();
            assert_eq!(keys(&applied(after, write), "n1"), new.to_string());
        }
        let gone = renew("n9", Some(&old), &old, Some("ca"), &before).unwrap_err();
        assert_eq!(gone.code, 404);
    }
}
