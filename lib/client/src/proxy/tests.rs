//! Tests of proxy selection and proxy handshakes.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment::from_variables(|name| {
        let (_, value) = variables.iter().find(|(set, _)| *set == name)?;
        Some((*value).to_owned())
    })
}

#[test]
fn no_proxy_follows_the_rules_of_go() {
    let cases = [
        ("", "example.org", false),
        (",, ,", "example.org.", false),
        ("", "LocalHost", true),
        ("", "127.8.0.1", true),
        ("", "::1", true),
        ("other, *", "10.0.0.1", true),
        ("Example.org", "example.ORG", true),
        ("example.org", "a.b.example.org", true),
        ("example.org", "badexample.org", false),
        (".example.org", "example.org", false),
        (".example.org", "a.example.org", true),
        ("*.example.org", "example.org", false),
        ("*.example.org", "a.example.org", true),
        ("example.org:443", "example.org", true),
        ("example.org:80", "example.org", false),
        ("10.0.0.1", "10.0.0.1", true),
        ("10.0.0.1:80", "10.0.0.1", false),
        ("0.1", "10.0.0.1", false),
        ("a, 10.1.2.3/8", "10.200.0.1", true),
        ("10.0.0.0/8", "11.0.0.1", false),
        ("10.0.0.0/8", "example.org", false),
        ("fd00::/8", "fd12::1", true),
        ("fd00:0::1", "fd00::1", true),
        ("[fd00::1]:443", "fd00::1", true),
        ("[fd00::1]:80", "fd00::1", false),
    ];
    for (no_proxy, host, is_direct) in cases {
        let environment = environment(&[("HTTPS_PROXY", "proxy"), ("no_proxy", no_proxy)]);
        let proxy = environment.proxy_for(true, host, 443).unwrap();
        assert_eq!(proxy.is_none(), is_direct, "{host} with {no_proxy:?}");
    }
}

#[test]
fn each_scheme_has_its_own_variable_and_upper_case_wins() {
    let chosen = |variables: &[(&str, &str)], tls| {
        let proxy = environment(variables).proxy_for(tls, "example.org", 1);
        proxy.unwrap().map(|proxy| format!("{proxy:?}"))
    };
    let all = [
        ("https_proxy", "lower"),
        ("HTTPS_PROXY", "me:secret@upper:3128/"),
        ("HTTP_PROXY", ""),
        ("http_proxy", "socks5://[fd00::1]"),
    ];
    assert_eq!(chosen(&all, true).unwrap(), "http://upper:3128");
    assert_eq!(chosen(&all, false).unwrap(), "socks5://[fd00::1]:1080");
    assert_eq!(chosen(&[("HTTP_PROXY", "proxy")], true), None);
}

#[test]
fn an_invalid_variable_fails_only_where_it_applies_and_hides_its_password() {
    for url in ["ftp://me:secret@proxy", "me:secret@proxy:99999", "http://"] {
        let environment = environment(&[("https_proxy", url)]);
        assert!(environment.proxy_for(true, "localhost", 1).is_ok());
        let error = environment.proxy_for(true, "example.org", 1).unwrap_err();
        let error = error.to_string();
        assert!(error.starts_with("https_proxy "), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

/// Connects through a fake proxy. Each `script` entry holds the bytes that the proxy expects and its reply.
async fn handshake(url: &str, script: &[(&[u8], &[u8])]) -> io::Result<TcpStream> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{url}{}", listener.local_addr().unwrap());
    let proxy: Proxy = url.parse().unwrap();
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        for (expected, answer) in script {
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received).await.unwrap();
            assert_eq!(received, *expected);
            stream.write_all(answer).await.unwrap();
        }
        stream
    };
    tokio::join!(proxy.connect("a.test:443", true), serve).0
}

#[tokio::test]
async fn the_proxy_gets_the_host_name_and_the_decoded_credentials() {
    let connect = b"CONNECT a.test:443 HTTP/1.1\r\nHost: a.test:443\r\n\
        Proxy-Authorization: Basic bWU6YUBi\r\n\r\n";
    let url = "http://me:a%40b@";
    let accepted = handshake(url, &[(connect, b"HTTP/1.1 200 OK\r\n\r\n")]).await;
    accepted.unwrap();
    let refused = handshake(url, &[(connect, b"HTTP/1.1 407 Who\r\n\r\n")]).await;
    let error = refused.unwrap_err().to_string();
    assert!(error.starts_with("proxy http://127.0.0.1:"), "{error}");
    assert!(error.ends_with("authorization required"), "{error}");

    let socks: [(&[u8], &[u8]); 3] = [
        (b"\x05\x01\x02", b"\x05\x02"),
        (b"\x01\x02me\x03a@b", b"\x01\0"),
        (b"\x05\x01\0\x03\x06a.test\x01\xbb", b"\x05\0\0\x01\0\0\0\0\0\0"),
    ];
    handshake("socks5://me:a%40b@", &socks).await.unwrap();
}

#[test]
fn credentials_never_go_past_the_proxy() {
    let cases = [
        ("http://me:pw@proxy", "http://a.test/", true),
        ("http://me:pw@proxy", "https://a.test/", false),
        ("socks5://me:pw@proxy", "http://a.test/", false),
    ];
    for (proxy, url, is_read) in cases {
        let mut request = Request::get(url).body(()).unwrap();
        let proxy: Proxy = proxy.parse().unwrap();
        assert_eq!(proxy.forward(&mut request), is_read, "{proxy} {url}");
        assert_eq!(request.headers().contains_key(PROXY_AUTHORIZATION), is_read);
    }
}
