//! An in-process test server: plain HTTP/1.1 with one request per connection. A closure maps the request line to the
//! response.

use std::path::Path;

use skiff_client::Server;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite,
    AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::task::AbortOnDropHandle;

/// Starts the server on a local TCP port. It stops when the handle is dropped.
pub(crate) async fn server(
    mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static,
) -> (Server, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            exchange(stream, &mut respond).await;
        }
    });
    let server = format!("http://{address}").parse().unwrap();
    (server, AbortOnDropHandle::new(task))
}

/// Starts the server on a Unix socket. It stops when the handle is dropped.
pub(crate) fn unix(
    path: &Path,
    mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static,
) -> AbortOnDropHandle<()> {
    let listener = UnixListener::bind(path).unwrap();
    AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            exchange(stream, &mut respond).await;
        }
    }))
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut respond: impl FnMut(&str) -> (u16, String),
) {
    let mut stream = BufReader::new(stream);
    let (code, body) = respond(&read(&mut stream).await);
    let length = body.len();
    let head = format!("HTTP/1.1 {code} X\r\ncontent-length: {length}");
    let whole = format!("{head}\r\nconnection: close\r\n\r\n{body}");
    stream.write_all(whole.as_bytes()).await.unwrap();
}

/// Reads a whole request and returns its request line.
async fn read(stream: &mut (impl AsyncBufRead + Unpin)) -> String {
    let (mut first, mut length) = (String::new(), 0);
    stream.read_line(&mut first).await.unwrap();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        if let Some(found) = line.to_lowercase().strip_prefix("content-length:") {
            length = found.trim().parse().unwrap();
        }
        if line.trim().is_empty() {
            break;
        }
    }
    stream.read_exact(&mut vec![0; length]).await.unwrap();
    first
}
