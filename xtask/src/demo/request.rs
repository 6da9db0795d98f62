//! A minimal HTTP client for a local port.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use crate::shell::{self, Done, TaskError};

/// Connect and read timeout; a real user would give up after this long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a GET. Returns the request line and the response body, ready to print.
///
/// # Errors
/// If the connection fails or the status is not 2xx.
pub(super) fn get(port: u16, target: &str) -> Done<String> {
    send("GET", port, target)
}

/// Sends a POST without a body. Returns the request line and the response body, ready to print.
///
/// # Errors
/// If the connection fails or the status is not 2xx.
pub(super) fn post(port: u16, target: &str) -> Done<String> {
    send("POST", port, target)
}

fn send(method: &str, port: u16, target: &str) -> Done<String> {
    let exchange = || -> std::io::Result<String> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut stream = TcpStream::connect_timeout(&address, shell::scaled(TIMEOUT))?;
        stream.set_read_timeout(Some(shell::scaled(TIMEOUT)))?;
        let head = format!(
            "{method} {target} HTTP/1.1\r\nhost: shop\r\ncontent-length: 0\r\n\
             connection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    let url = format!("{method} http://127.0.0.1:{port}{target}");
    let response = exchange().map_err(|why| TaskError::Broken(format!("{url}: {why}")))?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    if head.starts_with("HTTP/1.1 2") {
        return Ok(format!("$ {url}\n{}", body.trim_end()));
    }
    let first = head.lines().next().unwrap_or("no response");
    let why = format!("{url}: {first}: {}", body.trim());
    Err(TaskError::Broken(why))
}
