//! Takes each flag and command from Docker Compose's own help. Skiff must know it: accept it, or refuse it with a reason.

use std::process::Command;

use skiff_tests::clients::installed;
use skiff_tests::skiff::{binary, run};

const SHARED: [&str; 14] = [
    "up", "down", "ps", "logs", "exec", "run", "stop", "start", "restart", "pull", "build",
    "config", "cp", "ls",
];

fn help(words: &[&str]) -> String {
    let mut compose = Command::new(installed("docker-compose/bin/docker-compose"));
    run(compose.args(words).arg("--help")).ok()
}

/// Both spellings of each flag.
fn flags(help: &str) -> impl Iterator<Item = &str> {
    let lines = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
    let words =
        lines.flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
    words.map(|word| word.trim_end_matches(','))
}

/// Nothing runs, because there is neither a project nor a cluster.
fn complaint(words: &[&str]) -> String {
    let mut skiff = Command::new(binary());
    skiff.current_dir("/").args(["--kubeconfig=/nonexistent", "compose"]);
    run(skiff.args(words).arg("1")).err
}

#[test]
fn skiff_knows_each_flag_and_command_of_docker_compose() {
    let mut unknown = Vec::new();
    let mut count = 0;
    for command in SHARED {
        for flag in flags(&help(&[command])) {
            count += 1;
            if complaint(&[command, flag]).contains(&format!("unexpected argument '{flag}'")) {
                unknown.push(format!("{command} {flag}"));
            }
        }
    }
    let general = help(&[]);
    for flag in flags(&general) {
        if complaint(&["up", flag]).contains("unexpected argument") {
            unknown.push(flag.to_owned());
        }
    }
    let (_, commands) = general.split_once("\nCommands:\n").unwrap();
    for line in commands.lines().take_while(|line| !line.is_empty()) {
        let command = line.split_whitespace().next().unwrap();
        if complaint(&[command]).contains("unrecognized subcommand") {
            unknown.push(command.to_owned());
        }
    }
    assert!(count > 100, "only {count} flags were read");
    assert_eq!(unknown, [""; 0]);
}
