//! HTTPS client for webhooks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::uri::Authority;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use skiff_api::webhook::ClientConfig;
use skiff_engine::State;
use skiff_engine::policy::backends::{Backend, backends};
use skiff_util::dial;
use tokio::sync::Semaphore;

use crate::api::backend::{DEADLINE_EXCEEDED, Dialer, Failed};
use crate::identity::pki::bundle_tls;
use crate::nodes::{Caller, Nodes};
use crate::util::lock;

/// Maximum concurrent calls to one webhook, so that a hanging one cannot exhaust file descriptors or an agent's
/// streams.
const CALLS_MAX: usize = 16;
/// Maximum number of idle connections over all webhooks. The oldest is closed first.
const IDLE_MAX: usize = 32;
/// Response size limit: enough for a base64 patch that replaces the largest object.
const RESPONSE_BYTES_MAX: usize = 6 << 20;

/// Client for the cluster's webhooks, with a connection pool.
pub(crate) struct Webhooks {
    nodes: Nodes,
    /// The concurrency limiter of each webhook that is being called.
    slots: Mutex<BTreeMap<ClientConfig, Arc<Semaphore>>>,
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    config: ClientConfig,
    backend: Backend,
    sender: SendRequest<Full<Bytes>>,
}

impl Webhooks {
    /// Creates a client that reaches webhook pods through the agents in `nodes`.
    pub(crate) fn new(nodes: Nodes) -> Self {
        Self { nodes, slots: Mutex::default(), idle: Mutex::default() }
    }

    /// Sends an AdmissionReview or a ConversionReview, and returns the response body.
    ///
    /// # Errors
    /// A message if no successful response arrives within `timeout`.
    pub(in crate::api) async fn post(
        &self,
        state: &State,
        config: &ClientConfig,
        timeout: Duration,
        review: Bytes,
    ) -> Result<Bytes, String> {
        let why =
            match tokio::time::timeout(timeout, self.call(state, config, timeout, review)).await {
                Ok(Ok(answer)) if answer.status().is_success() => return Ok(answer.into_body()),
                Ok(Ok(answer)) => format!("the webhook returned {}", answer.status()),
                Ok(Err(err)) => err.to_string(),
                Err(_) => DEADLINE_EXCEEDED.to_owned(),
            };
        let url = format!("{}?timeout={}s", config.url, timeout.as_secs());
        Err(format!("Post {url:?}: {why}"))
    }

    async fn call(
        &self,
        state: &State,
        config: &ClientConfig,
        timeout: Duration,
        review: Bytes,
    ) -> Result<Response<Bytes>, Failed> {
        let uri: Uri = config.url.parse()?;
        let host = uri.host().unwrap_or("").trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(443);
        let path = format!("{}?timeout={}s", uri.path(), timeout.as_secs());
        let request = Request::post(path)
            .header(HOST, uri.authority().map_or("", Authority::as_str))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(review))?;
        let backends = match &config.service {
            Some(service) => backends(state, service, port)?,
            None => vec![Backend::Host(host.to_owned(), port)],
        };
        let _slot = self.slots(config).acquire_owned().await?;
        // The webhook may have just closed the idle connection. In that case, fall back to a new one.
        if let Some(idle) = self.take_idle(config, &backends)
            && let Ok(answer) = self.exchange(idle, request.clone()).await
        {
            return Ok(answer);
        }
        let dialer = Dialer {
            nodes: &self.nodes,
            caller: Caller::Server,
            tls: Arc::new(bundle_tls(&config.ca_bundle)?),
            host,
        };
        let (backend, stream) = dialer.any(backends, timeout).await?;
        let connection =
            Connection { config: config.clone(), backend, sender: dial::http1(stream).await? };
        self.exchange(connection, request).await
    }

    fn slots(&self, config: &ClientConfig) -> Arc<Semaphore> {
        let mut all = lock(&self.slots);
        all.retain(|_, places| Arc::strong_count(places) > 1);
        Arc::clone(all.entry(config.clone()).or_insert_with(|| Arc::new(Semaphore::new(CALLS_MAX))))
    }

    fn take_idle(&self, config: &ClientConfig, backends: &[Backend]) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|connection| !connection.sender.is_closed());
        let index = idle.iter().rposition(|connection| {
            connection.config == *config && backends.contains(&connection.backend)
        })?;
        Some(idle.remove(index))
    }

    /// Sends a request, reads the whole response, and returns the connection to the pool.
    async fn exchange(
        &self,
        mut connection: Connection,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Bytes>, Failed> {
        connection.sender.ready().await?;
        let (head, body) = connection.sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        let mut idle = lock(&self.idle);
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push(connection);
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}
