//! Benchmarks what it costs that a response waits for a volume's copies, and what a flood of waiting requests costs. The site
//! writes whatever the method is, so a `GET` stands for a write without the gate.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use skiff_tests::clients::fixture;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::skiff::run;
use skiff_tests::{stand_ins, wait};

use crate::commits::delay_replication;
use crate::machine;
use crate::relay::RoundTrip;
use crate::report::{Row, ratios};

const ROUND: Duration = Duration::from_secs(3);
const CLIENTS: u32 = 16;
/// How much longer a write takes with this round trip shows how many it needs.
const LONG_ROUND_TRIP: Duration = Duration::from_millis(20);
/// Three times as many as a gateway holds.
const FLOOD: usize = 3072;
/// Nearly the largest head.
const FLOOD_HEAD_BYTES: usize = 30_000;
const FLOOD_BODY_BYTES: usize = 1 << 20;
const SITE: &str = "ledger.test";
const OTHER_SITE: &str = "other.test";

/// SQLite's values of `synchronous`.
const NORMAL: u8 = 1;
const FULL: u8 = 2;

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let trips = round_trips();
    let mut developer = deploy(None);
    let gateway = gateway(&developer);
    let added: Vec<_> = (0..rounds).map(|_| added_seconds(&gateway) * 1000.0).collect();
    let pair =
        |_| (writes(&gateway, "POST", NORMAL, CLIENTS), writes(&gateway, "GET", FULL, CLIENTS));
    let (gated, synced): (Vec<_>, Vec<_>) = (0..rounds).map(pair).unzip();
    let mut rows = vec![
        Row::new("added to a synced write", "ms", &added).at_most(1.0),
        Row::new("added to a synced write", "round trips", &[trips]).at_most(2.0),
        Row::new("16 clients, NORMAL with the gate", "writes/s", &gated),
        Row::new("16 clients, FULL without it", "writes/s", &synced),
        Row::new("16 clients, with the gate to without", "×", &ratios(&gated, &synced))
            .at_least(1.0),
    ];
    rows.extend(flood(&mut developer, &gateway));
    rows
}

fn gateway(developer: &Developer) -> String {
    format!("{}:80", developer.world.hosts().address(0))
}

/// The rows that SQLite inserts in a second.
fn writes(gateway: &str, method: &str, synchronous: u8, clients: u32) -> f64 {
    ask(&mut connect(gateway), &request("GET", SITE, &format!("synchronous/{synchronous}")));
    rate(gateway, &request(method, SITE, "insert/1"), clients)
}

/// What the gate adds to one client's write, which the program has synced.
fn added_seconds(gateway: &str) -> f64 {
    1.0 / writes(gateway, "POST", FULL, 1) - 1.0 / writes(gateway, "GET", FULL, 1)
}

/// The same in round trips, of the gateway's question and between the copies.
fn round_trips() -> f64 {
    let round_trip = RoundTrip::default();
    let developer = deploy(Some(&round_trip));
    let short = added_seconds(&gateway(&developer));
    round_trip.set(LONG_ROUND_TRIP);
    (added_seconds(&gateway(&developer)) - short) / LONG_ROUND_TRIP.as_secs_f64()
}

/// The site, on other nodes than the gateway, and a second site.
fn deploy(round_trip: Option<&RoundTrip>) -> Developer {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..HOST);
    if let Some(round_trip) = round_trip {
        delay_replication(&developer.world, round_trip);
    }
    stand_ins::import(&developer.world.docker(HOST));
    let home = developer.world.cluster.temp_dir().join("developer");
    run(Command::new("cp").arg("-r").arg(fixture("ledger")).arg(home)).ok();
    developer.ok(&format!(
        "cd ~/ledger; echo 'volumes: {{data: {{x-skiff: {{copies: 2, size: 1g}}}}}}
services: {{other: {{build: ., environment: {{VERSION: 0}}, tmpfs: [/data], x-skiff: {{host: {OTHER_SITE}, port: 8000}}}}}}' >compose.override.yaml
        skiff cordon n0; skiff compose up --build web other"
    ));
    developer.eventually("says 'in sync' skiff volume ls");
    developer
}

/// Ends the site for good, and floods it while its requests wait.
fn flood(developer: &mut Developer, gateway: &str) -> Vec<Row> {
    let agent = developer.world.cluster.agent("n0").pid();
    let other_site = || rate(gateway, &request("GET", OTHER_SITE, ""), 1);
    let before = other_site();
    let peak_before = machine::peak_mb(agent);
    ask(&mut connect(gateway), &request("GET", SITE, "die"));
    wait::pause(Duration::from_secs(1));
    let padding = "x".repeat(FLOOD_HEAD_BYTES);
    let mut upload = format!("POST / HTTP/1.1\r\nHost: {SITE}\r\nPadding: {padding}\r\nContent-Length: {FLOOD_BODY_BYTES}\r\n\r\n").into_bytes();
    upload.resize(upload.len() + FLOOD_BODY_BYTES, 0);
    let send = |_| {
        let mut stream = connect(gateway);
        stream.set_nonblocking(true).expect("set the option");
        // It sends as much as the kernel takes.
        stream.write_all(&upload).ok();
        stream
    };
    machine::allow_descriptors(2 * FLOOD as u64);
    let streams: Vec<_> = (0..FLOOD).map(send).collect();
    let during = other_site();
    let is_held = |stream: &&TcpStream| {
        stream.peek(&mut [0]).is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    };
    let held = streams.iter().filter(is_held).map(|_| 1.0).sum();
    vec![
        Row::new("flood: requests that wait", "", &[held]),
        Row::new("flood: growth of the gateway", "MB", &[machine::peak_mb(agent) - peak_before]),
        Row::new("flood: another site's rate to that before", "×", &[during / before]),
    ]
}

fn connect(gateway: &str) -> TcpStream {
    TcpStream::connect(gateway).expect("connect")
}

fn request(method: &str, host: &str, path: &str) -> String {
    format!("{method} /{path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n")
}

/// The site answers with its version, which is 0.
fn ask(stream: &mut TcpStream, request: &str) {
    stream.write_all(request.as_bytes()).expect("send a request");
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n0") {
        let mut buffer = [0; 1024];
        let length = stream.read(&mut buffer).expect("read the response");
        response.extend_from_slice(&buffer[..length]);
        assert!(length > 0 && response.starts_with(b"HTTP/1.1 200"), "{}", response.escape_ascii());
    }
}

/// The requests per second of clients that each send one at a time.
fn rate(gateway: &str, request: &str, clients: u32) -> f64 {
    let client = || {
        let mut stream = connect(gateway);
        let began = Instant::now();
        let mut count = 0_u32;
        while began.elapsed() < ROUND {
            ask(&mut stream, request);
            count += 1;
        }
        f64::from(count) / began.elapsed().as_secs_f64()
    };
    thread::scope(|scope| {
        let running: Vec<_> = (0..clients).map(|_| scope.spawn(client)).collect();
        running.into_iter().map(|client| client.join().expect("a client")).sum()
    })
}
