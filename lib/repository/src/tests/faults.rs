//! Interruptions, conflicting locks, damaged files, a wrong password and a full disk.

use std::io::ErrorKind;
use std::process::Stdio;

use super::*;
use crate::lock::{LockFile, Mode};

/// A repository with an unused pack, a half-used pack and one snapshot of the volume.
fn with_garbage() -> (Fixture, Snapshot) {
    let fixture = Fixture::new();
    fixture.write("kept", &noise(1, 200_000));
    for seed in [2, 3] {
        fixture.write("replaced", &noise(seed, 200_000));
        fixture.forget(&fixture.back_up().unwrap());
    }
    fixture.write("replaced", b"last");
    let snapshot = fixture.back_up().unwrap();
    fixture.sh("cp -a repository original");
    (fixture, snapshot)
}

const RESET: &str = "rm -r repository; cp -a original repository";

/// Fails every change to the repository after the first `changes`, as if the process had died.
fn dying(fixture: &Fixture, mut changes: usize) -> Fixture {
    fixture.with(move |access| {
        if matches!(access, Access::Put(_) | Access::Remove(_)) {
            changes = changes.checked_sub(1).ok_or(ErrorKind::ConnectionAborted)?;
        }
        Ok(())
    })
}

#[test]
fn pruning_may_stop_after_any_step() {
    let (fixture, snapshot) = with_garbage();
    let steps = (0..50).position(|step| {
        fixture.sh(RESET);
        let result = dying(&fixture, step).prune();
        fixture.assert_current(&snapshot);
        fixture.sh("rm -f repository/locks/*; restic check --no-lock --no-cache");
        assert!(fixture.prune().unwrap().kept_bytes < 210_000, "{step}");
        fixture.assert_intact();
        result.is_ok()
    });
    assert!(steps > Some(6), "{steps:?}");
    fixture.assert_restic_accepts();
}

#[test]
fn a_backup_may_stop_after_any_step() {
    let (fixture, _) = with_garbage();
    fixture.write("new", &noise(9, 100_000));
    let steps = (0..50).position(|step| {
        fixture.sh(RESET);
        let result = dying(&fixture, step).back_up();
        assert_eq!(fixture.files(Kind::Snapshot).len(), 1 + usize::from(result.is_ok()));
        fixture.assert_intact();
        let next = fixture.back_up().unwrap();
        fixture.sh("rm -f repository/locks/*");
        assert!(fixture.prune().unwrap().kept_bytes < 310_000);
        fixture.assert_current(&next);
        result.is_ok()
    });
    assert_eq!(steps, Some(5));
}

#[test]
fn a_failed_read_never_makes_data_look_unused() {
    let (fixture, snapshot) = with_garbage();
    for step in 0..30 {
        fixture.sh(RESET);
        let (mut reads, kind) = (0.., [ErrorKind::NotFound, ErrorKind::TimedOut][step % 2]);
        let flaky = fixture.with(move |access| {
            if matches!(access, Access::Get(..)) && reads.next() == Some(step / 2) {
                Err(kind.into())
            } else {
                Ok(())
            }
        });
        drop(flaky.prune());
        fixture.assert_intact();
        fixture.assert_current(&snapshot);
    }
}

#[test]
fn a_backup_that_outlives_its_lock_never_leaves_a_broken_snapshot() {
    let (fixture, _) = with_garbage();
    // The backup reuses chunks that pruning would remove.
    fixture.write("replaced", &noise(3, 200_000));
    for kind in [Kind::Pack, Kind::Index, Kind::Snapshot] {
        fixture.sh(RESET);
        let mut new_leader = Some(fixture.with(|_| Ok(())));
        let old_leader = fixture.with(move |access| {
            if let Some(other) = new_leader
                .take_if(|_| matches!(access, Access::Put(Name::File(put, _)) if put == kind))
            {
                assert_eq!(assert_fails(other.prune(), "locked"), ErrorKind::ResourceBusy);
                other.sh("rm repository/locks/*");
                other.prune().unwrap();
            }
            Ok(())
        });
        assert_fails(old_leader.back_up(), "has expired");
        assert_eq!(
            (fixture.verify().snapshots, fixture.verify().damaged_snapshots),
            (1, Vec::new())
        );
        fixture.assert_current(&fixture.back_up().unwrap());
    }
}

#[test]
fn pruning_that_outlives_its_lock_never_breaks_a_new_snapshot() {
    let (fixture, _) = with_garbage();
    fixture.write("replaced", &noise(3, 200_000));
    for step in 1..9 {
        fixture.sh(RESET);
        let (new_leader, mut changes) = (fixture.with(|_| Ok(())), 0..);
        let old_leader = fixture.with(move |access| {
            if matches!(access, Access::Put(_) | Access::Remove(_)) && changes.next() == Some(step)
            {
                assert_fails(new_leader.back_up(), "locked");
                let removed = new_leader.run(Operation::RemoveLocks, &[], |_, _| Ok(()));
                removed.unwrap();
                new_leader.back_up().unwrap();
            }
            Ok(())
        });
        drop(old_leader.prune());
        fixture.assert_current(&fixture.ask::<Vec<Snapshot>>(Operation::List).unwrap()[1]);

        fixture.assert_intact();
    }
}

