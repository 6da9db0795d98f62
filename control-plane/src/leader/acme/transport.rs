//! HTTP client for `instant-acme`, using the configured root CAs and the proxy environment variables. It turns
//! retryable failures into [`Transient`] and filters out responses that would make the library panic.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, BodyWrapper, BytesResponse, Error, HttpClient, Problem,
};
use jiff::fmt::rfc2822::DateTimeParser;
use serde_json::Value;
use skiff_api::Millis;

use super::failure::{OrderError, Transient, describe};
use super::schedule::CHECK_DEFAULT;
use super::settings::Settings;
use crate::http::client::Https;
use crate::util::now;

/// Upper limit on `Retry-After`. Let's Encrypt's rate limits are per week.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

struct Transport(Https);

/// Returns an `instant-acme` account builder that uses this transport.
pub(super) fn builder(settings: &Settings) -> Result<AccountBuilder, OrderError> {
    let https = Https::new(settings.roots.clone());
    let https = https.map_err(|why| OrderError::Other(format!("cannot set up TLS: {why}")))?;
    Ok(Account::builder_with_http(Box::new(Transport(https))))
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let https = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            let url = head.uri.to_string();
            match https.send(head.method.clone(), &url, body).await {
                Ok(response) => {
                    let response = check(&head.method, url, response, now())?;
                    Ok(response.map(Full::new).into())
                }
                Err(why) => Err(Error::Other(Box::new(Transient {
                    url,
                    why,
                    is_rate_limit: false,
                    retry_after: None,
                }))),
            }
        })
    }
}

/// Turns responses that the library would mishandle into errors, and normalizes `Retry-After` on the others.
fn check(
    method: &Method,
    url: String,
    mut response: Response<Bytes>,
    now: Millis,
) -> Result<Response<Bytes>, Error> {
    let status = response.status();
    let header = response.headers_mut().remove(RETRY_AFTER);
    let retry_after = header.and_then(|header| parse_retry_after(header.to_str().ok()?, now));
    if !status.is_success() {
        let problem = serde_json::from_slice::<Problem>(response.body()).ok();
        let problem = problem.filter(|problem| problem.r#type.is_some());
        let detail = problem.as_ref().map(|problem| format!(": {}", describe(problem)));
        let why = format!("{url} returned {status}{}", detail.unwrap_or_default());
        let is_rate_limit = status == StatusCode::TOO_MANY_REQUESTS;
        if is_rate_limit || status.is_server_error() {
            return Err(Error::Other(Box::new(Transient { url, why, is_rate_limit, retry_after })));
        }
        if problem.is_none() || method != Method::POST || !status.is_client_error() {
            return Err(Error::Other(why.into()));
        }
    }
    let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let new_nonce = body.get("newNonce").and_then(Value::as_str);
    if new_nonce.is_some_and(|new_nonce| new_nonce.parse::<Uri>().is_err()) {
        return Err(Error::Other(format!("{url} has an invalid newNonce URL").into()));
    }
    // The library rejects renewal information that has no `Retry-After` header.
    if let Some(delay) = retry_after.or((method == Method::GET).then_some(CHECK_DEFAULT)) {
        let seconds = delay.as_secs().into();
        response.headers_mut().insert(RETRY_AFTER, seconds);
    }
    Ok(response)
}

/// Parses `Retry-After`, which is a number of seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(text: &str, now: Millis) -> Option<Duration> {
    let delay = match text.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => Millis::from(DateTimeParser::new().parse_timestamp(text).ok()?).since(now),
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(method: Method, status: u16, retry_after: &str, body: &'static str) -> String {
        let response = Response::builder().status(status);
        let response = response.header(RETRY_AFTER, retry_after).body(body.into());
        match check(&method, "URL".to_owned(), response.unwrap(), Millis(0)) {
            Ok(response) => format!("passed {:?}", response.headers().get(RETRY_AFTER)),
            Err(error) => {
                let failure = OrderError::from(error);
                let OrderError::Transient(failed) = &failure else {
                    return failure.to_string();
                };
                format!("retry {:?}: {failed}", failed.retry_after)
            }
        }
    }

    #[test]
    #[rustfmt::skip]
    fn responses_are_retried_refused_or_passed_on() {
        let busy = r#"{"type": "rateLimited", "detail": "busy"}"#;
        let date = "Thu, 01 Jan 1970 00:01:00 GMT";
        let huge = &u64::MAX.to_string();
        let cases = [
            (Method::POST, 503, "5", busy, "retry Some(5s): URL returned 503 Service Unavailable: busy (rateLimited)"),
            (Method::HEAD, 429, date, "", "retry Some(60s): URL returned 429 Too Many Requests"),
            (Method::GET, 502, "soon", "<html>", "retry None: URL returned 502 Bad Gateway"),
            (Method::POST, 400, "", busy, "passed None"),
            (Method::POST, 403, "", "<html>", "URL returned 403 Forbidden"),
            (Method::GET, 301, "", "", "URL returned 301 Moved Permanently"),
            (Method::POST, 200, huge, "{}", "passed Some(\"604800\")"),
            (Method::GET, 200, "", "{}", "passed Some(\"21600\")"),
            (Method::GET, 200, "", r#"{"newNonce": "a b"}"#, "URL has an invalid newNonce URL"),
        ];
        for (method, status, retry_after, body, expected) in cases {
            assert_eq!(checked(method, status, retry_after, body), expected);
        }
    }
}
