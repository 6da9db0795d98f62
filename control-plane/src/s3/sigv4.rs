//! AWS Signature Version 4 for requests to S3.

use bytes::Bytes;
use http::{Method, Request, Uri};
use ring::hmac;
use skiff_api::Millis;

use crate::pki::sha256_hex;

const SIGNED: &str = "host;x-amz-content-sha256;x-amz-date";

/// Who signs, and for which region.
pub(super) struct Signer {
    pub(super) key_id: String,
    pub(super) secret: String,
    pub(super) region: String,
}

impl Signer {
    /// A signed request. The address is canonical already: encoded by [`encode`], the query sorted, each name with `=`.
    pub(super) fn request(
        &self,
        method: Method,
        address: &str,
        body: Bytes,
        now: Millis,
    ) -> http::Result<Request<Bytes>> {
        let uri: Uri = address.parse()?;
        let (time, hash) = (now.rfc3339().replace(['-', ':'], ""), sha256_hex(&body));
        let (host, path, query) = (
            uri.authority().map_or("", |host| host.as_str()),
            uri.path(),
            uri.query().unwrap_or(""),
        );
        let headers = format!("host:{host}\nx-amz-content-sha256:{hash}\nx-amz-date:{time}\n");
        let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED}\n{hash}");
        let scope = format!(
            "{}/{}/s3/aws4_request",
            time.get(..8).unwrap_or(""),
            self.region
        );
        let text = format!(
            "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
            sha256_hex(canonical.as_bytes())
        );
        let sign = |key: Vec<u8>, part: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec()
        };
        let key = scope
            .split('/')
            .fold(format!("AWS4{}", self.secret).into_bytes(), sign);
        let (id, signature) = (&self.key_id, hex::encode(sign(key, &text)));
        let proof = format!(
            "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={SIGNED}, Signature={signature}"
        );
        Request::builder()
            .method(method)
            .uri(uri)
            .header("content-length", body.len())
            .header("x-amz-content-sha256", hash)
            .header("x-amz-date", time)
            .header("authorization", proof)
            .body(body)
    }
}

/// Percent-encodes all but the unreserved characters.
pub(super) fn encode(text: &str) -> String {
    let encoded = text.bytes().map(|byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    });
    encoded.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_those_of_the_examples_in_the_manual_of_s3() {
        let signer = Signer {
            key_id: "AKIAIOSFODNN7EXAMPLE".into(),
            secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
            region: "us-east-1".into(),
        };
        let cases = [
            (
                "lifecycle=",
                "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
            ),
            (
                "max-keys=2&prefix=J",
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ];
        for (query, signature) in cases {
            let address = format!("https://examplebucket.s3.amazonaws.com/?{query}");
            let now = Millis::parse("2013-05-24T00:00:00Z").unwrap();
            let request = signer
                .request(Method::GET, &address, Bytes::new(), now)
                .unwrap();
            let proof = request.headers()["authorization"].to_str().unwrap();
            assert!(proof.ends_with(signature), "{query}: {proof}");
        }
    }
}
