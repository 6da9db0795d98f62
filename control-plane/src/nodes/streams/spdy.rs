//! Sessions over SPDY. The client opens one stream per channel and names the channel in the `streamtype` header.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use skiff_streams::spdy::{self, Event, Reader};
use skiff_streams::{Connection, Input, Output, Sink, Stdio, channel};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{DRAIN_TIMEOUT, PodLink, QUEUE, Session, deliver, run_with_reader};

/// How long a client may take to open the streams of exec or attach.
const STREAMS_WAIT: Duration = Duration::from_secs(30);
/// Maximum forwarded connections per client, including half-opened ones. A node's own limit is lower and gives a clear
/// error.
const FORWARDS_MAX: usize = 1024;

/// Serves exec or attach.
pub(crate) async fn process(
    mut client: Connection,
    session: Session,
    stdio: Stdio,
) -> io::Result<()> {
    let mut reader = Reader::new(&mut client.from, &client.to);
    let streams = &timeout(STREAMS_WAIT, channels(&mut reader, stdio)).await??;
    let (input, inputs) = mpsc::channel(QUEUE);
    let reading = async move {
        while let Some(event) = reader.event().await? {
            let message = match event {
                Event::Data(id, data) => {
                    streams.get(&id).and_then(|channel| Input::decode((*channel, data)))
                }
                Event::Fin(id) | Event::Reset(id) => {
                    (streams.get(&id) == Some(&channel::STDIN)).then_some(Input::Eof)
                }
                Event::Open(..) => return Err(unexpected()),
            };
            deliver(Some(&input), message).await;
        }
        Ok(())
    };
    let frame = |(channel, data): (u8, Bytes)| {
        let (id, _) = streams.iter().find(|(_, found)| **found == channel)?;
        Some(spdy::data(*id, &data))
    };
    let end = run_with_reader(reading, session.run(inputs, &client.to, frame)).await;
    let mut last = end.and_then(|end| frame(Output::End(end).encode())).unwrap_or_default();
    last.extend(streams.keys().copied().flat_map(spdy::fin));
    client.close(last).await
}

/// Waits until the client has opened all streams that its request announced. Returns the channel of each stream.
async fn channels(reader: &mut Reader<'_>, stdio: Stdio) -> io::Result<BTreeMap<u32, u8>> {
    let mut missing = BTreeMap::from([
        ("error", (channel::STATUS, true)),
        ("stdin", (channel::STDIN, stdio.stdin)),
        ("stdout", (channel::STDOUT, stdio.stdout)),
        ("stderr", (channel::STDERR, stdio.stderr)),
        ("resize", (channel::RESIZE, stdio.tty)),
    ]);
    missing.retain(|_, (_, is_announced)| *is_announced);
    let mut streams = BTreeMap::new();
    while !missing.is_empty() {
        match reader.event().await? {
            Some(Event::Open(id, headers)) => {
                let found =
                    headers.get("streamtype").and_then(|name| missing.remove(name.as_str()));
                streams.insert(id, found.ok_or_else(unexpected)?.0);
            }
            Some(Event::Fin(id)) if streams.get(&id) != Some(&channel::STDIN) => {}
            Some(Event::Fin(_) | Event::Data(..) | Event::Reset(_)) | None => {
                return Err(unexpected());
            }
        }
    }
    Ok(streams)
}

/// Serves port-forward. For each connection, the client opens an error stream and then a data stream.
pub(crate) async fn ports(mut client: Connection, pod: PodLink) -> io::Result<()> {
    let mut forwards =
        Forwards { pod, errors: BTreeMap::new(), inputs: BTreeMap::new(), tasks: JoinSet::new() };
    let read = forwards.serve(Reader::new(&mut client.from, &client.to), &client.to).await;
    forwards.inputs.clear();
    drop(timeout(DRAIN_TIMEOUT, forwards.tasks.join_all()).await);
    read
}

/// The forwarded connections of one client.
struct Forwards {
    pod: PodLink,
    /// Error streams that are waiting for their data stream, keyed by the `requestid` header.
    errors: BTreeMap<String, u32>,
    /// The input channel of each session, keyed by its data stream.
    inputs: BTreeMap<u32, mpsc::Sender<Input>>,
    tasks: JoinSet<io::Result<()>>,
}

impl Forwards {
    async fn serve(&mut self, mut reader: Reader<'_>, client: &Sink) -> io::Result<()> {
        while let Some(event) = reader.event().await? {
            match event {
                Event::Open(id, headers) => {
                    self.open(id, &headers, client).ok_or_else(unexpected)?
                }
                Event::Data(id, data) => {
                    deliver(self.inputs.get(&id), Some(Input::Data(data))).await
                }
                Event::Fin(id) => deliver(self.inputs.get(&id), Some(Input::Eof)).await,
                Event::Reset(id) => drop(self.inputs.remove(&id)),
            }
        }
        Ok(())
    }

    /// Accepts a new stream; `None` if it exceeds the limit or has invalid headers.
    fn open(&mut self, id: u32, headers: &BTreeMap<String, String>, client: &Sink) -> Option<()> {
        while self.tasks.try_join_next().is_some() {}
        self.inputs.retain(|_, input| !input.is_closed());
        let request = headers.get("requestid")?;
        if headers.get("streamtype")? == "error" {
            self.errors.insert(request.clone(), id);
            return (self.errors.len() + self.tasks.len() <= FORWARDS_MAX).then_some(());
        }
        let error = self.errors.remove(request)?;
        let port = headers.get("port")?.parse().ok()?;
        let (input, inputs) = mpsc::channel(QUEUE);
        self.inputs.insert(id, input);
        let (pod, client) = (self.pod.clone(), client.clone());
        self.tasks.spawn(async move {
            let failure = pod.forward(port, inputs, &client, |piece| spdy::data(id, &piece)).await;
            let failure = failure.map(|why| spdy::data(error, why.as_bytes()));
            client
                .send([failure.unwrap_or_default(), spdy::fin(id), spdy::fin(error)].concat())
                .await
        });
        Some(())
    }
}

fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the client's SPDY streams do not match its request")
}
