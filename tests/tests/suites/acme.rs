//! Tests of ACME certificate issuance for the gateway of a server without nodes, using the Pebble test CA.

use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_tests::api::{Api, Call};
use skiff_tests::cluster::{Cluster, free_address, items, text};
use skiff_tests::forward_proxy::{ForwardProxy, not_exempt};
use skiff_tests::pebble::{
    CERTIFICATE, CHALLENGE, EXTERNAL_ACCOUNT, FINALIZE, Fault, NEW_ACCOUNT, NEW_ORDER, Pebble,
};
use skiff_tests::skiff::run;
use skiff_tests::wait;

const HOST: &str = "shop.example";
const CONFIGS: &str = "/api/v1/namespaces/kube-system/configmaps";
const EVENTS: &str = "/api/v1/namespaces/default/events";
const SECRET: &str = "/api/v1/namespaces/default/secrets/web-tls";
const DIRECTORY: &str = "gateway.skiff.io/acme-directory";
const RENEW_AT: &str = "gateway.skiff.io/acme-renew-at";

/// Timeout for one ACME order including its retries, on a loaded machine.
const ORDER_MAX: Duration = Duration::from_secs(120);

/// A server with a gateway, and an Ingress that requests a certificate.
struct Site {
    cluster: Cluster,
    api: Api,
    http: String,
    https: String,
}

impl Site {
    fn start() -> Self {
        let (http, https) = (free_address(), free_address());
        let cluster = Cluster::server_with(&[&format!("--gateway={http},{https}")]);
        let api = cluster.api();
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        api.create(
            "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
            &json!({"metadata": {"name": "web", "annotations": {"gateway.skiff.io/acme": "true"}},
                "spec": {"defaultBackend": backend, "tls": [{"hosts": [HOST], "secretName": "web-tls"}]}}),
        );
        Self { cluster, api, http, https }
    }

    fn pebble(&self, requires_external_account: bool) -> Pebble {
        Pebble::start([&self.http, &self.https], requires_external_account)
    }

    fn use_authority(&self, pebble: &Pebble) {
        let data = json!({"directory": pebble.directory(), "ca.crt": pebble.ca, "termsOfServiceAgreed": "true"});
        let config = json!({"metadata": {"name": "skiff-acme"}, "data": data});
        self.api.create(CONFIGS, &config);
    }

    /// Patches the ACME settings. Any change also ends the retry backoff.
    fn configure(&self, data: &Value) {
        self.patch(&format!("{CONFIGS}/skiff-acme"), &json!({"data": data}));
    }

    fn annotate(&self, annotations: &Value) {
        self.patch(SECRET, &json!({"metadata": {"annotations": annotations}}));
    }

    fn patch(&self, path: &str, patch: &Value) {
        let answer = self.api.send(&Call::merge(path, patch));
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    fn until_event(&self, words: &str) {
        wait::until(words, ORDER_MAX, || {
            let events = self.api.get(EVENTS);
            let messages: Vec<_> = items(&events).map(|event| text(&event["message"])).collect();
            let is_there = messages.iter().any(|message| message.contains(words));
            is_there.then_some(()).ok_or(messages.join("\n"))
        });
    }

    fn until_annotated(&self, name: &str, beginning: &str) {
        wait::until(name, ORDER_MAX, || {
            let value = text(&self.api.get(SECRET)["metadata"]["annotations"][name]);
            value.starts_with(beginning).then_some(()).ok_or(value)
        });
    }

    /// The certificate chain in the TLS Secret, or an empty string if there is none.
    fn chain(&self) -> String {
        let secret = self.api.send(&Call::get(SECRET)).json();
        let chain = STANDARD.decode(text(&secret["data"]["tls.crt"])).expect("base64");
        String::from_utf8(chain).expect("PEM")
    }

    fn until_other_chain(&self, old: &str) -> String {
        wait::until("a new certificate", ORDER_MAX, || {
            let chain = Some(self.chain()).filter(|chain| chain != old);
            chain.ok_or_else(|| self.api.get(EVENTS).to_string())
        })
    }

    /// Waits until curl accepts the gateway's certificate while trusting only Pebble's root.
    fn until_trusted_by(&self, pebble: &Pebble) {
        let root = self.cluster.file("root.crt", &pebble.root());
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--max-time", "30", "--noproxy", "*", "--cacert", &root])
            .args(["--connect-to", &format!("::{}", self.https)])
            .arg(format!("https://{HOST}/"));
        wait::until("the gateway has it", ORDER_MAX, || run(&mut curl).result());
    }
}

#[test]
fn a_certificate_is_renewed_when_the_acme_server_requests_it_or_is_changed() {
    let mut site = Site::start();
    let staging = site.pebble(false);
    site.use_authority(&staging);
    let first = site.until_other_chain("");

    // A Secret written by an older version has no ACME directory annotation. Its certificate is kept.
    site.annotate(&json!({DIRECTORY: null}));
    site.until_annotated(DIRECTORY, &staging.directory());
    assert_eq!(staging.front.seen(NEW_ORDER).len(), 1);

    // A new leader fetches the ACME renewal information immediately.
    staging.suggest_renewal(&first, "2020-01-01T00:00:00Z", "2020-01-02T00:00:00Z");
    let proxy = ForwardProxy::start();
    site.cluster.server.kill();
    let variables = [("HTTPS_PROXY", &*proxy.url), ("NO_PROXY", "other.example")];
    site.cluster.start_server_with(&variables);
    site.cluster.wait_until_up();
    let second = site.until_other_chain(&first);
    let renewal = staging.front.seen(NEW_ORDER).remove(1);
    assert!(renewal.payload["replaces"].is_string(), "{renewal:?}");
    assert_eq!(staging.front.seen(NEW_ACCOUNT).len(), 1);
    assert!(proxy.take_targets().is_empty(), "loopback is exempt");

    // The second ACME server can validate only through the HTTPS port, and is reached through the proxy.
    let production = Pebble::start([&free_address(), &site.https], true);
    let directory = not_exempt(&production.directory());
    site.configure(
        &json!({"directory": directory, "ca.crt": production.ca, "challenge": "tls-alpn-01"}),
    );
    site.until_event("set externalAccountSecret in the ConfigMap skiff-acme; next attempt in 5 minutes; the current certificate stays in use");
    assert_eq!(site.chain(), second);
    site.api.create(
        "/api/v1/namespaces/kube-system/secrets",
        &json!({"metadata": {"name": "eab"},
            "stringData": {"keyID": EXTERNAL_ACCOUNT.0, "hmacKey": EXTERNAL_ACCOUNT.1}}),
    );
    site.configure(&json!({"externalAccountSecret": "eab"}));
    site.until_trusted_by(&production);
    assert!(production.front.seen(NEW_ORDER)[0].payload["replaces"].is_null());
    let requests = production.front.seen("/").len();
    assert!(proxy.take_targets().len() >= requests);
}

mod full {
    use super::*;

