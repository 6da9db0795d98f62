//! Parses the ingress-nginx annotations that have no `gateway.skiff.io/` annotation of the same name.

use std::time::Duration;

use skiff_api::duration::parse as duration;

use super::restrictions::is_off;
use super::{BURST_MAX, Draft, RETRIES_MAX, UNKNOWN, bytes, number, parse_bool};
use crate::balance::Rate;
use crate::route::CanaryRules;

/// The prefix of ingress-nginx annotations.
pub(super) const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// The default of `limit-burst-multiplier`.
const BURST_MULTIPLIER: u32 = 5;

/// The starts of the names of unsupported annotations, each with what the gateway does instead.
const UNSUPPORTED: [(&str, &str); 19] = [
    ("auth-tls-", "the gateway does not verify client certificates"),
    (
        "auth-url auth-signin auth-method auth-cache- auth-keepalive auth-re auth-proxy- auth-always- auth-snippet \
         enable-global-auth",
        "the gateway has no external authentication; route to an authenticating proxy instead",
    ),
    (
        "configuration-snippet server-snippet stream-snippet",
        "the gateway cannot run nginx configuration",
    ),
    (
        "enable-modsecurity enable-owasp- modsecurity-",
        "the gateway has no web application firewall",
    ),
    ("ssl-passthrough", "use a Service of type LoadBalancer or NodePort instead"),
    (
        "proxy-ssl- fastcgi- proxy-http-version connection-proxy-header",
        "pods get HTTP/1.1 or HTTP/2 without TLS",
    ),
    ("ssl-ciphers ssl-prefer-", "the cipher suites are fixed"),
    ("limit-connections limit-rate", "use limit-rps instead"),
    (
        "proxy-buffer proxy-busy- proxy-request-buffering proxy-max-temp- client-body-buffer-size",
        "bodies are never buffered, and buffer sizes are fixed",
    ),
    ("proxy-next-upstream", "only failed connections are retried"),
    (
        "proxy-redirect- proxy-cookie- custom- disable-proxy-intercept-errors http2-push-",
        "responses of pods are passed on unchanged",
    ),
    ("default-backend", "a Service without ready pods causes a 503"),
    ("load-balance upstream-hash-by-subset", "the balancing algorithm is fixed"),
    ("service-upstream", "requests go directly to pods"),
    ("mirror-", "requests are not mirrored"),
    ("enable-access-log enable-rewrite-log", "--gateway-access-log applies to all Ingresses"),
    ("enable-opentelemetry opentelemetry-", "the gateway records no traces"),
    (
        "use-port-in-redirects preserve-trailing-slash relative-redirects",
        "redirects keep their path, and HTTPS redirects use port 443",
    ),
    ("session-cookie-conditional-", "all browsers get the same cookie"),
];

/// The values of the annotations that only ingress-nginx has.
#[derive(Debug, Default)]
pub(in crate::route) struct Nginx {
    /// The Ingress has no routes of its own, but receives a share of another's requests.
    pub(in crate::route) is_canary: bool,
    pub(in crate::route) canary: CanaryRules,
    /// Whether HTTP is redirected on hosts that have a certificate; `None` if no annotation says.
    pub(in crate::route) ssl_redirect: Option<bool>,
    /// An expression among this Ingress's paths makes every path of the same host an expression.
    pub(in crate::route) spreads_patterns: bool,
    burst_multiplier: Option<u32>,
}

