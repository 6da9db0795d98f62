//! `skiff port-forward`: forwards local ports to a pod. Each TCP connection uses its own WebSocket, so a stalled
//! connection does not block the others. A server restart closes the open connections, but new ones still work.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use futures_util::future::try_join_all;
use serde_json::Value;
use skiff_api::{Key, Kind, Subresource};
use skiff_client::request::object_path;
use skiff_client::{Client, Request};
use skiff_objects::{Pod, Service};
use skiff_streams::websocket::Side;
use skiff_streams::{Connection, Input, read_some};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::{connect, pick};
use crate::args::ForwardArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;

/// Maximum concurrent connections per local port; further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 256;

/// Runs `skiff port-forward` until the pod is deleted.
pub(crate) async fn run(cluster: &Cluster, args: &ForwardArgs) -> Result<(), CliError> {
    let named = pick::named(cluster, &args.pod).await?;
    let pod = pick::pod(cluster, &args.pod, &named).await?;
    let pod = Pod::of(&pod);
    if pod.status().phase() != "Running" {
        return Err(CliError::process("cannot forward a port", "the pod is not running"));
    }
    let key = json::key(Kind::Pod, pod);
    let mut serving = Vec::new();
    for text in &args.ports {
        let found = ports(text, pod, (named.0 == Kind::Service).then_some(&named.1));
        let (local, remote) = found.ok_or_else(|| {
            CliError::Usage(format!("{text:?} is not a port of {}", args.pod.pod))
        })?;
        let listen_error = |why| CliError::process(format!("cannot listen on port {local}"), why);
        for listener in listen(&args.address, local).await.map_err(listen_error)? {
            let address = listener.local_addr().map_err(listen_error)?;
            print::line(&format!("Forwarding from {address} -> {remote}"))?;
            serving.push(serve(listener, &cluster.client, &key, remote));
        }
    }
    try_join_all(serving).await.map(drop)
}

/// Resolves `[LOCAL:]PORT` to a local port and a pod port.
fn ports(text: &str, pod: &Pod, service: Option<&Value>) -> Option<(u16, u16)> {
    let (local, wanted) =
        text.split_once(':').map_or((None, text), |(local, port)| (Some(local), port));
    let number = |port: &Value, field| u16::try_from(json::at(port, field).as_u64()?).ok();
    let by_name = |name: &str| {
        let port = pod
            .spec()
            .containers()
            .iter()
            .flat_map(|container| container.ports())
            .find(|port| port.name_json() == name)?;
        number(port, "/containerPort")
    };
    let (usual, remote) = match service {
        Some(service) => {
            let port = Service::of(service).spec().ports().iter().find(|port| {
                port.name_json() == wanted || number(port, "/port") == wanted.parse().ok()
            })?;
            (
                number(port, "/port"),
                number(port, "/targetPort").or_else(|| by_name(json::text(port, "/targetPort")))?,
            )
        }
        None => (None, wanted.parse().ok().or_else(|| by_name(wanted))?),
    };
    let local = match local {
        None => usual.unwrap_or(remote),
        Some("") => 0,
        Some(local) => local.parse().ok()?,
    };
    (remote != 0).then_some((local, remote))
}

async fn listen(addresses: &[String], mut port: u16) -> io::Result<Vec<TcpListener>> {
    let mut listeners = Vec::new();
    for address in addresses {
        let is_local = address == "localhost";
        let ip: std::net::IpAddr = if is_local {
            Ipv4Addr::LOCALHOST.into()
        } else {
            address.parse().map_err(io::Error::other)?
        };
        let listener = TcpListener::bind((ip, port)).await?;
        port = listener.local_addr()?.port();
        listeners.push(listener);
        if is_local {
            // Ignore a failure, because the machine may not have IPv6.
            listeners.extend(TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await);
        }
    }
    Ok(listeners)
}

async fn serve(
    listener: TcpListener,
    client: &Client,
    pod: &Key,
    port: u16,
) -> Result<(), CliError> {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                let (socket, _) = accepted.map_err(|why| CliError::process("cannot accept a connection", why))?;
                connections.spawn(forward(socket, client.clone(), pod.clone(), port));
            }
            Some(ended) = connections.join_next() => match ended {
                Ok(Err(CliError::Client(error))) if error.is_not_found() => return Err(error.into()),
                Ok(Err(error)) => print::error(&error),
                Ok(Ok(())) | Err(_) => {}
            },
        }
    }
}

async fn forward(socket: TcpStream, client: Client, pod: Key, port: u16) -> Result<(), CliError> {
    // Fetch the pod first, so that the client fails over to a reachable server. Opening the WebSocket is not retried.
    client.get::<Value>(&pod).await?;
    let request = Request::get(object_path(&pod, Some(Subresource::PortForward)))
        .query("ports", port.to_string());
    let server = connect(&client, &request).await?;
    relay(socket, server)
        .await
        .map_err(|why| CliError::process("a forwarded connection failed", why))
}

async fn relay(mut socket: TcpStream, mut server: Connection) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let (mut from, mut to) = socket.split();
    let send = |input: Input| server.to.send(Side::Client.on_channel(input.encode()));
    let up = async {
        while let Some(data) = read_some(&mut from).await? {
            send(Input::Data(data)).await?;
        }
        send(Input::Eof).await
    };
    let mut reader = Side::Client.reader(&mut server.from, &server.to);
    let down = async {
        // Skip the first message on each of the data and error channels: it holds only the port number.
        reader.on_channel().await?;
        reader.on_channel().await?;
        while let Some((channel, data)) = reader.on_channel().await? {
            match channel {
                0 => to.write_all(&data).await?,
                _ => return Err(io::Error::other(String::from_utf8_lossy(&data))),
            }
        }
        Ok(())
    };
    tokio::select! {
        Err(error) = up => Err(error),
        ended = down => ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_found_by_number_and_by_name() {
        let pod = serde_json::json!({"spec": {"containers": [{"ports": [{"name": "in", "containerPort": 8080}]}]}});
        let service = serde_json::json!({"spec": {"ports": [
            {"name": "web", "port": 80, "targetPort": "in"}, {"port": 81, "targetPort": 9}]}});
        let cases = [
            ("5", None, Some((5, 5))),
            (":in", None, Some((0, 8080))),
            ("1:", None, None),
            ("70000:1", None, None),
            ("web", Some(&service), Some((80, 8080))),
            ("1:81", Some(&service), Some((1, 9))),
            ("8080", Some(&service), None),
        ];
        for (text, service, expected) in cases {
            assert_eq!(ports(text, skiff_objects::Pod::of(&pod), service), expected, "{text}");
        }
    }
}
