//! Benchmarks the throughput of one TCP connection between pods on two hosts, over direct routes, VXLAN and WireGuard.
//! Both hosts share this machine's CPUs, so the figures compare the cost of the paths and not the speed of a link.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use skiff_tests::cluster::PODS_MAX;
use skiff_tests::hosts::Hosts;
use skiff_tests::wireguard::WireguardWorld;
use skiff_tests::world::Pod;
use skiff_tests::{netns, wait};

use crate::report::Row;

/// How long each round sends.
const ROUND: Duration = Duration::from_secs(3);
/// The size of each write and read.
const CHUNK_BYTES: usize = 128 << 10;
/// The timeout for one attempt to connect.
const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(rounds: u32) -> Vec<Row> {
    let modes = ["direct", "vxlan", "wireguard"];
    modes.map(|mode| row(mode, rounds)).into()
}

/// Measures one mode in a new cluster, so that the pods have that mode's MTU.
fn row(mode: &str, rounds: u32) -> Row {
    let net = WireguardWorld::new(Hosts::new(2), 2, &["--network", mode]);
    net.install_wireguard_go();
    let pods = net.world.pods();
    let rates: Vec<_> = (0..rounds).map(|_| megabits_per_second(&pods[0], &pods[1])).collect();
    let path = match mode {
        "direct" => "direct routes",
        "vxlan" => "VXLAN",
        _ if net.is_in_kernel() => "WireGuard (kernel)",
        _ => "WireGuard (wireguard-go)",
    };
    Row::new(&format!("TCP, pod to pod: {path}"), "Mbit/s", &rates)
}

fn megabits_per_second(from: &Pod, to: &Pod) -> f64 {
    let bind = || TcpListener::bind((&*to.address, 0));
    let listener = netns::inside(&to.namespace(), bind).expect("listen in the pod");
    let address: SocketAddr = listener.local_addr().expect("the listener's address");
    let mut sender = wait::until("the pods reach each other", PODS_MAX, || {
        let connect = || TcpStream::connect_timeout(&address, CONNECT_MAX);
        netns::inside(&from.namespace(), connect).map_err(|error| error.to_string())
    });
    let (mut receiver, _) = listener.accept().expect("accept the connection");
    let timeout = receiver.set_read_timeout(Some(PODS_MAX));
    timeout.expect("the timeout is not zero");
    let began = Instant::now();
    thread::spawn(move || {
        let chunk = vec![0x5b; CHUNK_BYTES];
        while began.elapsed() < ROUND && sender.write_all(&chunk).is_ok() {}
    });
    let (mut chunk, mut bytes) = (vec![0; CHUNK_BYTES], 0);
    loop {
        match receiver.read(&mut chunk).expect("receive data") {
            0 => return bytes as f64 * 8.0 / 1e6 / began.elapsed().as_secs_f64(),
            count => bytes += count,
        }
    }
}
