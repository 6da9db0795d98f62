use snapbox::{assert_data_eq, str};

use super::super::decide::tests::survivor;
use super::super::judge;
use super::*;

fn told(survivors: &[Survivor]) -> String {
    let verdict = judge(survivors, 0).unwrap();
    let mut text = explain(survivors, &verdict).join("\n");
    text.push('\n');
    text
}

#[test]
fn explains_a_lone_survivor() {
    assert_data_eq!(
        told(&[survivor(2, 7, 1234)]),
        str![[r#"
server "b" (member 2): last entry 1234 of term 7, committed up to 1232, checkpoint at 10, term 8, revision 1229
Voters at entry 1234: server "a" (member 1), server "b" (member 2), server "c" (member 3); the quorum is 2
No data from server "a" (member 1), server "c" (member 3): if one of their data directories is still readable, add it with --data-dir or --survivor
Everything up to entry 1234 would be kept, as stored on server "b" (member 2)
The last entries (1233 to 1234) may not have been acknowledged, but would be kept too
The last writes before the failure may be lost: the missing members may have acknowledged writes after entry 1234

"#]]
    );
}

#[test]
fn explains_a_survivor_that_is_behind_another() {
    let group = |survivor| Survivor { voters: vec![1, 2, 3, 4, 5], ..survivor };
    let worse = Survivor { commit: 1000, ..survivor(1, 7, 1000) };
    assert_data_eq!(
        told(&[group(worse), group(survivor(2, 8, 1234))]),
        str![[r#"
server "a" (member 1): last entry 1000 of term 7, committed up to 1000, checkpoint at 10, term 8, revision 995
server "b" (member 2): last entry 1234 of term 8, committed up to 1232, checkpoint at 10, term 9, revision 1229
Voters at entry 1234: server "a" (member 1), server "b" (member 2), server "c" (member 3), member 4, member 5; the quorum is 3
No data from server "c" (member 3), member 4, member 5: if one of their data directories is still readable, add it with --data-dir or --survivor
STOP: server "b" (member 2) is more up to date: it has entry 1234 of term 8, while server "a" (member 1) only has entry 1000 of term 7. Recover that server instead
STOP: entries 1001 to 1232 were acknowledged but would be lost, because server "a" (member 1) does not have them
Everything up to entry 1000 would be kept, as stored on server "a" (member 1)
The last writes before the failure may be lost: the missing members may have acknowledged writes after entry 1000

"#]]
    );
}

#[test]
fn explains_a_surviving_quorum() {
    assert_data_eq!(
        told(&[survivor(1, 7, 1234), survivor(2, 7, 1234)]),
        str![[r#"
server "a" (member 1): last entry 1234 of term 7, committed up to 1232, checkpoint at 10, term 8, revision 1229
server "b" (member 2): last entry 1234 of term 7, committed up to 1232, checkpoint at 10, term 8, revision 1229
Voters at entry 1234: server "a" (member 1), server "b" (member 2), server "c" (member 3); the quorum is 2
No data from server "c" (member 3): if one of their data directories is still readable, add it with --data-dir or --survivor
STOP: these members still form a quorum. Start their servers instead: nothing is lost, and no recovery is needed
Everything up to entry 1234 would be kept, as stored on server "a" (member 1)
The last entries (1233 to 1234) may not have been acknowledged, but would be kept too
No acknowledged write would be lost

"#]]
    );
}

#[test]
fn explains_a_pending_membership_change() {
    let changing = Survivor {
        voters: vec![1, 4, 5],
        outgoing: vec![1, 2, 3],
        learners: vec![6],
        ..survivor(1, 7, 1234)
    };
    assert_data_eq!(
        told(&[changing]),
        str![[r#"
server "a" (member 1): last entry 1234 of term 7, committed up to 1232, checkpoint at 10, term 8, revision 1229
Voters at entry 1234: server "a" (member 1), member 4, member 5; the quorum is 2, plus a majority of server "a" (member 1), server "b" (member 2), server "c" (member 3) because a membership change is in progress; learners: member 6
No data from server "b" (member 2), server "c" (member 3), member 4, member 5: if one of their data directories is still readable, add it with --data-dir or --survivor
Everything up to entry 1234 would be kept, as stored on server "a" (member 1)
The last entries (1233 to 1234) may not have been acknowledged, but would be kept too
The last writes before the failure may be lost: the missing members may have acknowledged writes after entry 1234

"#]]
    );
}

#[test]
fn explains_a_server_that_is_already_the_only_member() {
    let alone = Survivor { voters: vec![1], ..survivor(1, 7, 1234) };
    assert_data_eq!(
        told(&[alone]),
        str![[r#"
server "a" (member 1): last entry 1234 of term 7, committed up to 1232, checkpoint at 10, term 8, revision 1229
server "a" (member 1) is already the only member of its cluster: just start it

"#]]
    );
}