#[test]
fn locks_are_shared_with_restic_are_refreshed_and_expire() {
    let (fixture, _) = with_garbage();
    let (repository, ago) =
        (fixture.open(), |minutes: i64| Time::new(Time::now().0.as_second() - 60 * minutes, 0));
    repository.lock(Mode::Shared).unwrap();
    let (before, mut held) = (fixture.files(Kind::Lock), repository.held.get().unwrap());
    held.time = ago(5);
    repository.held.set(Some(held));
    repository.refresh_lock().unwrap();
    assert!(matches!(&*fixture.files(Kind::Lock), [new] if *new != before[0]));
    assert!(fixture.sh("restic unlock; ! restic prune").contains("already locked"));
    drop(repository);

    let mut command = Command::new("restic");
    command.args(["backup", "--stdin", "--no-cache", "-q", "-r"]).arg(fixture.path("repository"));
    let mut restic =
        command.env("RESTIC_PASSWORD", PASSWORD).stdin(Stdio::piped()).spawn().unwrap();
    // More than a pipe holds, so restic has its lock when this returns.
    restic.stdin.as_mut().unwrap().write_all(&noise(5, 2 << 20)).unwrap();
    assert_fails(fixture.prune(), "locked");
    fixture.back_up().unwrap();
    assert!(restic.wait().unwrap().success());

    for (minutes, is_stale) in [(31, true), (20, false)] {
        let lock = LockFile { time: ago(minutes), exclusive: true, hostname: "gone".into() };
        fixture.open().save(Kind::Lock, &lock).unwrap();
        assert_eq!(
            (fixture.back_up().is_ok(), fixture.files(Kind::Lock).is_empty()),
            (is_stale, is_stale)
        );
    }
}

#[test]
fn a_damaged_pack_is_named_and_the_next_backup_replaces_it_once_it_is_gone() {
    let (fixture, snapshot) = with_garbage();
    let pack = fixture.files(Kind::Pack).remove(0);
    let name = pack.file_name().unwrap().to_str().unwrap();
    for damage in ["rm", "truncate -s 1000", "echo overwritten 1<>"] {
        fixture.sh(&format!("{RESET}; {damage} {}", pack.display()));
        let (verified, packs) = (fixture.verify(), fixture.files(Kind::Pack));
        assert!(verified.problems[0].contains(name), "{verified:?}");
        assert_eq!(verified.damaged_snapshots, [&*snapshot.id]);
        assert_fails(fixture.restore(&snapshot), name);
        assert_fails(fixture.prune(), name);
        assert_eq!(fixture.files(Kind::Pack), packs);
        drop(fs::remove_file(&pack));
        assert!(fixture.back_up().unwrap().warnings[0].contains(name));
        fixture.assert_current(&snapshot);
        fixture.prune().unwrap();
        fixture.assert_restic_accepts();
    }
}

#[test]
fn a_damaged_index_loses_nothing_and_a_damaged_snapshot_stops_pruning() {
    let (fixture, snapshot) = with_garbage();
    for damage in ["rm", "truncate -s 50"] {
        fixture.sh(&format!("{RESET}; rm -r cache; {damage} repository/index/*"));
        assert!(!fixture.verify().problems.is_empty());
        fixture.assert_current(&snapshot);
        fixture.prune().unwrap();
        fixture.assert_restic_accepts();
    }
    fixture.sh("truncate -s 50 repository/snapshots/*");
    assert_fails(fixture.prune(), "nothing was pruned");
    assert_eq!(fixture.verify().damaged_snapshots, [snapshot.id]);
    fixture.sh("rm repository/snapshots/*");
    assert_fails(fixture.prune(), "no snapshots");
}

#[test]
fn a_full_repository_can_be_pruned_and_a_read_only_one_restored() {
    let (fixture, snapshot) = with_garbage();
    let full = fixture.with(|access| {
        if matches!(access, Access::Put(Name::File(Kind::Pack, _))) {
            Err(ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    });
    assert_eq!(full.back_up().unwrap_err().kind(), ErrorKind::StorageFull);
    assert!(full.prune().unwrap().removed_bytes > 200_000);
    fixture.assert_restic_accepts();
    dying(&fixture, 0).assert_current(&snapshot);
    dying(&fixture, 0).assert_intact();
}

#[test]
fn creation_resumes_and_never_replaces_a_repository() {
    let fixture = Fixture::empty();
    assert_eq!(
        assert_fails(unlock(&fixture, PASSWORD, false), "no backup repository"),
        ErrorKind::NotFound
    );
    assert_fails(unlock(&dying(&fixture, 1), PASSWORD, true), "aborted");
    let fixture = fixture.unlocked();
    assert_eq!(
        assert_fails(unlock(&fixture, "other", true), "wrong password"),
        ErrorKind::PermissionDenied
    );
    assert_eq!(fixture.files(Kind::Key).len(), 1);
    fixture.back_up().unwrap();
    fixture.sh("truncate -s 50 repository/config");
    assert_fails(unlock(&fixture, PASSWORD, true), "config is damaged");
    fixture.sh("rm repository/config");
    assert_fails(unlock(&fixture, PASSWORD, true), "`config` is missing");
}
