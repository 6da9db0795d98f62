//! An HTTP proxy on loopback that supports only CONNECT, and connects only to loopback.
//!
//! Loopback addresses are exempt from the proxy environment variables, so tests address their servers as 0.0.0.0. That
//! address is not exempt, and a direct connection to it still stays on this machine.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

/// A running proxy. It runs until the test process exits.
pub struct ForwardProxy {
    /// The proxy's URL.
    pub url: String,
    targets: Receiver<String>,
}

/// Rewrites an address or URL on 127.0.0.1 so that the proxy environment variables apply to it.
#[must_use]
pub fn not_exempt(address: &str) -> String {
    address.replace("127.0.0.1", "0.0.0.0")
}

impl ForwardProxy {
    /// Starts a proxy.
    ///
    /// # Panics
    /// If no port can be bound.
    #[must_use]
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("the port's address");
        let (record, targets) = channel();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let record = record.clone();
                thread::spawn(move || tunnel(client, &record));
            }
        });
        Self { url: format!("http://{address}"), targets }
    }

    /// The `HOST:PORT` of each request since the last call.
    #[must_use]
    pub fn take_targets(&self) -> Vec<String> {
        self.targets.try_iter().collect()
    }
}

fn tunnel(mut client: TcpStream, record: &Sender<String>) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1));
    let target = target.unwrap_or_default();
    record.send(target.to_owned()).map_err(io::Error::other)?;
    let target: SocketAddr = target.parse().map_err(io::Error::other)?;
    let mut server = TcpStream::connect(("127.0.0.1", target.port()))?;
    client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n")?;
    let mut upstream = server.try_clone()?;
    thread::spawn(move || {
        drop(io::copy(&mut reader, &mut upstream));
        upstream.shutdown(Shutdown::Write)
    });
    drop(io::copy(&mut server, &mut client));
    client.shutdown(Shutdown::Both)
}
