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

/// Whether this build lacks a command, such as `node add`.
pub(super) fn is_absent(path: &str) -> bool {
    !cfg!(feature = "node") && NODE_COMMANDS.contains(&path)
}

/// The error for a command line that a client cannot run.
pub(crate) fn refusal(client: Command, line: &[OsString]) -> Option<String> {
    let lenient = client
        .allow_external_subcommands(true)
        .mut_subcommands(|command| {
            let is_group = command.has_subcommands();
            command.allow_external_subcommands(is_group)
        });
    let matches = lenient.try_get_matches_from(line).ok()?;
    let (first, below) = matches.subcommand()?;
    let path = match below.subcommand_name() {
        Some(second) => format!("{first} {second}"),
        None => first.to_owned(),
    };
    NODE_COMMANDS.contains(&path.as_str()).then(|| {
        format!(
            "this build of skiff is only a client; run `skiff {path}` with the full binary on Linux"
        )
    })
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory as _};

    use super::*;
    use crate::args::Cli;

    #[test]
    fn the_list_has_the_commands_that_depend_on_the_feature() {
        let root = Cli::command();
        for path in NODE_COMMANDS {
            let found = path
                .split(' ')
                .try_fold(&root, |command, name| command.find_subcommand(name));
            assert_eq!(found.is_none(), is_absent(path), "{path}");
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
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let message = refusal(client.clone(), &words);
            let named = message.as_deref().and_then(|text| text.split('`').nth(1));
            assert_eq!(
                named.and_then(|text| text.strip_prefix("skiff ")),
                path,
                "{line}"
            );
        }
    }
}
