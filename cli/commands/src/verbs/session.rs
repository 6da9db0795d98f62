//! The commands that connect to a pod, and their shared WebSocket code.

pub(crate) mod copy;
pub(crate) mod debug;
pub(crate) mod exec;
pub(crate) mod forward;
pub(crate) mod once;
mod pick;
mod unpack;

use std::io::{self, Read};
use std::os::fd::{AsFd as _, OwnedFd};

use skiff_api::Key;
use skiff_client::{Client, Request};
use skiff_operations::objects::pods;
use skiff_streams::websocket::{self, Side};
use skiff_streams::{Connection, End, Input, Output, Overrides, PIECE_MAX, V5};
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;

use crate::output::error::CliError;
use crate::output::print;

/// Maximum number of input chunks queued for the server.
const QUEUE: usize = 4;

/// A container of a pod.
struct Container<'a> {
    client: &'a Client,
    pod: Key,
    name: String,
    overrides: Overrides,
}

impl Container<'_> {
    /// Starts a command, or attaches if the command is empty.
    async fn open(
        &self,
        command: &[impl AsRef<str>],
        stdin: bool,
        tty: bool,
    ) -> Result<Connection, CliError> {
        let mut request = pods::session(&self.pod, &self.name, command, stdin, tty);
        let Overrides { user, workdir, env } = self.overrides.clone();
        request.query.extend(user.map(|user| ("user", user)));
        request.query.extend(workdir.map(|dir| ("workdir", dir)));
        request.query.extend(env.into_iter().map(|pair| ("env", pair)));
        connect(self.client, &request).await
    }
}

async fn connect(client: &Client, request: &Request) -> Result<Connection, CliError> {
    Ok(Side::Client.open(client.websocket(request, V5, &websocket::key()).await?))
}

/// Relays the streams of a remote process until it exits. Its stdout and stderr are written to the given file
/// descriptors, or else to the local ones.
///
/// # Errors
/// [`CliError::Exited`] for a non-zero exit code.
async fn relay_streams(
    mut server: Connection,
    input: Option<Box<dyn Read + Send>>,
    [out, err]: [Option<OwnedFd>; 2],
) -> Result<(), CliError> {
    let file =
        |fd: io::Result<OwnedFd>| fd.map(|fd| File::from_std(fd.into())).map_err(CliError::Output);
    let mut out = file(out.map_or_else(|| io::stdout().as_fd().try_clone_to_owned(), Ok))?;
    let mut err = file(err.map_or_else(|| io::stderr().as_fd().try_clone_to_owned(), Ok))?;
    let up = async {
        let Some(mut pieces) = input.map(spawn_reader) else {
            return Ok(());
        };
        while let Some(piece) = pieces.recv().await {
            let piece = piece.map_err(|why| {
                CliError::process("cannot read the input to send to the container", why)
            })?;
            let message = Side::Client.on_channel(piece.encode());
            // Ignore send errors: the receiving side reports a broken connection.
            drop(server.to.send(message).await);
        }
        Ok(())
    };
    let mut reader = Side::Client.reader(&mut server.from, &server.to);
    let down = async {
        while let Ok(Some(message)) = reader.on_channel().await {
            let (to, data) = match Output::decode(message) {
                Some(Output::Stdout(data)) => (&mut out, data),
                Some(Output::Stderr(data)) => (&mut err, data),
                Some(Output::End(End::Exited(0))) => return Ok(()),
                Some(Output::End(End::Exited(code))) => return Err(CliError::Exited(code)),
                Some(Output::End(End::Failed(why))) => {
                    return Err(CliError::process("the session with the container failed", why));
                }
                None => continue,
            };
            to.write_all(&data).await.map_err(print::failed)?;
            to.flush().await.map_err(print::failed)?;
        }
        Err(CliError::process(
            "the session with the container failed",
            "the connection to the server was lost",
        ))
    };
    tokio::select! {
        Err(error) = up => Err(error),
        ended = down => ended,
    }
}

/// Reads the session's input on a dedicated OS thread. On a Tokio thread, a pending terminal read would block the
/// runtime's shutdown.
fn spawn_reader(mut from: Box<dyn Read + Send>) -> mpsc::Receiver<io::Result<Input>> {
    let (to, pieces) = mpsc::channel(QUEUE);
    std::thread::spawn(move || {
        loop {
            // Leave one byte of the message for the channel number.
            let mut piece = vec![0; PIECE_MAX - 1];
            match from.read(&mut piece) {
                Ok(length @ 1..) => piece.truncate(length),
                end => return to.blocking_send(end.map(|_| Input::Eof)),
            }
            to.blocking_send(Ok(Input::Data(piece.into())))?;
        }
    });
    pieces
}
