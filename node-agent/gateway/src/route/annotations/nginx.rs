//! Translates ingress-nginx annotations whose Skiff equivalent has a different name or syntax.

use skiff_api::duration::parse as duration;

use super::{Draft, UNKNOWN, bytes, parse_bool};

/// The prefix of ingress-nginx annotations.
pub(super) const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// Name prefixes of unsupported ingress-nginx annotations, each with the alternative to suggest.
const ALTERNATIVES: [(&str, &str); 4] = [
    ("canary", "canary-service"),
    ("limit-", "rate-limit"),
    ("proxy-next-upstream", "retries"),
    ("ssl-passthrough", "a Service of type NodePort"),
];

impl Draft {
    /// Applies an ingress-nginx annotation. `name` excludes the prefix.
    pub(super) fn set_as_nginx(&mut self, name: &str, value: &str) -> Result<(), String> {
        let settings = &mut self.settings;
        match name {
            "proxy-connect-timeout" => settings.connect_timeout = duration(value)?,
            // Annotations are sorted by name, so this is applied before `proxy-send-timeout`.
            "proxy-read-timeout" => {
                settings.response_timeout = duration(value)?;
                settings.idle_timeout = settings.response_timeout;
            }
            "proxy-send-timeout" => {
                let pause = duration(value)?;
                settings.idle_timeout = settings.idle_timeout.max(pause);
            }
            "proxy-body-size" => settings.body_max = bytes(&size(value))?,
            "ssl-redirect" => settings.redirect_https |= parse_bool(value)? && self.has_tls,
            "force-ssl-redirect" => settings.redirect_https |= parse_bool(value)?,
            _ => {
                return self.special.set(name, value).map_err(|why| {
                    let mut instead = ALTERNATIVES.iter().filter(|_| why == UNKNOWN);
                    match instead.find(|(begin, _)| name.starts_with(begin)) {
                        Some((_, instead)) => format!("{why}; use {instead} instead"),
                        None => why,
                    }
                });
            }
        }
        Ok(())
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
