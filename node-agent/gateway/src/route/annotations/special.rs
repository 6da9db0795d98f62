//! Parses the annotations that have the same name and meaning under `gateway.skiff.io/` and the ingress-nginx prefix.

use std::sync::Arc;

use http::{HeaderValue, StatusCode};
use skiff_api::gateway::login_secret;

use super::{UNKNOWN, parse_bool};
use crate::route::extras::{BasicAuth, Cors, Extras, Session};
use crate::route::rewrite::URL_STARTS;
use crate::route::{IngressRef, Rewrite, Template};

/// Maximum number of names in `server-alias`. Each gets a copy of its host's index of routes.
const ALIASES_MAX: usize = 64;

/// The annotations parsed so far.
pub(super) struct Parts {
    special: Special,
    extras: Extras,
    permanent: Redirect,
    temporary: Redirect,
    has_cors: bool,
    cors: Cors,
    has_session: bool,
    session: Session,
    requires_auth: bool,
    realm: String,
}

/// A redirect. It is active only if `to` is set.
struct Redirect {
    code: StatusCode,
    to: Option<Template>,
}

/// The annotation values that affect how the routes of an Ingress are built.
#[derive(Debug, Default)]
pub(in crate::route) struct Special {
    use_regex: bool,
    rewrite: Option<Arc<Rewrite>>,
    /// Other names of the Ingress's host.
    pub(in crate::route) aliases: Vec<String>,
    /// The name of each host with or without `www.` redirects to that host.
    pub(in crate::route) redirects_www: bool,
    /// Use HTTP/2 to the pods, overriding the port's `appProtocol`.
    pub(in crate::route) speaks_http2: bool,
}

impl Special {
    /// The rewrite of a rule. As in ingress-nginx, there is none if the target equals the rule's path.
    pub(in crate::route) fn rewrite_of(&self, path: &str) -> Option<&Arc<Rewrite>> {
        self.rewrite.as_ref().filter(|rewrite| *rewrite.text != *path)
    }

    /// Whether a rule's path is a regular expression.
    pub(in crate::route) fn is_pattern(&self, path: &str) -> bool {
        self.use_regex || self.rewrite_of(path).is_some()
    }
}

impl Parts {
    pub(super) fn new(owner: &IngressRef) -> Self {
        let redirect = |code| Redirect { code, to: None };
        Self {
            special: Special::default(),
            extras: Extras::default(),
            permanent: redirect(StatusCode::MOVED_PERMANENTLY),
            temporary: redirect(StatusCode::FOUND),
            has_cors: false,
            cors: Cors::default(),
            has_session: false,
            session: Session::new(&owner.uid),
            requires_auth: false,
            realm: "Authentication Required".to_owned(),
        }
    }

