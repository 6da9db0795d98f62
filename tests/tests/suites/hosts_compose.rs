//! The Compose campaign: a short seed for the gate, longer ones, and a step for each difference from Docker.

use skiff_tests::soak::compose::{self, Options};

fn campaign(line: &str) {
    let options = Options::parse(line.split(' ').map(str::to_owned)).expect("valid arguments");
    compose::run(&options).expect("the campaign passes");
}

#[test]
fn what_works_under_docker_compose_works_under_skiff() {
    campaign("--seed 1 --steps 5 --stack files,nginx");
}

mod full {
    mod reach;
    mod upgrade;

    use super::campaign;

    #[test]
    fn each_listed_difference_shows() {
        campaign(
            "--seed 100 --step files/crash,files/change,files/restart,files/stop,files/down,files/wipe",
        );
    }

    #[test]
    fn proxies_and_queues_outlast_the_commands_that_replace_pods() {
        campaign(
            "--seed 101 --step nginx/change/app,nginx/restart/app,nginx/stop/app,rabbitmq/restart/broker,rabbitmq/stop",
        );
    }

    #[test]
    fn edits_of_the_file_are_refused_or_keep_every_row() {
        for seed in [5, 6] {
            campaign(&format!("--seed {seed} --steps 50 --stack ledger"));
        }
    }

    #[test]
    fn three_seeds_of_fifty_steps_pass() {
        for seed in 2..=4 {
            campaign(&format!("--seed {seed} --steps 50"));
        }
    }
}
