//! Completes the derived definitions: the groups of `skiff --help`, each command's examples, and synonyms.

use std::ffi::OsString;
use std::sync::LazyLock;

use clap::Command;

use super::absent;

/// The headings of `skiff --help`, each with its commands. The daily ones come first.
pub const GROUPS: [(&str, &str); 9] = [
    (
        "Daily work",
        "deploy releases rollback env status why logs plan apply undo history ui compose",
    ),
    ("Inspect", "get describe events top explain wait"),
    ("Run workloads", "rollout scale autoscale set expose image gateway"),
    ("Change objects", "create edit patch replace label annotate delete"),
    ("Debug containers", "exec attach port-forward cp debug"),
    ("Protect data", "backup volume clone"),
    ("Operate the cluster", "node cluster upgrade alert user token drain cordon uncordon"),
    ("Set up this machine", "dev doctor install uninstall server agent"),
    ("Other", "version completion sim"),
];

/// A subcommand with one of these names also has the others of its row. Top-level commands have none, because
/// `remove node` would be taken for `node remove`.
const SYNONYMS: [&[&str]; 2] = [&["ls", "list"], &["rm", "remove", "delete"]];

/// A paragraph for each command that can be run: its name, then pairs of a comment and a command line.
pub static EXAMPLES: LazyLock<Vec<&str>> =
    LazyLock::new(|| include_str!("examples.txt").split("\n\n").collect());

const FOOTER: &str = "\
`skiff help COMMAND` shows a command's flags and examples.
The manual starts at README.md, in /usr/share/doc/skiff, /usr/local/share/doc/skiff or the source.";

/// Completes the derived definition of a command line.
pub fn definition(root: Command) -> Command {
    let absent = absent::commands(&root);
    let root = root.mut_subcommands(|command| complete(command, "", absent));
    let root = root.mut_subcommand("compose", |compose| {
        compose.mut_subcommands(super::compose::docker::add_flags)
    });
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{}\nOptions:\n{{options}}\n\n{FOOTER}",
        overview(&root)
    );
    root.help_template(template)
}

/// Turns `skiff help COMMAND` into `skiff COMMAND --help`. clap's own `help` would be repeated below every command in
/// the help and in the completions.
pub fn expand(mut line: Vec<OsString>) -> Vec<OsString> {
    if line.get(1).is_some_and(|word| word == "help") {
        line.remove(1);
        line.push("--help".into());
    }
    line
}

/// The same flags without their environment variables.
pub fn without_env(command: Command) -> Command {
    command.mut_args(|arg| arg.env(None::<&'static str>))
}

fn overview(root: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let names: Vec<_> =
            names.split(' ').filter(|name| root.find_subcommand(name).is_some()).collect();
        if !names.is_empty() {
            text += &format!("\n{heading}:\n");
        }
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            text += &format!("  {name:<13} {}\n", about.cloned().unwrap_or_default());
        }
    }
    text
}

/// Adds the examples and synonyms of a command and of those below it. `parent` is empty, or ends in a space.
fn complete(command: Command, parent: &str, absent: &[&str]) -> Command {
    if command.is_hide_set() || absent.contains(&&*format!("{parent}{}", command.get_name())) {
        return command.hide(true);
    }
    let prefix = format!("{parent}{} ", command.get_name());
    let lines = examples(prefix.trim_end(), absent);
    command
        .after_help(format!("Examples:\n  {}", lines.join("\n  ")))
        .mut_subcommands(|below| with_synonyms(complete(below, &prefix, absent)))
}

fn with_synonyms(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let row = SYNONYMS.into_iter().find(|row| row.contains(&&*name));
    let others = row.into_iter().flatten().filter(|other| **other != name);
    command.visible_aliases(others.copied())
}

/// The lines of a command's own examples, followed by the first example of each command below it.
fn examples(path: &str, absent: &[&str]) -> Vec<&'static str> {
    let mut lines = Vec::new();
    for paragraph in EXAMPLES.iter() {
        if paragraph.lines().next().is_some_and(|name| absent.contains(&name)) {
            continue;
        }
        let count = match paragraph.strip_prefix(path).and_then(|rest| rest.chars().next()) {
            Some('\n') => usize::MAX,
            Some(' ') => 2,
            Some(_) | None => continue,
        };
        lines.extend(paragraph.lines().skip(1).take(count));
    }
    lines
}
