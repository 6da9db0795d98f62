//! Tests of how ingress-nginx annotations are translated, and that none is silently ignored.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::route::{Settings, Table, build};

const DOCS: &str = include_str!("../../../../../docs/ingress-annotations.md");

/// All annotations listed in the ingress-nginx documentation.
const ALL: &str = "auth-always-set-cookie auth-keepalive auth-keepalive-requests auth-keepalive-share-vars \
    auth-keepalive-timeout auth-method auth-request-redirect auth-response-headers auth-signin \
    auth-signin-redirect-param auth-tls-match-cn custom-headers disable-proxy-intercept-errors fastcgi-index \
    fastcgi-params-configmap limit-allowlist limit-burst-multiplier limit-rate limit-rate-after limit-rpm \
    limit-whitelist mirror-host modsecurity-transaction-id opentelemetry-operation-name \
    opentelemetry-trust-incoming-span proxy-busy-buffers-size proxy-ssl-ciphers proxy-ssl-name proxy-ssl-protocols \
    proxy-ssl-server-name proxy-ssl-verify-depth relative-redirects upstream-hash-by-subset \
    upstream-hash-by-subset-size use-port-in-redirects \
    affinity affinity-canary-behavior affinity-mode allowlist-source-range app-root \
    auth-cache-duration auth-cache-key auth-proxy-set-headers auth-realm auth-secret auth-secret-type \
    auth-snippet auth-tls-error-page auth-tls-pass-certificate-to-upstream auth-tls-secret \
    auth-tls-verify-client auth-tls-verify-depth auth-type auth-url backend-protocol canary \
    canary-by-cookie canary-by-header canary-by-header-pattern canary-by-header-value canary-weight \
    canary-weight-total client-body-buffer-size configuration-snippet connection-proxy-header \
    cors-allow-credentials cors-allow-headers cors-allow-methods cors-allow-origin cors-expose-headers \
    cors-max-age custom-http-errors default-backend denylist-source-range enable-access-log enable-cors \
    enable-global-auth enable-modsecurity enable-opentelemetry enable-owasp-core-rules \
    enable-rewrite-log force-ssl-redirect from-to-www-redirect http2-push-preload limit-connections \
    limit-rps load-balance mirror-request-body mirror-target modsecurity-snippet permanent-redirect \
    permanent-redirect-code preserve-trailing-slash proxy-body-size proxy-buffer-size proxy-buffering \
    proxy-buffers-number proxy-connect-timeout proxy-cookie-domain proxy-cookie-path \
    proxy-http-version proxy-max-temp-file-size proxy-next-upstream proxy-next-upstream-timeout \
    proxy-next-upstream-tries proxy-read-timeout proxy-redirect-from proxy-redirect-to \
    proxy-request-buffering proxy-send-timeout proxy-ssl-secret proxy-ssl-verify rewrite-target \
    satisfy server-alias server-snippet service-upstream session-cookie-change-on-failure \
    session-cookie-conditional-samesite-none session-cookie-domain session-cookie-expires \
    session-cookie-max-age session-cookie-name session-cookie-path session-cookie-samesite \
    session-cookie-secure ssl-ciphers ssl-passthrough ssl-prefer-server-ciphers ssl-redirect \
    stream-snippet temporal-redirect temporal-redirect-code upstream-hash-by upstream-vhost use-regex \
    whitelist-source-range x-forwarded-prefix";

/// Builds the routing table for an Ingress with the given ingress-nginx annotations. Also returns the warnings.
fn read(annotations: &Value) -> (Table, Vec<String>) {
    let mut all = json!({});
    for (name, value) in annotations.as_object().unwrap() {
        let prefix = if name.contains('/') { "" } else { super::nginx::PREFIX };
        all[format!("{prefix}{name}")] = value.clone();
    }
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = json!([{"path": "/a", "pathType": "Prefix", "backend": backend}]);
    let ingress = json!({
        "metadata": {"name": "a", "namespace": "d", "uid": "u", "annotations": all},
        "spec": {"tls": [{"secretName": "s"}], "rules": [{"http": {"paths": paths}}]},
    });
    let warnings = crate::route::warnings(&ingress, &[]).warnings;
    let (table, notes) = build(&[serde_json::from_value(ingress).unwrap()], &[]);
    let events: BTreeSet<_> = notes.iter().map(|note| &note.message).collect();
    assert_eq!(events, warnings.iter().collect::<BTreeSet<_>>());
    (table, warnings)
}

#[test]
fn supported_annotations_are_documented_and_others_are_reported() {
    let documented: BTreeSet<&str> = DOCS
        .split("## Annotations of ingress-nginx")
        .nth(1)
        .and_then(|behind| behind.split("\n## ").next())
        .expect("there is such a section")
        .lines()
        .filter(|line| line.starts_with("| `"))
        .filter_map(|line| line.split('|').nth(1))
        .flat_map(|names| names.split(',').map(|name| name.trim().trim_matches('`')))
        .collect();
    let understood = ALL.split_whitespace().filter(|name| {
        let (_, said) = read(&json!({ *name: "?" }));
        assert!(!said.concat().contains(super::UNKNOWN), "{said:?}");
        // The value `?` is invalid for most annotations, so look only for the warning about an unsupported one.
        !said.concat().contains("not supported: ")
    });
    assert_eq!(understood.collect::<BTreeSet<_>>(), documented);
}

