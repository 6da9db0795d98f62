//! A minimal HTTP/1.1 server and client for the shop: small headers, keep-alive without pipelining, and responses with
//! `Content-Length`. Requests that exceed the size or time limits are rejected.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Read and write timeout in the middle of a request or response.
const IO_TIMEOUT: Duration = Duration::from_secs(3);
/// Keep-alive timeout between requests. Proxies close their idle connections sooner.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// Maximum size of the request line and headers. The shop's own are under 200 bytes.
const HEAD_BYTES_MAX: u64 = 16 * 1024;
/// Maximum size of a request body. Bodies are read only to be discarded.
const BODY_BYTES_MAX: u64 = 64 * 1024;
/// Maximum size of another service's response. Carts and orders are short lists.
const RESPONSE_BYTES_MAX: u64 = 1024 * 1024;
/// Connect timeout. A slower connection usually means that the target machine is down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of connection attempts. A retry may reach another pod of the Service, and is safe because nothing was
/// sent yet.
const CONNECT_ATTEMPTS: u32 = 3;

/// A parsed HTTP request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// The path without its query.
    pub(crate) path: String,
    /// The raw query string; empty if there is none.
    pub(crate) query: String,
}

impl Request {
    /// The value of the query parameter `name`, without percent-decoding.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        let mut pairs = self.query.split('&');
        pairs
            .find_map(|pair| pair.split_once('=').filter(|(key, _)| *key == name))
            .map(|(_, value)| value)
    }
}

/// An HTTP response. The body is always JSON.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: String,
}

/// A client connection from which requests are read in sequence.
pub(crate) struct Connection<'a> {
    stream: &'a TcpStream,
    reader: BufReader<&'a TcpStream>,
}

/// A request, and whether its connection should be kept alive.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct IncomingRequest {
    pub(crate) request: Request,
    pub(crate) keep: bool,
}

impl<'a> Connection<'a> {
    /// Wraps a newly accepted connection.
    pub(crate) fn new(stream: &'a TcpStream) -> Self {
        Self { stream, reader: BufReader::new(stream) }
    }

    /// Waits for the start of the next request. Returns `false` if the peer closed the connection or stayed idle too
    /// long.
    pub(crate) fn wait_for_request(&mut self) -> bool {
        let has_timeout = self.stream.set_read_timeout(Some(IDLE_MAX)).is_ok();
        has_timeout && self.reader.fill_buf().is_ok_and(|bytes| !bytes.is_empty())
    }

    /// Reads one request and discards its body.
    ///
    /// # Errors
    /// On a timeout, end of stream, an exceeded limit, or invalid HTTP.
    pub(crate) fn read(&mut self) -> io::Result<IncomingRequest> {
        self.stream.set_read_timeout(Some(IO_TIMEOUT))?;
        self.stream.set_write_timeout(Some(IO_TIMEOUT))?;
        let head = parse_head(&mut (&mut self.reader).take(HEAD_BYTES_MAX))?;
        let mut body = (&mut self.reader).take(BODY_BYTES_MAX);
        match head.body {
            Body::None => {}
            Body::Length(length) if length <= BODY_BYTES_MAX => {
                io::copy(&mut body.take(length), &mut io::sink())?;
            }
            Body::Length(_) => return Err(invalid("the body is too large")),
            Body::Chunked => skip_chunks(&mut body)?,
        }
        Ok(head.incoming)
    }
}

/// How the request body is framed.
#[derive(Debug, PartialEq, Eq)]
enum Body {
    None,
    Length(u64),
    Chunked,
}

struct Head {
    incoming: IncomingRequest,
    body: Body,
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn parse_head(head: &mut impl BufRead) -> io::Result<Head> {
    let mut first = String::new();
    head.read_line(&mut first)?;
    let mut words = first.split_ascii_whitespace();
    let (Some(method), Some(target), Some(version)) = (words.next(), words.next(), words.next())
    else {
        return Err(invalid("not an HTTP request"));
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let request =
        Request { method: method.to_owned(), path: path.to_owned(), query: query.to_owned() };
    let (mut keep, mut body) = (version == "HTTP/1.1", Body::None);
    while let Some((name, value)) = header(head)? {
        match name.to_ascii_lowercase().as_str() {
            "connection" if value.eq_ignore_ascii_case("close") => keep = false,
            "content-length" => {
                let length = value.parse().map_err(|_| invalid("invalid Content-Length"))?;
                body = Body::Length(length);
            }
            "transfer-encoding" => body = Body::Chunked,
            _ => {}
        }
    }
    Ok(Head { incoming: IncomingRequest { request, keep }, body })
}

/// Reads the next header; `None` at the end of the headers.
fn header(head: &mut impl BufRead) -> io::Result<Option<(String, String)>> {
    let mut line = String::new();
    if head.read_line(&mut line)? == 0 {
        let why = "the headers are truncated or too large";
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why));
    }
    let line = line.trim_end();
    if line.is_empty() {
        return Ok(None);
    }
    let (name, value) = line.split_once(':').unwrap_or((line, ""));
    Ok(Some((name.to_owned(), value.trim().to_owned())))
}

