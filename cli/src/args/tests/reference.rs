//! Generates `docs/cli.md` from the clap definitions. The page is also the golden file of all help texts.

use clap::{Arg, Command, CommandFactory};

use super::definition;
use crate::args::Cli;
use crate::args::help::GROUPS;

const HEAD: &str = "\
# CLI reference

Every command and flag of `skiff`. `skiff help COMMAND` prints the same information.

- A usage line shows the required flags and the positional arguments.
- A flag takes precedence over its environment variable. For a flag without a value, set the variable to `true`.
- In subcommands, `ls` and `list` are the same, and so are `rm`, `remove` and `delete`.
- `<TIME>` is a duration, such as `30s`, `5m` or `1h30m`.
- [Troubleshooting](troubleshooting.md#exit-codes) lists the exit codes.

A test generates this page from `cli/commands/src/args/` and `cli/src/args/`.
";

/// `SNAPSHOTS=overwrite cargo test -p skiff --bin skiff reference` regenerates the page.
#[test]
fn the_cli_reference_matches_the_definitions() {
    let mut root = definition();
    root.build();
    let mut index = String::new();
    let mut sections = String::new();
    for (heading, names) in GROUPS {
        let links = names.split(' ').map(|name| format!("[{name}](#skiff-{name})"));
        index += &format!("| {heading} | {} |\n", links.into_iter().collect::<Vec<_>>().join(", "));
        sections += &format!("\n## {heading}\n");
        let commands = names.split(' ').filter_map(|name| root.find_subcommand(name));
        sections.extend(commands.map(|command| section(command, "###")));
    }
    let page = format!(
        "{HEAD}\n| Task | Commands |\n|---|---|\n{index}\n## Global flags\n\n\
         Every command accepts `-h` and `--help`, and `skiff --version` prints the version and the build id. The following flags \
         apply to the commands that connect to a cluster.\n{}{sections}",
        table(root.get_arguments().filter(|arg| arg.is_global_set()))
    );
    snapbox::assert_data_eq!(page, snapbox::file!["../../../../docs/cli.md"].raw());
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|sub| !sub.is_hide_set())
}

/// The section of a command, followed by those of its subcommands.
fn section(command: &Command, level: &str) -> String {
    let name = command.get_bin_name().unwrap();
    let about = command.get_long_about().or(command.get_about());
    let about = about.unwrap_or_else(|| panic!("{name} has no help text"));
    let about = escape(about.to_string().replace("\n\n", ". ").trim_end_matches('.'));
    let mut text = format!("\n{level} {name}\n\n{about}.");
    let below: String = subcommands(command).map(|sub| section(sub, "####")).collect();
    let also_runs_alone = command.is_subcommand_negates_reqs_set();
    if command.has_subcommands() && !also_runs_alone {
        return text + "\n" + &below;
    }
    let usage = command.clone().render_usage().to_string();
    let usage =
        usage.lines().next().unwrap().trim_start_matches("Usage: ").replace(" [OPTIONS]", "");
    if usage != name {
        text += &format!(" Usage: `{usage}`");
    }
    let is_own = |arg: &Arg| {
        !arg.is_global_set()
            || (also_runs_alone
                && Cli::command().get_arguments().all(|top| top.get_id() != arg.get_id()))
    };
    let mut args: Vec<&Arg> = command
        .get_arguments()
        .filter(|arg| is_own(arg) && !arg.is_hide_set() && arg.get_id() != "help")
        .collect();
    args.sort_by_key(|arg| !arg.is_positional());
    text + "\n" + &examples(command) + &table(args.into_iter()) + &below
}

/// The examples in a command's help, as a code block.
fn examples(command: &Command) -> String {
    let help = command.get_after_help().unwrap().to_string();
    let lines = help.lines().skip(1).map(str::trim_start);
    format!("\n```sh\n{}\n```\n", lines.into_iter().collect::<Vec<_>>().join("\n"))
}

/// A table of arguments, without the columns that would be empty.
fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    const HEADINGS: [&str; 4] = ["Argument", "Description", "Default", "Environment"];
    let rows: Vec<[String; 4]> = args.map(row).collect();
    if rows.is_empty() {
        return String::new();
    }
    let used: Vec<usize> = (0..HEADINGS.len())
        .filter(|column| rows.iter().any(|row| !row[*column].is_empty()))
        .collect();
    let line = |cells: [&str; 4]| {
        let cells = used.iter().map(|column| cells[*column].replace('|', "\\|"));
        format!("| {} |\n", cells.collect::<Vec<_>>().join(" | "))
    };
    let mut text = format!("\n{}{}|\n", line(HEADINGS), "|---".repeat(used.len()));
    text.extend(rows.iter().map(|row| line(row.each_ref().map(String::as_str))));
    text
}

fn row(arg: &Arg) -> [String; 4] {
    let short = arg.get_short().map(|short| format!("-{short}"));
    let aliases = arg.get_all_aliases().into_iter().flatten();
    let names =
        short.into_iter().chain([arg.to_string()]).chain(aliases.map(|alias| format!("--{alias}")));
    let help = arg.get_long_help().or(arg.get_help());
    let help = help.unwrap_or_else(|| panic!("{arg} has no help text"));
    let help = escape(&help.to_string());
    // A default that is computed at run time is described at the end of the help text.
    let (help, default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, default.strip_suffix(']').unwrap().to_owned()),
        None => (help.as_str(), default(arg)),
    };
    let variable = arg.get_env().map(|name| name.display().to_string());
    [code(names), format!("{help}{}", values(arg)), default, code(variable)]
}

fn default(arg: &Arg) -> String {
    if arg.get_id() == "docker_host" {
        // The value that clap holds depends on the environment of this test.
        return "`$DOCKER_HOST`, or `unix:///var/run/docker.sock`".to_owned();
    }
    let values = arg
        .get_default_values()
        .iter()
        .filter(|value| arg.get_action().takes_values() && !value.is_empty());
    code(values.map(|value| value.display().to_string()))
}

/// The values that an argument accepts, as a suffix of its description.
fn values(arg: &Arg) -> String {
    let values: Vec<String> = arg
        .get_possible_values()
        .iter()
        .map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        })
        .collect();
    if values.is_empty() {
        return String::new();
    }
    format!(". Values: {}", values.join(", "))
}

fn code(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("`{item}`")).collect();
    items.join(", ")
}

/// Escapes asterisks outside of code spans, which Markdown would read as emphasis.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}
