//! Decides whether a server may be removed. A removal that would lose the quorum is rejected. Pure.

use skiff_store::raft::RaftStatus;

use super::{Members, Role, is_active, role};

/// The quorum for a given number of voters.
#[must_use]
pub fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Checks whether a server may be removed. `force` allows losing the quorum, but never removing the last voter.
///
/// # Errors
/// A message with the cause and the remedy.
pub fn check(members: &Members, status: &RaftStatus, id: u64, force: bool) -> Result<(), String> {
    let name = |id: u64| match members.get(&id) {
        Some(member) => member.name.clone(),
        None => format!("server {id}"),
    };
    match role(status, id) {
        None | Some(Role::Learner) => return Ok(()),
        Some(Role::Leader | Role::Voter) => {}
    }
    let others: Vec<u64> = status.voters.iter().copied().filter(|other| *other != id).collect();
    if others.is_empty() {
        return Err(format!(
            "{} is the last voter and cannot be removed; first add another server with `skiff cluster add`, or wait until one has caught up",
            name(id)
        ));
    }
    let unreachable: Vec<String> = others
        .iter()
        .filter(|other| !is_active(status, **other))
        .map(|other| name(*other))
        .collect();
    let alive = others.len() - unreachable.len();
    let needed = quorum(others.len());
    if alive >= needed || force {
        return Ok(());
    }
    Err(format!(
        "without {}, only {alive} of {} voters would be up and the quorum is {needed}, so all writes \
         would fail; first restart or remove {}, or use --force",
        name(id),
        others.len(),
        unreachable.join(", "),
    ))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{group, members};
    use super::*;

    type Ids = &'static [u64];
    /// Columns: case name, voters, learners, unreachable members, member to remove, expected error text.
    type Case = (&'static str, Ids, Ids, Ids, u64, Option<&'static str>);

    #[test]
    fn a_removal_that_loses_the_quorum_is_refused() {
        let cases: [Case; 12] = [
            ("one of three", &[1, 2, 3], &[], &[], 3, None),
            ("the leader of three", &[1, 2, 3], &[], &[], 1, None),
            ("the dead one of three", &[1, 2, 3], &[], &[3], 3, None),
            (
                "a live one of three while one is dead",
                &[1, 2, 3],
                &[],
                &[3],
                2,
                Some("without b, only 1 of 2 voters"),
            ),
            (
                "the leader while one of three is dead",
                &[1, 2, 3],
                &[],
                &[3],
                1,
                Some("restart or remove c"),
            ),
            ("one of two", &[1, 2], &[], &[], 2, None),
            ("the dead one of two", &[1, 2], &[], &[2], 2, None),
            ("the last voter", &[1], &[2], &[], 1, Some("is the last")),
            ("a learner", &[1], &[2], &[2], 2, None),
            ("nobody", &[1], &[], &[], 9, None),
            ("one of five, one dead", &[1, 2, 3, 4, 5], &[], &[5], 4, None),
            (
                "one of four, two dead",
                &[1, 2, 3, 4],
                &[],
                &[3, 4],
                2,
                Some("without b, only 1 of 3 voters would be up and the quorum is 2"),
            ),
        ];
        let all = members(1..=5);
        for (name, voters, learners, unreachable, id, expected) in cases {
            let status = group(voters, learners, unreachable);
            let refused = check(&all, &status, id, false).err();
            assert_eq!(refused.is_some(), expected.is_some(), "{name}: {refused:?}");
            let words = refused.unwrap_or_default();
            assert!(words.contains(expected.unwrap_or("")), "{name}: {words}");
            let forced = check(&all, &status, id, true);
            assert_eq!(forced.is_ok(), voters != [id], "{name}, by force");
        }
    }
}
