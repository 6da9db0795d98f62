//! The handlers behind probes and lifecycle hooks: exec, HTTP GET, gRPC health check, TCP connect and sleep.

mod exec;
mod grpc;
mod http;
pub(super) mod visit;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fault::ProbeFault;
use skiff_api::k8s_openapi::api::core::v1::{
    Container, GRPCAction, HTTPGetAction, LifecycleHandler, Probe, TCPSocketAction,
};
use skiff_api::k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use tokio::net::TcpStream;

pub use self::http::{Get, SuccessCriterion};
use crate::runtime::{ContainerId, Runtime};

/// Maximum number of response bytes to read.
const RESPONSE_BYTES_MAX: usize = 1024;

/// The `User-Agent` of probe requests. Same as the kubelet's, because applications filter on `kube-probe` in their logs
/// and metrics.
const USER_AGENT: &str = "kube-probe/1.37";

/// The action of a probe or lifecycle hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Handler {
    /// Run a command in the container.
    Exec(Vec<String>),
    /// Send an HTTP GET request.
    Http(Get),
    /// Call the gRPC health service.
    Grpc {
        /// The port to connect to.
        port: u16,
        /// The service to check; empty for the whole server.
        service: String,
    },
    /// Open a TCP connection.
    Tcp {
        /// The host to connect to; defaults to the pod's IP address.
        host: Option<String>,
        /// The port to connect to.
        port: u16,
    },
    /// Wait for the given time.
    Sleep(Duration),
    /// An invalid handler. Every run fails with this message.
    Invalid(String),
}

/// The result of a handler that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerSuccess {
    /// Plain success.
    Good,
    /// Success, with a warning message for the user.
    Warning(String),
}

/// Why a handler did not succeed, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandlerError {
    /// The container failed the check.
    #[error("{1}")]
    Failed(ProbeFault, String),
    /// The runtime could not run the handler, so the container's health is unknown.
    #[error("{0}")]
    Unknown(String),
}

impl HandlerError {
    const fn other(message: String) -> Self {
        Self::Failed(ProbeFault::Other, message)
    }

    /// The server does not speak the handler's protocol.
    fn protocol(error: &(impl std::error::Error + 'static)) -> Self {
        Self::Failed(ProbeFault::Protocol, skiff_util::Chain(error).to_string())
    }

    /// Puts the step that has failed before the message.
    fn during(mut self, step: &str) -> Self {
        let (Self::Failed(_, message) | Self::Unknown(message)) = &mut self;
        *message = format!("{step}: {message}");
        self
    }
}

/// The container that a handler runs against.
#[derive(Clone)]
pub struct HandlerTarget {
    /// The container's runtime.
    pub runtime: Arc<dyn Runtime>,
    /// The container's id.
    pub id: ContainerId,
    /// The IP address of the container's ports.
    pub ip: Option<IpAddr>,
}

impl HandlerTarget {
    fn address(&self, port: u16) -> Result<SocketAddr, HandlerError> {
        let ip = self.ip.ok_or_else(|| HandlerError::other("the pod has no IP address".into()))?;
        Ok(SocketAddr::new(ip, port))
    }

    /// Formats `host:port`. The host defaults to the pod's IP address.
    fn authority(&self, host: Option<&str>, port: u16) -> Result<String, HandlerError> {
        match host {
            Some(host) => Ok(format!("{host}:{port}")),
            None => self.address(port).map(|address| address.to_string()),
        }
    }
}

impl Handler {
    /// The handler of a probe.
    #[must_use]
    pub fn of_probe(probe: &Probe, container: &Container) -> Self {
        if let Some(exec) = &probe.exec {
            return Self::Exec(exec.command.clone().unwrap_or_default());
        }
        if let Some(http) = &probe.http_get {
            return Self::http(http, container, SuccessCriterion::Healthy);
        }
        if let Some(grpc) = &probe.grpc {
            return Self::grpc(grpc, container);
        }
        match &probe.tcp_socket {
            Some(tcp) => Self::tcp(tcp, container),
            None => Self::Invalid("the probe has no handler that this node supports".into()),
        }
    }

    /// The handler of a lifecycle hook.
    #[must_use]
    pub fn of_hook(hook: &LifecycleHandler, container: &Container) -> Self {
        if let Some(exec) = &hook.exec {
            return Self::Exec(exec.command.clone().unwrap_or_default());
        }
        if let Some(http) = &hook.http_get {
            return Self::http(http, container, SuccessCriterion::Any);
        }
        if let Some(sleep) = &hook.sleep {
            return Self::Sleep(crate::pod::seconds(sleep.seconds));
        }
        match &hook.tcp_socket {
            Some(tcp) => Self::tcp(tcp, container),
            None => Self::Invalid("the hook has no handler".into()),
        }
    }

