//! Tests of schedules, the catalog and retention.

use proptest::prelude::*;
use serde_json::Value;
use skiff_api::Revision;

use super::catalog::{Claim, Coverage, Data};
use super::*;

const START: &str = "2026-12-28T00:00:00Z";

fn minute(minutes: u64) -> Millis {
    Millis::parse(START).unwrap().after(Duration::from_secs(minutes * 60))
}

fn state_of(objects: impl IntoIterator<Item = Value>) -> State {
    State::restore(
        Revision(1),
        objects.into_iter().map(|object| Object::from_value(object).unwrap()),
    )
}

fn object(kind: &str, namespace: &str, name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": namespace, "uid": name, "creationTimestamp": START}})
}

fn stored(mut data: Value) -> Stored {
    data.as_object_mut().unwrap().entry("to").or_insert("node/n1".into());
    let mut config = object("ConfigMap", NAMESPACE, &schedule_key("s").name);
    config["data"] = data;
    Stored::get(&state_of([config]), "s").unwrap()
}

/// A backup of the claims `a` and `b` in which those in `saved` succeeded, as read back from its labels.
fn backup(minutes: u64, saved: &str) -> Backup {
    let missing = Claim { state: Coverage::Missing, data: None };
    let claims = ["a", "b"].map(|name| (name.to_owned(), missing.clone())).into();
    let planned = Backup {
        id: minutes.to_string(),
        time: minute(minutes).rfc3339(),
        claims,
        ..Backup::default()
    };
    let labels = saved
        .chars()
        .map(|name| planned.labels_of_claim(&name.to_string(), false))
        .chain([planned.labels_of_objects(), catalog::Labels::new()]);
    let [found] =
        catalog::backups(labels.map(|labels| (labels, Data::default()))).try_into().unwrap();
    assert_eq!(found.complete, saved == "ab");
    found
}

fn kept(rules: Value, all: &[Backup]) -> Vec<u64> {
    let expired = stored(rules).schedule.unwrap().retention.expired(all, all.last().unwrap());
    all.iter()
        .filter(|backup| !expired.contains(backup))
        .map(|backup| backup.id.parse().unwrap())
        .collect()
}

#[test]
fn mistakes_in_a_schedule_are_named() {
    let cases = [
        (json!({"keepDaily": "7"}), "keep-daily"),
        (json!({"keep-daily": "-1"}), "number of backups"),
        (json!({"to": "/backups"}), "node/NODE"),
        (json!({"to": "s3://"}), "s3://BUCKET"),
        (json!({"to": "node/n1/.."}), "node/NODE"),
        (json!({"every": "1"}), "10s to 744h"),
        (json!({"every": "1h", "cron": "@daily"}), "together"),
        (json!({"cron": "0 0 31 2 *"}), "no date"),
        (json!({"time-zone": "Berlin"}), "time zone"),
        (json!({"namespaces": "a;b"}), "commas"),
        (json!({"suspend": "yes"}), "Unsupported value"),
    ];
    for (data, words) in cases {
        let error = stored(data.clone()).schedule.err().unwrap_or_default();
        assert!(error.contains(words), "{data}: {error}");
    }
}

#[test]
fn a_password_is_the_same_however_its_file_was_saved() {
    let same: [&[u8]; 5] = [
        b"a b",
        b"a b\n",
        b"\xef\xbb\xbfa b\r\n",
        b"\xff\xfea\0 \0b\0\r\0\n\0",
        b"\xfe\xff\0a\0 \0b",
    ];
    for bytes in same {
        assert_eq!(password(bytes).as_deref(), Ok("a b"));
    }
    for bytes in [&b" \n"[..], b"\xe4", b"a\0b\0", b"\xff\xfea", &[b'a'; 4097]] {
        assert!(password(bytes).is_err(), "{bytes:?}");
    }
}

