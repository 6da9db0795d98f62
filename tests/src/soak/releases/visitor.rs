//! A visitor outside the cluster, who reads the store's page and places orders. No request is retried.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::facts::{Answer, Process};
use crate::stand_ins::HOST_NAME;
use crate::{netns, wait};

/// The pause between two requests. Each costs a connection to PostgreSQL.
const INTERVAL: Duration = Duration::from_millis(200);
/// One of this many requests is an order.
const REQUESTS_PER_ORDER: usize = 5;
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// Far more than a loaded machine needs, and less than a version that boots slowly would stall a request.
const RESPONSE_MAX: Duration = Duration::from_secs(9);
/// How often the receipt of an order is asked for, at each [`INTERVAL`].
const RECEIPT_TRIES: usize = 15;

/// The visitor stops when this is dropped.
pub(super) struct Visitor {
    site: Site,
    log: Arc<Mutex<Log>>,
}

#[derive(Clone)]
struct Site {
    /// The network namespace that requests come from.
    namespace: PathBuf,
    gateway: SocketAddr,
}

#[derive(Default)]
struct Log {
    visits: Vec<Answer>,
    placed: usize,
    acknowledged: BTreeSet<String>,
}

struct Response {
    status: u16,
    server: Process,
    location: String,
    body: String,
}

#[derive(Deserialize)]
struct Orders {
    items: BTreeSet<String>,
}

impl Visitor {
    pub(super) fn start(namespace: &Path, gateway: SocketAddr) -> Self {
        let site = Site { namespace: namespace.to_owned(), gateway };
        let log = Arc::default();
        let shared = Arc::downgrade(&log);
        let visited = site.clone();
        std::thread::spawn(move || visit(&visited, &shared));
        Self { site, log }
    }

    /// The requests since the last call. It waits for one that is in flight.
    pub(super) fn take_visits(&self) -> Vec<Answer> {
        std::mem::take(&mut locked(&self.log).visits)
    }

    /// One more request for the page of a host name.
    pub(super) fn ask(&self, host: &str) -> Answer {
        let response = self.site.send(host, "GET /", "");
        response.map(|response| response.server)
    }

    /// Places an order, and returns whether its receipt arrives soon.
    pub(super) fn gets_receipt(&self) -> bool {
        let Ok(order) = locked(&self.log).order(&self.site) else {
            return false;
        };
        let line = format!("GET {}", order.location);
        (0..RECEIPT_TRIES).any(|_| {
            wait::pause(INTERVAL);
            let receipt = self.site.send(HOST_NAME, &line, "");
            receipt.is_ok_and(|receipt| receipt.status == 200)
        })
    }

    /// The acknowledged orders that the site does not list; `None` if it gives no list.
    pub(super) fn lost_orders(&self) -> Option<BTreeSet<String>> {
        self.missing(&self.orders())
    }

    /// The orders that have been acknowledged so far.
    pub(super) fn orders(&self) -> BTreeSet<String> {
        locked(&self.log).acknowledged.clone()
    }

    /// Those of `expected` that the site does not list.
    pub(super) fn missing(&self, expected: &BTreeSet<String>) -> Option<BTreeSet<String>> {
        let response = self.site.send(HOST_NAME, "GET /orders", "").ok()?;
        let listed: Orders = serde_json::from_str(&response.body).ok()?;
        Some(expected - &listed.items)
    }

    /// Stops expecting the orders so far, which a migration may have deleted.
    pub(super) fn forget_orders(&self) {
        locked(&self.log).acknowledged.clear();
    }
}

fn visit(site: &Site, log: &Weak<Mutex<Log>>) {
    for number in 0.. {
        let Some(log) = log.upgrade() else { return };
        let mut log = locked(&log);
        let response = match number % REQUESTS_PER_ORDER {
            0 => log.order(site),
            _ => site.send(HOST_NAME, "GET /", ""),
        };
        log.visits.push(response.map(|response| response.server));
        drop(log);
        wait::pause(INTERVAL);
    }
}

impl Log {
    fn order(&mut self, site: &Site) -> Result<Response, String> {
        self.placed += 1;
        let item = format!("bread-{}", self.placed);
        let response = site.send(HOST_NAME, "POST /orders", &format!("item={item}"))?;
        self.acknowledged.insert(item);
        Ok(response)
    }
}

impl Site {
    /// `line` is a method and a path. A status of 400 and above is a failure.
    fn send(&self, host: &str, line: &str, body: &str) -> Result<Response, String> {
        let request = format!(
            "{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let began = Instant::now();
        let text = netns::inside(&self.namespace, || exchange(self.gateway, &request));
        let text =
            text.map_err(|error| format!("{line}, after {:.0?}: {error}", began.elapsed()))?;
        let response = Response::parse(&text).filter(|response| response.status < 400);
        response.ok_or_else(|| format!("{line}: {:.300}", text.replace("\r\n", "; ")))
    }
}

fn exchange(address: SocketAddr, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, CONNECT_MAX)?;
    stream.set_read_timeout(Some(RESPONSE_MAX))?;
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

impl Response {
    /// `None` unless the application has sent it. That always sets a length, so no body has chunks.
    fn parse(text: &str) -> Option<Self> {
        let (head, body) = text.split_once("\r\n\r\n")?;
        let header = |wanted: &str| {
            let mut headers = head.lines().filter_map(|line| line.split_once(": "));
            let (_, value) = headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
            Some(value)
        };
        Some(Self {
            status: head.split(' ').nth(1)?.parse().ok()?,
            server: serde_json::from_str(header("x-served-by")?).ok()?,
            location: header("location").unwrap_or_default().to_owned(),
            body: body.to_owned(),
        })
    }
}

fn locked(log: &Mutex<Log>) -> MutexGuard<'_, Log> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}
