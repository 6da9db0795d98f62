//! Resets the credentials in a restored state: join tokens and CA rotation. No I/O.

use skiff_api::Millis;
use skiff_engine::{Command, Stamper, Write};
use skiff_store::snapshot::StateAt;

use crate::identity::{ca_rotation, instance, token};

/// Which CA the restored cluster uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestoredCa {
    /// The original CA, so existing certificates stay valid.
    Kept,
    /// A new CA, created at the first start.
    New,
}

/// Revokes all join tokens, which may have leaked since the backup. With a new CA, also drops the CA rotation state.
///
/// If the state has no instance name, stores one derived from `ca_hash`. Agents use that name to recognize this
/// cluster's containers.
pub(super) fn reset_credentials(
    mut at: StateAt,
    ca: RestoredCa,
    ca_hash: &str,
    now: Millis,
) -> StateAt {
    let mut writes = token::revoke_all(&at.state);
    let mut stamper = Stamper::new(now, rand::random());
    writes.extend(instance::ensure_stored(&at.state, ca_hash, &mut stamper));
    if ca == RestoredCa::New {
        let replaced = at.state.get(&ca_rotation::key());
        writes.extend(replaced.map(Write::remove));
    }
    at.state.apply(&Command { term: at.mark.term, at: now, writes });
    at.mark.revision = at.state.revision().0;
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use skiff_engine::State;

    use crate::identity::ca_rotation::{CaRotation, Stage};
    use crate::identity::token::{Token, TokenTerms, Usage};
    use skiff_store::checkpoint::Mark;

    #[test]
    fn a_restored_cluster_keeps_its_name_and_no_token() {
        let hash = "a1b2c3d4".repeat(8);
        let mut stamper = Stamper::new(Millis(0), 1);
        let terms = TokenTerms { usage: Usage::Server, expires: None, description: String::new() };
        let token = Token::generate(&hash);
        let stage = Stage::Settled { ca: "CA".into() };
        let rotation = CaRotation { step: 3, stage };
        let mut state = State::default();
        let writes = [
            Some(token.draft(&terms, &mut stamper).create()),
            rotation.write(&state, &mut stamper),
        ];
        let (term, at) = (1, Millis(0));
        let writes = writes.into_iter().flatten().collect();
        state.apply(&Command { term, at, writes });
        for (ca, is_followed) in [(RestoredCa::Kept, true), (RestoredCa::New, false)] {
            let (mark, state) = (Mark::default(), state.clone());
            let at = reset_credentials(StateAt { mark, state }, ca, &hash, Millis(0));
            assert!(at.state.get(&token.key()).is_none());
            assert_eq!(instance::of(&at.state, "another"), "skiff-a1b2c3");
            assert_eq!(CaRotation::read(&at.state).is_some(), is_followed, "{ca:?}");
            assert_eq!(at.mark.revision, at.state.revision().0);
        }
    }
}