#[test]
fn each_rule_keeps_the_newest_backup_of_its_periods() {
    // Day 4 is New Year's Day, in the same ISO week as day 0.
    let times = [0, 30, 70, 1400, 1500, 4 * 1440, 7 * 1440];
    let cases = [
        (json!({"keep-last": "0"}), times.to_vec()),
        (json!({"keep-last": "2"}), vec![5760, 10080]),
        (json!({"keep-hourly": "9"}), times.to_vec()),
        (json!({"keep-daily": "4"}), vec![1400, 1500, 5760, 10080]),
        (json!({"keep-daily": "4", "time-zone": "Europe/Berlin"}), vec![70, 1500, 5760, 10080]),
        (json!({"keep-weekly": "9"}), vec![0, 5760, 10080]),
        (json!({"keep-monthly": "9"}), vec![0, 1500, 10080]),
        (json!({"keep-yearly": "2", "keep-last": "2"}), vec![1500, 5760, 10080]),
    ];
    for (rules, expected) in cases {
        assert_eq!(kept(rules.clone(), &times.map(|time| backup(time, "ab"))), expected, "{rules}");
    }
}

#[test]
fn backups_of_others_never_expire() {
    let mut all = [0, 1, 2, 3].map(|time| backup(time, "ab"));
    all[0].cluster = "old".into();
    all[1].schedule = "other".into();
    assert_eq!(kept(json!({"keep-last": "1"}), &all), [0, 1, 3]);
}

#[test]
fn the_last_backup_of_a_deleted_claim_stays_for_a_week() {
    for (now, expected) in [(10_000, vec![1, 10_000]), (10_100, vec![10_100])] {
        let mut all = [0, 1, now].map(|time| backup(time, "ab"));
        all[2].claims.remove("b");
        assert_eq!(kept(json!({"keep-last": "1"}), &all), expected);
    }
}

#[test]
fn an_unfinished_restore_and_a_missing_namespace_hold_back_retention() {
    let all = [0, 1, 2].map(|time| Backup { schedule: "s".into(), ..backup(time, "ab") });
    let mut record = object("ConfigMap", NAMESPACE, &format!("{RESTORE}a"));
    record["data"] = json!({"record": json!({"updated": START, "backup": "0"}).to_string()});
    for (namespaces, now, expected) in [("", 2, "1"), ("", 3000, "10"), ("gone", 3000, "")] {
        let schedule = stored(json!({"keep-last": "1", "namespaces": namespaces}));
        let state = state_of([schedule.object.to_value(), record.clone()]);
        let found = expired(&state, ("", "s"), &all, minute(now));
        assert_eq!(found.iter().map(|backup| &*backup.id).collect::<String>(), expected);
    }
}

#[test]
fn a_writer_without_a_hook_is_paused() {
    let pod = |hook, is_read_only| {
        let mut pod = object("Pod", "d", "p");
        pod["metadata"]["annotations"] = json!({"skiff.io/backup-hook": hook});
        pod["spec"] = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}],
            "containers": [{"name": "m", "volumeMounts": [{"name": "v", "readOnly": is_read_only}]}]});
        Object::from_value(pod).unwrap()
    };
    assert!(contents::hooks_replace_pause(&[pod("dump", false), pod("", true)], "c"));
    assert!(!contents::hooks_replace_pause(&[pod("dump", true), pod("", false)], "c"));
}

proptest! {
    #[test]
    fn partial_runs_never_displace_the_last_good_backups(runs in prop::collection::vec("a?b?", 1..20)) {
        let mut all = Vec::new();
        for (time, saved) in (0..).zip(&runs) {
            all.push(backup(time, saved));
            let kept = kept(json!({"keep-last": "1"}), &all);
            all.retain(|backup| kept.contains(&backup.id.parse().unwrap()));
        }
        let last = |part| runs.iter().rposition(|saved| saved.contains(part));
        let expected = ["", "a", "b", "ab"].into_iter().filter_map(last).collect::<BTreeSet<_>>();
        prop_assert_eq!(all.iter().map(|backup| backup.id.parse::<usize>().unwrap()).collect::<BTreeSet<_>>(), expected);
    }
}

fn finish(stored: &mut Stored, minutes: u64, saved: &str) {
    let (time, backup) = (minute(minutes).rfc3339(), backup(minutes, saved));
    let errors: Vec<_> = (!backup.complete).then(|| "failed".to_owned()).into_iter().collect();
    let run =
        Run { began: time.clone(), ended: time, backup: Some(backup), errors, ..Run::default() };
    stored.status.record(&stored.status.clone(), &run);
}

