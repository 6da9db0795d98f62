use super::*;
use crate::runtime::PodRef;

const HOUR: Duration = Duration::from_secs(3600);

fn container(uid: &str) -> Container {
    let pod = PodRef { namespace: "shop".into(), name: "web".into(), uid: uid.into() };
    let (name, attempt) = ("main".into(), 0);
    Container { pod, name, attempt }
}

#[test]
fn the_end_of_a_rotated_log_is_kept_in_whole_records_until_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let (logs, log) = (KeptLogs::new(dir.path(), HOUR), dir.path().join("json"));
    fs::write(dir.path().join("json.1"), "older record\n".repeat(100_000)).unwrap();
    fs::write(&log, "last record\n").unwrap();
    for uid in ["gone", "running"] {
        logs.store_receipt("shop", uid, uid).unwrap();
    }
    logs.keep(&container("gone"), &log).unwrap();
    assert!(logs.keep(&container("../x"), &log).is_err());
    let listed = logs.list("shop", "");
    assert_eq!((listed.len(), &*listed[0].receipt), (1, "gone"));
    assert_eq!(logs.list("sho", ""), []);
    let kept = logs.find("shop", "gone", &listed[0].runs[0]).unwrap();
    let kept = fs::read_to_string(kept).unwrap();
    assert!(kept.starts_with("older record\n") && kept.ends_with("record\nlast record\n"));
    assert!((RUN_BYTES_MAX - 13..=RUN_BYTES_MAX).contains(&(kept.len() as u64)));
    let (now, exists) = (SystemTime::now(), |uid: &str| uid == "running");
    assert!(logs.prune(now, exists).unwrap().is_some());
    assert_eq!(entries(&logs.dir).count(), 2);
    assert_eq!(logs.prune(now + 2 * HOUR, exists).unwrap(), None);
    let left: Vec<PathBuf> = entries(&logs.dir).collect();
    assert_eq!(left, [logs.dir.join("shop_running")]);
}

#[test]
fn the_newest_runs_are_kept_within_the_limits() {
    // Columns: case, number of runs, whether they are of one pod, bytes of each, retention in seconds, number kept.
    let cases = [
        ("below all limits", 10, false, 100, 3600, 10),
        ("expired", 10, false, 100, 4, 4),
        ("a crash loop", 10, true, 100, 3600, RUNS_MAX),
        ("too large", 200, false, RUN_BYTES_MAX, 3600, 128),
        ("too many pods", 600, false, 1, 3600, PODS_MAX),
    ];
    for (case, count, is_one_pod, bytes, retention, expected) in cases {
        let runs = (0..count).rev().map(|age: u32| RunFile {
            pod_dir: if is_one_pod { 0 } else { age }.to_string().into(),
            run: KeptRun { container: "main".into(), restart_count: count - age },
            bytes,
            age: Duration::from_secs(age.into()),
        });
        let (kept, _) = within_limits(runs.collect(), Duration::from_secs(retention));
        let ages: Vec<u64> = kept.iter().map(|file| file.age.as_secs()).collect();
        assert_eq!(ages, (0..expected as u64).collect::<Vec<_>>(), "{case}");
    }
}
