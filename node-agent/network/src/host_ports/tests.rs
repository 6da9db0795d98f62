use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::timeout;

use super::*;

#[tokio::test]
async fn a_udp_port_is_reserved_and_each_client_gets_its_own_replies() {
    let pod = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let to = pod.local_addr().unwrap();
    let from = SocketAddr::from(([127, 0, 0, 77], to.port()));
    let protocol = Protocol::Udp;
    let port = PortMapping {
        host_ip: Some(from.ip()),
        host_port: from.port(),
        container_port: to.port(),
        protocol,
    };
    port.check_free().unwrap();
    let wanted = watch::Sender::new(vec![Forward { protocol, from, to, clients: None }]);
    tokio::spawn(relay::run(wanted.subscribe(), Default::default()));
    let until_free = async |is_free: bool| {
        while port.check_free().is_ok() != is_free {
            tokio::task::yield_now().await;
        }
    };
    let steps = async {
        until_free(false).await;
        let mut clients = Vec::new();
        for number in 1..=2 {
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(&[number], from).await.unwrap();
            clients.push((number, client, pod.recv_from(&mut [0]).await.unwrap().1));
        }
        for (number, client, flow) in clients {
            pod.send_to(&[number], flow).await.unwrap();
            let mut reply = [0];
            assert_eq!(client.recv_from(&mut reply).await.unwrap(), (1, from));
            assert_eq!(reply, [number]);
        }
        wanted.send_replace(Vec::new());
        until_free(true).await;
    };
    timeout(Duration::from_secs(60), steps).await.unwrap();
}
