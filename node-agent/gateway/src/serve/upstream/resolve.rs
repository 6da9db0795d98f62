//! Resolves a service port to the addresses of its pods. Pure.

use std::net::SocketAddr;
use std::sync::Arc;

use skiff_network::Catalog;
use skiff_network::catalog::{Port, Protocol as Transport, Reach, Standing};

use crate::route::{Backend, PortRef};

/// The protocol used to talk to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http1,
    /// Cleartext HTTP/2 with prior knowledge (h2c).
    Http2,
}

/// Why a backend cannot be served. The message is a clause that can follow the backend's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The service does not exist.
    #[error("the service does not exist")]
    NoService,
    /// The service has no such port.
    #[error("the service has no such port")]
    NoPort,
    /// The service is of type ExternalName and has no pods.
    #[error("the gateway does not support ExternalName services")]
    ExternalName,
    /// The port's `appProtocol` is not supported.
    #[error("the service port uses {0}, which the gateway does not support")]
    Protocol(Arc<str>),
    /// No endpoint is ready.
    #[error("no pod of the service is ready")]
    NoEndpoints,
    /// No endpoint is ready, and the limit of held requests is reached.
    #[error("too many requests are waiting for the service to start")]
    TooManyHeld,
    /// The route was rejected when the table was built, for this reason.
    #[error("{0}")]
    Refused(Arc<str>),
}

impl BackendError {
    /// The keyword for the `x-skiff-reason` header.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoService => "service-not-found",
            Self::NoPort => "port-not-found",
            Self::ExternalName => "external-name",
            Self::Protocol(_) => "protocol-not-supported",
            Self::NoEndpoints => "no-endpoints",
            Self::TooManyHeld => "too-many-held",
            Self::Refused(_) => "backend-refused",
        }
    }
}

/// The endpoints of a backend.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolved {
    /// The protocol of the endpoints.
    pub protocol: Protocol,
    /// The pods with their addresses; at least one.
    pub pods: Vec<(SocketAddr, Pod)>,
    /// Whether they are tried only because no pod on a node that responds is ready.
    pub is_suspected: bool,
}

/// What is behind an address. The next pod often gets the address of the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pod {
    pub(crate) uid: Option<Arc<str>>,
    pub(crate) node: Option<Arc<str>>,
    /// What to ask its node before the response to an unsafe request.
    pub(crate) replicated_volumes: Vec<Arc<str>>,
    /// It is about to be stopped, and no other pod is ready.
    pub(crate) is_leaving: bool,
}

/// Looks up the endpoints of a backend.
///
/// # Errors
/// [`BackendError`] if the backend has no usable endpoint.
pub fn resolve(catalog: &Catalog, backend: &Backend) -> Result<Resolved, BackendError> {
    let service = catalog.service(&backend.service).ok_or(BackendError::NoService)?;
    if matches!(service.reach, Reach::Name(_)) {
        return Err(BackendError::ExternalName);
    }
    let wanted = |port: &&Port| {
        port.protocol == Transport::Tcp
            && match &backend.port {
                PortRef::Number(number) => port.port == *number,
                PortRef::Name(name) => port.name == *name,
            }
    };
    let port = service.ports.iter().find(wanted);
    let port = port.ok_or(BackendError::NoPort)?;
    let protocol = if backend.speaks_http2 {
        Protocol::Http2
    } else {
        protocol(port.app_protocol.as_deref())?
    };
    let backends = catalog.backends(&backend.service, port);
    let standing = backends.first().ok_or(BackendError::NoEndpoints)?.standing;
    let pods = backends.into_iter().map(|backend| {
        let pod = Pod {
            uid: backend.pod_uid,
            node: backend.node,
            replicated_volumes: backend.replicated_volumes,
            is_leaving: standing == Standing::Leaving,
        };
        (SocketAddr::new(backend.address, backend.port), pod)
    });
    Ok(Resolved { protocol, pods: pods.collect(), is_suspected: standing == Standing::Suspected })
}

fn protocol(named: Option<&str>) -> Result<Protocol, BackendError> {
    match named.map(str::to_ascii_lowercase).as_deref() {
        Some("kubernetes.io/h2c" | "h2c" | "grpc") => Ok(Protocol::Http2),
        Some("https" | "kubernetes.io/wss" | "wss" | "tls" | "h2") => {
            Err(BackendError::Protocol(named.unwrap_or_default().into()))
        }
        // Any other `appProtocol` gets HTTP/1.1, the default for an Ingress.
        Some(_) | None => Ok(Protocol::Http1),
    }
}
