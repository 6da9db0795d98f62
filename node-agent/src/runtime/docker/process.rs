//! Interactive exec and attach. This module opens the Docker connection itself, because bollard guesses from the first
//! byte whether output is framed, which garbles terminal output.

use std::io;
use std::path::Path;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::exec::{CreateExecOptions, ResizeExecOptions};
use bollard::models::{ContainerStateStatusEnum, ExecInspectResponse};
use bollard::query_parameters::ResizeContainerTTYOptions;
use futures_util::StreamExt as _;
use http::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use http_body_util::{BodyExt as _, Limited};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use skiff_streams::{
    End, Output, Overrides, PIECE_MAX, Size, Stdio, channel, read_piece, read_some,
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, ReadHalf};

use super::error::{Subject, within};
use super::exec::{EXIT_CODE_POLL, process_tree};
use crate::runtime::{ContainerId, Process, Resize, RuntimeError, RuntimeOperation};

/// Timeout for Docker calls. Docker starts a container's execs one at a time, and hundreds may be queued.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for polling whether a command has exited. Docker keeps unread output for only two seconds after the exit.
const EXIT_POLL: Duration = Duration::from_millis(250);
/// The key sequence for detaching from a container, chosen so that nobody types it. Docker always watches for such a
/// sequence, and holds back the sequence's first key until the next key press. Docker's default sequence starts with
/// Ctrl-P, which shells need.
const DETACH_KEYS: &str = "ctrl-^,ctrl-@,ctrl-_,ctrl-],ctrl-@,ctrl-_,ctrl-],ctrl-@";
/// Docker reports a command that fails to start as output with this prefix.
const NOT_STARTED: &[u8] = b"OCI runtime exec failed";

/// Identifies a process in Docker's API.
#[derive(Clone)]
struct Handle {
    docker: Docker,
    container: ContainerId,
    /// The exec ID, or `None` for the container's main process.
    exec: Option<String>,
}

/// Starts a command, or attaches to the main process.
pub(super) async fn open(
    docker: &Docker,
    socket: &Path,
    id: &ContainerId,
    command: Option<(&[String], &Overrides)>,
    mut stdio: Stdio,
) -> Result<Process, RuntimeError> {
    let mut handle = Handle { docker: docker.clone(), container: id.clone(), exec: None };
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
        let failed = |err: io::Error| Output::End(End::Failed(err.to_string()));
        Some((reader.next().await.unwrap_or_else(failed), reader))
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
        (command, overrides): (&[String], &Overrides),
        stdio: Stdio,
    ) -> Result<Upgraded, RuntimeError> {
        let options = CreateExecOptions {
            attach_stdin: Some(stdio.stdin),
            // Always attach stdout: its end signals that the command has exited.
            attach_stdout: Some(true),
            attach_stderr: Some(stdio.stderr),
            tty: Some(stdio.tty),
            detach_keys: Some(DETACH_KEYS.to_owned()),
            cmd: Some(command.to_vec()),
            user: overrides.user.clone(),
            working_dir: overrides.workdir.clone(),
            env: Some(overrides.env.clone()),
            ..CreateExecOptions::default()
        };
        let create = self.docker.create_exec(&self.container.0, options);
        let exec = self.call(create).await?.id;
        let path = format!("/exec/{}/start", self.exec.insert(exec));
        let body = serde_json::json!({"Tty": stdio.tty}).to_string();
        self.call(upgrade(socket, &path, body)).await
    }

    /// Attaches to the main process, and adjusts `stdio` to the container's TTY and stdin settings.
    async fn attach(&self, socket: &Path, stdio: &mut Stdio) -> Result<Upgraded, RuntimeError> {
        let (id, stdin, stderr) = (&self.container.0, stdio.stdin, stdio.stderr);
        let path =
            format!("/containers/{id}/attach?stream=1&stdin={stdin}&stdout=1&stderr={stderr}");
        let stream = self.call(upgrade(socket, &path, String::new())).await?;
        // Docker also attaches to an exited container, and waits for its next start.
        let found = self.call(self.docker.inspect_container(id, None)).await?;
        let state = found.state.unwrap_or_default();
        if state.running != Some(true) && state.status != Some(ContainerStateStatusEnum::CREATED) {
            return Err(RuntimeError::Refused {
                step: RuntimeOperation::Exec,
                message: "the container has exited".to_owned(),
            });
        }
        let config = found.config.unwrap_or_default();
        stdio.tty = config.tty == Some(true);
        stdio.stdin &= config.open_stdin == Some(true);
        Ok(stream)
    }

    async fn resize(self, Size { width, height }: Size) -> Result<(), RuntimeError> {
        if let Some(exec) = &self.exec {
            let size = ResizeExecOptions { height, width };
            return self.call(self.docker.resize_exec(exec, size)).await;
        }
        let size = ResizeContainerTTYOptions { h: height.into(), w: width.into() };
        self.call(self.docker.resize_container_tty(&self.container.0, size)).await
    }

    /// Polls Docker until the exec'd command has exited or `enough` returns true. Returns `None` if this handle is
    /// attached to the container's main process instead.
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

    /// Waits until the command exits. Polls `/proc` if the process is visible to the agent, which is cheaper than
    /// polling Docker.
    async fn exit(self) {
        let mut seen = None;
        loop {
            tokio::time::sleep(EXIT_POLL).await;
            let exists = |pid: &i64| Path::new(&format!("/proc/{pid}")).exists();
            match &seen {
                Some(pid) if exists(pid) => {}
                Some(_) => return,
                None => match self.running_pid().await {
                    Some(pid) => seen = Some(pid).filter(exists),
                    None => return,
                },
            }
        }
    }

    /// The ID of the process, unless it has exited.
    async fn running_pid(&self) -> Option<i64> {
        if let Some(found) = self.wait(has_started).await.ok()? {
            return found.pid.filter(|_| found.running == Some(true));
        }
        let inspect = self.docker.inspect_container(&self.container.0, None);
        let state = self.call(inspect).await.ok()?.state?;
        state.pid.filter(|pid| *pid != 0)
    }

    /// Sends SIGHUP to the command. Docker keeps its terminal open after the client disconnects, so a shell would run
    /// forever.
    async fn hang_up(self) {
        if let Ok(Some(found)) = self.wait(has_started).await
            && found.running == Some(true)
            && let Some(pid) = found.pid.and_then(|pid| pid.try_into().ok())
        {
            tokio::task::spawn_blocking(move || process_tree::hang_up(pid, &self.container.0));
        }
    }

    async fn call<T>(
        &self,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, RuntimeError> {
        let subject = Subject::Existing(&self.container.0);
        within(RuntimeOperation::Exec, subject, CALL_TIMEOUT, Box::pin(response)).await
    }
}

