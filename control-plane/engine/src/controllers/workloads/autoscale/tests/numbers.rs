//! Table-driven and property tests of the autoscaler's replica calculation.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::controllers::workloads::autoscale::behavior::{Behavior, History};
use crate::controllers::workloads::autoscale::ratio::Reading::{self, Missing, Unready, Used};
use crate::controllers::workloads::autoscale::ratio::Sample;

/// The recommended replica count for pods that have a request of 100 and a target usage of 50.
fn count(readings: &[Reading]) -> Option<i64> {
    let sample = |reading: &Reading| Sample { reading: *reading, target: 50.0, assumed: 100.0 };
    let baseline = Behavior::of(skiff_objects::HorizontalPodAutoscaler::of(&json!({})))
        .baseline(readings.len().try_into().unwrap());
    Some(baseline.for_pods(&readings.iter().map(sample).collect::<Vec<_>>())?.0)
}

/// Returns the replica count after each autoscaler pass. Passes are ten seconds apart and start from ten replicas.
fn course(behavior: &Value, recommendations: &[i64]) -> Vec<i64> {
    let behavior = Behavior::of(skiff_objects::HorizontalPodAutoscaler::of(
        &json!({"spec": {"behavior": behavior}}),
    ));
    let (mut history, mut replicas) = (History::default(), 10);
    let counts = recommendations.iter().zip(1..).map(|(recommended, pass)| {
        let now = Duration::from_secs(10 * pass);
        let stable = behavior.stabilize(&mut history, now, replicas, *recommended);
        replicas = behavior.limit(&history, now, replicas, stable);
        replicas
    });
    counts.collect()
}

fn rules(window: usize, select: &str, pods: i64) -> Value {
    let policy = |kind, value| json!({"type": kind, "value": value, "periodSeconds": 20});
    json!({"stabilizationWindowSeconds": window, "selectPolicy": select,
        "policies": [policy("Pods", pods), policy("Percent", 25)]})
}

#[test]
fn pods_without_metrics_count_against_a_change() {
    for (readings, expected) in [
        ([Used(100.0); 4], Some(8)),
        ([Used(55.0); 4], Some(4)),
        ([Used(56.0); 4], Some(5)),
        ([Used(10.0); 4], Some(1)),
        ([Used(100.0), Unready, Unready, Missing], Some(4)),
        ([Used(300.0), Unready, Unready, Missing], Some(6)),
        ([Used(10.0), Used(10.0), Used(10.0), Missing], Some(3)),
        ([Used(10.0), Missing, Missing, Missing], Some(4)),
        ([Used(10.0), Used(10.0), Unready, Unready], Some(1)),
        ([Unready, Unready, Missing, Missing], None),
    ] {
        assert_eq!(count(&readings), expected, "{readings:?}");
    }
}

#[test]
fn behaviours_damp_recommendations() {
    for (direction, rules, recommended, expected) in [
        ("scaleUp", json!({}), [99; 4], [20, 20, 40, 40]),
        ("scaleUp", rules(0, "Max", 1), [99; 4], [13, 13, 17, 17]),
        ("scaleUp", rules(20, "Max", 50), [30, 12, 30, 30], [10, 12, 12, 30]),
        ("scaleDown", json!({}), [1; 4], [10; 4]),
        ("scaleDown", rules(0, "Max", 1), [1; 4], [7, 7, 5, 5]),
        ("scaleDown", rules(0, "Min", 1), [1; 4], [9, 9, 8, 8]),
        ("scaleDown", rules(0, "Disabled", 1), [1; 4], [10; 4]),
        ("scaleDown", rules(20, "Max", 50), [1, 8, 1, 1], [10, 8, 8, 1]),
    ] {
        assert_eq!(
            course(&json!({direction: rules}), &recommended),
            expected,
            "{direction} {rules}"
        );
    }
}

proptest! {
    #[test]
    fn more_load_never_means_fewer_pods(used in vec(0..200_u8, 1..12), missing in 0..4_usize, more in 0..99_u8) {
        let with = |more: u8| {
            let used = used.iter().map(|used| Used(f64::from(*used) + f64::from(more)));
            count(&used.chain(vec![Missing; missing]).collect::<Vec<_>>())
        };
        prop_assert!(with(0) <= with(more));
    }

    #[test]
    fn windows_and_policies_hold(recommendations in vec(1..40_i64, 1..40), passes in 1..6_usize, pods in 1..5_i64) {
        let rules = rules(10 * passes, "Min", pods);
        let counts = [vec![10, 10], course(&json!({"scaleUp": rules, "scaleDown": rules}), &recommendations)].concat();
        for (pass, of) in counts.windows(3).enumerate() {
            // The change since the start of the policy's period never exceeds the policy's limit.
            prop_assert!((of[2] - of[1]).signum() * (of[2] - of[0]) <= pods);
            for recommendation in recommendations[..=pass].iter().rev().take(passes) {
                prop_assert!((of[1].min(*recommendation)..=of[1].max(*recommendation)).contains(&of[2]));
            }
        }
    }
}
