//! Pebble, Let's Encrypt's ACME server for tests, in strict mode and on loopback. Its DNS server resolves every name
//! to 127.0.0.1. Skiff reaches it through a proxy that records requests and injects faults.

mod proxy;

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::{Value, json};

pub use self::proxy::{Fault, PebbleProxy, RecordedRequest};
use crate::clients::installed;
use crate::cluster::{UP_MAX, free_address};
use crate::process::Process;
use crate::skiff::run;
use crate::wait;

/// The path of Pebble's endpoint for new accounts.
pub const NEW_ACCOUNT: &str = "/sign-me-up";
/// The path of the endpoint for new orders.
pub const NEW_ORDER: &str = "/order-plz";
/// The path prefix of challenges.
pub const CHALLENGE: &str = "/chalZ/";
/// The path prefix for finalizing orders.
pub const FINALIZE: &str = "/finalize-order/";
/// The path prefix for downloading certificates.
pub const CERTIFICATE: &str = "/certZ/";

/// The key ID and the HMAC key of the only external account.
pub const EXTERNAL_ACCOUNT: (&str, &str) = ("kid-1", "c2tpZmYtdGVzdHMtaG1hYy1rZXktb2YtMzItYnl0ZXM");

/// A running Pebble server.
pub struct Pebble {
    /// The proxy in front of Pebble.
    pub front: PebbleProxy,
    /// The certificate of Pebble's HTTPS port, as PEM.
    pub ca: String,
    management: String,
    dns_management: String,
    _processes: [Process; 2],
    temp_dir: tempfile::TempDir,
}

impl Pebble {
    /// Starts a Pebble that validates challenges on the ports of the gateway's HTTP and HTTPS addresses.
    ///
    /// # Panics
    /// If it does not start.
    #[must_use]
    pub fn start(gateway: [&str; 2], requires_external_account: bool) -> Self {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let [address, management, dns, dns_management] = [(); 4].map(|()| free_address());
        let names = ["127.0.0.1", "0.0.0.0", "ca.test"].map(str::to_owned);
        let tls = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let [http, https] = gateway.map(|at| at.parse::<SocketAddr>().expect("an address").port());
        let config = json!({"pebble": {
            "listenAddress": address, "managementListenAddress": management,
            "certificate": "tls.crt", "privateKey": "tls.key", "keyAlgorithm": "ecdsa",
            "httpPort": http, "tlsPort": https, "retryAfter": {"authz": 1, "order": 1},
            "externalAccountBindingRequired": requires_external_account,
            "externalAccountMACKeys": {EXTERNAL_ACCOUNT.0: EXTERNAL_ACCOUNT.1},
        }});
        for (name, text) in [
            ("tls.crt", tls.cert.pem()),
            ("tls.key", tls.signing_key.serialize_pem()),
            ("pebble.json", config.to_string()),
        ] {
            fs::write(temp_dir.path().join(name), text).expect("write Pebble's files");
        }
        let mut resolver = Command::new(installed("pebble/bin/pebble-challtestsrv"));
        resolver.args(["-dnsserver", &dns, "-management", &dns_management]).args([
            "-defaultIPv6=",
            "-doh=",
            "-http01=",
            "-https01=",
            "-tlsalpn01=",
        ]);
        let mut pebble = Command::new(installed("pebble/bin/pebble"));
        pebble
            .args(["-strict", "-config", "pebble.json", "-dnsserver", &dns])
            .current_dir(&temp_dir)
            .env_clear()
            // Disable random delays, authorization reuse and nonce rejection, because tests count requests.
            .env("PEBBLE_VA_NOSLEEP", "1")
            .env("PEBBLE_AUTHZREUSE", "0")
            .env("PEBBLE_WFE_NONCEREJECT", "0");
        let processes = [
            Process::start("pebble-dns", &mut resolver, temp_dir.path()),
            Process::start("pebble", &mut pebble, temp_dir.path()),
        ];
        for port in [&address, &management, &dns, &dns_management] {
            wait::until("Pebble listens", UP_MAX, || {
                TcpStream::connect(port).map_err(|why| format!("{port}: {why}"))
            });
        }
        Self {
            front: PebbleProxy::start(&address, &tls),
            ca: tls.cert.pem(),
            management,
            dns_management,
            _processes: processes,
            temp_dir,
        }
    }

    /// The ACME directory URL, through the proxy.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("https://{}/dir", self.front.address)
    }

    /// The root certificate of the chains that Pebble issues, as PEM.
    #[must_use]
    pub fn root(&self) -> String {
        run(self.curl().arg(format!("https://{}/roots/0", self.management))).ok()
    }

    /// Makes Pebble's DNS server resolve a host, or respond with SERVFAIL.
    pub fn set_resolvable(&self, host: &str, is_resolvable: bool) {
        let verb = if is_resolvable { "clear" } else { "set" };
        let url = format!("http://{}/{verb}-servfail", self.dns_management);
        self.post(&url, &json!({"host": host}));
    }

    /// Sets the suggested renewal window of a PEM certificate.
    pub fn suggest_renewal(&self, certificate: &str, start: &str, end: &str) {
        let info = json!({"suggestedWindow": {"start": start, "end": end}}).to_string();
        let url = format!("https://{}/set-renewal-info/", self.management);
        self.post(&url, &json!({"certificate": certificate, "ariResponse": info}));
    }

    fn post(&self, url: &str, body: &Value) {
        run(self.curl().args(["--data-binary", &body.to_string(), url])).ok();
    }

    fn curl(&self) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--max-time", "30", "--noproxy", "*", "--cacert"])
            .arg(self.temp_dir.path().join("tls.crt"));
        curl
    }
}
