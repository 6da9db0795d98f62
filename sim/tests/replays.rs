//! Tests that a simulation is deterministic: the same seed gives the same run.

use skiff_sim::{Options, simulate};

#[test]
fn the_same_seed_replays_identically_and_another_seed_differs() {
    let options = Options { length: std::time::Duration::from_secs(20), ..Options::short(11) };
    let first = simulate(&options);
    assert_eq!(first.violation, None, "{first}");
    assert!(first.operations > 20 && first.changes > 100, "{first}");
    let again = simulate(&options);
    assert_eq!((first.hash, first.events), (again.hash, again.events));
    let other = simulate(&Options { seed: 12, ..options });
    assert_ne!(first.hash, other.hash);
}
