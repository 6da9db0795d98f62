//! Generates shell completions and man pages from the command-line definitions. Neither lists hidden commands.

use std::io;
use std::path::Path;

use clap::Command;
use clap_mangen::Man;

use crate::args::help::definition;
use crate::output::error::CliError;
use crate::output::print;

/// The footer of each man page.
const SOURCE: &str = concat!("skiff ", env!("CARGO_PKG_VERSION"));

/// Prints the completion script for `shell`.
pub(crate) fn completion(root: Command, shell: clap_complete::Shell) -> Result<(), CliError> {
    let all = definition(root);
    // `clap_complete` offers hidden commands too, and clap cannot remove one.
    let mut offered = Command::new("skiff")
        .version(env!("CARGO_PKG_VERSION"))
        .disable_help_subcommand(true)
        .args(all.get_arguments())
        .subcommands(visible(&all));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut offered, "skiff", &mut script);
    print::bytes(&script)
}

/// Writes one man page for each command to `directory`.
pub(crate) fn man_pages(root: Command, directory: &Path) -> Result<(), CliError> {
    let mut root = definition(root);
    root.build();
    std::fs::create_dir_all(directory)
        .and_then(|()| write_pages(&root, directory))
        .map_err(CliError::file("write man pages to", directory))
}

fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let page = Man::new(command.clone()).source(SOURCE);
    page.generate_to(directory)?;
    visible(command).try_for_each(|below| write_pages(below, directory))
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}
