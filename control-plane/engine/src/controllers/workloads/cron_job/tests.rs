use serde_json::json;
use skiff_api::{Kind, Millis};

use crate::controllers::world::with;
use crate::object::cron::{Schedule, zone};

const HOUR: i64 = 3600;

#[test]
fn schedules_yield_the_expected_times() {
    let rows = [
        ("5/20 * ? * *", "UTC", "2026-03-01T00:30:00Z", "2026-03-01T00:45:00Z"),
        ("0 0 13 * fri", "UTC", "2026-03-01T00:00:00Z", "2026-03-06T00:00:00Z"),
        ("@midnight", "Asia/Tokyo", "2026-03-01T00:00:00Z", "2026-03-01T15:00:00Z"),
        ("@every 90m", "UTC", "2026-03-01T00:00:00Z", "2026-03-01T01:30:00Z"),
        // With daylight saving time, 02:30 is skipped in spring and occurs twice in autumn.
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T01:30:00Z", "2026-03-29T01:00:00Z"),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"),
    ];
    for (text, name, since, next) in rows {
        let schedule = Schedule::parse(text, zone(name)).unwrap();
        let [since, next] = [since, next].map(|time| Millis::parse(time).unwrap());
        for before in [since, Millis(next.0 - 1)] {
            assert_eq!(schedule.around(since, before), (None, Some(next)), "{text}");
        }
        assert_eq!(schedule.around(since, Millis(next.0 + 1500)).0, Some(next), "{text}");
    }
}

#[test]
fn days_match_as_in_kubernetes() {
    // Columns: the day, month and weekday fields of a schedule, and the first three matching days after Sunday, 1
    // March 2026.
    let rows = [
        ("*/1 * 2", [3, 10, 17]),
        ("?/1 * tue", [3, 10, 17]),
        ("5,* * 2", [3, 10, 17]),
        ("15,20,25 * */1", [15, 20, 25]),
        ("1-31 * 2", [2, 3, 4]),
        ("*/5 * 2", [3, 6, 10]),
        ("* * 5/2", [6, 13, 20]),
        ("* * THU/3", [5, 12, 19]),
        ("* * sun-sun", [8, 15, 22]),
        ("* * 1,,2", [2, 3, 9]),
        ("*-5 * +2", [3, 10, 17]),
        ("2,,04, feb/1 2/300", [2, 3, 4]),
        // Kubernetes refuses these.
        ("* * fri-sun", [6, 7, 8]),
        ("* * 7", [8, 15, 22]),
        ("2,3,L * *", [2, 3, 31]),
    ];
    let day = |day: u8| Millis::parse(&format!("2026-03-{day:02}T00:00:00Z")).unwrap();
    for (fields, expected) in rows {
        let schedule = Schedule::parse(&format!("0 0 {fields}"), None).unwrap();
        let mut since = day(1);
        for next in expected.map(day) {
            assert_eq!(schedule.around(since, since).1, Some(next), "{fields}");
            since = next;
        }
    }
}

#[test]
fn every_accepts_any_go_duration() {
    let rows = [
        ("1h30m", Some(5400)),
        ("48h", Some(48 * HOUR)),
        ("1.5h", Some(5400)),
        ("4.1m", Some(246)),
        ("30s2m500ms", Some(150)),
        ("90", Some(90)),
        ("10s", Some(60)),
        ("-1h", Some(60)),
        ("3000000h", None),
        ("1d", None),
        ("1h30", None),
        ("h", None),
        ("", None),
    ];
    for (period, seconds) in rows {
        let schedule = Schedule::parse(&format!("@every {period}"), None).ok();
        let next = schedule.and_then(|schedule| schedule.around(Millis(0), Millis(0)).1);
        assert_eq!(next, seconds.map(|seconds| Millis(seconds * 1000)), "{period}");
    }
    let frequent = json!({"spec": {"schedule": "@every 10s"}});
    let warnings = crate::kinds::warnings(Kind::CronJob, &frequent).concat();
    assert!(warnings.contains("once a minute"), "{warnings}");
}

#[test]
fn the_concurrency_policy_decides_each_scheduled_run() {
    let rows = [
        (json!({}), 2, 2),
        (json!({"concurrencyPolicy": "Forbid"}), 1, 1),
        (json!({"concurrencyPolicy": "Replace"}), 2, 1),
        (json!({"suspend": true}), 0, 0),
        (json!({"startingDeadlineSeconds": 10}), 0, 0),
        (json!({"schedule": "0 0 31 2 *"}), 0, 0),
    ];
    for (spec, started, there) in rows {
        let (mut world, _) = with(Kind::CronJob, spec.clone());
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..2 {
            world.wait(HOUR);
            seen.extend(world.list(Kind::Job).iter().map(|job| job.key().clone()));
        }
        assert_eq!((seen.len(), world.list(Kind::Job).len()), (started, there), "{spec}");
    }
}

