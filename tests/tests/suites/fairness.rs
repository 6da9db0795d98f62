//! A user who floods the API is rejected, while other users, nodes and controllers go on.

use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_tests::api::{Api, Call};
use skiff_tests::backend::WEBSOCKET_KEY;
use skiff_tests::cluster::Cluster;
use skiff_tests::flood::{self, CONFIG_MAPS, Flood, Kind};
use skiff_tests::simulated::{SimulatedCluster, nodes_changed, revision};
use skiff_tests::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[test]
fn a_flood_gets_429_and_pods_still_start() {
    let mut simulated = SimulatedCluster::start();
    simulated.add_nodes(5);
    simulated.add_server();
    let api = simulated.cluster.api();
    flood::prepare(&api);
    let (joined, call) = (revision(&api), Call::get(&format!("{CONFIG_MAPS}/flood-0")));
    for kind in [Kind::Lists, Kind::Watches, Kind::Writes] {
        let name = format!("{kind:?}").to_lowercase();
        let user = simulated.cluster.editor(&name);
        let flood = Flood::start(&user, kind);
        wait::until("the flood is rejected", Duration::from_secs(60), || {
            assert_eq!(api.send(&call).status, 200);
            let is_rejected = flood.counts.rejected.load(Ordering::Relaxed) > 0;
            is_rejected.then_some(()).ok_or(format!("{kind:?}: {:?}", flood.counts))
        });
        simulated.add_pods(&name, 1, 5);
        assert!(flood.counts.served.load(Ordering::Relaxed) > 0, "{kind:?}");
        let log = simulated.cluster.server.log();
        assert!(log.contains(&format!("too many requests: user {name:?}")), "{log}");
        drop(flood);
        let user = Api::new(user);
        wait::until("the user is served again", Duration::from_secs(30), || {
            let response = user.send(&call);
            (response.status == 200).then_some(()).ok_or(response.text())
        });
    }
    assert_eq!(nodes_changed(&api, joined), 0);
}

#[test]
fn a_websocket_watch_counts_until_it_is_closed() {
    let cluster = Cluster::server();
    let (user, path) = (cluster.editor("java"), format!("{CONFIG_MAPS}?watch=true"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let websocket = || {
        runtime.block_on(async {
            let mut stream = user.dial(&["http/1.1"]).await.unwrap();
            let request = format!(
                "GET {path} HTTP/1.1\r\nHost: skiff\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                 Sec-WebSocket-Key: {WEBSOCKET_KEY}\r\nSec-WebSocket-Version: 13\r\n\r\n"
            );
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut status = [0; 12];
            stream.read_exact(&mut status).await.unwrap();
            (&status == b"HTTP/1.1 101")
                .then_some(stream)
                .ok_or(String::from_utf8_lossy(&status).into_owned())
        })
    };
    let open = websocket().unwrap();
    let flood = Flood::start(&user, Kind::Watches);
    let served = || flood.counts.served.load(Ordering::Relaxed);
    let wait_for = |count| {
        wait::until("the watches are open", Duration::from_secs(120), || {
            (served() >= count).then_some(()).ok_or(format!("{:?}", flood.counts))
        })
    };
    wait_for(2047);
    assert_eq!(websocket().unwrap_err(), "HTTP/1.1 429");
    assert_eq!(served(), 2047);
    drop(open);
    wait_for(2048);
}
