//! `skiff exec` and `skiff attach`: connects the local standard streams or terminal to a process in a container.

use std::io::{self, IsTerminal as _};

use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use serde_json::Value;
use skiff_objects::Pod;
use skiff_streams::websocket::Side;
use skiff_streams::{Connection, Input, Overrides, Sink, Size};
use tokio::signal::unix::{SignalKind, signal};

use super::{Container, pick, relay_streams};
use crate::args::{AttachArgs, StdioArgs};
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Runs a command, or attaches if the command is empty.
pub(crate) async fn run(
    cluster: &Cluster,
    args: &AttachArgs,
    command: &[String],
) -> Result<(), CliError> {
    run_with(cluster, args, command, Overrides::default()).await
}

/// Like [`run`], with settings that only a Compose service accepts.
pub(crate) async fn run_with(
    cluster: &Cluster,
    args: &AttachArgs,
    command: &[String],
    overrides: Overrides,
) -> Result<(), CliError> {
    let pod = pick::pod(cluster, &args.pod, &pick::named(cluster, &args.pod).await?).await?;
    let stdio = &args.stdio;
    let container =
        pick::container(cluster, Pod::of(&pod), stdio.container.as_deref(), stdio.quiet)?;
    join(&Container { overrides, ..container }, &pod, stdio, command).await
}

/// Connects the local streams to the remote process until it exits.
pub(super) async fn join(
    container: &Container<'_>,
    pod: &Value,
    stdio: &StdioArgs,
    command: &[String],
) -> Result<(), CliError> {
    let has = |field| {
        !command.is_empty() || json::flag(pick::entry(pod, "/spec", &container.name), field)
    };
    let stdin = stdio.stdin && has("/stdin");
    let tty = stdio.tty && stdin && has("/tty") && io::stdin().is_terminal();
    let server = container.open(command, stdin, tty).await?;
    let notes = [
        (stdin != stdio.stdin, "The container does not accept standard input."),
        (
            tty != stdio.tty,
            "Unable to use a TTY: standard input is not a terminal, or the container has no TTY.",
        ),
        (stdin && command.is_empty(), "If you don't see a command prompt, try pressing enter."),
    ];
    for (_, note) in notes.iter().filter(|(applies, _)| *applies && !stdio.quiet) {
        print::note(note);
    }
    relay(server, stdin, tty).await
}

/// Relays the local streams, with the terminal in raw mode if `tty`.
pub(super) async fn relay(server: Connection, stdin: bool, tty: bool) -> Result<(), CliError> {
    let to = server.to.clone();
    tokio::select! {
        biased;
        Err(why) = run_raw_terminal(&to), if tty => Err(CliError::process("the terminal session ended", why)),
        ended = relay_streams(server, stdin.then(|| Box::new(io::stdin()) as _), [None, None]) => ended,
    }
}

/// Puts the terminal in raw mode and forwards its size changes. Returns an error on SIGTERM or SIGINT, so that the
/// terminal is restored.
async fn run_raw_terminal(server: &Sink) -> io::Result<()> {
    let mut resized = signal(SignalKind::window_change())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let saved = TermiosGuard(tcgetattr(io::stdin())?);
    let mut raw = saved.0.clone();
    raw.make_raw();
    tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
    let sizes = async {
        loop {
            let size = tcgetwinsize(io::stdin())?;
            let size = Input::Resize(Size { width: size.ws_col, height: size.ws_row });
            server.send(Side::Client.on_channel(size.encode())).await?;
            resized.recv().await;
        }
    };
    tokio::select! {
        broken = sizes => broken,
        _ = terminated.recv() => Err(io::ErrorKind::Interrupted.into()),
        _ = interrupted.recv() => Err(io::ErrorKind::Interrupted.into()),
    }
}

/// The original terminal settings, restored on drop.
struct TermiosGuard(Termios);

impl Drop for TermiosGuard {
    fn drop(&mut self) {
        // Ignore errors: the terminal may already be closed.
        tcsetattr(io::stdin(), OptionalActions::Now, &self.0).unwrap_or_default();
    }
}