#[test]
fn a_week_of_missed_schedules_gives_one_run_and_none_repeats() {
    let (mut world, key) = with(Kind::CronJob, json!({"successfulJobsHistoryLimit": 0}));
    world.wait(7 * 24 * HOUR);
    assert_eq!(world.list(Kind::Job).len(), 1);
    world.exit(world.active()[0].key(), 0);
    assert_eq!(world.value(&key)["status"]["lastSuccessfulTime"], world.now.rfc3339());
    world.wait(-2 * HOUR);
    world.wait(2 * HOUR);
    assert_eq!(world.list(Kind::Job), []);
}

#[test]
fn a_job_that_was_started_by_hand_runs_beside_the_others() {
    for policy in ["Forbid", "Replace"] {
        let (mut world, key) = with(Kind::CronJob, json!({"concurrencyPolicy": policy}));
        let job = world.admit(Kind::Job, json!({})).unwrap();
        let owned = crate::Draft::of(world.state.get(&job).unwrap())
            .owned_by(world.state.get(&key).unwrap());
        world.apply(owned.write().into_iter().collect());
        world.wait(HOUR);
        assert_eq!(world.list(Kind::Job).len(), 2, "{policy}");
    }
}

#[test]
fn times_before_a_change_of_the_schedule_were_not_missed() {
    // The clock starts at 01:46 UTC. Both changes, made at 13:46, move the run to 04:00 UTC.
    for (field, changed) in [("schedule", "0 4 * * *"), ("timeZone", "America/Lima")] {
        let (mut world, key) = with(Kind::CronJob, json!({"schedule": "0 23 * * *"}));
        let mut manifest = json!({"metadata": {"name": "w"}, "spec": world.value(&key)["spec"]});
        manifest["spec"][field] = changed.into();
        world.wait(12 * HOUR);
        // The second update lacks the annotation that the first one added.
        for _ in 0..2 {
            let request = crate::admit::Request {
                stamp: crate::Stamp::draw(&mut world.stamper()),
                state: &world.state,
                user: "u",
                writer: crate::admit::ownership::Writer::Skiff,
                custom: None,
            };
            let new =
                crate::admit::update(world.state.get(&key).unwrap(), manifest.clone(), &request);
            world.put(new.unwrap().to_value());
            world.wait(7 * HOUR);
            assert_eq!(world.list(Kind::Job), [], "{field}");
        }
        world.wait(HOUR);
        assert_eq!(world.list(Kind::Job).len(), 1, "{field}");
    }
}

#[test]
fn runs_resume_after_a_clock_that_was_ahead_is_corrected() {
    for (name, ahead, back) in [
        ("ran two hours ahead", 2 * HOUR, 2 * HOUR),
        ("created 300 days ahead", 0, 300 * 24 * HOUR),
    ] {
        let spec = json!({"schedule": "* * * * *", "successfulJobsHistoryLimit": 1});
        let (mut world, key) = with(Kind::CronJob, spec);
        for seconds in [ahead, -back, 60] {
            world.wait(seconds);
            let mut pods = world.active().into_iter();
            if let Some(pod) = pods.find(|pod| !pod.pod().unwrap().phase.is_terminal()) {
                world.exit(pod.key(), 0);
            }
        }
        let created: Vec<_> = world.list(Kind::Job).iter().map(|job| job.meta().created).collect();
        assert_eq!(created, [world.now], "{name}");
        assert_eq!(
            world.value(&key)["status"]["lastSuccessfulTime"],
            world.now.rfc3339(),
            "{name}"
        );
    }
}

#[test]
fn events_say_what_became_of_each_job() {
    let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": "Replace"});
    let (mut world, _) = with(Kind::CronJob, spec);
    let next_job = |world: &mut crate::controllers::world::World| {
        world.wait(60);
        world.list(Kind::Job).pop().unwrap()
    };
    let replaced = next_job(&mut world);
    let deleted = next_job(&mut world);
    world.apply(vec![crate::Write::remove(&deleted)]);
    world.settle();
    world.reap();
    let completed = next_job(&mut world);
    world.exit(&world.active()[0].key().clone(), 0);
    world.settle();
    let name = |job: &skiff_api::Object| job.key().name.to_string();
    let expected = [
        ("SuccessfulDelete", format!("Deleted job {}", name(&replaced))),
        ("MissingJob", format!("Active job went missing: {}", name(&deleted))),
        (
            "SawCompletedJob",
            format!("Saw completed job: {}, condition: Complete", name(&completed)),
        ),
    ];
    for (reason, message) in expected {
        assert_eq!(world.event_messages(reason), [message]);
    }
}
