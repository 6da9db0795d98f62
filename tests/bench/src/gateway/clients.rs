//! Closed-loop keep-alive clients: each sends its next request when the previous response arrives. They write prebuilt
//! bytes and parse only enough to find the end of the response, to leave the CPU to the proxy.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use super::response;
use crate::load::Round;
use crate::machine;

/// The buffer size, larger than any proxy's response including headers.
const RESPONSE_MAX: usize = 4096;

/// A prebuilt request, and the service that must respond to it.
struct PreparedRequest {
    request: Vec<u8>,
    service: &'static str,
}

/// A set of clients connected to one address.
pub(super) struct Clients {
    open: Vec<Client>,
    runtime: Runtime,
}

struct Client {
    stream: TcpStream,
    requests: Arc<[PreparedRequest]>,
    /// The index of the next request.
    next: usize,
    buffer: Box<[u8; RESPONSE_MAX]>,
}

impl Clients {
    /// Connects `count` clients in sequence and sends one request from each. Requests cycle through `services`.
    ///
    /// # Panics
    /// If a response is missing or comes from the wrong service.
    pub(super) fn connect(
        address: SocketAddr,
        services: &'static [&'static str],
        count: usize,
    ) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(machine::cores().div_ceil(2))
            .enable_all()
            .build()
            .expect("a runtime");
        let requests: Arc<[PreparedRequest]> =
            services.iter().map(|service| request(service)).collect();
        let open = runtime.block_on(async {
            let mut open = Vec::with_capacity(count);
            for number in 0..count {
                let mut client = Client::connect(address, Arc::clone(&requests), number).await;
                client.request().await.expect("a response");
                open.push(client);
            }
            open
        });
        Self { open, runtime }
    }

    /// Sends requests from all clients for the given time.
    ///
    /// # Panics
    /// If any response is missing or wrong, because the results would be meaningless.
    pub(super) fn drive(&mut self, time: Duration) -> Round {
        let open = std::mem::take(&mut self.open);
        let began = Instant::now();
        let (back, latencies) = self.runtime.block_on(async move {
            let tasks: Vec<_> = open
                .into_iter()
                .map(|client| tokio::spawn(client.request_until(began + time)))
                .collect();
            let (mut back, mut latencies) = (Vec::new(), Vec::new());
            for task in tasks {
                let (client, own) = task.await.expect("no request fails");
                back.push(client);
                latencies.extend(own);
            }
            (back, latencies)
        });
        self.open = back;
        Round::of(latencies, began.elapsed())
    }

    /// Sends one request from each client, in sequence.
    ///
    /// # Panics
    /// If any response is missing or wrong.
    pub(super) fn request_each(&mut self) {
        let open = &mut self.open;
        self.runtime.block_on(async {
            for client in open {
                client.request().await.expect("a response");
            }
        });
    }
}

fn request(service: &'static str) -> PreparedRequest {
    let request = format!(
        "GET /{service}/42 HTTP/1.1\r\nHost: shop.test\r\nUser-Agent: bench\r\nAccept: */*\r\n\r\n"
    );
    PreparedRequest { request: request.into_bytes(), service }
}

impl Client {
    async fn connect(address: SocketAddr, requests: Arc<[PreparedRequest]>, next: usize) -> Self {
        let stream = TcpStream::connect(address).await.expect("the proxy accepts the connection");
        stream.set_nodelay(true).expect("set TCP_NODELAY");
        Self { stream, requests, next, buffer: Box::new([0; RESPONSE_MAX]) }
    }

    async fn request_until(mut self, end: Instant) -> (Self, Vec<Duration>) {
        let mut latencies = Vec::new();
        let mut now = Instant::now();
        while now < end {
            self.request().await.expect("a response");
            let sent = std::mem::replace(&mut now, Instant::now());
            latencies.push(now - sent);
        }
        (self, latencies)
    }

    /// Sends a request and reads its response.
    async fn request(&mut self) -> Result<(), String> {
        let ask = &self.requests[self.next % self.requests.len()];
        self.next += 1;
        let sent = self.stream.write_all(&ask.request).await;
        sent.map_err(|err| format!("send: {err}"))?;
        let mut filled = 0;
        loop {
            let read = self.stream.read(&mut self.buffer[filled..]).await;
            match read.map_err(|err| format!("read: {err}"))? {
                0 => return Err("the connection was closed".to_owned()),
                count => filled += count,
            }
            let Some(body) = response::body(&self.buffer[..filled])? else {
                continue;
            };
            return if body.starts_with(ask.service.as_bytes()) {
                Ok(())
            } else {
                Err(format!("the response is not from service {}", ask.service))
            };
        }
    }
}
