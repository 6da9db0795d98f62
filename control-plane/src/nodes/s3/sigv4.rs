//! AWS Signature Version 4 for requests to S3.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use skiff_api::Millis;

use crate::identity::pki::sha256_hex;

/// A request for an object. It is signed again for each attempt.
pub(super) struct Call {
    pub(super) method: Method,
    /// The query string in canonical form: encoded by [`encode`], sorted, with `=` after each name.
    pub(super) query: String,
    /// Extra headers, with lower-case names. All are signed.
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Payload,
    /// Offset of the body in the object, for a part upload.
    pub(super) position: Option<u64>,
    /// Idle timeout until the response starts.
    pub(super) idle_max: Duration,
    /// Text that a complete, successful response must contain.
    pub(super) expects: &'static str,
}

/// A request body with its SHA-256.
pub(super) struct Payload {
    bytes: Bytes,
    sha256: String,
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        let sha256 = sha256_hex(&bytes);
        Self { bytes, sha256 }
    }
}

/// The credentials and region for signing requests.
pub(super) struct Signer<'a> {
    pub(super) key_id: &'a str,
    pub(super) secret: &'a str,
    /// The session token of temporary credentials.
    pub(super) token: Option<&'a str>,
    pub(super) region: &'a str,
}

impl Signer<'_> {
    /// Builds the signed request. The path of `url` must already be percent-encoded.
    pub(super) fn request(
        &self,
        url: &str,
        call: &Call,
        now: Millis,
    ) -> http::Result<Request<Bytes>> {
        let (method, query, hash) = (&call.method, &call.query, &*call.body.sha256);
        let uri: Uri = format!("{url}?{query}").trim_end_matches('?').parse()?;
        let time = now.rfc3339().replace(['-', ':'], "");
        let mut headers = vec![
            ("host", uri.authority().map_or("", |host| host.as_str())),
            ("x-amz-content-sha256", hash),
            ("x-amz-date", &*time),
        ];
        headers.extend(self.token.map(|token| ("x-amz-security-token", token)));
        headers.extend(call.headers.iter().map(|(name, value)| (*name, &**value)));
        headers.sort_unstable();
        let (names, lines): (Vec<_>, String) =
            headers.iter().map(|(name, value)| (*name, format!("{name}:{value}\n"))).unzip();
        let (names, path) = (names.join(";"), uri.path());
        let canonical = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{hash}");
        let (scope, signature) = self.sign(&time, &canonical);
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
            self.key_id
        );
        let mut request = Request::builder().method(method).uri(&uri);
        // The HTTP client adds the `host` header itself.
        for (name, value) in headers.into_iter().filter(|(name, _)| *name != "host") {
            request = request.header(name, value);
        }
        request
            .header("content-length", call.body.bytes.len())
            .header("authorization", authorization)
            .body(call.body.bytes.clone())
    }

    /// The scope and the signature of a canonical request.
    fn sign(&self, time: &str, canonical: &str) -> (String, String) {
        let scope = format!("{}/{}/s3/aws4_request", time.get(..8).unwrap_or(""), self.region);
        let text =
            format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256_hex(canonical.as_bytes()));
        let sign = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
        };
        let key = scope.split('/').fold(format!("AWS4{}", self.secret).into_bytes(), sign);
        (scope, hex::encode(sign(key, &text)))
    }
}

/// Percent-encodes all but the unreserved characters.
pub(super) fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_the_examples_in_the_manual_of_s3() {
        let signer = Signer {
            key_id: "AKIAIOSFODNN7EXAMPLE",
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
            token: None,
            region: "us-east-1",
        };
        let cases = [
            (
                "",
                "lifecycle=",
                None,
                "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
            ),
            (
                "",
                "max-keys=2&prefix=J",
                None,
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
            (
                "test.txt",
                "",
                Some("bytes=0-9"),
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
        ];
        for (key, query, range, signature) in cases {
            let url = format!("https://examplebucket.s3.amazonaws.com/{key}");
            let mut call = crate::nodes::s3::call(Method::GET, query);
            call.headers.extend(range.map(|range| ("range", range.to_owned())));
            let now = Millis::parse("2013-05-24T00:00:00Z").unwrap();
            let request = signer.request(&url, &call, now).unwrap();
            let proof = request.headers()["authorization"].to_str().unwrap();
            assert!(proof.ends_with(signature), "{query}: {proof}");
        }
    }
}