    #[test]
    fn failures_are_reported_and_a_lost_account_is_replaced() {
        let site = Site::start();
        let pebble = site.pebble(false);
        pebble.set_resolvable(HOST, false);
        site.use_authority(&pebble);
        site.until_event("the ACME server could not validate shop.example: ");
        site.configure(&json!({"directory": format!("https://{}/dir", free_address())}));
        site.until_event("request to 127.0.0.1 failed: Connection refused");
        pebble.set_resolvable(HOST, true);
        site.configure(&json!({"directory": pebble.directory()}));
        let first = site.until_other_chain("");

        // After the account is recreated, Pebble rejects an order whose `replaces` field names the old account's
        // certificate.
        let lost = Fault::Problem(400, "accountDoesNotExist", None);
        pebble.front.inject(NEW_ORDER, lost);
        site.annotate(&json!({RENEW_AT: "2020-01-01T00:00:00Z"}));
        site.until_other_chain(&first);
        assert_eq!(pebble.front.seen(NEW_ACCOUNT).len(), 2);
        let last = pebble.front.seen(NEW_ORDER).pop().unwrap();
        assert!(last.payload["replaces"].is_null(), "{last:?}");
    }

    #[test]
    fn an_order_survives_a_busy_acme_server_and_a_failed_download() {
        let site = Site::start();
        let pebble = site.pebble(false);
        let front = &pebble.front;
        site.until_event("ConfigMap skiff-acme in kube-system: not found");

        front.inject(NEW_ORDER, Fault::Problem(429, "rateLimited", Some(7200)));
        site.use_authority(&pebble);
        site.until_event("(urn:ietf:params:acme:error:rateLimited); next attempt in 120 minutes");

        front.inject(NEW_ORDER, Fault::Problem(503, "rateLimited", Some(2)));
        front.inject(CHALLENGE, Fault::LostResponse);
        front.inject(FINALIZE, Fault::Problem(400, "badNonce", None));
        front.inject(FINALIZE, Fault::LostResponse);
        front.inject(CERTIFICATE, Fault::Problem(500, "serverInternal", None));
        front.inject(CERTIFICATE, Fault::Problem(503, "serverInternal", Some(600)));
        site.configure(&json!({"contact": "a@shop.example"}));
        site.until_event("(urn:ietf:params:acme:error:serverInternal); next attempt in 10 minutes");
        let orders = front.seen(NEW_ORDER);
        assert!(orders[2].at - orders[1].at >= Duration::from_secs(2));

        site.configure(&json!({"contact": "b@shop.example"}));
        site.until_event("Secret web-tls has a certificate for shop.example");
        let requests = [NEW_ACCOUNT, NEW_ORDER, FINALIZE].map(|path| front.seen(path).len());
        assert_eq!(requests, [1, 3, 2], "one account, and one certificate");
        assert_eq!(site.api.get(SECRET)["type"], "kubernetes.io/tls");
        site.until_trusted_by(&pebble);
    }
}