fn has_started(command: &ExecInspectResponse) -> bool {
    command.pid.is_some_and(|pid| pid != 0)
}

/// Sends a POST request that upgrades the connection to the process's streams.
async fn upgrade(socket: &Path, path: &str, body: String) -> Result<Upgraded, Error> {
    let mut sender =
        skiff_util::dial::http1(tokio::net::UnixStream::connect(socket).await?).await?;
    let request = http::Request::post(path)
        .header(HOST, "docker")
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "tcp")
        .header(CONTENT_TYPE, "application/json");
    let response = sender.send_request(request.body(body)?).await?;
    if response.status() == http::StatusCode::SWITCHING_PROTOCOLS {
        return Ok(hyper::upgrade::on(response).await?);
    }
    let status_code = response.status().as_u16();
    let body = Limited::new(response.into_body(), PIECE_MAX).collect().await;
    let message = String::from_utf8_lossy(&body.unwrap_or_default().to_bytes()).into_owned();
    Err(Error::DockerResponseServerError { status_code, message })
}

/// Reads the output of a process: raw bytes with a terminal, otherwise Docker's multiplexed frames.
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
            // Docker closed the connection with unread input. All output arrived before the reset, so treat it as the
            // end.
            Err(err) if err.kind() == io::ErrorKind::ConnectionReset && self.left == 0 => None,
            read => read?,
        };
        let Some(piece) = piece else {
            let found = self.handle.wait(|_| false).await?;
            let code = found.and_then(|found| found.exit_code).unwrap_or(0);
            return Ok(Output::End(End::Exited(code.try_into().unwrap_or(u8::MAX))));
        };
        if std::mem::take(&mut self.is_first)
            && piece.starts_with(NOT_STARTED)
            && let Some(found) = self.handle.wait(has_started).await?
            && !has_started(&found)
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
        let piece = read_piece(&mut self.from, &mut self.left).await?;
        Ok(Some(piece.into()))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let (true, Ok(tokio)) = (self.tty, tokio::runtime::Handle::try_current()) {
            tokio.spawn(self.handle.clone().hang_up());
        }
    }
}
