//! Why a request to S3 failed, whether a retry can help, and what the user can do about it.

use std::error::Error;
use std::fmt::{self, Display};
use std::time::Duration;

use http::response::Parts;

use super::config::{ADDRESSING, Settings};
use super::{header, xml};
use crate::http::client::retry_after;

/// Error codes that are retried regardless of the status. The last two mean that a body was damaged in transit.
const TRANSIENT_CODES: [&str; 7] = [
    "InternalError",
    "OperationAborted",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "BadDigest",
    "IncompleteBody",
];
/// Maximum number of characters of S3's message to include in an error, which may become an Event.
const TEXT_MAX: usize = 400;

/// A failed attempt at an S3 request.
#[derive(Debug, Default)]
pub(super) struct AttemptError {
    message: String,
    /// The HTTP status, or 0 without a response.
    pub(super) status: u16,
    /// S3's error code; empty if there is none.
    pub(super) code: String,
    pub(super) is_transient: bool,
    pub(super) retry_after: Option<Duration>,
}

impl AttemptError {
    pub(super) fn permanent(message: impl Display) -> Self {
        Self { message: message.to_string(), ..Self::default() }
    }

    pub(super) fn transient(message: impl Display) -> Self {
        Self { is_transient: true, ..Self::permanent(message) }
    }

    /// Whether the keys are valid, but a policy forbids the request.
    pub(super) fn is_forbidden(&self) -> bool {
        match &*self.code {
            "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "RequestTimeTooSkewed"
            | "ExpiredToken"
            | "InvalidToken"
            | "InvalidTokenId" => false,
            "ObjectLockedByBucketPolicy" => true,
            _ => matches!(self.status, 403 | 405),
        }
    }

    /// A transient failure to connect, or a lost connection.
    pub(super) fn of_connection(error: &(dyn Error + 'static)) -> Self {
        Self::transient(skiff_util::Chain(error).to_string())
    }

    /// A response with an error status, or one whose body is not the expected result.
    pub(super) fn of_response(head: &Parts, body: &str, settings: &Settings) -> Self {
        let (status, code) = (head.status, xml::element(body, "Code").unwrap_or_default());
        let is_transient = match status.as_u16() {
            _ if TRANSIENT_CODES.contains(&&*code) => true,
            200..300 => code.is_empty(),
            501 | 505 => false,
            other => matches!(other, 408 | 429 | 500..),
        };
        let mut text = match (status.is_success(), &*code) {
            (true, "") => "the response is incomplete".to_owned(),
            (true, code) => code.to_owned(),
            (false, code) => format!("{status} {code}").trim_end().to_owned(),
        };
        if let Some(message) = xml::element(body, "Message") {
            text = format!("{text}: {}", message.trim_end_matches('.'));
        }
        let mut message = printable(&text);
        if let Some(remedy) = remedy(head, body, &code, settings) {
            message = format!("{message}; {}", printable(&remedy));
        }
        Self {
            message,
            status: status.as_u16(),
            code,
            is_transient,
            retry_after: retry_after(&head.headers),
        }
    }
}

impl Display for AttemptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

fn printable(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    text.chars().take(TEXT_MAX).collect()
}

/// Suggests a setting that fixes the error. It does not name the Secret, which a failed `--s3-from-env` removes.
fn remedy(head: &Parts, body: &str, code: &str, settings: &Settings) -> Option<String> {
    let region = header(&head.headers, "x-amz-bucket-region")
        .map(str::to_owned)
        .or_else(|| xml::element(body, "Region"));
    let region = region.filter(|region| !region.is_empty() && region != settings.region());
    // Some servers include their region in every error, so also check the error code.
    let is_misdirected = head.status.is_redirection()
        || matches!(
            code,
            "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion"
        );
    Some(match (code, region) {
        (_, Some(region)) if is_misdirected => {
            format!("the bucket is in region {region}: set AWS_REGION={region}")
        }
        _ if is_misdirected => "check AWS_REGION and AWS_ENDPOINT_URL".into(),
        ("ExpiredToken" | "InvalidToken" | "InvalidTokenId", _) => {
            "renew the keys and AWS_SESSION_TOKEN".into()
        }
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch", _) => {
            "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into()
        }
        ("SecondLevelDomainForbidden" | "PathStyleDomainForbidden", _) => {
            format!("set {ADDRESSING}=virtual")
        }
        ("NoSuchKey" | "NoSuchBucket", _) if settings.has_endpoint_path() => {
            "if AWS_ENDPOINT_URL ends with the bucket's name, remove that from it".into()
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(status: u16, header: (&str, &str), body: &str) -> AttemptError {
        let response = http::Response::builder().status(status);
        let response = response.header(header.0, header.1).body(()).unwrap();
        AttemptError::of_response(&response.into_parts().0, body, &Settings::default())
    }

    #[test]
    fn only_failures_that_can_pass_are_retried() {
        let cases = [
            (500, "", true),
            (502, "", true),
            (503, "SlowDown", true),
            (429, "", true),
            (400, "RequestTimeout", true),
            (200, "InternalError", true),
            (200, "", true),
            (200, "InvalidPart", false),
            (501, "NotImplemented", false),
            (403, "AccessDenied", false),
            (404, "NoSuchKey", false),
            (412, "PreconditionFailed", false),
            (301, "PermanentRedirect", false),
        ];
        for (status, code, is_transient) in cases {
            let found = failure(status, ("a", "b"), &format!("<Code>{code}</Code>"));
            assert_eq!(found.is_transient, is_transient, "{status} {code}");
        }
    }

    #[test]
    fn an_error_has_the_message_and_the_remedy() {
        let region = ("x-amz-bucket-region", "eu-west-1");
        let body = "<Code>PermanentRedirect</Code><Message>Use &quot;it&quot;.</Message>";
        assert_eq!(
            failure(301, region, body).to_string(),
            "301 Moved Permanently PermanentRedirect: Use \"it\"; the bucket is in region eu-west-1: \
             set AWS_REGION=eu-west-1"
        );
        let body = "<Code>AuthorizationHeaderMalformed</Code><Region>auto</Region>";
        assert!(failure(400, ("a", "b"), body).message.contains("set AWS_REGION=auto"));
        let body = "<Code>NoSuchKey</Code><Message>a\nb</Message>";
        assert_eq!(failure(404, region, body).message, "404 Not Found NoSuchKey: a b");
    }
}
