//! Counts replicas from their own side: one runs for as long as it holds a TCP connection to this process.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use skiff_tests::wait;

/// Longer than the slowest rolling update or failover of a peer.
pub(super) const CHANGE_MAX: Duration = Duration::from_secs(420);

type Connections = BTreeMap<SocketAddr, Arc<TcpStream>>;

/// The replicas of one version of a service.
pub(super) struct Census {
    pub(super) address: SocketAddr,
    connections: Arc<Mutex<Connections>>,
}

impl Census {
    /// Listens on a free port of `host` until the process ends.
    pub(super) fn start(host: &str) -> Self {
        let listener = TcpListener::bind((host, 0)).expect("a free port");
        let census = Self {
            address: listener.local_addr().expect("an address"),
            connections: Arc::default(),
        };
        let connections = Arc::clone(&census.connections);
        thread::spawn(move || {
            while let Ok((stream, from)) = listener.accept() {
                let connections = Arc::clone(&connections);
                thread::spawn(move || hold(&connections, Arc::new(stream), from));
            }
        });
        census
    }

    pub(super) fn count(&self) -> usize {
        lock(&self.connections).len()
    }

    pub(super) fn wait_for(&self, count: usize) {
        wait::closely(&format!("{count} replicas run"), CHANGE_MAX, || {
            let now = self.count();
            (now == count).then_some(()).ok_or(format!("{now} run"))
        });
    }

    /// Makes one replica fail, by closing its connection.
    pub(super) fn crash_one(&self) {
        let (_, stream) = lock(&self.connections).pop_first().expect("a replica runs");
        stream.shutdown(Shutdown::Both).expect("close the connection");
    }

    /// Stops counting the replicas of a machine that loses power, and returns their number.
    pub(super) fn forget(&self, machine: IpAddr) -> usize {
        let mut connections = lock(&self.connections);
        let before = connections.len();
        connections.retain(|from, _| from.ip() != machine);
        before - connections.len()
    }
}

fn hold(connections: &Mutex<Connections>, stream: Arc<TcpStream>, from: SocketAddr) {
    lock(connections).insert(from, Arc::clone(&stream));
    // A replica sends nothing, so the read ends with the connection.
    (&*stream).read(&mut [0]).unwrap_or_default();
    lock(connections).remove(&from);
}

fn lock(connections: &Mutex<Connections>) -> MutexGuard<'_, Connections> {
    connections.lock().expect("no panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_counts_until_it_exits_crashes_or_loses_power() {
        let census = Census::start("127.0.0.1");
        let connect = || TcpStream::connect(census.address).unwrap();
        let mut crashing = connect();
        census.wait_for(1);
        census.crash_one();
        assert_eq!(crashing.read(&mut [0]).unwrap(), 0);
        let [exiting, _staying] = [connect(), connect()];
        census.wait_for(2);
        drop(exiting);
        census.wait_for(1);
        assert_eq!(census.forget(census.address.ip()), 1);
        assert_eq!(census.count(), 0);
    }
}
