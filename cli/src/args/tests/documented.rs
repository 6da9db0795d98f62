//! Parses every `skiff` command line in the manual, the example manifests and Skiff's own messages. Runs none of them.
//!
//! A placeholder stands for any value or subcommand: a word with `NAME`, `$name`, `{name}` or `…` in it. Square
//! brackets mark optional words, and `…` alone marks omitted ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command};
use skiff_api::jsonpath::Template;

use super::definition;
use super::shell;
use crate::args::config::summary;

/// How much of a command line a text must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    /// A reader copies it, so it needs all required arguments.
    Complete,
    /// It is part of a sentence, and may stop anywhere.
    Mention,
}

type Lines = Vec<(Form, String)>;

/// The code spans of a text.
fn spans(text: &str) -> Lines {
    let spans = text.split('`').skip(1).step_by(2);
    spans.map(|span| (Form::Mention, span.replace("\\|", "|"))).collect()
}

/// The code spans of a message, and the commands that follow `opener` up to the end of their clause.
fn advice(text: &str, opener: &str) -> Lines {
    let mut lines = spans(text);
    for rest in text.split(&format!("{opener}skiff ")).skip(1) {
        let ends = ["\"", "`", "\\n", ". ", ", ", " (", ")"].map(|end| rest.find(end));
        let end = ends.into_iter().flatten().min().unwrap_or(rest.len());
        let clause = rest.split_at(end).0.trim_end_matches('.');
        lines.push((Form::Mention, format!("skiff {clause}")));
    }
    lines
}

/// Joins the lines that end in a backslash to the next.
fn joined(text: &str) -> String {
    text.split("\\\n").map(str::trim_start).collect()
}

/// The lines of a script or a manifest, and the commands in its comments.
fn script(text: &str) -> Lines {
    let mut lines = Vec::new();
    for line in joined(text).lines().map(str::trim) {
        let code = line.strip_prefix("$ ").unwrap_or(line);
        lines.push((Form::Complete, code.to_owned()));
        if let Some((_, comment)) = line.split_once("# ") {
            lines.push((Form::Mention, comment.to_owned()));
            lines.extend(advice(comment, ": "));
        }
    }
    lines
}

/// The commands of a transcript, and those that its output advises.
fn transcript(text: &str) -> Lines {
    let of_line = |line: &str| {
        if line.trim_start().starts_with("$ ") { script(line) } else { advice(line, ": ") }
    };
    joined(text).lines().flat_map(of_line).collect()
}

fn markdown(text: &str) -> Lines {
    let mut lines = Vec::new();
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 0 {
            let paragraphs = part.split("\n\n");
            lines.extend(paragraphs.flat_map(|paragraph| spans(&paragraph.replace('\n', " "))));
            continue;
        }
        lines.extend(match part.split_once('\n').unwrap_or_default() {
            ("console" | "text", block) => transcript(block),
            (_, block) => script(block),
        });
    }
    lines
}

/// The commands in the comments and string literals of Rust source, outside its tests.
fn source(text: &str, root: &Command) -> Lines {
    let code = text.split("#[cfg(test)]\nmod tests {").next();
    let mut lines = Vec::new();
    for line in joined(code.unwrap_or_default()).lines() {
        if line.trim_start().starts_with("//") {
            lines.extend(spans(line));
            continue;
        }
        lines.extend(advice(line, ": "));
        // Names such as that of the CA also start with `skiff`.
        let is_command = |(_, text): &(Form, String)| {
            let name = text.split(' ').nth(1);
            name.is_some_and(|name| root.find_subcommand(name).is_some())
        };
        lines.extend(advice(line, "\"").into_iter().filter(is_command));
    }
    lines
}

fn is_variable(word: &str) -> bool {
    word.contains(['$', '{', '…'])
}

fn is_placeholder(word: &str) -> bool {
    let mut parts = word.split(|letter: char| !letter.is_ascii_alphanumeric());
    is_variable(word)
        || word.starts_with('<')
        || parts.any(|part| {
            !part.is_empty() && part.chars().all(|character| character.is_ascii_uppercase())
        })
}

/// Makes the argument that errors show as `shown`, such as `--to <TIME>` or `[ROLE]`, accept any value.
fn relax(command: Command, shown: &str) -> Command {
    let name = shown.trim_start_matches(['-', '<', '[']).split([' ', '[', ']', '>']).next();
    let is_named = |arg: &Arg| {
        let value_name = arg.get_value_names().and_then(<[_]>::first);
        arg.get_action().takes_values()
            && arg.get_long().or(value_name.map(|str| str.as_str())) == name
    };
    command
        .mut_args(
            |arg| if is_named(&arg) { arg.value_parser(clap::value_parser!(String)) } else { arg },
        )
        .mut_subcommands(|below| relax(below, shown))
}

