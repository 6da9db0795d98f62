//! The only module that writes to standard output and standard error. A closed pipe (`| head`) ends the command without
//! an error.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;

use crate::args::VersionFormat;
use crate::output::error::CliError;
use crate::output::table::Table;

static WRITES: AtomicU64 = AtomicU64::new(0);

/// A number that changes whenever anything is printed.
pub(crate) fn writes() -> u64 {
    WRITES.load(Ordering::Relaxed)
}

/// Writes a line to standard output.
pub fn line(text: &str) -> Result<(), CliError> {
    let mut out = output();
    write(&mut out, escape_controls(text).as_bytes()).and_then(|()| write(&mut out, b"\n"))
}

/// Writes text to standard output without adding a newline.
pub fn text(text: &str) -> Result<(), CliError> {
    bytes(escape_controls(text).as_bytes())
}

tokio::task_local! {
    /// Set while the standard output belongs to a program in a pod.
    static AS_NOTES: ();
}

/// Runs `work`, whose output goes to the standard error.
pub(crate) async fn as_notes<T>(work: impl Future<Output = T>) -> T {
    AS_NOTES.scope((), work).await
}

/// Prints a value as JSON or YAML.
pub fn document(format: VersionFormat, value: &Value) -> Result<(), CliError> {
    text(&match format {
        VersionFormat::Json => pretty_json(value),
        VersionFormat::Yaml => skiff_api::manifest::to_yaml(value),
    })
}

/// Formats JSON with a four-space indent, as kubectl does.
pub(crate) fn pretty_json(value: &Value) -> String {
    let mut out = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
    match serde::Serialize::serialize(value, &mut serializer) {
        Ok(()) => format!("{}\n", String::from_utf8_lossy(&out)),
        // Serializing a `Value` cannot fail; fall back to compact JSON instead of panicking.
        Err(_) => format!("{value}\n"),
    }
}

/// Prints a table. If the table has no rows, prints the note `if_empty` instead.
pub(crate) fn table(table: &Table, if_empty: &str) -> Result<(), CliError> {
    if table.is_empty() {
        note(if_empty);
        return Ok(());
    }
    text(&table.text(true))
}

/// Escapes control characters, as kubectl does, so that objects and logs cannot inject terminal escape sequences.
fn escape_controls(text: &str) -> Cow<'_, str> {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\x1b' => shown.push_str("^["),
            _ if is_unsafe(character) => shown.extend(character.escape_default()),
            _ => shown.push(character),
        }
    }
    Cow::Owned(shown)
}

/// Writes bytes to standard output unescaped and flushes them, for streams and machine-readable data.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), CliError> {
    let mut out = output();
    write(&mut out, bytes)?;
    out.flush().map_err(failed)
}

fn output() -> Box<dyn Write> {
    match AS_NOTES.try_with(|()| io::stderr().lock()) {
        Ok(notes) => Box::new(notes),
        Err(_) => Box::new(io::stdout().lock()),
    }
}

fn write(out: &mut impl Write, bytes: &[u8]) -> Result<(), CliError> {
    WRITES.fetch_add(1, Ordering::Relaxed);
    out.write_all(bytes).map_err(failed)
}

/// Converts a write error. A broken pipe becomes [`CliError::Closed`].
pub(crate) fn failed(error: io::Error) -> CliError {
    if error.kind() == io::ErrorKind::BrokenPipe {
        CliError::Closed
    } else {
        CliError::Output(error)
    }
}

/// Writes to standard error. A failed write is ignored, because there is nowhere to report it.
fn to_stderr(text: std::fmt::Arguments<'_>) {
    WRITES.fetch_add(1, Ordering::Relaxed);
    _ = io::stderr().lock().write_fmt(text);
}

/// Prints an informational message to standard error.
pub fn note(text: &str) {
    to_stderr(format_args!("{}\n", escape_controls(text)));
}

/// Prints a warning to standard error.
pub fn warning(text: &str) {
    let (on, off) = if coloured() { ("\x1b[33m", "\x1b[0m") } else { ("", "") };
    let text = escape_controls(text);
    to_stderr(format_args!("{on}Warning:{off} {text}\n"));
}

/// Prints a command's error to standard error.
pub fn error(error: &CliError) {
    if !error.is_quiet() {
        note(&error.line());
    }
}

