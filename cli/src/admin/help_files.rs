//! Generates shell completions and man pages from the command-line definitions.

use std::path::Path;

use crate::args::help::definition;
use crate::output::error::CliError;
use crate::output::print;

/// Prints the completion script for `shell`.
pub(crate) fn completion(shell: clap_complete::Shell) -> Result<(), CliError> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition(), "skiff", &mut script);
    print::bytes(&script)
}

/// Writes one man page for each command to `directory`.
pub(crate) fn man_pages(directory: &Path) -> Result<(), CliError> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(definition(), directory))
        .map_err(CliError::file("write man pages to", directory))
}
