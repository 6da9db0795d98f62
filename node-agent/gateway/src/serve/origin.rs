//! Finds the client behind a trusted proxy: in the header of the PROXY protocol, or in a request's forwarding headers.
//! What any other peer claims is never used.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::route::AddressRules;

/// The longest header of version 1, by the specification.
const LINE_MAX: usize = 107;
/// The longest header of version 2 that is accepted. Load balancers add a few hundred bytes at most.
const BINARY_MAX: u16 = 4096;
const HTTPS_PORT: u16 = 443;
/// The bit of the field `PP2_TYPE_SSL` which says that the client has used TLS.
const CLIENT_SSL: u8 = 1;

/// What a PROXY header says of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin {
    pub(super) client: IpAddr,
    /// Whether the client has used TLS, which the proxy may have ended.
    pub(super) is_tls: bool,
}

impl Origin {
    fn new(client: impl Into<IpAddr>, port: u16) -> Self {
        Self { client: client.into(), is_tls: port == HTTPS_PORT }
    }
}

/// Reads a PROXY header, and nothing after it. `None` means a connection of the proxy itself, such as a health check.
pub(super) async fn read_header(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<Origin>> {
    // Version 2 has its length after these bytes, and no header of version 1 is shorter.
    let mut header = vec![0; 14];
    stream.read_exact(&mut header).await?;
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        return read_binary(stream, header).await;
    }
    while header.starts_with(b"PROXY ") && !header.ends_with(b"\n") && header.len() < LINE_MAX {
        header.push(stream.read_u8().await?);
    }
    if !header.is_ascii() {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let parsed = v1::Header::try_from(header.as_slice()).map_err(io::Error::other)?;
    Ok(match parsed.addresses {
        v1::Addresses::Tcp4(both) => Some(Origin::new(both.source_address, both.destination_port)),
        v1::Addresses::Tcp6(both) => Some(Origin::new(both.source_address, both.destination_port)),
        v1::Addresses::Unknown => None,
    })
}

async fn read_binary(
    stream: &mut (impl AsyncRead + Unpin),
    mut header: Vec<u8>,
) -> io::Result<Option<Origin>> {
    let length = stream.read_u16().await?;
    if length > BINARY_MAX {
        return Err(io::Error::other("the header is too long"));
    }
    header.extend(length.to_be_bytes());
    stream.take(length.into()).read_to_end(&mut header).await?;
    let parsed = v2::Header::try_from(header.as_slice()).map_err(io::Error::other)?;
    let says_tls = parsed.tlvs().map_while(Result::ok).any(|field| {
        let flags = field.value.first().filter(|_| field.kind == u8::from(v2::Type::SSL));
        flags.is_some_and(|flags| flags & CLIENT_SSL != 0)
    });
    let origin = match parsed.addresses {
        _ if parsed.command == v2::Command::Local => None,
        v2::Addresses::IPv4(both) => Some(Origin::new(both.source_address, both.destination_port)),
        v2::Addresses::IPv6(both) => Some(Origin::new(both.source_address, both.destination_port)),
        v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
    };
    Ok(origin.map(|origin| Origin { is_tls: origin.is_tls || says_tls, ..origin }))
}

/// The last address in `X-Forwarded-For` that is no trusted proxy. The client may have written all that precedes it.
pub(super) fn client(peer: IpAddr, headers: &HeaderMap, trusted: &AddressRules) -> IpAddr {
    let mut hops = last_to_first(headers, "x-forwarded-for").map_while(address);
    let mut client = peer;
    while trusted.lists(client)
        && let Some(earlier) = hops.next()
    {
        client = earlier;
    }
    client
}

/// Whether the client used HTTPS, if the proxy says so.
pub(super) fn is_https(headers: &HeaderMap) -> Option<bool> {
    let scheme = last_to_first(headers, "x-forwarded-proto").next()?;
    Some(scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss"))
}

/// Works on bytes, so that a client cannot hide the proxy's entry by making the line invalid text.
fn last_to_first<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let lines = headers.get_all(name).into_iter().rev();
    lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

fn address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?;
    let with_port = || text.parse::<SocketAddr>().ok().map(|socket| socket.ip());
    text.trim_matches(['[', ']']).parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_the_last_untrusted_hop() {
        let cases = [
            ("an untrusted peer", "192.0.2.9", "192.0.2.1", "192.0.2.9"),
            ("a forged entry", "10.0.0.1", "10.0.0.7, 192.0.2.1", "192.0.2.1"),
            ("a forged line", "10.0.0.1", "192.0.2.7|192.0.2.1", "192.0.2.1"),
            ("invalid text", "10.0.0.1", "é, 192.0.2.1", "192.0.2.1"),
            ("two proxies", "10.0.0.1", "192.0.2.1,10.0.0.2", "192.0.2.1"),
            ("a port", "10.0.0.1", "[2001:db8::1]:4711", "2001:db8::1"),
            ("no address", "10.0.0.1", "192.0.2.7, unknown", "10.0.0.1"),
        ];
        for (name, peer, lines, expected) in cases {
            let line = |text: &str| ("x-forwarded-for".parse().unwrap(), text.parse().unwrap());
            let headers = lines.split('|').map(line).collect();
            let found = client(peer.parse().unwrap(), &headers, &"10.0.0.0/8".parse().unwrap());
            assert_eq!(found.to_string(), expected, "{name}");
        }
    }

    #[tokio::test]
    async fn exactly_the_header_is_read() {
        let cases: [(&[u8], &str); 5] = [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 4711 80\r\n", "192.0.2.1"),
            (b"PROXY TCP6 2001:db8::1 ::1 4711 80\r\n", "2001:db8::1"),
            (b"PROXY UNKNOWN\r\n", ""),
            (b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0f\xc0\0\x02\x01\xc0\0\x02\x02\x12\x67\0\x50\x04\0\0", "192.0.2.1"),
            (b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", ""),
        ];
        for (header, expected) in cases {
            let bytes = [header, b"GET"].concat();
            let mut rest = bytes.as_slice();
            let origin = read_header(&mut rest).await.unwrap();
            assert_eq!(origin.map(|origin| origin.client), expected.parse().ok());
            assert!(origin.is_none_or(|origin| !origin.is_tls));
            assert_eq!(rest, b"GET");
            for length in 0..header.len() {
                read_header(&mut &header[..length]).await.unwrap_err();
            }
        }
        let ended_tls: [&[u8]; 2] = [
            b"PROXY TCP4 192.0.2.1 192.0.2.2 4711 443\r\n",
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14\xc0\0\x02\x01\xc0\0\x02\x02\x12\x67\x20\xfb\x20\0\x05\x01\0\0\0\0",
        ];
        for mut header in ended_tls {
            assert!(read_header(&mut header).await.unwrap().unwrap().is_tls);
        }
        for line in ["GET / HTTP/1.1\r\n", "PROXY UNKNOWN \ré\n", "PROXY TCP4 a b c d\r\n"] {
            read_header(&mut line.as_bytes()).await.unwrap_err();
        }
    }
}