#[test]
fn foreign_annotations_map_to_skiff_settings() {
    let cases = [
        (json!({"proxy-connect-timeout": "5"}), "connect 5s"),
        (json!({"proxy-read-timeout": "120"}), "response 120s idle 120s"),
        (
            json!({"proxy-read-timeout": "30", "proxy-send-timeout": "3600"}),
            "response 30s idle 3600s",
        ),
        (json!({"proxy-body-size": "8m"}), "body 8388608"),
        (json!({"proxy-body-size": "0"}), "body any"),
        (json!({"ssl-redirect": "true"}), "https"),
        (json!({"force-ssl-redirect": "true", "ssl-redirect": "false"}), "https"),
        (json!({"ssl-redirect": "false"}), ""),
        (json!({"proxy-body-size": "much"}), "! must be a size"),
        (json!({"proxy-read-timeout": "never"}), "! must be a duration"),
        (json!({"ssl-redirect": "on"}), "! must be \"true\""),
        (json!({"configuration-snippet": "deny all;"}), "! cannot run nginx configuration"),
        (json!({"force-ssl-redirect": "True"}), "https"),
        (json!({"proxy-read-timeout": "604800"}), "response 604800s idle 604800s"),
        (json!({"proxy-buffering": "off", "rewrite-target": ""}), ""),
        (json!({"proxy-bodysize": "8m"}), "! no such annotation"),
        (json!({"cors-max-age": "5"}), "! no effect without enable-cors"),
        (json!({"nginx.org/client-max-body-size": "8m"}), "! another ingress controller"),
        (json!({"ingress.kubernetes.io/ssl-redirect": "true", "ssl-redirect": "1"}), "https"),
    ];
    for (annotations, expected) in cases {
        let (table, said) = read(&annotations);
        let (found, usual) = (&table.routes[0].settings, Settings::default());
        let mut words = Vec::new();
        let mut time = |name, found: std::time::Duration, usual| {
            if found != usual {
                words.push(format!("{name} {}s", found.as_secs()));
            }
        };
        time("connect", found.connect_timeout, usual.connect_timeout);
        time("response", found.response_timeout, usual.response_timeout);
        time("idle", found.idle_timeout, usual.idle_timeout);
        if found.body_max != usual.body_max {
            let body = found.body_max.map_or("any".to_owned(), |most| most.to_string());
            words.push(format!("body {body}"));
        }
        if found.redirect_https {
            words.push("https".to_owned());
        }
        match expected.strip_prefix("! ") {
            None => assert!(said.is_empty(), "{annotations}: {said:?}"),
            Some(wrong) => assert!(said[0].contains(wrong), "{annotations}: {said:?}"),
        }
        let expected = if expected.starts_with('!') { "" } else { expected };
        assert_eq!(words.join(" "), expected, "{annotations}");
    }
}

#[test]
fn nothing_is_served_without_the_protection_that_is_asked_for() {
    let cases = [
        (json!({"whitelist-source-range": "10.0.0.0/8"}), true),
        (json!({"whitelist-source-range": "10.0.0.0/99"}), false),
        (json!({"auth-type": "basic", "auth-secret": "people"}), true),
        (json!({"auth-type": "basic", "auth-secret": "d/people"}), true),
        (json!({"auth-type": "basic", "auth-secret": "other/people"}), false),
        (json!({"auth-type": "basic"}), false),
        (json!({"auth-type": "digest", "auth-secret": "people"}), false),
        (json!({"auth-url": "https://sso.example/auth"}), false),
        (json!({"auth-tls-secret": "d/ca"}), false),
        (json!({"enable-modsecurity": "true"}), false),
        (json!({"enable-modsecurity": "false"}), true),
        (json!({"whitelist-source-range": ""}), false),
        (json!({"whitelist-source-ranges": "10.0.0.0/8"}), false),
        (json!({"rewrite-target": "/$unknown"}), false),
        (json!({"permanent-redirect": "new.test"}), false),
        (json!({"force-ssl-redirect": "yes"}), false),
        (json!({"ssl-passthrough": "true"}), false),
        (json!({"ingress.kubernetes.io/auth-type": "basic"}), false),
        (
            json!({"traefik.ingress.kubernetes.io/router.middlewares": "d-auth@kubernetescrd"}),
            false,
        ),
        (json!({"traefik.ingress.kubernetes.io/router.middlewares": "d-gzip@kubernetescrd"}), true),
        (json!({"example.com/author": "ann"}), true),
    ];
    let snippets = [
        ("location /admin { deny all; }", false),
        ("if ($http_x != 1) { return 403; }", false),
        ("add_header A it's;deny all; add_header B it's;", false),
        ("add_header A a#b; internal;", false),
        ("proxy_set_header Remote-User '';", false),
        ("add_header A \"b; deny all;", false),
        (
            "# don't deny\nmore_set_headers \"A: b; c\";\nproxy_set_header Upgrade $http_upgrade;",
            true,
        ),
    ];
    let snippets =
        snippets.map(|(text, is_served)| (json!({"configuration-snippet": text}), is_served));
    for (annotations, expected) in cases.into_iter().chain(snippets) {
        let (table, said) = read(&annotations);
        let route = &table.routes[0];
        assert_eq!(route.backend.is_ok(), expected, "{annotations}: {said:?}");
        assert!(expected || !said.is_empty(), "{annotations}");
    }
}
