//! Follows README, and the guides in `docs/guides/` in their order, on machines on which nothing is installed at first.
//! Each command must end as the page shows, and print what it shows. `target/tmp/readme.txt` and `guides.txt` get their
//! whole output.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::time::Duration;

use skiff_tests::manual::{Step, compare, steps, without_numbers};
use skiff_tests::reader::{LAPTOP, Reader};
use skiff_tests::skiff::root;
use skiff_tests::wait;

const GUIDES: [&str; 11] = [
    "from-compose",
    "backup",
    "release",
    "failed-release",
    "staging",
    "ci",
    "password",
    "sqlite",
    "two-machines",
    "three-machines",
    "dead-machine",
];
/// A reader repeats these until the cluster has done what the page describes.
const QUERIES: [&str; 10] = [
    "curl -s http",
    "curl -s --cacert",
    "skiff why",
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
    let reader = Reader::start();
    run_under_docker_compose(&reader);
    follow_pages(
        reader,
        &GUIDES.map(|guide| read(&format!("docs/guides/{guide}.md"))),
        "guides.txt",
    );
}

#[test]
fn the_uses_in_readme_work_as_written() {
    let reader = Reader::start();
    let set_up = r#"ssh root@10.0.0.1 skiff install server
        ssh root@10.0.0.1 skiff user add ann --admin | skiff user import
        mkdir shop; cd shop
        printf 'FROM python:3.11-slim\nEXPOSE 8000\nCMD ["python3", "-m", "http.server"]\n' >Dockerfile"#;
    reader.run(&reader.localize(set_up)).ok();
    let page = read("README.md");
    let (uses, _) = page.split_once("\n## Install").unwrap();
    follow_pages(reader, &[uses.to_owned()], "readme.txt");
}

fn read(page: &str) -> String {
    fs::read_to_string(root().join(page)).expect("read the page")
}

/// Goes on after a wrong output, so that one run shows all of them.
fn follow_pages(mut reader: Reader, pages: &[String], transcript_name: &str) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(transcript_name);
    let mut transcript = String::new();
    let mut differences = Vec::new();
    for page in pages {
        for step in steps(&reader.localize(page)) {
            match step {
                Step::Run { script, shown } => {
                    let output = follow(&reader, &script, &shown);
                    write!(transcript, "$ {script}{output}").expect("a string takes any text");
                    fs::write(&file, &transcript).expect("write the transcript");
                    differences.extend(difference(&script, &shown, &output));
                }
                Step::Edit(edit) => reader.edit(&edit),
                Step::Text(text) => act(&mut reader, &text),
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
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
    for number in 0..LAPTOP {
        if text.contains(&format!("`m{number}` has lost power")) {
            reader.machines.power_off(number);
        }
    }
    if text.contains("`m0` is back") {
        reader.machines.power_on(0);
    }
    if text.contains("a new machine with the same address") {
        reader.replace_machine(1);
    }
}

/// Runs a command, which must end as the page shows, and returns its output.
fn follow(reader: &Reader, script: &str, shown: &str) -> String {
    let shows_failure = script.starts_with("skiff why")
        || ["error:", "CRITICAL:", "WARNING:"]
            .iter()
            .any(|word| shown.lines().any(|line| line.starts_with(word)));
    let attempt = || {
        let ended = reader.run(script);
        if shows_failure == (ended.code == 0) {
            return Err(format!("{script}exits with {}:\n{}", ended.code, ended.out));
        }
        Ok(ended.out)
    };
    if !QUERIES.iter().any(|query| script.starts_with(query)) {
        return attempt().unwrap_or_else(|why| panic!("{why}"));
    }
    wait::until(script, QUERY_MAX, || {
        let output = attempt()?;
        difference(script, shown, &output).map_or(Ok(output), Err)
    })
}

/// How a command's output differs from what the page shows.
fn difference(script: &str, shown: &str, output: &str) -> Option<String> {
    let compared = if script.starts_with("curl ") {
        compare(shown, output)
    } else {
        compare(&without_numbers(shown), &without_numbers(output))
    };
    compared.err().map(|why| format!("{script}{why}"))
}
