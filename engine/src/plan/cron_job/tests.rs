use serde_json::json;
use skiff_api::{Kind, Millis};

use crate::cron::{Schedule, zone};
use crate::plan::world::with;

const HOUR: i64 = 3600;

#[test]
fn schedules_name_their_times() {
    let rows = [
        (
            "5/20 * ? * *",
            "UTC",
            "2026-03-01T00:30:00Z",
            "2026-03-01T00:45:00Z",
        ),
        (
            "0 0 13 * fri",
            "UTC",
            "2026-03-01T00:00:00Z",
            "2026-03-06T00:00:00Z",
        ),
        (
            "@midnight",
            "Asia/Tokyo",
            "2026-03-01T00:00:00Z",
            "2026-03-01T15:00:00Z",
        ),
        (
            "@every 90m",
            "UTC",
            "2026-03-01T00:00:00Z",
            "2026-03-01T01:30:00Z",
        ),
        // Summer time skips this time in spring, and has it twice in autumn.
        (
            "30 2 * * *",
            "Europe/Berlin",
            "2026-03-28T01:30:00Z",
            "2026-03-29T01:00:00Z",
        ),
        (
            "30 2 * * *",
            "Europe/Berlin",
            "2026-10-25T00:30:00Z",
            "2026-10-26T01:30:00Z",
        ),
    ];
    for (text, name, since, next) in rows {
        let schedule = Schedule::parse(text, zone(name)).unwrap();
        let [since, next] = [since, next].map(|time| Millis::parse(time).unwrap());
        for before in [since, Millis(next.0 - 1)] {
            assert_eq!(schedule.around(since, before), (None, Some(next)), "{text}");
        }
        assert_eq!(
            schedule.around(since, Millis(next.0 + 1500)).0,
            Some(next),
            "{text}"
        );
    }
}

#[test]
fn the_policy_says_what_happens_to_a_time() {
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
        assert_eq!(
            (seen.len(), world.list(Kind::Job).len()),
            (started, there),
            "{spec}"
        );
    }
}

#[test]
fn a_week_of_sleep_is_one_run_and_no_time_runs_again() {
    let (mut world, key) = with(Kind::CronJob, json!({"successfulJobsHistoryLimit": 0}));
    world.wait(7 * 24 * HOUR);
    assert_eq!(world.list(Kind::Job).len(), 1);
    world.exit(world.active()[0].key(), 0);
    assert_eq!(
        world.value(&key)["status"]["lastSuccessfulTime"],
        world.now.rfc3339()
    );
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
