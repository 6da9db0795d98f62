//! Tests of the admin and metrics port when all its connection slots are in use.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::rig::{Rig, SOON, get};

/// The admin port's connection limit.
const SLOTS: usize = 32;

#[tokio::test]
async fn a_new_connection_evicts_the_longest_idle_one() {
    let rig = Rig::start().await;
    let mut idle = Vec::new();
    for _ in 0..SLOTS {
        let mut stream = TcpStream::connect(rig.admin).await.unwrap();
        let request = "GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n";
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = vec![0; 1024];
        let count = stream.read(&mut answer).await.unwrap();
        assert!(answer[..count].starts_with(b"HTTP/1.1 200"));
        idle.push(stream);
    }
    assert_eq!(get(rig.admin, "h", "/healthz").await.text, "ok\n");
    let ended = timeout(SOON, idle[0].read(&mut [0; 16])).await;
    assert!(!matches!(ended.unwrap(), Ok(1..)), "it was closed");
    let last = idle.last_mut().unwrap();
    last.write_all(b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n").await.unwrap();
    let count = timeout(SOON, last.read(&mut [0; 1024])).await.unwrap().unwrap();
    assert!(count > 0, "the others stay");
    rig.end().await;
}
