//! Tests of the groups, examples and synonyms, which walk the tree of commands.

use clap::Command;
use clap::error::ErrorKind;

use super::definition;
use super::shell;
use crate::args::help::{EXAMPLES, GROUPS, expand};

/// The width at which clap would wrap an example, less its indent.
const EXAMPLE_MAX: usize = 98;

/// Every visible command below `command`, with its path.
fn walk<'a>(command: &'a Command, parent: &str) -> Vec<(String, &'a Command)> {
    let mut all = Vec::new();
    for below in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{parent} {}", below.get_name());
        all.push((path.trim_start().to_owned(), below));
        all.extend(walk(below, &path));
    }
    all
}

fn help(line: &str) -> String {
    let words = expand(line.split(' ').map(Into::into).collect());
    let Err(error) = definition().try_get_matches_from(words) else {
        panic!("{line} shows no help");
    };
    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}");
    error.to_string()
}

#[test]
fn every_visible_command_is_in_exactly_one_group() {
    let root = definition();
    let mut visible: Vec<_> = root
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
        .map(Command::get_name)
        .collect();
    let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
}

#[test]
fn the_help_starts_with_the_daily_commands_and_names_the_manual() {
    let overview = help("skiff --help");
    assert!(overview.contains("<COMMAND>\n\nDaily work:\n  deploy "));
    assert!(overview.contains("The manual starts at README.md"));
    assert_eq!(help("skiff -h"), overview);
    assert_eq!(help("skiff help"), overview);
    assert_eq!(help("skiff help volume ls"), help("skiff volume ls --help"));
}

#[test]
fn every_command_shows_examples_and_each_that_runs_has_its_own() {
    let root = definition();
    let mut runnable = Vec::new();
    for (path, command) in walk(&root, "") {
        let shown = help(&format!("skiff {path} -h"));
        let examples = shown.split_once("\nExamples:\n").unwrap_or_default().1;
        assert!(examples.contains(&format!("skiff {path}")), "{shown}");
        if !command.is_subcommand_required_set() {
            runnable.push(path);
        }
    }
    let mut described: Vec<_> =
        EXAMPLES.iter().filter_map(|example| example.lines().next()).collect();
    runnable.sort_unstable();
    described.sort_unstable();
    assert_eq!(described, runnable);
}

#[test]
fn every_example_parses_and_names_its_own_command() {
    let root = definition();
    for paragraph in EXAMPLES.iter() {
        let (path, rest) = paragraph.split_once('\n').unwrap();
        for pair in rest.lines().collect::<Vec<_>>().chunks(2) {
            let [comment, line] = pair else {
                panic!("{path}: a comment or a command line is missing");
            };
            assert!(comment.starts_with("# "), "{comment}");
            assert!(line.len() <= EXAMPLE_MAX, "too long: {line}");
            let words = shell::invocations(line).remove(0);
            let parsed = root.clone().try_get_matches_from(words);
            let matches = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
            let levels =
                std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
            let names: Vec<_> = levels.map(|(name, _)| name).collect();
            assert_eq!(names.join(" "), path, "{line}");
        }
    }
}

#[test]
fn synonyms_work_wherever_one_of_them_does() {
    let root = definition();
    let commands = walk(&root, "");
    for row in [&["ls", "list"][..], &["rm", "remove", "delete"]] {
        let below = commands.iter().filter_map(|(path, _)| path.rsplit_once(' '));
        let found: Vec<_> = below.filter(|(_, name)| row.contains(name)).collect();
        assert!(found.len() > 1, "{row:?}");
        for (parent, name) in found {
            let expected = help(&format!("skiff {parent} {name} -h"));
            for synonym in row {
                assert_eq!(help(&format!("skiff {parent} {synonym} -h")), expected);
            }
        }
    }
}