#[test]
fn failed_runs_are_retried_until_the_next_regular_one() {
    let mut stored = stored(json!({"cron": "*/10 * * * *"}));
    for (due, saved) in [(0, "ab"), (10, "a"), (11, ""), (14, "a"), (20, "ab"), (30, "ab")] {
        assert_eq!(stored.due(minute(due)), Some(minute(due)));
        finish(&mut stored, due, saved);
    }
    let before = stored.status.clone();
    stored.status.requested += 1;
    stored.status.record(&before, before.last_run.as_ref().unwrap());
    assert_eq!(stored.due(minute(30)), Some(minute(0)), "a request during a run needs another run");
}

#[test]
fn a_backup_has_settings_but_not_the_identity_of_the_cluster() {
    let secrets = [
        "skiff-ca",
        "skiff-user-a",
        "bootstrap-token-a",
        "skiff-backup-status-a",
        "skiff-s3",
        "mine",
    ];
    let others = [object("Namespace", "", NAMESPACE), object("Node", "", "n1")];
    let state =
        state_of(secrets.map(|name| object("Secret", NAMESPACE, name)).into_iter().chain(others));
    let names = |namespaces| {
        contents::objects(&state, &namespaces)
            .iter()
            .map(|object| &*object.key().name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names([].into()), [NAMESPACE, "mine", "skiff-s3"]);
    assert!(names(["shop".to_owned()].into()).is_empty());
}

#[test]
fn a_hook_is_a_script_or_a_list_of_words() {
    let cases = [
        ("[ -d a ]", Some("/bin/sh|-c|[ -d a ]")),
        (r#"["a", "b c"]"#, Some("a|b c")),
        (r#"["a""#, None),
        ("[]", None),
    ];
    for (text, expected) in cases {
        let pod = json!({"metadata": {"annotations": {"skiff.io/backup-hook": text}}, "spec": {"containers": [{"name": "c"}]}});
        let command = contents::Hook::of(&pod).ok().map(|hook| hook.unwrap().command.join("|"));
        assert_eq!(command.as_deref(), expected, "{text}");
    }
}

#[test]
fn a_run_that_is_dated_in_the_future_is_repeated_once() {
    let mut stored = stored(json!({"cron": "*/10 * * * *"}));
    finish(&mut stored, 120, "ab");
    assert_eq!(stored.due(minute(5)), Some(minute(0)));
    finish(&mut stored, 5, "ab");
    assert_eq!(stored.due(minute(5)), Some(minute(10)));
}

#[test]
fn a_claim_stays_in_the_catalogue_through_runs_that_lack_it() {
    let mut world = crate::controllers::world::World::new(1);
    let mut config = object("ConfigMap", NAMESPACE, &schedule_key("s").name);
    config["data"] = json!({"to": "s3://bucket"});
    world.put(object("Namespace", "", NAMESPACE));
    world.put(config);
    for (time, saved) in [(0, "ab"), (1, "a"), (20_000, "")] {
        let mut stored = Stored::get(&world.state, "s").unwrap();
        finish(&mut stored, time, saved);
        let mut stamper = world.stamper();
        world.apply(vec![stored.save(&world.state, &mut stamper).unwrap()]);
    }
    let found = points::in_namespace(&world.state, "");
    let found: Vec<_> =
        found.iter().map(|point| (&*point.claim, Millis::parse(&point.taken).unwrap())).collect();
    assert_eq!(found, [("a", minute(1)), ("b", minute(0))]);

    world.change(&status_key("s"), |secret| secret["data"]["status"] = "AAAA".into());
    assert!(!Stored::get(&world.state, "s").unwrap().status.is_new());
}

#[test]
fn a_damaged_restore_record_holds_back_retention() {
    let all = [0, 1].map(|time| Backup { schedule: "s".into(), ..backup(time, "ab") });
    let schedule = stored(json!({"keep-last": "1"})).object.to_value();
    let state = state_of([schedule, object("ConfigMap", NAMESPACE, &format!("{RESTORE}a"))]);
    assert!(expired(&state, ("", "s"), &all, minute(2)).is_empty());
}