/// Handles a clap error: prints the requested help or version, the help of a command that lacks its subcommand, or a
/// one-line usage error.
pub fn usage(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() {
        let mut shown = error.render().to_string();
        if error.kind() == clap::error::ErrorKind::DisplayVersion {
            // Only here, because finding the build id may read the whole binary.
            shown = with_build(&shown, skiff_upgrade::build::own());
        }
        return match text(&shown) {
            Ok(()) | Err(CliError::Closed) => ExitCode::SUCCESS,
            Err(_) => ExitCode::FAILURE,
        };
    }
    let message = error.render().to_string();
    if error.kind() == clap::error::ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        note(message.trim_end())
    } else {
        note(&usage_line(&message))
    }
    // Exit with 1 instead of clap's 2, because 2 means a failed rollout.
    ExitCode::FAILURE
}

/// Adds the build id, if it is known, after the two words of `skiff --version`, which scripts read.
fn with_build(version: &str, build: &str) -> String {
    match build {
        "" => version.to_owned(),
        build => format!("{} (build {build})\n", version.trim_end()),
    }
}

/// Condenses clap's error message to one line, dropping everything from `Usage:` on.
fn usage_line(text: &str) -> String {
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .take_while(|line| !line.starts_with("Usage:"));
    let line = lines.collect::<Vec<_>>().join(" ");
    let line = line.replace("For more information, try '--help'.", "");
    format!("{}; see --help", line.trim_end())
}

/// Whether standard error is a terminal.
pub fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}

fn coloured() -> bool {
    stderr_is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// A progress line on standard error that is updated in place.
#[derive(Default)]
pub(crate) struct Progress {
    shown: String,
}

impl Progress {
    /// Shows `text`: in place on a terminal, otherwise as a new line whenever it changes.
    pub(crate) fn show(&mut self, text: &str) {
        if text == self.shown {
            return;
        }
        if stderr_is_terminal() {
            to_stderr(format_args!("\r\x1b[2K{}", escape_controls(text)));
        } else {
            note(text);
        }
        text.clone_into(&mut self.shown);
    }

    /// Erases the progress line from the terminal.
    pub(crate) fn clear(&mut self) {
        if stderr_is_terminal() && !self.shown.is_empty() {
            to_stderr(format_args!("\r\x1b[2K"));
        }
        self.shown.clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Quotes `word` for a POSIX shell if necessary.
pub fn quote(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/.:,-_@+=%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Asks a yes-or-no question. Without a terminal it fails, and says that `consequence` follows.
pub fn confirm(question: &str, consequence: &str) -> Result<bool, CliError> {
    if !io::stdin().is_terminal() {
        return Err(CliError::Usage(format!(
            "{consequence}: standard input is not a terminal; use --yes to confirm"
        )));
    }
    let answer = ask(&format!("{question} [y/N]"))?;
    Ok(["y", "yes"].contains(&answer.to_lowercase().as_str()))
}

/// Reads the answer to a question. Without a terminal nothing is asked, and the answer is empty.
pub(crate) fn ask(question: &str) -> Result<String, CliError> {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        text(&format!("{question} "))?;
        let read = io::stdin().read_line(&mut answer);
        read.map_err(|source| CliError::process("cannot read the answer", source))?;
    }
    Ok(answer.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn terminal_control_characters_are_neutralized() {
        for (text, shown) in [
            ("a\tb\nc\u{e9}", "a\tb\nc\u{e9}"),
            ("\x1b[2J\x1b]0;mine\x07", "^[[2J^[]0;mine\\u{7}"),
            ("good\rbad\u{9b}31m", "good\\rbad\\u{9b}31m"),
        ] {
            assert_eq!(escape_controls(text), shown);
        }
    }

    #[test]
    fn a_wrong_command_line_is_answered_in_one_line() {
        let cases = [
            (
                "apply",
                "error: the following required arguments were not provided: \
                --filename <FILE>; see --help",
            ),
            (
                "gett",
                "error: unrecognized subcommand 'gett' tip: some similar subcommands exist: 'set', \
                'get'; see --help",
            ),
            (
                "get pods -o table",
                "error: invalid value 'table' for '--output <FORMAT>': unknown output \
                format \"table\"; use json, yaml, wide, name, jsonpath=TEMPLATE, go-template=TEMPLATE or \
                custom-columns=HEADING:PATH; see --help",
            ),
        ];
        for (words, expected) in cases {
            let words = ["skiff"].into_iter().chain(words.split(' '));
            let error = Cli::try_parse_from(words).unwrap_err();
            assert_eq!(usage_line(&error.render().to_string()), expected);
        }
    }
}