/// Discards a chunked body.
fn skip_chunks(body: &mut impl BufRead) -> io::Result<()> {
    loop {
        let mut line = String::new();
        body.read_line(&mut line)?;
        let size = line.split(';').next().unwrap_or("").trim();
        let size = u64::from_str_radix(size, 16).map_err(|_| invalid("invalid chunk size"))?;
        if size == 0 {
            while header(body)?.is_some() {}
            return Ok(());
        }
        // Skip the chunk and its trailing CRLF.
        let skipped = io::copy(&mut body.take(size.saturating_add(2)), &mut io::sink())?;
        if skipped != size.saturating_add(2) {
            return Err(invalid("the body is truncated or too large"));
        }
    }
}

/// Writes a response, with `Connection: close` unless `keep` is set.
///
/// # Errors
/// If the peer has disconnected.
pub(crate) fn write_response(
    mut stream: &TcpStream,
    response: &Response,
    keep: bool,
) -> io::Result<()> {
    let Response { status, body } = response;
    let reason = match status {
        200 => "OK",
        201 => "Created",
        404 => "Not Found",
        405 => "Method Not Allowed",
        502 => "Bad Gateway",
        _ => "Service Unavailable",
    };
    let end = if keep { "" } else { "connection: close\r\n" };
    let text = format!(
        "HTTP/1.1 {status} {reason}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n{end}\r\n{body}\n",
        body.len() + 1
    );
    stream.write_all(text.as_bytes())
}

/// Sends a request to another service and returns the status and body.
///
/// # Errors
/// If the service is unreachable, times out, or does not respond with HTTP.
pub(crate) fn call(address: &str, method: &str, target: &str) -> io::Result<Response> {
    let unknown = || io::Error::new(io::ErrorKind::NotFound, "the host name has no IP address");
    let resolved = address.to_socket_addrs()?.next().ok_or_else(unknown)?;
    let mut stream = connect(resolved)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    write!(stream, "{method} {target} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n")?;

    let mut answer = BufReader::new(stream.take(RESPONSE_BYTES_MAX));
    let mut first = String::new();
    answer.read_line(&mut first)?;
    let code = first.split_ascii_whitespace().nth(1).unwrap_or_default();
    let status = code.parse().map_err(|_| invalid("not an HTTP response"))?;
    while header(&mut answer)?.is_some() {}
    let mut body = String::new();
    answer.read_to_string(&mut body)?;
    Ok(Response { status, body: body.trim_end().to_owned() })
}

fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let mut tries = 1;
    loop {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Err(_) if tries < CONNECT_ATTEMPTS => tries += 1,
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> io::Result<Head> {
        parse_head(&mut text.as_bytes())
    }

    #[test]
    fn a_request_is_its_first_line() {
        let head = parse("POST /cart/ann?item=tea&n=2 HTTP/1.1\r\nhost: x\r\n\r\n");
        let incoming = head.unwrap_or_else(|err| panic!("{err}")).incoming;
        let request = incoming.request;
        assert_eq!((&*request.method, &*request.path), ("POST", "/cart/ann"));
        assert_eq!((request.param("item"), request.param("x")), (Some("tea"), None));
    }

    #[test]
    fn a_head_says_what_follows() {
        let cases = [
            ("HTTP/1.1\r\n", true, Body::None),
            ("HTTP/1.0\r\n", false, Body::None),
            ("HTTP/1.1\r\nConnection: Close\r\n", false, Body::None),
            ("HTTP/1.1\r\ncontent-length: 3\r\n", true, Body::Length(3)),
            ("HTTP/1.1\r\nTransfer-Encoding: chunked\r\n", true, Body::Chunked),
        ];
        for (rest, keep, body) in cases {
            let head = parse(&format!("GET / {rest}\r\n")).unwrap_or_else(|err| panic!("{err}"));
            assert_eq!((head.incoming.keep, head.body), (keep, body), "{rest}");
        }
    }

    #[test]
    fn an_incomplete_request_is_refused() {
        for head in ["", "hello\r\n\r\n", "GET / HTTP/1.1\r\nhost: x"] {
            assert!(parse(head).is_err(), "{head:?}");
        }
        for body in ["", "x\r\n", "5\r\nabc"] {
            assert!(skip_chunks(&mut body.as_bytes()).is_err(), "{body:?}");
        }
        let mut whole = "3;a=b\r\nabc\r\n0\r\nx: y\r\n\r\nnext".as_bytes();
        assert!(skip_chunks(&mut whole).is_ok());
        assert_eq!(whole, b"next");
    }
}
