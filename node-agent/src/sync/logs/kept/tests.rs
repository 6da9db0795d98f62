use skiff_api::logs::PODS_MAX;

use super::*;
use crate::runtime::PodRef;

const HOUR: Duration = Duration::from_secs(3600);

fn container(uid: &str) -> Container {
    let pod = PodRef { namespace: "shop".into(), name: "web".into(), uid: uid.into() };
    let (name, attempt) = ("main".into(), 0);
    Container { pod, name, attempt }
}

#[test]
fn a_rotated_log_is_kept_whole_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let (logs, log) = (KeptLogs::new(dir.path(), HOUR), dir.path().join("json"));
    fs::write(dir.path().join("json.1"), "older record\n".repeat(100_000)).unwrap();
    fs::write(&log, "last record\n").unwrap();
    for uid in ["gone", "running"] {
        logs.store_receipt("shop", uid, uid).unwrap();
    }
    logs.keep(&container("gone"), &log).unwrap();
    assert!(logs.keep(&container("../x"), &log).is_err());
    let listed = logs.list("shop", "", HOUR);
    assert_eq!((listed.len(), &*listed[0].receipt), (1, "gone"));
    assert_eq!(logs.list("sho", "", HOUR), []);
    let kept = logs.find("shop", "gone", &listed[0].runs[0]).unwrap();
    assert!(!is_cut(&kept));
    assert!(
        fs::read_to_string(kept).unwrap() == "older record\n".repeat(100_000) + "last record\n"
    );
    let (now, exists) = (SystemTime::now(), |uid: &str| uid == "running");
    assert!(logs.prune(now, exists).unwrap().is_some());
    assert_eq!(entries(&logs.dir).count(), 2);
    assert_eq!(logs.prune(now + 2 * HOUR, exists).unwrap(), None);
    let left: Vec<PathBuf> = entries(&logs.dir).collect();
    assert_eq!(left, [logs.dir.join("shop_running")]);
}

#[test]
fn a_shortened_run_keeps_its_end_and_its_age_and_is_marked() {
    let dir = tempfile::tempdir().unwrap();
    let [older, newer, target] = ["older", "newer", "main.0.log"].map(|name| dir.path().join(name));
    fs::write(&older, "one two ").unwrap();
    fs::write(&newer, "three").unwrap();
    let removed = SystemTime::now() - HOUR;
    copy_end(&[older, newer], 9, &target, removed).unwrap();
    assert_eq!(fs::read_to_string(&target).unwrap(), "two three");
    assert_eq!(fs::metadata(&target).unwrap().modified().unwrap(), removed);
    assert!(is_cut(&target));
}

#[test]
fn a_source_displaces_only_its_own_lines() {
    const MIB: u64 = 1 << 20;
    let file = |container: &str, age: u32, bytes| RunFile {
        pod_dir: format!("shop_{container}{age}").into(),
        run: KeptRun { container: container.into(), restart_count: 0 },
        bytes,
        age: Duration::from_secs(age.into()),
    };
    // Columns: case, the runs of `loud` and the bytes of each, how many stay, the limit of the oldest of those.
    let cases = [
        ("below all limits", 10, MIB, 10, None),
        ("too many, and expired", 4000, 0, PODS_MAX - 1, Some(u64::MAX)),
        ("too large", 10, 30 * MIB, 4, Some(6 * MIB)),
        ("one huge run", 1, 500 * MIB, 1, Some(98 * MIB / 4 * 3)),
        ("no room for a remnant", 10, 49 * MIB, 2, Some(u64::MAX)),
    ];
    for (case, count, bytes, expected, limit) in cases {
        let loud = (0..count).map(|age| file("loud", age, bytes));
        let runs = loud.chain([file("quiet", 3000, 2 * MIB)]).collect();
        let plan = shares::divide(runs, HOUR, 100 * MIB);
        let ages: Vec<u64> = plan.kept.iter().map(|file| file.age.as_secs()).collect();
        assert_eq!(ages, (0..expected as u64).chain([3000]).collect::<Vec<_>>(), "{case}");
        assert_eq!(plan.removed.len(), count as usize - expected, "{case}");
        let cut = plan.cut.iter().map(|(file, limit)| (file.age.as_secs(), *limit));
        assert!(cut.eq(limit.map(|limit| (expected as u64 - 1, limit))), "{case}: {:?}", plan.cut);
    }
}

#[test]
fn the_budget_follows_the_disk() {
    let cases = [
        (20_000, 15_000, 0, 400),
        (20_000, 600, 400, 100),
        (20_000, 0, 0, 4),
        (1 << 20, 1 << 20, 0, 1024),
    ];
    for (total, free, used, expected) in cases {
        let disk = Space { total_bytes: total << 20, free_bytes: free << 20 };
        assert_eq!(shares::budget(disk, used << 20), expected << 20);
    }
}
