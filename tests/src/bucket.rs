//! A real S3 server, MinIO, on a loopback port. Hosts reach it through a [`Proxy`], which can also inject faults.

mod proxy;

use std::process::Command;

use serde_json::{Value, json};

use crate::clients::installed;
use crate::cluster::{PODS_MAX, free_address};
use crate::process::Process;
use crate::skiff::run;
use crate::wait;
pub use proxy::{Fault, Proxy, Request};

const KEY_ID: &str = "skiff-tests";
const SECRET_KEY: &str = "open-sesame";

/// A running MinIO server. Its data is deleted when it is dropped.
pub struct Minio {
    _process: Process,
    temp_dir: tempfile::TempDir,
    /// The listen address: `127.0.0.1:PORT`.
    pub address: String,
}

impl Minio {
    /// Starts a server with two buckets: `plain`, and `locked` with Object Lock and a default retention.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start() -> Self {
        let (temp_dir, address) =
            (tempfile::tempdir().expect("a temporary directory"), free_address());
        let mut command = Command::new(installed("minio/bin/minio"));
        command.args(["server", "--quiet", "--address", &address]);
        command.arg(temp_dir.path().join("data"));
        command.env("HOME", temp_dir.path()).envs([
            ("MINIO_ROOT_USER", KEY_ID),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            // Keeps MinIO from preallocating much memory.
            ("MINIO_CI_CD", "on"),
        ]);
        let minio = Self {
            _process: Process::start("minio", &mut command, temp_dir.path()),
            temp_dir,
            address,
        };
        wait::until("MinIO is up", PODS_MAX, || minio.curl("s3", "/", &[]));
        minio.request("/plain", &["-XPUT"]);
        minio.request("/locked", &["-XPUT", "-Hx-amz-bucket-object-lock-enabled: true"]);
        let retention = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
            <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
        minio.request("/locked?object-lock=", &["-XPUT", "-d", retention]);
        minio
    }

    /// The entries for Skiff's S3 Secret, with the permanent keys.
    #[must_use]
    pub fn keys(&self) -> Value {
        json!({"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET_KEY})
    }

    /// Like [`Self::keys`], with new temporary keys from STS.
    ///
    /// # Panics
    /// If the server issues no keys.
    #[must_use]
    pub fn temporary_keys(&self) -> Value {
        let output = self.curl("sts", "/", &["-d", "Action=AssumeRole&Version=2011-06-15"]);
        let output = output.expect("temporary keys");
        let element = |name: &str| {
            let (_, rest) = output.split_once(&format!("<{name}>")).expect(name);
            rest.split('<').next()
        };
        json!({"AWS_ACCESS_KEY_ID": element("AccessKeyId"), "AWS_SECRET_ACCESS_KEY": element("SecretAccessKey"),
            "AWS_SESSION_TOKEN": element("SessionToken")})
    }

    /// Sends a request as the administrator and returns the response body. `args` are passed to `curl`.
    ///
    /// # Panics
    /// If the request fails.
    pub fn request(&self, target: &str, args: &[&str]) -> String {
        let args = [&["-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"], args].concat();
        self.curl("s3", target, &args).unwrap_or_else(|why| panic!("{why}"))
    }

    fn curl(&self, service: &str, target: &str, args: &[&str]) -> Result<String, String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]);
        curl.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        curl.args(["--user", &format!("{KEY_ID}:{SECRET_KEY}")]).args(args);
        curl.arg(format!("http://{}{target}", self.address));
        let output = run(curl.current_dir(&self.temp_dir));
        let body = output.out.clone();
        output.result().map_err(|why| why + &body)
    }
}

/// Builds Skiff's S3 Secret from an endpoint and keys.
#[must_use]
pub fn secret(endpoint: &str, mut keys: Value) -> Value {
    keys["AWS_ENDPOINT_URL"] = endpoint.into();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "skiff-s3"}, "stringData": keys})
}