impl Draft {
    /// Applies an ingress-nginx annotation. `name` excludes the prefix. Annotations are applied in the order of their
    /// names.
    pub(super) fn set_as_nginx(&mut self, name: &str, value: &str) -> Result<(), String> {
        let (settings, nginx) = (&mut self.settings, &mut self.nginx);
        match name {
            "allowlist-source-range" | "whitelist-source-range" => self.special.set(name, value)?,
            _ if value.is_empty() || needs_nothing(name, value) => {}
            "proxy-connect-timeout" => settings.connect_timeout = timeout(value)?,
            "proxy-read-timeout" => {
                settings.response_timeout = timeout(value)?;
                settings.idle_timeout = settings.response_timeout;
            }
            "proxy-send-timeout" => {
                settings.idle_timeout = settings.idle_timeout.max(timeout(value)?)
            }
            "proxy-body-size" => settings.body_max = bytes(&size(value))?,
            "proxy-next-upstream" if value == "off" => settings.retries = 0,
            "proxy-next-upstream-tries" => {
                // Zero means no limit.
                let retries = number(value, RETRIES_MAX + 1)?.checked_sub(1);
                if settings.retries > 0 {
                    settings.retries = retries.unwrap_or(RETRIES_MAX);
                }
            }
            "ssl-redirect" => nginx.ssl_redirect = Some(parse_bool(value)?),
            "force-ssl-redirect" => settings.redirect_https = parse_bool(value)?,
            "limit-burst-multiplier" => nginx.burst_multiplier = Some(number(value, BURST_MAX)?),
            "limit-rps" => settings.rates.extend(nginx.rate(value, 1)?),
            "limit-rpm" => settings.rates.extend(nginx.rate(value, 60)?),
            "canary" => nginx.is_canary = parse_bool(value)?,
            _ => {
                nginx.spreads_patterns |= matches!(name, "use-regex" | "rewrite-target");
                let set = match name.strip_prefix("canary-") {
                    Some(name) => nginx.canary.set(name, value),
                    None => self.special.set(name, value),
                };
                return set.map_err(|why| explain(name, why));
            }
        }
        Ok(())
    }
}

impl Nginx {
    /// The limit of `count` requests in `seconds`. Zero means no limit.
    fn rate(&self, count: &str, seconds: u64) -> Result<Option<Rate>, String> {
        let count = number(count, BURST_MAX)?;
        let multiplier = self.burst_multiplier.filter(|multiplier| *multiplier > 0);
        // nginx's burst does not include the first request.
        let burst = count.saturating_mul(multiplier.unwrap_or(BURST_MULTIPLIER)).min(BURST_MAX) + 1;
        let interval = Duration::from_secs(seconds).checked_div(count);
        Ok(interval.map(|interval| Rate { interval, burst }))
    }
}

/// Whether the gateway already behaves as the annotation asks.
fn needs_nothing(name: &str, value: &str) -> bool {
    const ALWAYS_OFF: &str = "proxy-buffering proxy-request-buffering proxy-max-temp-file-size proxy-redirect-from \
        proxy-redirect-to proxy-cookie-domain proxy-cookie-path proxy-next-upstream-timeout proxy-ssl-verify \
        ssl-passthrough service-upstream enable-global-auth enable-modsecurity enable-owasp-core-rules \
        enable-opentelemetry enable-rewrite-log http2-push-preload use-port-in-redirects limit-connections limit-rate";
    match name {
        "proxy-http-version" => value == "1.1",
        "preserve-trailing-slash" | "relative-redirects" => parse_bool(value) == Ok(true),
        _ => is_off(value) && ALWAYS_OFF.split_whitespace().any(|known| known == name),
    }
}

/// Replaces [`UNKNOWN`] by a more helpful message if ingress-nginx has the annotation.
fn explain(name: &str, why: String) -> String {
    let has_name = |starts: &str| starts.split_whitespace().any(|start| name.starts_with(start));
    match UNSUPPORTED.iter().find(|(starts, _)| has_name(starts)) {
        Some((_, instead)) if why == UNKNOWN => format!("not supported: {instead}"),
        Some(_) | None => why,
    }
}

/// Parses a number of seconds, which may exceed a day, or a duration with a unit.
fn timeout(value: &str) -> Result<Duration, String> {
    match value.strip_suffix('s').unwrap_or(value).parse::<u32>() {
        Ok(seconds @ 1..) => Ok(Duration::from_secs(seconds.into())),
        Ok(0) | Err(_) => duration(value),
    }
}

/// Converts an nginx size to Kubernetes notation: `8m` becomes `8Mi`.
fn size(value: &str) -> String {
    let unit = value.chars().last().map(|unit| unit.to_ascii_uppercase());
    match unit {
        Some(unit @ ('K' | 'M' | 'G')) => {
            let count = value.get(..value.len() - 1).unwrap_or_default();
            format!("{count}{unit}i")
        }
        Some(_) | None => value.to_owned(),
    }
}
