//! Runs the `nft` program. The kernel applies each script atomically.

use std::io;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Timeout for one `nft` run. A table of 1,000 services takes a third of a second.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Locations to try for `nft`. A service's `PATH` often lacks the `sbin` directories.
const PROGRAMS: [&str; 3] = ["nft", "/usr/sbin/nft", "/sbin/nft"];

/// Maximum characters of `nft`'s error output to report. It prints three lines per invalid statement.
const WORDS_MAX: usize = 600;

/// Why running `nft` failed.
#[derive(Debug, thiserror::Error)]
pub enum Failed {
    /// `nft` is not installed.
    #[error("the program nft is not installed (on Debian: apt-get install nftables)")]
    Missing,
    /// `nft` could not be started.
    #[error("start nft")]
    Start(#[source] io::Error),
    /// Writing to `nft` or reading its output failed.
    #[error("communicate with nft")]
    Talk(#[source] io::Error),
    /// `nft` timed out.
    #[error("nft did not finish within {} s", TIME_MAX.as_secs())]
    Slow,
    /// `nft` exited with an error. Holds its message.
    #[error("nft: {0}")]
    Refused(String),
}

/// Runs `nft` with the given arguments and returns its output.
///
/// # Errors
/// [`Failed`] if it cannot run, times out or exits with an error.
pub(super) async fn ask(question: &[&str]) -> Result<String, Failed> {
    let child = start(question)?;
    let output = timeout(TIME_MAX, child.wait_with_output());
    let output = output
        .await
        .map_err(|_| Failed::Slow)?
        .map_err(Failed::Talk)?;
    if !output.status.success() {
        return Err(Failed::Refused(words(&output)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Applies an nft script.
///
/// # Errors
/// [`Failed`] if `nft` fails. After [`Failed::Slow`] and [`Failed::Talk`], the script may still have been applied.
pub(super) async fn apply(text: &str) -> Result<(), Failed> {
    let mut child = start(&["-f", "-"])?;
    let stdin = child.stdin.take();
    let tell = async {
        if let Some(mut stdin) = stdin {
            stdin.write_all(text.as_bytes()).await?;
        }
        Ok::<(), io::Error>(())
    };
    let both = async { tokio::join!(tell, child.wait_with_output()) };
    let (told, output) = timeout(TIME_MAX, both).await.map_err(|_| Failed::Slow)?;
    let output = output.map_err(Failed::Talk)?;
    if !output.status.success() {
        return Err(Failed::Refused(words(&output)));
    }
    told.map_err(Failed::Talk)
}

fn start(args: &[&str]) -> Result<Child, Failed> {
    for program in PROGRAMS {
        let child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        match child {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => return other.map_err(Failed::Start),
        }
    }
    Err(Failed::Missing)
}

/// The error output of `nft` on one line, or its exit status if it printed nothing.
fn words(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let line: Vec<&str> = text.split_whitespace().collect();
    let line: String = line.join(" ").chars().take(WORDS_MAX).collect();
    if line.is_empty() {
        return output.status.to_string();
    }
    line
}
