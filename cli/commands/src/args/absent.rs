//! The commands that a build without the feature `node` lacks, and the error for them.

use std::ffi::OsString;

use clap::Command;

/// The documented commands that need Linux, the server or the agent.
const NODE_COMMANDS: [&str; 12] = [
    "dev",
    "doctor",
    "install",
    "uninstall",
    "server",
    "agent",
    "sim",
    "node add",
    "node clean",
    "cluster restore",
    "cluster recover",
    "gateway routes",
];

/// The commands that a binary lacks, such as `node add`.
pub(super) fn commands(root: &Command) -> &'static [&'static str] {
    if root.find_subcommand("server").is_some() { &[] } else { &NODE_COMMANDS }
}

/// The error for one of those commands.
pub(crate) fn error(path: &str) -> String {
    format!(
        "this build of skiff is only a client; run `skiff {path}` with the full binary on Linux"
    )
}

/// The error for a command line that a client cannot run.
pub fn refusal(client: Command, line: &[OsString]) -> Option<String> {
    let lenient = client.allow_external_subcommands(true).mut_subcommands(|command| {
        let is_group = command.has_subcommands();
        command.allow_external_subcommands(is_group)
    });
    let matches = lenient.try_get_matches_from(line).ok()?;
    let (first, below) = matches.subcommand()?;
    let path = match below.subcommand_name() {
        Some(second) => format!("{first} {second}"),
        None => first.to_owned(),
    };
    NODE_COMMANDS.contains(&path.as_str()).then(|| error(&path))
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory as _};

    use super::*;
    use crate::args::Cli;

    #[test]
    fn the_help_of_a_client_shows_none_of_them() {
        let root = crate::args::help::definition(Cli::command());
        for path in NODE_COMMANDS {
            let found =
                path.split(' ').try_fold(&root, |command, name| command.find_subcommand(name));
            assert!(found.is_none_or(Command::is_hide_set), "{path}");
        }
    }

    #[test]
    fn only_a_command_of_the_full_binary_is_refused() {
        let group = |name| Command::new(name).subcommand(Command::new("remove"));
        let client = Command::new("skiff")
            .arg(Arg::new("namespace").short('n').global(true))
            .subcommands([group("node"), group("token")]);
        for (line, path) in [
            ("skiff dev --nodes 3", Some("dev")),
            ("skiff install server --help", Some("install")),
            ("skiff -n shop node add root@host", Some("node add")),
            ("skiff node remove", None),
            ("skiff node install", None),
            ("skiff token add", None),
            ("skiff -n dev", None),
        ] {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            let message = refusal(client.clone(), &words);
            let named = message.as_deref().and_then(|text| text.split('`').nth(1));
            assert_eq!(named.and_then(|text| text.strip_prefix("skiff ")), path, "{line}");
        }
    }
}
