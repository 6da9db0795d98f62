//! Exec and attach with open streams. The connection to the Engine is made here: bollard guesses from the first
//! byte whether output is framed, and so garbles what a terminal prints.

use std::io;
use std::path::Path;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, ResizeExecOptions};
use bollard::models::ExecInspectResponse;
use bollard::query_parameters::ResizeContainerTTYOptions;
use futures_util::StreamExt as _;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use http_body_util::{BodyExt as _, Limited};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use skiff_streams::{End, Output, PIECE_MAX, Size, Stdio, channel, read_piece, read_some};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, ReadHalf};

use super::error::{Subject, within};
use super::exec::{EXIT_CODE_POLL, family};
use crate::runtime::{ContainerId, Process, Resize, RuntimeError, Step};

/// The Engine starts the commands of a container one by one, and hundreds may wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two looks at a command. The Engine keeps unread output for two seconds after its end.
const EXIT_POLL: Duration = Duration::from_millis(250);
/// The Engine always has keys that detach from a terminal, and holds the first one back until the next key.
/// Its own first key is Ctrl-P, which shells need.
const DETACH_KEYS: &str = "ctrl-^,ctrl-@,ctrl-_,ctrl-],ctrl-@,ctrl-_,ctrl-],ctrl-@";
/// The Engine reports a command that cannot start as output that begins with these words.
const NOT_STARTED: &[u8] = b"OCI runtime exec failed";

/// A process, as the Engine's API names it.
#[derive(Clone)]
struct Handle {
    docker: Docker,
    container: ContainerId,
    /// The id of the command; `None` for the container's main process.
    exec: Option<String>,
}

/// Starts a command, or attaches to the main process.
pub(super) async fn open(
    docker: &Docker,
    socket: &Path,
    id: &ContainerId,
    command: Option<&[String]>,
    mut stdio: Stdio,
) -> Result<Process, RuntimeError> {
    let mut handle = Handle {
        docker: docker.clone(),
        container: id.clone(),
        exec: None,
    };
    let stream = match command {
        Some(command) => handle.start(socket, command, stdio).await?,
        None => handle.attach(socket, &mut stdio).await?,
    };
    let (from, to) = tokio::io::split(TokioIo::new(stream));
    let (terminal, exit) = (handle.clone(), Box::pin(handle.clone().exit()));
    let terminal: Resize = Box::new(move |size| Box::pin(terminal.clone().resize(size)));
    let reader = Reader {
        handle,
        from: BufReader::new(from),
        tty: stdio.tty,
        channel: channel::STDOUT,
        left: 0,
        is_first: true,
    };
    let output = futures_util::stream::unfold(reader, |mut reader| async {
        let output = reader.next().await;
        Some((
            output.unwrap_or_else(|err| Output::End(End::Failed(err.to_string()))),
            reader,
        ))
    });
    Ok(Process {
        input: stdio.stdin.then(|| Box::pin(to) as _),
        output: output.boxed(),
        exit,
        terminal: stdio.tty.then_some(terminal),
    })
}

impl Handle {
    async fn start(
        &mut self,
        socket: &Path,
        command: &[String],
        stdio: Stdio,
    ) -> Result<Upgraded, RuntimeError> {
        let options = CreateExecOptions {
            attach_stdin: Some(stdio.stdin),
            // The end of the output is the sign that the command has ended.
            attach_stdout: Some(true),
            attach_stderr: Some(stdio.stderr),
            tty: Some(stdio.tty),
            detach_keys: Some(DETACH_KEYS.to_owned()),
            cmd: Some(command.to_vec()),
            ..CreateExecOptions::default()
        };
        let exec = self
            .call(self.docker.create_exec(&self.container.0, options))
            .await?
            .id;
        let path = format!("/exec/{}/start", self.exec.insert(exec));
        let body = serde_json::json!({"Tty": stdio.tty}).to_string();
        self.call(upgrade(socket, &path, body)).await
    }

    /// Attaches, and corrects `stdio` to what the container has.
    async fn attach(&self, socket: &Path, stdio: &mut Stdio) -> Result<Upgraded, RuntimeError> {
        let (id, stdin, stderr) = (&self.container.0, stdio.stdin, stdio.stderr);
        let path =
            format!("/containers/{id}/attach?stream=1&stdin={stdin}&stdout=1&stderr={stderr}");
        let stream = self.call(upgrade(socket, &path, String::new())).await?;
        // The Engine also attaches to a container that has ended, and waits for its next start.
        let found = self.call(self.docker.inspect_container(id, None)).await?;
        if found.state.and_then(|state| state.running) != Some(true) {
            return Err(RuntimeError::Refused {
                step: Step::Exec,
                message: "the container has ended".to_owned(),
            });
        }
        let config = found.config.unwrap_or_default();
        stdio.tty = config.tty == Some(true);
        stdio.stdin &= config.open_stdin == Some(true);
        Ok(stream)
    }

    async fn resize(self, Size { width, height }: Size) -> Result<(), RuntimeError> {
        if let Some(exec) = &self.exec {
            return self
                .call(
                    self.docker
                        .resize_exec(exec, ResizeExecOptions { height, width }),
                )
                .await;
        }
        let size = ResizeContainerTTYOptions {
            h: height.into(),
            w: width.into(),
        };
        self.call(self.docker.resize_container_tty(&self.container.0, size))
            .await
    }

