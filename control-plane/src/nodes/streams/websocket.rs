//! Sessions over WebSocket. The first byte of each message identifies its channel.

use std::io;

use bytes::Bytes;
use futures_util::future::try_join_all;
use skiff_streams::websocket::Side::Server;
use skiff_streams::{Connection, Input, PIECE_MAX, Stdio, channel, read_some};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;

use super::{Dialect, PodLink, QUEUE, Session, deliver, run_with_reader, spdy};

/// Maximum number of ports per request. Each uses two channels, and the last channel is [`channel::CLOSE`].
pub(crate) const PORTS_MAX: usize = 127;

/// Serves exec or attach.
pub(crate) async fn process(
    mut client: Connection,
    session: Session,
    stdio: Stdio,
    dialect: Dialect,
) -> io::Result<()> {
    let wanted = [(channel::STDOUT, stdio.stdout), (channel::STDERR, stdio.stderr)];
    // Clients treat an empty message on their first channel as the signal that the session is open.
    let first = wanted.iter().find(|(_, is_wanted)| *is_wanted);
    let first = first.map_or(channel::STATUS, |(channel, _)| *channel);
    client.to.send(dialect.frame((first, Bytes::new()))).await?;
    let mut reader = Server.reader(&mut client.from, &client.to);
    let (input, inputs) = mpsc::channel(QUEUE);
    let reading = async move {
        let mut rest = Vec::new();
        while let Some(message) = reader.on_channel().await? {
            let message = dialect.read(message, &mut rest)?;
            deliver(Some(&input), Input::decode(message)).await;
        }
        Ok(())
    };
    let frame =
        |(channel, data)| wanted.contains(&(channel, true)).then(|| dialect.frame((channel, data)));
    let end = run_with_reader(reading, session.run(inputs, &client.to, frame)).await;
    let status = end.and_then(|end| dialect.end(end));
    client.close([status.unwrap_or_default(), Server.close()].concat()).await
}

/// Serves port-forward with one connection per port. Each port has an even channel for data and the next channel for
/// errors.
pub(crate) async fn ports(mut client: Connection, pod: PodLink, ports: Vec<u16>) -> io::Result<()> {
    let (to, pod) = (&client.to, &pod);
    let (mut senders, mut sessions) = (Vec::new(), Vec::new());
    for (data, port) in (0..channel::CLOSE).step_by(2).zip(ports) {
        for channel in [data, data + 1] {
            to.send(Server.on_channel((channel, port.to_le_bytes().to_vec().into()))).await?;
        }
        let (input, inputs) = mpsc::channel(QUEUE);
        senders.extend([Some(input), None]);
        sessions.push(async move {
            match pod.forward(port, inputs, to, |piece| Server.on_channel((data, piece))).await {
                Some(why) => to.send(Server.on_channel((data + 1, why.into()))).await,
                None => Ok(()),
            }
        });
    }
    let mut reader = Server.reader(&mut client.from, to);
    let reading = async move {
        while let Some((channel, data)) = reader.on_channel().await? {
            let (channel, input) = match (channel, &*data) {
                (channel::CLOSE, &[closed]) => (closed, Input::Eof),
                _ => (channel, Input::Data(data)),
            };
            let session = senders.get(usize::from(channel)).and_then(Option::as_ref);
            deliver(session, Some(input)).await;
        }
        Ok(())
    };
    run_with_reader(reading, try_join_all(sessions)).await?;
    client.close(Server.close()).await
}

/// Serves port-forward over SPDY that is tunneled in binary WebSocket messages.
pub(crate) async fn tunnelled(mut client: Connection, pod: PodLink) -> io::Result<()> {
    let (inner, outer) = tokio::io::duplex(2 * PIECE_MAX);
    let (mut from_inner, mut to_inner) = tokio::io::split(outer);
    let mut reader = Server.reader(&mut client.from, &client.to);
    let up = async {
        while let Ok(Some(data)) = reader.data().await {
            to_inner.write_all(&data).await?;
        }
        to_inner.shutdown().await
    };
    let down = async {
        while let Some(data) = read_some(&mut from_inner).await? {
            client.to.send(Server.binary(&data)).await?;
        }
        io::Result::Ok(())
    };
    let forwards = spdy::ports(skiff_streams::spdy::open(inner), pod);
    run_with_reader(up, run_with_reader(forwards, down)).await?;
    client.close(Server.close()).await
}
