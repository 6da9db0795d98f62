//! Tests of the gRPC health check against an in-process server. The service name in the request selects the response.

use std::convert::Infallible;

use http::Response;
use http_body_util::combinators::BoxBody;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::*;

type Body = BoxBody<Bytes, Infallible>;

/// Responds according to the requested service name. Never responds for `slow`.
async fn reply(request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
    assert_eq!(request.headers()["te"], "trailers");
    let asked = request.into_body().collect().await.unwrap().to_bytes();
    // The service name starts at byte 7, after the 5-byte gRPC prefix, the field tag and the name's length.
    let service = std::str::from_utf8(asked.get(7..).unwrap_or_default()).unwrap();
    let (state, status) = match service {
        "" | "cart" => (&[0, 0, 0, 0, 2, 8, 1][..], "0"),
        // This response has an unknown field, as a later protocol version might add.
        "new" => (&[0, 0, 0, 0, 7, 18, 3, 1, 2, 3, 8, 1][..], "0"),
        "tired" => (&[0, 0, 0, 0, 2, 8, 2][..], "0"),
        "shy" => (&[0, 0, 0, 0, 0][..], "0"),
        "broken" => (&[0, 0, 0, 0, 9, 8][..], "0"),
        "slow" => return std::future::pending().await,
        "web" => {
            let answer = Response::builder().status(404);
            return Ok(answer.body(Full::default().boxed()).unwrap());
        }
        unknown => {
            let code = if unknown == "old" { "12" } else { "5" };
            let answer = Response::builder()
                .header("grpc-status", code)
                .header("grpc-message", "unknown%20service");
            return Ok(answer.body(Full::default().boxed()).unwrap());
        }
    };
    let trailers: HeaderMap =
        [("grpc-status".parse().unwrap(), status.parse().unwrap())].into_iter().collect();
    let body = Full::new(Bytes::copy_from_slice(state));
    let body = body.with_trailers(async { Some(Ok(trailers)) });
    Ok(Response::new(body.boxed()))
}

async fn server() -> (SocketAddr, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async move {
        while let Ok((stream, _)) = listener.accept().await {
            let connection = Builder::new(TokioExecutor::new());
            let connection = connection.serve_connection(TokioIo::new(stream), service_fn(reply));
            tokio::spawn(async move { drop(connection.await) });
        }
    };
    (address, AbortOnDropHandle::new(tokio::spawn(serve)))
}

#[tokio::test]
async fn a_services_health_is_what_its_server_says() {
    let (address, _server) = server().await;
    let absent = "error: this server does not implement the grpc health protocol \
                  (grpc.health.v1.Health): ";
    let failed = "error: health rpc probe failed: rpc error: code = ";
    let cases = [
        ("the server as a whole", "", String::new()),
        ("a service", "cart", String::new()),
        ("a field that nobody knows yet", "new", String::new()),
        (
            "a service that does not serve",
            "tired",
            "service unhealthy (responded with \"NOT_SERVING\")".into(),
        ),
        (
            "a service that says nothing",
            "shy",
            "service unhealthy (responded with \"UNKNOWN\")".into(),
        ),
        (
            "a service that the server does not know",
            "none",
            format!("{failed}NotFound desc = unknown service"),
        ),
        ("a server without the health protocol", "old", format!("{absent}unknown service")),
        (
            "a server that is no gRPC server",
            "web",
            format!("{absent}unexpected HTTP status code received from server: 404 Not Found"),
        ),
        (
            "an answer that is cut off",
            "broken",
            format!("{failed}Internal desc = cannot decode the response"),
        ),
        ("no answer", "slow", "timeout: health rpc did not complete within 300ms".into()),
    ];
    for (name, service, expected) in cases {
        let limit = Duration::from_millis(if service == "slow" { 300 } else { 30_000 });
        let found = check(address, service, limit).await.map_err(|error| error.to_string());
        let expected = if expected.is_empty() { Ok(HandlerSuccess::Good) } else { Err(expected) };
        assert_eq!(found, expected, "{name}");
    }
}

#[tokio::test]
async fn what_is_no_server_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let old = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
    });
    let limit = Duration::from_secs(30);
    let error = check(address, "", limit).await.unwrap_err();
    assert!(matches!(error, HandlerError::Failed(ProbeFault::Protocol, _)));
    let found = error.to_string();
    assert!(
        found.starts_with("error: health rpc probe failed: rpc error: code = Unavailable"),
        "{found}"
    );
    old.await.unwrap();
    let error = check(address, "", limit).await.unwrap_err();
    assert!(matches!(error, HandlerError::Failed(ProbeFault::Connect, _)));
    let found = error.to_string();
    let expected =
        format!("error: failed to connect service at \"{address}\": dial tcp {address}: ");
    assert!(found.starts_with(&expected), "{found}");
}

#[test]
fn long_names_have_a_length_of_two_bytes() {
    let asked = encode_request(&"x".repeat(200));
    assert_eq!(asked[..8], [0, 0, 0, 0, 203, 10, 0xc8, 1]);
    assert_eq!(asked.len(), 5 + 203);
}