    /// Applies one annotation. `name` excludes the prefix.
    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "use-regex" => self.special.use_regex = parse_bool(value)?,
            "rewrite-target" if value.is_empty() => {}
            "rewrite-target" => {
                let rewrite = Rewrite::parse(value);
                // The closed routes must still match the requests that were meant for them.
                self.special.use_regex |= rewrite.is_err();
                self.special.rewrite = Some(Arc::new(rewrite?));
            }
            "server-alias" => self.special.aliases = aliases(value)?,
            "from-to-www-redirect" => self.special.redirects_www = parse_bool(value)?,
            "upstream-vhost" => self.extras.host = Some(Template::parse(value)?),
            "x-forwarded-prefix" => self.extras.prefix = Some(Template::parse(value)?),
            "limit-allowlist" | "limit-whitelist" => self.extras.unlimited.allow(value)?,
            "satisfy" => {
                one_of(value, &["all", "any"])?;
                self.extras.satisfy_any = value == "any";
            }
            "backend-protocol" => self.special.speaks_http2 = speaks_http2(value)?,
            "app-root" => self.extras.app_root = Some(address(value, &[])?),
            "permanent-redirect" => self.permanent.set(value)?,
            "permanent-redirect-code" => self.permanent.set_code(value)?,
            "temporal-redirect" => self.temporary.set(value)?,
            "temporal-redirect-code" => self.temporary.set_code(value)?,
            "allowlist-source-range" | "whitelist-source-range" => {
                self.extras.sources.allow(value)?;
            }
            "denylist-source-range" => self.extras.sources.deny(value)?,
            "upstream-hash-by" => self.extras.grouping = Some(Template::parse(value)?),
            "enable-cors" => self.has_cors = parse_bool(value)?,
            "affinity" => {
                one_of(value, &["cookie"])?;
                self.has_session = true;
            }
            // Only `persistent` is accepted, because the gateway never rebalances sessions when pods are added.
            "affinity-mode" => one_of(value, &["persistent"])?,
            // Only `sticky` is accepted, because a session that started on the canary always stays on the canary.
            "affinity-canary-behavior" => one_of(value, &["sticky"])?,
            "auth-type" => {
                one_of(value, &["basic"])?;
                self.requires_auth = true;
            }
            "auth-secret" => self.requires_auth = true,
            "auth-secret-type" => one_of(value, &["auth-file", "auth-map"])?,
            "auth-realm" => value.clone_into(&mut self.realm),
            _ => {
                let cookie = name.strip_prefix("session-cookie-");
                return match (cookie, name.strip_prefix("cors-")) {
                    (Some(name), _) => self.session.set(name, value),
                    (None, Some(name)) => self.cors.set(name, value),
                    (None, None) => Err(UNKNOWN.to_owned()),
                };
            }
        }
        Ok(())
    }

    /// Returns the parsed result. On an error the Ingress must not be served, because it would lack the authentication
    /// that it requires.
    pub(super) fn finish<'a>(
        self,
        namespace: &str,
        annotation: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<(Special, Extras), String> {
        let mut extras = self.extras;
        if self.requires_auth {
            let secret = login_secret(namespace, annotation);
            let secret =
                secret.ok_or("auth-secret must name a Secret in the namespace of the Ingress")?;
            let realm = self.realm.replace(['"', '\\'], "'");
            let challenge = format!("Basic realm=\"{realm}\", charset=\"UTF-8\"");
            let challenge = HeaderValue::from_str(&challenge);
            extras.login = Some(BasicAuth {
                secret: secret.into(),
                challenge: challenge.map_err(
                    |_| "auth-realm contains characters that are not allowed in an HTTP header",
                )?,
            });
        }
        let redirect = |redirect: Redirect| redirect.to.map(|to| (redirect.code, to));
        extras.redirect = redirect(self.temporary).or_else(|| redirect(self.permanent));
        extras.cors = self.has_cors.then_some(self.cors);
        extras.session = self.has_session.then_some(self.session);
        Ok((self.special, extras))
    }
}

impl Redirect {
    fn set(&mut self, value: &str) -> Result<(), String> {
        self.to = Some(address(value, &URL_STARTS)?);
        Ok(())
    }

    fn set_code(&mut self, value: &str) -> Result<(), String> {
        let code = value.parse().ok();
        let code = code.filter(|code: &StatusCode| code.is_redirection());
        self.code = code.ok_or("must be a redirect status such as 301 or 308")?;
        Ok(())
    }
}

/// Parses a redirect location: an absolute path, or a URL that begins with one of `url_starts`.
fn address(value: &str, url_starts: &[&str]) -> Result<Template, String> {
    let starts = [&["/"], url_starts].concat();
    if !starts.iter().any(|start| value.starts_with(start)) {
        return Err(format!("must begin with {}", starts.join(" or ")));
    }
    Template::parse(value)
}

fn aliases(value: &str) -> Result<Vec<String>, String> {
    let names: Vec<String> = value
        .split([',', ' ', '\n'])
        .filter(|name| !name.is_empty())
        .map(str::to_ascii_lowercase)
        .collect();
    let is_host = |name: &String| {
        let mut letters = name.strip_prefix("*.").unwrap_or(name).chars();
        letters.all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))
    };
    if names.len() > ALIASES_MAX || !names.iter().all(is_host) {
        return Err(format!(
            "must be a list of at most {ALIASES_MAX} host names; expressions are not supported"
        ));
    }
    Ok(names)
}

fn speaks_http2(value: &str) -> Result<bool, String> {
    match value.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(false),
        "GRPC" => Ok(true),
        _ => Err("must be HTTP or GRPC; the gateway does not support TLS to pods".to_owned()),
    }
}

fn one_of(value: &str, known: &[&str]) -> Result<(), String> {
    if known.contains(&value) {
        return Ok(());
    }
    Err(format!("must be {:?}", known.join("\" or \"")))
}
