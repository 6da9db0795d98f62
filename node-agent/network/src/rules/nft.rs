//! Runs the `nft` program. The kernel applies each script atomically.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Child;
use tokio::time::timeout;

/// Timeout for one `nft` run. A table of 1,000 services takes a third of a second.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Locations to try for `nft`. A service's `PATH` often lacks the `sbin` directories.
const PROGRAMS: [&str; 3] = ["nft", "/usr/sbin/nft", "/sbin/nft"];

/// Maximum characters of `nft`'s error output to report. It prints three lines per invalid statement.
const ERROR_CHARS_MAX: usize = 600;

/// Why running `nft` failed.
#[derive(Debug, thiserror::Error)]
pub enum NftError {
    /// `nft` is not installed.
    #[error("the program nft is not installed (on Debian: apt-get install nftables)")]
    Missing,
    /// `nft` could not be started.
    #[error("cannot start the nft program")]
    Start(#[source] io::Error),
    /// Writing to `nft` or reading its output failed.
    #[error("cannot exchange data with the nft program")]
    Io(#[source] io::Error),
    /// `nft` timed out.
    #[error("nft did not finish within {} s", TIME_MAX.as_secs())]
    TimedOut,
    /// `nft` exited with an error. Holds its message.
    #[error("the nft program failed: {0}")]
    Refused(String),
}

/// Applies an nft script. After [`NftError::TimedOut`] and [`NftError::Io`], the script may still have been applied.
pub(super) async fn apply(script: &str) -> Result<(), NftError> {
    run(&["-f", "-"], script).await.map(drop)
}

/// Runs `nft` with `input` as its standard input, and returns its standard output.
pub(super) async fn run(args: &[&str], input: &str) -> Result<String, NftError> {
    let mut child = start(args)?;
    let stdin = child.stdin.take();
    let write_input = async {
        if let Some(mut stdin) = stdin {
            stdin.write_all(input.as_bytes()).await?;
        }
        Ok::<(), io::Error>(())
    };
    let both = async { tokio::join!(write_input, child.wait_with_output()) };
    let (written, output) = timeout(TIME_MAX, both).await.map_err(|_| NftError::TimedOut)?;
    let output = output.map_err(NftError::Io)?;
    if !output.status.success() {
        return Err(NftError::Refused(error_text(&output)));
    }
    written.map_err(NftError::Io)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn start(args: &[&str]) -> Result<Child, NftError> {
    for program in PROGRAMS {
        let child = skiff_util::systemd::command(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        match child {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => return other.map_err(NftError::Start),
        }
    }
    Err(NftError::Missing)
}

/// The error output of `nft` on one line, or its exit status if it printed nothing.
fn error_text(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let line: Vec<&str> = text.split_whitespace().collect();
    let line: String = line.join(" ").chars().take(ERROR_CHARS_MAX).collect();
    if line.is_empty() {
        return output.status.to_string();
    }
    line
}
