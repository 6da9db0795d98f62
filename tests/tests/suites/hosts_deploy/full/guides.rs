//! Follows the guides in `docs/guides/` in their order, on machines on which nothing is installed at first. Each
//! command must end as the page shows, and print what it shows. `target/tmp/guides.txt` gets their whole output.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use skiff_tests::manual::{Step, compare, steps, without_numbers};
use skiff_tests::reader::Reader;
use skiff_tests::skiff::root;
use skiff_tests::wait;

const GUIDES: [&str; 6] =
    ["from-compose", "release", "staging", "three-machines", "backup", "dead-machine"];
/// A reader repeats these until the cluster has done what the page describes.
const QUERIES: [&str; 8] = [
    "curl -s http",
    "skiff get ",
    "skiff status",
    "skiff cluster status",
    "skiff compose ps",
    "skiff gateway status",
    "skiff volume ls",
    "skiff backup list",
];
/// A failover or a rebuild on a busy machine.
const QUERY_MAX: Duration = Duration::from_secs(180);

#[test]
fn the_guides_work_as_written() {
    let mut reader = Reader::start();
    run_under_docker_compose(&reader);
    let mut transcript = String::new();
    for guide in GUIDES {
        let page = fs::read_to_string(root().join(format!("docs/guides/{guide}.md"))).unwrap();
        for step in steps(&reader.localize(&page)) {
            match step {
                Step::Run { script, shown } => follow(&reader, &script, &shown, &mut transcript),
                Step::Edit(edit) => reader.edit(&edit),
                Step::Text(text) => act(&mut reader, &text),
            }
        }
    }
}

/// Before the first guide, the store runs on the first machine, and has two orders.
fn run_under_docker_compose(reader: &Reader) {
    let script = r#"cd store; docker compose build
        docker save store-web store-worker | ssh root@10.0.0.1 docker load
        export DOCKER_HOST=ssh://root@10.0.0.1; docker compose up -d --wait
        docker compose exec -T web python manage.py migrate
        docker compose exec -T db psql -U store -c "insert into store_order (item) values ('tea'), ('bread')""#;
    reader.run(&format!("({})", reader.localize(script))).ok();
}

/// Does what a page describes without a command.
fn act(reader: &mut Reader, text: &str) {
    if text.contains("Point your DNS names at the virtual IP") {
        reader.resolve_names_to_virtual_ip();
    }
    if text.contains("`m0` has lost power") {
        reader.machines.power_off(0);
    }
    if text.contains("a new machine with the same address") {
        reader.replace_machine(0);
    }
}

fn follow(reader: &Reader, script: &str, shown: &str, transcript: &mut String) {
    let mut output = String::new();
    let mut attempt = || {
        let ended = reader.run(script);
        output.clone_from(&ended.out);
        let shows_failure = ["error:", "CRITICAL:", "WARNING:"]
            .iter()
            .any(|word| shown.lines().any(|line| line.starts_with(word)));
        if shows_failure == (ended.code == 0) {
            return Err(format!("{script}exits with {}:\n{output}", ended.code));
        }
        if script.starts_with("curl ") {
            return compare(shown, &output);
        }
        compare(&without_numbers(shown), &without_numbers(&output))
    };
    if QUERIES.iter().any(|query| script.starts_with(query)) {
        wait::until(script, QUERY_MAX, attempt);
    } else {
        attempt().unwrap_or_else(|why| panic!("{script}{why}"));
    }
    write!(transcript, "$ {script}{output}").expect("a string takes any text");
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("guides.txt");
    fs::write(file, transcript).expect("write the transcript");
}
