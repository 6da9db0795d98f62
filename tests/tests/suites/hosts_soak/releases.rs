//! The release campaign: two seeds, and a planted bug for each invariant.

use super::campaign;

mod full {
    use skiff_tests::soak::Invariant;

    use super::campaign;

    #[test]
    fn each_kind_of_step_passes_without_a_fault() {
        let line = "--releases --seed 1 --steps 40 --no-faults";
        assert_eq!(campaign(line).unwrap(), 40);
    }

    #[test]
    fn random_steps_pass_through_faults() {
        assert_eq!(campaign("--releases --seed 2 --steps 40").unwrap(), 40);
    }

    #[test]
    fn each_invariant_catches_its_planted_bug() {
        for name in "serves available released once owned safe recorded honest".split(' ') {
            let violation = campaign(&format!("--releases --seed 201 --plant {name}")).unwrap_err();
            let expected: Invariant = name.parse().unwrap();
            assert_eq!(violation.invariant, expected, "{violation}");
        }
    }
}
