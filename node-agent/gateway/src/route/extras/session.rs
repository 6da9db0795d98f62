//! Cookie-based session affinity: a cookie identifies the pod that served a client, and later requests go to that pod.

use std::net::SocketAddr;

use http::header::{HeaderMap, HeaderValue};

use crate::balance::affinity::{endpoint_id, hash};
use crate::route::annotations::{UNKNOWN, number, parse_bool};
use crate::route::normalize::{normalized, percent_encode};
use crate::route::template::cookie;

/// Maximum cookie lifetime in seconds. Browsers cap it at 400 days.
const AGE_MAX_SECONDS: u32 = 400 * 24 * 3600;

/// The settings of the session cookie.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    name: Box<str>,
    /// Seed for hashing endpoint addresses, so that the cookie does not expose them.
    seed: u64,
    /// The cookie's `Path`. Defaults to the route's path.
    path: Option<Box<str>>,
    domain: Option<Box<str>>,
    same_site: Option<Box<str>>,
    age_max_seconds: Option<u32>,
    /// The cookie's `Secure` attribute. By default it is set if the request used TLS.
    secure: Option<bool>,
}

impl Session {
    /// The default settings for the Ingress with this UID.
    pub(in crate::route) fn new(uid: &str) -> Self {
        Self {
            name: "INGRESSCOOKIE".into(),
            seed: hash(uid.as_bytes()),
            path: None,
            domain: None,
            same_site: None,
            age_max_seconds: None,
            secure: None,
        }
    }

    /// Applies one annotation. `name` is the part after `session-cookie-`.
    pub(in crate::route) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let text = || {
            let fits = |c: char| c.is_ascii_graphic() && !";,\"\\=".contains(c);
            let is_text = !value.is_empty() && value.chars().all(fits);
            is_text
                .then(|| Box::from(value))
                .ok_or("is empty or contains characters that are not allowed in a cookie")
        };
        match name {
            "name" => self.name = text()?,
            "path" => self.path = Some(text()?),
            "domain" => self.domain = Some(text()?),
            "samesite" => {
                let known = ["Strict", "Lax", "None"];
                let found = known.iter().find(|name| name.eq_ignore_ascii_case(value));
                let found = found.ok_or("must be Strict, Lax or None")?;
                self.same_site = Some((*found).into());
            }
            // `expires` exists for old browsers. Both annotations set `Max-Age` here.
            "max-age" | "expires" => {
                self.age_max_seconds = Some(number(value, u32::MAX)?.min(AGE_MAX_SECONDS))
            }
            "secure" => self.secure = Some(parse_bool(value)?),
            "change-on-failure" if parse_bool(value)? => {}
            "change-on-failure" => {
                return Err("a session always moves when its pod fails".to_owned());
            }
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }

    /// The seed from which endpoint IDs are computed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The endpoint ID in the request's session cookie.
    #[must_use]
    pub fn read(&self, headers: &HeaderMap) -> Option<u64> {
        u64::from_str_radix(cookie(headers, &self.name)?, 16).ok()
    }

    /// The `Set-Cookie` value that pins a client to `endpoint`. `path` is the route's path.
    #[must_use]
    pub fn cookie(&self, endpoint: SocketAddr, path: &str, tls: bool) -> Option<HeaderValue> {
        let name = endpoint_id(self.seed, endpoint);
        // A semicolon would end the `Path` attribute early.
        let path = if path.contains(';') { "/" } else { path };
        let path =
            self.path.as_deref().map_or_else(|| percent_encode(&normalized(path)), str::to_owned);
        let mut text = format!("{}={name:016x}; Path={path}; HttpOnly", self.name);
        if let Some(seconds) = self.age_max_seconds {
            text += &format!("; Max-Age={seconds}");
        }
        if let Some(domain) = &self.domain {
            text += &format!("; Domain={domain}");
        }
        if let Some(same_site) = &self.same_site {
            text += &format!("; SameSite={same_site}");
        }
        if self.secure.unwrap_or(tls) {
            text += "; Secure";
        }
        HeaderValue::from_str(&text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_names_the_endpoint_that_gave_it() {
        let mut session = Session::new("uid");
        for (name, value) in [("name", "route"), ("max-age", "60"), ("samesite", "lax")] {
            session.set(name, value).unwrap();
        }
        let endpoint = "10.0.0.1:80".parse().unwrap();
        let cookie = session.cookie(endpoint, "/shop", true).unwrap();
        let cookie = cookie.to_str().unwrap();
        let (pair, rest) = cookie.split_once("; ").unwrap();
        assert_eq!(rest, "Path=/shop; HttpOnly; Max-Age=60; SameSite=Lax; Secure");
        let mut headers = HeaderMap::new();
        headers.insert("cookie", format!("a=b; {pair}; c=d").parse().unwrap());
        assert_eq!(session.read(&headers), Some(endpoint_id(session.seed(), endpoint)));
        let other = "10.0.0.2:80".parse().unwrap();
        assert_ne!(session.read(&headers), Some(endpoint_id(session.seed(), other)));
        for (name, value) in [("name", "a;b"), ("samesite", "x"), ("max-age", "-1"), ("x", "")] {
            assert!(session.set(name, value).is_err(), "{name}={value}");
        }
    }
}