    fn http(action: &HTTPGetAction, container: &Container, wanted: SuccessCriterion) -> Self {
        let path = action.path.as_deref().unwrap_or("/");
        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        let headers = action.http_headers.iter().flatten();
        match port(&action.port, container) {
            Ok(port) => Self::Http(Get {
                tls: action.scheme.as_deref() == Some("HTTPS"),
                host: action.host.clone().filter(|host| !host.is_empty()),
                port,
                path,
                headers: headers.map(|h| (h.name.clone(), h.value.clone())).collect(),
                success: wanted,
            }),
            Err(why) => Self::Invalid(why),
        }
    }

    fn grpc(action: &GRPCAction, container: &Container) -> Self {
        match port(&IntOrString::Int(action.port), container) {
            Ok(port) => Self::Grpc { port, service: action.service.clone().unwrap_or_default() },
            Err(why) => Self::Invalid(why),
        }
    }

    fn tcp(action: &TCPSocketAction, container: &Container) -> Self {
        let host = action.host.clone().filter(|host| !host.is_empty());
        match port(&action.port, container) {
            Ok(port) => Self::Tcp { host, port },
            Err(why) => Self::Invalid(why),
        }
    }

    /// Runs the handler with the timeout `limit`.
    ///
    /// # Errors
    /// [`HandlerError::Failed`] if the container failed, [`HandlerError::Unknown`] if the runtime did.
    pub async fn run(
        &self,
        target: &HandlerTarget,
        limit: Duration,
    ) -> Result<HandlerSuccess, HandlerError> {
        if let Some(freezer) = target.runtime.freezer() {
            freezer.until(&target.id, false).await;
        }
        match self {
            // Exec and gRPC apply the timeout themselves, so that they can report which step timed out.
            Self::Exec(command) => exec::run(target, command, limit).await,
            Self::Grpc { port, service } => {
                grpc::check(target.address(*port)?, service, limit).await
            }
            Self::Http(get) => with_timeout(limit, get.run(target)).await,
            Self::Tcp { host, port } => {
                with_timeout(limit, connect(target, host.as_deref(), *port)).await
            }
            Self::Sleep(pause) => {
                let slept = async {
                    tokio::time::sleep(*pause).await;
                    Ok(HandlerSuccess::Good)
                };
                with_timeout(limit, slept).await
            }
            Self::Invalid(why) => Err(HandlerError::other(why.clone())),
        }
    }
}

async fn with_timeout(
    limit: Duration,
    work: impl Future<Output = Result<HandlerSuccess, HandlerError>>,
) -> Result<HandlerSuccess, HandlerError> {
    let done = tokio::time::timeout(limit, work).await;
    done.unwrap_or_else(|_| {
        let message = format!("no response within {}s", limit.as_secs());
        Err(HandlerError::Failed(ProbeFault::Timeout, message))
    })
}

async fn connect(
    target: &HandlerTarget,
    host: Option<&str>,
    port: u16,
) -> Result<HandlerSuccess, HandlerError> {
    let stream = dial(&target.authority(host, port)?).await?;
    drop(stream);
    Ok(HandlerSuccess::Good)
}

async fn dial(address: &str) -> Result<TcpStream, HandlerError> {
    let connected = TcpStream::connect(address).await;
    connected.map_err(|error| {
        HandlerError::Failed(ProbeFault::Connect, format!("dial tcp {address}: {error}"))
    })
}

/// Resolves a port number or the name of a container port.
fn port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let number = match port {
        IntOrString::Int(number) => *number,
        IntOrString::String(name) => {
            let ports = container.ports.iter().flatten();
            let mut named = ports.filter(|port| port.name.as_deref() == Some(name));
            let number = named.next().map(|port| port.container_port);
            match (number, name.parse::<i32>()) {
                (Some(number), _) | (None, Ok(number)) => number,
                (None, Err(_)) => return Err(format!("the container has no port named {name:?}")),
            }
        }
    };
    u16::try_from(number)
        .ok()
        .filter(|number| *number != 0)
        .ok_or_else(|| format!("{number} is not a valid port number"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_are_found_by_number_and_name() {
        let container = json!({"name": "c", "ports": [{"name": "web", "containerPort": 8080}]});
        let container: Container = serde_json::from_value(container).expect("a container");
        let cases = [
            ("a number", IntOrString::Int(80), Some(80)),
            ("a name", IntOrString::String("web".into()), Some(8080)),
            ("a number as text", IntOrString::String("81".into()), Some(81)),
            ("an unknown name", IntOrString::String("db".into()), None),
            ("zero", IntOrString::Int(0), None),
            ("too large", IntOrString::Int(70_000), None),
        ];
        for (name, wanted, expected) in cases {
            assert_eq!(port(&wanted, &container).ok(), expected, "{name}");
        }
    }
}
