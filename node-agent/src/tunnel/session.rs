//! `POST /pods/UID/session`: exec, attach or port-forward. The first record of the request body names the target, and
//! input follows it. The response body carries the output.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use skiff_api::{Reason, Status};
use skiff_node_contract::compose::{Options, is_service_container};
use skiff_streams::{End, Input, Output, Overrides, SessionTarget, read_some, record};
use skiff_util::Chain;
use tokio::io::{AsyncRead, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::StreamReader;
use tokio_util::task::AbortOnDropHandle;

use super::router::{TunnelResponse, bad_request};
use super::{Tunnel, connect};
use crate::pod::observed::is_running;
use crate::runtime::{ContainerId, Process, RuntimeError};

/// Output records buffered for the server. A full queue applies backpressure to the process.
const QUEUE: usize = 4;
/// Extra queue capacity after the command exits, for the output that Docker still buffers (under 2 MB).
const TAIL: usize = 512;

/// An attached client that reads nothing for this long is disconnected. Otherwise the container could neither write
/// output nor exit.
const ATTACH_STALL: Duration = Duration::from_secs(20);

impl Tunnel {
    /// Opens a session. It lasts until the server finishes or resets the request.
    ///
    /// # Errors
    /// 400 if the container is not running, 503 if Docker or the port refuses the connection.
    pub(super) async fn session(
        &self,
        uid: &str,
        body: Incoming,
    ) -> Result<TunnelResponse, Status> {
        let mut from = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
        let target = record::read_target(&mut from).await;
        let mut stall_timeout = Duration::MAX;
        let process = match target.map_err(|err| bad_request(err.to_string()))? {
            SessionTarget::Port(port) => self.port(uid, port).await?,
            SessionTarget::Process { container, command, stdio, overrides } => match command {
                None if self.options(uid, &container).attached => self.streams(uid, &container)?,
                command => {
                    let id = self.running(uid, &container)?;
                    self.check_overrides(uid, &container, &overrides)?;
                    if command.is_none() {
                        stall_timeout = ATTACH_STALL;
                    }
                    let command = command.as_deref().map(|words| (words, &overrides));
                    let opened = self.runtime.open(&id, command, stdio).await;
                    opened.map_err(|err| unavailable(&err))?
                }
            },
        };
        let (to, records) = mpsc::channel(QUEUE + TAIL);
        let task = AbortOnDropHandle::new(tokio::spawn(relay(process, from, to, stall_timeout)));
        let frames = stream::unfold((records, task), |(mut records, task)| async {
            Some((Ok(Frame::data(records.recv().await?)), (records, task)))
        });
        let body = BodyExt::boxed_unsync(StreamBody::new(frames));
        Ok(TunnelResponse::new(body))
    }

    fn options(&self, uid: &str, name: &str) -> Options {
        let view = self.view.borrow();
        let pod = view.desired.pods.get(uid);
        pod.map(|pod| Options::of_container(&pod.wire, name)).unwrap_or_default()
    }

    /// The streams of a container since its start. It may have exited.
    fn streams(&self, uid: &str, name: &str) -> Result<Process, Status> {
        let view = self.view.borrow();
        let latest = view.observed_pods.get(uid).and_then(|pod| pod.latest(name));
        let streams = latest.and_then(|container| self.runtime.take_streams(&container.id));
        streams.ok_or_else(|| {
            bad_request(format!("the streams of container {name:?} are no longer available"))
        })
    }

    /// Another user must not get around `runAsNonRoot`, which Pod Security may have required.
    fn check_overrides(&self, uid: &str, name: &str, overrides: &Overrides) -> Result<(), Status> {
        let view = self.view.borrow();
        let may_override = view.desired.pods.get(uid).is_some_and(|pod| {
            let own = pod
                .container(name)
                .and_then(|container| container.security_context.as_ref()?.run_as_non_root);
            let is_confined = own.or(pod
                .spec()
                .security_context
                .as_ref()
                .and_then(|context| context.run_as_non_root));
            is_service_container(&pod.wire, name)
                && (overrides.user.is_none() || is_confined != Some(true))
        });
        if may_override || *overrides == Overrides::default() {
            return Ok(());
        }
        Err(bad_request(
            "only a Compose service accepts user, workdir and env, and user only without runAsNonRoot".to_owned(),
        ))
    }

    fn running(&self, uid: &str, name: &str) -> Result<ContainerId, Status> {
        let view = self.view.borrow();
        let latest = view.observed_pods.get(uid).and_then(|pod| pod.latest(name));
        match latest.filter(|container| is_running(container)) {
            Some(running) => Ok(running.id.clone()),
            None => Err(bad_request(format!("container {name:?} is not running"))),
        }
    }

    async fn port(&self, uid: &str, port: u16) -> Result<Process, Status> {
        let sandbox = self.sandbox(uid)?;
        let socket = match self.runtime.dial_loopback(&sandbox.id, port).await {
            Ok(socket) => socket,
            // Fall back to the pod's IP address: the program may not listen on loopback, or the agent may be unable to
            // enter the pod's network namespace.
            Err(err) => connect::dial(&sandbox, port).await.map_err(|_| unavailable(&err))?,
        };
        drop(socket.set_nodelay(true));
        let (from, to) = socket.into_split();
        let output = stream::unfold(from, |mut from| async {
            // Treat a reset as a normal close, because kubectl drops all its connections when one reports an error.
            let piece = read_some(&mut from).await.ok().flatten();
            let output = piece.map_or(Output::End(End::Exited(0)), Output::Stdout);
            Some((output, from))
        });
        Ok(Process {
            input: Some(Box::pin(to)),
            output: output.boxed(),
            terminal: None,
            exit: Box::pin(std::future::pending()),
        })
    }
}

/// Relays a session's input and output independently. Stops when the server's request ends, or when the server accepts
/// no output for `stall_timeout`.
async fn relay(
    process: Process,
    mut from: impl AsyncRead + Unpin,
    to: mpsc::Sender<Bytes>,
    stall_timeout: Duration,
) {
    let Process { mut input, mut output, terminal, exit } = process;
    let tail = to.try_reserve_many(TAIL);
    let exit = async {
        exit.await;
        drop(tail);
        to.closed().await;
    };
    let up = async {
        while let Ok(message) = record::read(&mut from).await {
            // Errors are ignored: they mean that the process has exited, which the output stream reports.
            match (Input::decode(message), &mut input, &terminal) {
                (Some(Input::Data(data)), Some(input), _) => drop(input.write_all(&data).await),
                // Close the process's input only if it has no terminal. With a terminal, Docker would close the output
                // too.
                (Some(Input::Eof), Some(input), None) => drop(input.shutdown().await),
                (Some(Input::Resize(size)), _, Some(resize)) => drop(resize(size).await),
                (Some(Input::Data(_) | Input::Eof | Input::Resize(_)) | None, ..) => {}
            }
        }
    };
    let down = async {
        while let Some(message) = output.next().await {
            let is_last = matches!(message, Output::End(_));
            match timeout(stall_timeout, to.send(record::encode(message.encode()))).await {
                Err(_) => return,
                Ok(sent) if sent.is_err() || is_last => break,
                Ok(_) => {}
            }
        }
        to.closed().await;
    };
    tokio::select! {
        () = up => {}
        () = down => {}
        () = exit => {}
    }
}

fn unavailable(error: &RuntimeError) -> Status {
    Status::failure(Reason::ServiceUnavailable, Chain(error).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stalls_is_cut_off_unless_it_has_its_own_process() {
        for (stall_timeout, ends) in [(ATTACH_STALL, true), (Duration::MAX, false)] {
            let process = Process {
                input: None,
                output: stream::repeat_with(|| Output::Stdout("x".into())).boxed(),
                terminal: None,
                exit: Box::pin(std::future::pending()),
            };
            let ((from, _open), (to, _unread)) =
                (tokio::io::duplex(1), mpsc::channel(QUEUE + TAIL));
            let carried = timeout(ATTACH_STALL * 2, relay(process, from, to, stall_timeout)).await;
            assert_eq!(carried.is_ok(), ends);
        }
    }
}