    /// Waits until the command has ended, or is as `enough` says; `None` for the main process.
    async fn wait(
        &self,
        enough: fn(&ExecInspectResponse) -> bool,
    ) -> io::Result<Option<ExecInspectResponse>> {
        let Some(exec) = &self.exec else {
            return Ok(None);
        };
        let polling = async {
            loop {
                let found = self.docker.inspect_exec(exec).await?;
                if enough(&found) || (found.running == Some(false) && found.exit_code.is_some()) {
                    return Ok(Some(found));
                }
                tokio::time::sleep(EXIT_CODE_POLL).await;
            }
        };
        self.call(polling).await.map_err(io::Error::other)
    }

    /// Waits for the end of the command. Asks the kernel if the command can be seen from here: that costs less.
    async fn exit(self) {
        let mut seen = None;
        loop {
            tokio::time::sleep(EXIT_POLL).await;
            let exists = |pid: &i64| Path::new(&format!("/proc/{pid}")).exists();
            match &seen {
                Some(pid) if exists(pid) => {}
                Some(_) => return,
                None => match self.wait(has_started).await {
                    Ok(Some(found)) if found.running == Some(true) => {
                        seen = found.pid.filter(exists)
                    }
                    Ok(None) => std::future::pending().await,
                    Ok(Some(_)) | Err(_) => return,
                },
            }
        }
    }

    /// The Engine keeps the terminal of a command open without a client, so its shell would stay for ever.
    async fn hang_up(self) {
        if let Ok(Some(found)) = self.wait(has_started).await
            && found.running == Some(true)
            && let Some(pid) = found.pid.and_then(|pid| pid.try_into().ok())
        {
            tokio::task::spawn_blocking(move || family::hang_up(pid, &self.container.0));
        }
    }

    async fn call<T>(
        &self,
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, RuntimeError> {
        within(
            Step::Exec,
            Subject::Existing(&self.container.0),
            CALL_TIMEOUT,
            Box::pin(answer),
        )
        .await
    }
}

fn has_started(command: &ExecInspectResponse) -> bool {
    command.pid.is_some_and(|pid| pid != 0)
}

/// Sends a POST, after which the connection carries the streams of a process.
async fn upgrade(socket: &Path, path: &str, body: String) -> Result<Upgraded, Error> {
    let stream = TokioIo::new(tokio::net::UnixStream::connect(socket).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // Ends with the upgrade, or when the sender is dropped.
    tokio::spawn(connection.with_upgrades());
    let request = http::Request::post(path)
        .header(HOST, "docker")
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "tcp")
        .header(CONTENT_TYPE, "application/json");
    let answer = sender.send_request(request.body(body)?).await?;
    if answer.status() == http::StatusCode::SWITCHING_PROTOCOLS {
        return Ok(hyper::upgrade::on(answer).await?);
    }
    let status_code = answer.status().as_u16();
    let body = Limited::new(answer.into_body(), PIECE_MAX).collect().await;
    let message = String::from_utf8_lossy(&body.unwrap_or_default().to_bytes()).into_owned();
    Err(Error::DockerResponseServerError {
        status_code,
        message,
    })
}

/// Reads the output of a process: plain bytes from a terminal, and frames otherwise.
struct Reader {
    handle: Handle,
    from: BufReader<ReadHalf<TokioIo<Upgraded>>>,
    tty: bool,
    /// The channel of the current frame.
    channel: u8,
    /// The unread bytes of the current frame.
    left: u64,
    is_first: bool,
}

impl Reader {
    async fn next(&mut self) -> io::Result<Output> {
        let piece = match self.piece().await {
            // The Engine has closed with input unread. All output comes before this error.
            Err(err) if err.kind() == io::ErrorKind::ConnectionReset && self.left == 0 => None,
            read => read?,
        };
        let Some(piece) = piece else {
            let code = self
                .handle
                .wait(|_| false)
                .await?
                .and_then(|found| found.exit_code);
            return Ok(Output::End(End::Exited(
                code.unwrap_or(0).try_into().unwrap_or(u8::MAX),
            )));
        };
        if std::mem::take(&mut self.is_first)
            && piece.starts_with(NOT_STARTED)
            && self
                .handle
                .wait(has_started)
                .await?
                .is_some_and(|found| !has_started(&found))
        {
            return Err(io::Error::other(String::from_utf8_lossy(&piece).trim()));
        }
        Ok(match self.channel {
            channel::STDOUT => Output::Stdout(piece),
            _ => Output::Stderr(piece),
        })
    }

    async fn piece(&mut self) -> io::Result<Option<bytes::Bytes>> {
        if self.tty {
            return read_some(&mut self.from).await;
        }
        while self.left == 0 {
            if self.from.fill_buf().await?.is_empty() {
                return Ok(None);
            }
            [self.channel, ..] = self.from.read_u32().await?.to_be_bytes();
            self.left = self.from.read_u32().await?.into();
        }
        Ok(Some(
            read_piece(&mut self.from, &mut self.left).await?.into(),
        ))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let (true, Ok(tokio)) = (self.tty, tokio::runtime::Handle::try_current()) {
            tokio.spawn(self.handle.clone().hang_up());
        }
    }
}
