//! The fault campaign: chosen rounds, those that once failed, and a planted bug for each invariant.

mod releases;

use skiff_tests::soak::{self, Options, Violation};

fn campaign(line: &str) -> Result<usize, Violation> {
    soak::run(&Options::parse(line.split(' ').map(str::to_owned)).expect("valid arguments"))
}

mod full {
    use skiff_tests::soak::Invariant::{Closed, Heals, Honest, Safe};

    use super::campaign;

    #[test]
    fn the_stack_survives_a_full_disk_a_pruned_job_and_a_dead_docker() {
        let rounds = "disk-full-with-exits@third+job-pruned-unseen@secondary:1,docker-stopped";
        assert_eq!(campaign(&format!("--seed 100 --fault {rounds}")).unwrap(), 3);
    }

    #[test]
    fn the_rounds_that_once_failed_pass() {
        let lines = include_str!("../../clients/soak/regressions.txt").lines();
        let rounds =
            lines.filter(|line| !line.starts_with('#')).filter_map(|line| line.split(' ').next());
        campaign(&format!(
            "--seed 101 --fault {}",
            rounds.into_iter().collect::<Vec<_>>().join(",")
        ))
        .unwrap();
    }

    #[test]
    fn visitors_lose_nothing_through_pauses_and_cuts() {
        let rounds = "paused-2s:1,paused-5s:1,paused-30s:1,cable:6,power-cut:10";
        assert_eq!(campaign(&format!("--seed 104 --fault {rounds}")).unwrap(), 5);
    }

    #[test]
    fn uninstalling_stops_pods_in_order() {
        assert_eq!(campaign("--seed 103 --fault uninstalled").unwrap(), 1);
    }

    #[test]
    fn random_faults_break_no_invariant() {
        assert!(campaign("--seed 1 --minutes 30").unwrap() > 0);
    }

    #[test]
    fn each_invariant_catches_its_planted_bug() {
        for (plant, invariant) in
            [("safe", Safe), ("honest", Honest), ("heals", Heals), ("closed", Closed)]
        {
            let violation = campaign(&format!("--seed 102 --plant {plant}")).unwrap_err();
            assert_eq!(violation.invariant, invariant, "{violation}");
        }
    }
}
