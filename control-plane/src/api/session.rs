//! `pods/exec`, `attach` and `portforward`: option parsing, admission and protocol negotiation. The `streams` module
//! then relays the session.

use std::num::NonZeroU16;
use std::sync::Arc;

use axum::response::Response;
use http::header::{HeaderName, HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_api::{Object, Reason, Subresource};
use skiff_engine::admit::webhook::Operation;
use skiff_streams::websocket::Side::Server;
use skiff_streams::{SessionTarget, Stdio, V4, V5};

use super::json::set;
use super::request::Call;
use super::socket::Upgrade;
use super::{pod, read};
use crate::http::response::{Refused, bad_request, refuse};
use crate::nodes::streams::{Dialect, PodLink, spdy, websocket};

/// The header in which SPDY clients list their protocols.
const SPDY_PROTOCOL: HeaderName = HeaderName::from_static("x-stream-protocol-version");
/// The first version of the channel protocol, and the variants that browsers use.
const V1: &str = "channel.k8s.io";
const V1_BASE64: &str = "base64.channel.k8s.io";
const V4_BASE64: &str = "v4.base64.channel.k8s.io";
const PORT_FORWARD: &str = "portforward.k8s.io";
const TUNNELLED: &str = "SPDY/3.1+portforward.k8s.io";
/// Placeholder protocol name for a client that offers none.
pub(super) const UNNAMED: &str = "";

/// The fields of Kubernetes' `PodExecOptions` and `PodAttachOptions`.
#[derive(Deserialize)]
struct ProcessOptions {
    container: Option<String>,
    #[serde(default)]
    command: Vec<String>,
    #[serde(flatten)]
    stdio: Stdio,
}

/// The fields of Kubernetes' `PodPortForwardOptions`.
#[derive(Deserialize)]
struct PortOptions {
    #[serde(default)]
    ports: Vec<NonZeroU16>,
}

/// Handles exec and attach.
///
/// # Errors
/// 400 for invalid options, 404 if the pod does not exist, 503 if its agent is unreachable, or a webhook's denial.
pub(super) async fn process(call: &Call, upgrade: Option<Upgrade>) -> Result<Response, Refused> {
    let pod = read::find(call).await?;
    let is_exec = call.target.subresource == Some(Subresource::Exec);
    let mut options = json!({"container": pod::container(&pod, call.query.get("container"))?});
    for name in ["stdin", "stdout", "stderr", "tty"] {
        set(&mut options, name, call.query.flag(name));
    }
    if is_exec {
        let command: Value = call.query.all("command").collect();
        set(&mut options, "command", command);
    }
    let ProcessOptions { container, command, mut stdio } = admit(call, options).await?;
    // A TTY merges stderr into stdout.
    stdio.stderr &= !stdio.tty;
    if !(stdio.stdin || stdio.stdout || stdio.stderr) {
        return Err(bad_request("you must specify at least 1 of stdin, stdout, stderr"));
    }
    if is_exec && command.is_empty() {
        return Err(bad_request("you must specify a command"));
    }
    let by_websocket = [V5, V4, V4_BASE64, V1, V1_BASE64, UNNAMED];
    let (upgrade, protocol, response) = negotiate(call, upgrade, &by_websocket, &[V4])?;
    let dialect = Dialect {
        is_base64: matches!(protocol, V1_BASE64 | V4_BASE64),
        has_status: matches!(protocol, V5 | V4 | V4_BASE64),
    };
    let container = pod::container(&pod, container.as_deref())?;
    let target = SessionTarget::Process {
        container,
        command: is_exec.then_some(command),
        stdio,
        overrides: skiff_streams::Overrides {
            user: call.query.get("user").map(str::to_owned),
            workdir: call.query.get("workdir").map(str::to_owned),
            env: call.query.all("env").map(str::to_owned).collect(),
        },
    };
    let session = link(call, &pod)?.open(&target).await?;
    if upgrade.is_websocket() {
        upgrade
            .start(move |stream| websocket::process(Server.open(stream), session, stdio, dialect));
    } else {
        upgrade
            .start(move |stream| spdy::process(skiff_streams::spdy::open(stream), session, stdio));
    }
    Ok(response)
}

/// Handles port-forward.
///
/// # Errors
/// 400 for invalid ports, 404 if the pod does not exist, or a webhook's denial.
pub(super) async fn port_forward(
    call: &Call,
    upgrade: Option<Upgrade>,
) -> Result<Response, Refused> {
    let pod = read::find(call).await?;
    let ports: Result<Vec<NonZeroU16>, _> =
        call.query.all("ports").flat_map(|list| list.split(',')).map(str::parse).collect();
    let ports = ports.map_err(|_| bad_request("ports must be numbers between 1 and 65535"))?;
    let PortOptions { ports } = admit(call, json!({"ports": ports})).await?;
    let by_websocket = [TUNNELLED, V5, V4, UNNAMED];
    let (upgrade, protocol, response) = negotiate(call, upgrade, &by_websocket, &[PORT_FORWARD])?;
    let ports: Vec<u16> = ports.into_iter().map(NonZeroU16::get).collect();
    let pod = link(call, &pod)?;
    match (protocol, ports.len()) {
        // With SPDY, each stream specifies its own port. Reject ports in the query: webhooks would approve those,
        // while the streams could use others.
        (PORT_FORWARD | TUNNELLED, 1..) => {
            return Err(bad_request(
                "the ports parameter is not allowed with SPDY: each stream specifies its own port",
            ));
        }
        (PORT_FORWARD, 0) => {
            upgrade.start(|stream| spdy::ports(skiff_streams::spdy::open(stream), pod))
        }
        (TUNNELLED, 0) => upgrade.start(|stream| websocket::tunnelled(Server.open(stream), pod)),
        (_, 1..=websocket::PORTS_MAX) => {
            upgrade.start(|stream| websocket::ports(Server.open(stream), pod, ports))
        }
        _ => {
            return Err(bad_request(format!(
                "you must specify 1 to {} ports",
                websocket::PORTS_MAX
            )));
        }
    }
    Ok(response)
}

/// Runs the CONNECT webhooks on the connection's options, and parses the possibly mutated options.
///
/// # Errors
/// A webhook's denial, or 500 if a webhook made the options invalid.
pub(super) async fn admit<T: DeserializeOwned>(
    call: &Call,
    mut options: Value,
) -> Result<T, Refused> {
    // Read the latest state, so that webhook configurations are current even if the client accepted a stale read of
    // the pod.
    let state = call.api.read().await?;
    let (_, version, kind) = call.target.of.body_kind(call.target.subresource);
    set(&mut options, "apiVersion", version);
    set(&mut options, "kind", kind);
    call.review_unstored(&state, Operation::Connect, false, &mut options).await?;
    serde_json::from_value(options).map_err(|err| {
        refuse(
            Reason::InternalError,
            format!(
                "an admission webhook returned invalid options for the connection to the pod: {err}"
            ),
        )
    })
}

/// A handle for opening sessions to `pod` through its node's agent.
///
/// # Errors
/// 400 if the pod is not scheduled.
fn link(call: &Call, pod: &Object) -> Result<PodLink, Refused> {
    let node = pod.pod().and_then(|view| view.node.clone());
    let unscheduled = || format!("pod {} does not have a host assigned", pod.key().name);
    let node = node.ok_or_else(|| bad_request(unscheduled()))?;
    Ok(PodLink {
        nodes: call.api.nodes.clone(),
        user: Arc::clone(&call.who.user),
        node,
        uid: pod.meta().uid.clone(),
    })
}

/// Picks the first of the client's protocols that the server supports. Returns the upgrade, that protocol and the 101
/// response that confirms it.
pub(super) fn negotiate(
    call: &Call,
    upgrade: Option<Upgrade>,
    by_websocket: &[&'static str],
    by_spdy: &[&'static str],
) -> Result<(Upgrade, &'static str, Response), Refused> {
    let (upgrade, header, served) = match upgrade {
        Some(upgrade) if upgrade.is_websocket() => (upgrade, SEC_WEBSOCKET_PROTOCOL, by_websocket),
        Some(upgrade) if upgrade.protocol == "SPDY/3.1" => (upgrade, SPDY_PROTOCOL, by_spdy),
        Some(_) | None => return Err(bad_request("Upgrade request required")),
    };
    let lists = call.headers.get_all(&header).iter().filter_map(|list| list.to_str().ok());
    let unnamed = (!call.headers.contains_key(&header)).then_some(UNNAMED);
    let mut offered = lists.flat_map(|list| list.split(',')).chain(unnamed);
    let protocol =
        offered.find_map(|name| served.iter().copied().find(|known| *known == name.trim()));
    let protocol = protocol.ok_or_else(|| {
        bad_request(format!("unable to negotiate a protocol: {header} must be one of {served:?}"))
    })?;
    let mut response = upgrade.response();
    if protocol != UNNAMED {
        response.headers_mut().insert(header, HeaderValue::from_static(protocol));
    }
    Ok((upgrade, protocol, response))
}
