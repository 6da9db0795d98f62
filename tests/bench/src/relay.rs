//! A TCP relay that adds latency. It keeps connections open, and never makes a chunk wait for the delay of another.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use skiff_tests::wait;

const CHUNK_BYTES: usize = 64 << 10;
/// The chunks in flight in one direction, which act as the TCP window.
const CHUNKS_MAX: usize = 256;

/// The round trip that relays add. It can change while they run.
#[derive(Clone, Default)]
pub(crate) struct RoundTrip(Arc<Mutex<Duration>>);

impl RoundTrip {
    pub(crate) fn new(time: Duration) -> Self {
        Self(Arc::new(Mutex::new(time)))
    }

    pub(crate) fn set(&self, time: Duration) {
        *self.0.lock().expect("no panic") = time;
    }

    fn get(&self) -> Duration {
        *self.0.lock().expect("no panic")
    }
}

/// Listens on a free port of `address` until the process ends.
pub(crate) fn start(address: &str, upstream: &str, round_trip: RoundTrip) -> SocketAddr {
    let listener = TcpListener::bind((address, 0)).expect("a port");
    let address = listener.local_addr().expect("an address");
    let upstream = upstream.to_owned();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let upstream = upstream.clone();
            let round_trip = round_trip.clone();
            // The client reports a broken connection.
            thread::spawn(move || drop(serve(&client, &upstream, &round_trip)));
        }
    });
    address
}

fn serve(client: &TcpStream, upstream: &str, round_trip: &RoundTrip) -> io::Result<()> {
    // The handshake of a new connection.
    wait::pause(round_trip.get());
    let server = TcpStream::connect(upstream)?;
    thread::scope(|scope| {
        scope.spawn(|| forward(client, &server, round_trip));
        forward(&server, client, round_trip);
    });
    Ok(())
}

fn forward(mut from: &TcpStream, to: &TcpStream, round_trip: &RoundTrip) {
    let (sender, chunks) = sync_channel(CHUNKS_MAX);
    thread::scope(move |scope| {
        scope.spawn(move || deliver(chunks, to));
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let chunk = buffer[..length].to_vec();
            let due = Instant::now() + round_trip.get() / 2;
            if sender.send((due, chunk)).is_err() {
                break;
            }
        }
    });
}

fn deliver(chunks: Receiver<(Instant, Vec<u8>)>, mut to: &TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    for (due, chunk) in chunks {
        wait::pause(due.saturating_duration_since(Instant::now()));
        to.write_all(&chunk)?;
    }
    to.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exchange_on_one_connection_takes_a_round_trip() {
        let round_trip = Duration::from_millis(20);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let upstream = listener.local_addr().unwrap().to_string();
        let mut client =
            TcpStream::connect(start("127.0.0.1", &upstream, RoundTrip::new(round_trip))).unwrap();
        let (server, _) = listener.accept().unwrap();
        let echo = thread::spawn(move || io::copy(&mut &server, &mut &server).unwrap());
        for _ in 0..3 {
            let began = Instant::now();
            client.write_all(b"a").unwrap();
            client.read_exact(&mut [0]).unwrap();
            assert!(began.elapsed() >= round_trip);
        }
        drop(client);
        assert_eq!(echo.join().unwrap(), 3);
    }
}