/// What is wrong with one invocation.
fn fault(root: &mut Command, mut form: Form, written: &[String]) -> Option<String> {
    let mut words = Vec::new();
    for word in written {
        let is_omission = ["…", "..."].contains(&word.as_str());
        // A configuration file may have the required flags.
        if is_omission || word == "--config" {
            form = Form::Mention;
        }
        let required = if word.contains('[') && !word.starts_with('[') {
            word
        } else {
            word.trim_matches(['[', ']'])
        };
        words.extend(required.split('|').next().filter(|_| !is_omission));
        let template = word.split_once("jsonpath=");
        if let Some(Err(error)) = template.map(|(_, template)| Template::parse(template)) {
            return Some(error.to_string());
        }
    }
    let words = crate::args::help::expand(words.into_iter().map(Into::into).collect());
    let words = match skiff_commands::args::reorder(root, words) {
        Ok(words) => words,
        Err(error) => return Some(summary(&error)),
    };
    // Copying and building the definition costs more than all parsing.
    let mut changed: Option<Command> = None;
    let mut relaxed = BTreeSet::new();
    loop {
        let error = changed.as_mut().unwrap_or(root).try_get_matches_from_mut(&words).err()?;
        let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
        let value = context(ContextKind::InvalidValue);
        let argument = context(ContextKind::InvalidArg);
        if is_placeholder(&value) && relaxed.insert(argument.clone()) {
            changed = Some(relax(changed.take().unwrap_or_else(definition), &argument));
            continue;
        }
        let is = |kind| error.kind() == kind;
        let is_unfinished = is(ErrorKind::MissingRequiredArgument)
            || is(ErrorKind::MissingSubcommand)
            || is(ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand)
            || (is(ErrorKind::InvalidValue) && value.is_empty());
        let is_accepted = !error.use_stderr()
            || (is_unfinished && form == Form::Mention)
            || (is(ErrorKind::UnknownArgument) && is_variable(&argument))
            || (is(ErrorKind::InvalidSubcommand)
                && is_placeholder(&context(ContextKind::InvalidSubcommand)));
        return (!is_accepted).then(|| summary(&error));
    }
}

/// The outcome of each invocation in these lines.
fn check(root: &mut Command, lines: &Lines) -> Vec<Option<String>> {
    let mut outcomes = Vec::new();
    for (form, line) in lines.iter().filter(|(_, line)| line.contains("skiff")) {
        let faults = shell::invocations(line).into_iter().map(|words| fault(root, *form, &words));
        outcomes.extend(faults.map(|fault| fault.map(|why| format!("`{line}`: {why}"))));
    }
    outcomes
}

/// The files at or below `path`, except tests.
fn files(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name == "tests" || name == "target") {
        return Vec::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Checks the files below `places`, which must have at least `least` invocations, so that an extractor that finds
/// nothing fails.
fn assert_valid(places: &str, least: usize, extract: impl Fn(&Path, &str) -> Lines) {
    let mut root = definition();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut count = 0;
    let mut faults = BTreeSet::new();
    for path in places.split(' ').flat_map(|place| files(&repository.join(place))) {
        let name = path.strip_prefix(&repository).unwrap_or(&path);
        let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{name:?}: {error}"));
        let outcomes = check(&mut root, &extract(name, &String::from_utf8_lossy(&bytes)));
        count += outcomes.len();
        let found = outcomes.into_iter().flatten();
        faults.extend(found.map(|fault| format!("{}: {fault}\n", name.display())));
    }
    assert!(faults.is_empty(), "{}", faults.into_iter().collect::<String>());
    assert!(count >= least, "only {count} command lines were found");
}

fn extension(path: &Path) -> &str {
    path.extension().and_then(|name| name.to_str()).unwrap_or_default()
}

#[test]
fn every_documented_command_line_parses() {
    let places = "README.md ARCHITECTURE.md CONTRIBUTING.md docs manifests";
    assert_valid(places, 400, |path, text| match extension(path) {
        // The reference is generated from the definitions, and decisions record the commands of their time.
        _ if path.ends_with("docs/cli.md") || path.starts_with("docs/decisions") => Vec::new(),
        "md" => markdown(text),
        "yaml" | "yml" | "sh" => script(text),
        _ => Vec::new(),
    });
}

#[test]
fn every_command_line_in_a_message_parses() {
    let root = definition();
    let places = "cli control-plane node-agent lib operations";
    assert_valid(places, 400, |path, text| match extension(path) {
        "rs" => source(text, &root),
        _ => Vec::new(),
    });
}

#[test]
fn wrong_command_lines_are_found() {
    let cases = [
        ("`skiff backup restore`", None),
        ("`skiff undo --to`", None),
        ("`skiff help volume`", None),
        ("`skiff COMMAND --help`", None),
        ("`skiff doctor [server\\|agent]`", None),
        ("`skiff cluster transfer [--to SERVER]`", None),
        ("`skiff undo TYPE/NAME --to TIME -o FORMAT`", None),
        ("```sh\nskiff agent … --gateway\n```", None),
        ("```sh\nskiff scale a/b \\\n  --replicas N\n```", None),
        ("```sh\nskiff backup restore\n```", Some("required")),
        ("```console\n$ sudo skiff scale a/b\nskiff no\n```", Some("--replicas")),
        ("```text\nFix: skiff edti a/b\n```", Some("'edti'")),
        ("```sh\nls # or: skiff volume lst\n```", Some("'lst'")),
        ("Run `skiff status\n--everything`.", Some("'--everything'")),
        ("`ssh HOST sudo skiff ui --port high`", Some("'high'")),
        ("`skiff undo NAME --to TIME -o table`", Some("'table'")),
        ("`skiff status NAME`", Some("'NAME'")),
        ("`skiff get pods -o jsonpath={.a[0,1]}`", Some("not supported")),
    ];
    let mut root = definition();
    for (text, expected) in cases {
        match (check(&mut root, &markdown(text)).as_slice(), expected) {
            ([None], None) => {}
            ([Some(fault)], Some(expected)) => assert!(fault.contains(expected), "{fault}"),
            (outcomes, _) => panic!("{text}: {outcomes:?}"),
        }
    }
}
