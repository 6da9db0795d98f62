//! The cluster's instance name, which identifies its containers, networks and VXLAN on the nodes' machines. It is
//! stored in an immutable ConfigMap, so that it survives a CA rotation. No I/O.

use serde_json::{Value, json};
use skiff_api::identity::{instance_of_ca, is_instance};
use skiff_api::{Key, Kind};
use skiff_engine::{Draft, Stamper, State, Write};

/// The namespace and name of the ConfigMap.
const CONFIG: (&str, &str) = ("kube-system", "skiff-cluster");
/// The ConfigMap key that holds the instance name.
const ENTRY: &str = "instance";

/// The cluster's instance name. If none is stored yet, it is derived from `ca_hash`.
pub(crate) fn of(state: &State, ca_hash: &str) -> String {
    written(state).unwrap_or_else(|| instance_of_ca(ca_hash))
}

/// Returns the write that stores the instance name, unless it is already stored.
pub(crate) fn ensure_stored(state: &State, ca_hash: &str, stamper: &mut Stamper) -> Option<Write> {
    if state.get(&key()).is_some() {
        return None;
    }
    let draft = Draft::new(Kind::ConfigMap, CONFIG.0, CONFIG.1, stamper)
        .with("data", json!({ENTRY: instance_of_ca(ca_hash)}))
        .with("immutable", true.into());
    Some(draft.create())
}

fn key() -> Key {
    Key::new(Kind::ConfigMap, CONFIG.0, CONFIG.1)
}

/// The stored instance name.
pub(crate) fn written(state: &State) -> Option<String> {
    let value = state.get(&key())?.to_value();
    let name = value.get("data")?.get(ENTRY).and_then(Value::as_str)?;
    is_instance(name).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_api::Millis;
    use skiff_engine::Command;

    #[test]
    fn the_name_comes_from_the_first_ca_and_stays() {
        let [first, second] = ["a1b2c3d4", "00000000"].map(|part| part.repeat(8));
        let mut state = State::default();
        assert_eq!(of(&state, &first), "skiff-a1b2c3", "as agents named it before");
        let mut stamper = Stamper::new(Millis(0), 1);
        let write = ensure_stored(&state, &first, &mut stamper).unwrap();
        let (term, at, writes) = (1, Millis(0), vec![write]);
        state.apply(&Command { term, at, writes });
        assert_eq!(of(&state, &second), "skiff-a1b2c3");
        assert_eq!(ensure_stored(&state, &second, &mut stamper), None);
    }
}
