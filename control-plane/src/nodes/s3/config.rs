//! Derives object URLs and signing credentials from the S3 Secret. Pure.

use std::collections::BTreeMap;

use super::sigv4::{Signer, encode};

/// Name of the Secret in `kube-system` with the endpoint and credentials.
pub(crate) const SECRET: &str = "skiff-s3";
/// The setting that chooses between `ENDPOINT/BUCKET/KEY` and `BUCKET.ENDPOINT/KEY`.
pub(super) const ADDRESSING: &str = "AWS_S3_ADDRESSING_STYLE";
/// Host prefix and suffix of endpoints that reject path-style requests: Alibaba OSS and Tencent COS.
const VIRTUAL_ONLY: [(&str, &str); 2] = [("oss-", ".aliyuncs.com"), ("cos.", ".myqcloud.com")];

/// The entries of the S3 Secret.
#[derive(Default)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, String>);

impl Settings {
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        Some(self.0.get(name)?.trim()).filter(|value| !value.is_empty())
    }

    /// Whether the endpoint has a path, as some providers show it with the bucket appended.
    pub(super) fn has_endpoint_path(&self) -> bool {
        let url = self.endpoint().and_then(|url| url.parse::<http::Uri>().ok());
        url.is_some_and(|url| url.path() != "/")
    }

    pub(super) fn region(&self) -> &str {
        self.get("AWS_REGION").or_else(|| self.get("AWS_DEFAULT_REGION")).unwrap_or("us-east-1")
    }

    fn endpoint(&self) -> Option<&str> {
        self.get("AWS_ENDPOINT_URL").or_else(|| self.get("AWS_ENDPOINT_URL_S3"))
    }

    pub(super) fn signer(&self) -> Result<Signer<'_>, String> {
        let required = |name| {
            self.get(name).ok_or_else(|| {
                format!("S3 access requires {name} in the Secret {SECRET} in kube-system")
            })
        };
        Ok(Signer {
            key_id: required("AWS_ACCESS_KEY_ID")?,
            secret: required("AWS_SECRET_ACCESS_KEY")?,
            token: self.get("AWS_SESSION_TOKEN"),
            region: self.region(),
        })
    }

    /// The HTTP URL for `s3://BUCKET/KEY`.
    pub(super) fn url(&self, place: &str) -> Result<String, String> {
        let (bucket, key) = place
            .strip_prefix("s3://")
            .filter(|path| !path.split('/').any(str::is_empty))
            .and_then(|path| path.split_once('/'))
            .ok_or_else(|| format!("{place} is not of the form s3://BUCKET/KEY"))?;
        let aws = format!("https://s3.{}.amazonaws.com", self.region());
        let endpoint = self.endpoint().unwrap_or(&aws);
        let (scheme, host) = endpoint
            .trim_end_matches('/')
            .split_once("://")
            .filter(|(scheme, _)| matches!(*scheme, "http" | "https"))
            .ok_or("AWS_ENDPOINT_URL must begin with https:// or http://")?;
        let key = encode(key).replace("%2F", "/");
        Ok(if self.is_virtual_hosted(host, bucket)? {
            format!("{scheme}://{bucket}.{host}/{key}")
        } else {
            format!("{scheme}://{host}/{}/{key}", encode(bucket))
        })
    }

    fn is_virtual_hosted(&self, host: &str, bucket: &str) -> Result<bool, String> {
        let is_label = |label: &str| {
            let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
            !label.is_empty() && label.bytes().all(is_allowed)
        };
        match self.get(ADDRESSING).unwrap_or("auto") {
            "path" => Ok(false),
            "virtual" if bucket.split('.').all(is_label) => Ok(true),
            "virtual" => Err(format!(
                "the bucket {bucket} cannot be part of a host name; set {ADDRESSING}=path"
            )),
            "auto" => {
                let is_host = |(start, end)| host.starts_with(start) && host.ends_with(end);
                let is_aws = self.endpoint().is_none();
                // A bucket name with a dot needs path style, because the endpoint's wildcard certificate would not
                // cover the host name.
                Ok(is_label(bucket) && (is_aws || VIRTUAL_ONLY.into_iter().any(is_host)))
            }
            other => Err(format!("{ADDRESSING} is {other:?}; use auto, path or virtual")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_host_name_where_that_is_needed() {
        #[rustfmt::skip]
        let cases = [
            ("", "", "s3://b/a b/ü", "https://b.s3.us-east-1.amazonaws.com/a%20b/%C3%BC"),
            ("", "", "s3://b.c/k", "https://s3.us-east-1.amazonaws.com/b.c/k"),
            ("", "", "s3://Old_Name/k", "https://s3.us-east-1.amazonaws.com/Old_Name/k"),
            ("", "path", "s3://b/k", "https://s3.us-east-1.amazonaws.com/b/k"),
            ("http://minio.test:9000/", "", "s3://b/k", "http://minio.test:9000/b/k"),
            ("https://s3.test", "virtual", "s3://b.c/k", "https://b.c.s3.test/k"),
            ("https://oss-x.aliyuncs.com", "", "s3://b/k", "https://b.oss-x.aliyuncs.com/k"),
            ("https://s3.test", "virtual", "s3://a@b/k", "the bucket a@b cannot be part"),
            ("", "dns", "s3://b/k", "AWS_S3_ADDRESSING_STYLE is \"dns\""),
            ("s3.test", "", "s3://b/k", "AWS_ENDPOINT_URL must begin"),
            ("", "", "s3://b", "s3://b is not of the form"),
            ("", "", "s3://b//k", "s3://b//k is not of the form"),
        ];
        for (endpoint, style, place, expected) in cases {
            let entries = [("AWS_ENDPOINT_URL", endpoint), (ADDRESSING, style)];
            let settings =
                Settings(entries.map(|(name, value)| (name.into(), value.into())).into());
            match settings.url(place) {
                Ok(url) => assert_eq!(url, expected),
                Err(error) => assert!(error.starts_with(expected), "{error}"),
            }
        }
    }

    #[test]
    fn the_other_standard_names_are_read() {
        #[rustfmt::skip]
        let cases = [
            ("AWS_DEFAULT_REGION", "r", "https://b.s3.r.amazonaws.com/k"),
            ("AWS_ENDPOINT_URL_S3", "http://s3.test", "http://s3.test/b/k"),
        ];
        for (name, value, expected) in cases {
            let settings = Settings([(name.to_owned(), value.to_owned())].into());
            assert_eq!(settings.url("s3://b/k").unwrap(), expected);
        }
    }
}
