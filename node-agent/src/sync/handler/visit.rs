//! Sends the request of a first answer, as the gateway would pass on a visitor's.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, HOST, LOCATION};
use http::{Request, response};
use http_body_util::Full;
use skiff_node_contract::answer::{Check, Grade};

use super::{HandlerError, USER_AGENT, dial, grpc};
use crate::servers::https;

/// How long a response may take to begin. A program that opens its port before it has loaded is asked again.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Asks one pod. Returns the grade of its answer, and a sentence about it.
pub(in crate::sync) async fn grade(check: &Check, address: SocketAddr) -> (Grade, String) {
    let (grade, result) = match tokio::time::timeout(TIMEOUT, send(check, address)).await {
        Ok(Ok(head)) => {
            let location = head.headers.get(LOCATION);
            let location = location.and_then(|value| value.to_str().ok());
            let grade = check.grade(head.status.as_u16(), location.unwrap_or_default());
            if grade == Grade::Rejected && head.status.is_redirection() {
                (grade, "a redirect to itself".to_owned())
            } else {
                (grade, head.status.to_string())
            }
        }
        Ok(Err(error)) => (Grade::NoAnswer, format!("no answer: {error}")),
        Err(_) => (Grade::NoAnswer, format!("no answer within {TIMEOUT:?}")),
    };
    (grade, format!("GET {} gets {result}", check.url()))
}

async fn send(check: &Check, address: SocketAddr) -> Result<response::Parts, HandlerError> {
    let request = request(check).map_err(|error| HandlerError::other(error.to_string()))?;
    let head = if check.http2 {
        let (mut sender, _connection) = grpc::connect(address).await?;
        let response = sender.send_request(request).await;
        response.map(|response| response.into_parts().0)
    } else {
        let response = https::exchange(dial(&address.to_string()).await?, request, 0).await;
        response.map(|response| response.into_parts().0)
    };
    head.map_err(|error| HandlerError::protocol(&error))
}

fn request(check: &Check) -> Result<Request<Full<Bytes>>, http::Error> {
    let request = if check.http2 {
        Request::get(format!("http://{}{}", check.host, check.path()))
    } else {
        Request::get(check.path()).header(HOST, &check.host)
    };
    let (scheme, port) = if check.https { ("https", "443") } else { ("http", "80") };
    request
        .header(http::header::USER_AGENT, USER_AGENT)
        .header(ACCEPT, "*/*")
        .header("x-forwarded-host", &check.host)
        .header("x-forwarded-proto", scheme)
        .header("x-forwarded-port", port)
        .body(Full::default())
}
