//! Cross-origin resource sharing (CORS): parses the `cors-…` annotations and builds the response headers.

use http::header::{self, HeaderMap, HeaderName, HeaderValue};

use crate::route::annotations::{UNKNOWN, parse_bool};

/// Default value of `cors-allow-methods`. This and the other CORS defaults match ingress-nginx.
const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,\
    Content-Type,Range,Authorization";
const AGE_MAX_SECONDS: u32 = 1_728_000;

/// The CORS policy of an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    /// Allowed origins, such as `https://a.example` or `https://*.b.example`. `None` allows all.
    origins: Option<Vec<Box<str>>>,
    /// An annotation that limits cross-origin requests is invalid, so none is allowed.
    is_closed: bool,
    methods: HeaderValue,
    headers: HeaderValue,
    exposed: Option<HeaderValue>,
    with_credentials: bool,
    age_max_seconds: u32,
}

impl Default for Cors {
    fn default() -> Self {
        Self {
            origins: None,
            is_closed: false,
            methods: HeaderValue::from_static(METHODS),
            headers: HeaderValue::from_static(HEADERS),
            exposed: None,
            with_credentials: true,
            age_max_seconds: AGE_MAX_SECONDS,
        }
    }
}

impl Cors {
    /// Applies one annotation. `name` is the part after `cors-`.
    pub(in crate::route) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "allow-origin" => self.set_origins(value),
            "expose-headers" | "max-age" => self.set_option(name, value),
            _ => self.set_option(name, value).map_err(|why| {
                self.is_closed = true;
                format!("{why}; no origin is allowed")
            }),
        }
    }

    /// As in ingress-nginx, an invalid origin is skipped and the others stay allowed.
    fn set_origins(&mut self, value: &str) -> Result<(), String> {
        let each = value
            .split(',')
            .map(str::trim)
            .filter(|origin| !origin.is_empty())
            .map(|origin| Box::<str>::from(origin.to_ascii_lowercase()));
        let (valid, invalid): (Vec<_>, Vec<_>) = each.partition(|origin| is_origin(origin));
        self.origins = valid.iter().all(|origin| &**origin != "*").then_some(valid);
        match invalid.first() {
            None => Ok(()),
            Some(wrong) => {
                Err(format!("{wrong:?} is skipped; expected an origin like https://a.example"))
            }
        }
    }

    fn set_option(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "allow-methods" => self.methods = token_list(value, "methods")?,
            "allow-headers" => self.headers = token_list(value, "headers")?,
            "expose-headers" => self.exposed = Some(token_list(value, "headers")?),
            "allow-credentials" => self.with_credentials = parse_bool(value)?,
            "max-age" => {
                let wrong = |_| "must be a number of seconds".to_owned();
                self.age_max_seconds = value.parse().map_err(wrong)?;
            }
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }

    /// Adds the CORS response headers for a request's `Origin`, and returns whether that is allowed. If not, adds at
    /// most `Vary`.
    pub fn add_headers(&self, origin: Option<&HeaderValue>, added: &mut HeaderMap) -> bool {
        let origin = match &self.origins {
            None => Some(HeaderValue::from_static("*")),
            Some(allowed) => {
                // Without `Vary`, a cache could serve one origin's response to another.
                added.insert(header::VARY, HeaderValue::from(header::ORIGIN));
                origin
                    .filter(|origin| allowed.iter().any(|pattern| origin_matches(pattern, origin)))
                    .cloned()
            }
        };
        if self.is_closed {
            return false;
        }
        let Some(origin) = origin else {
            return false;
        };
        let mut add = |name: HeaderName, value: HeaderValue| added.insert(name, value);
        add(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        if self.with_credentials {
            let yes = HeaderValue::from_static("true");
            add(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, yes);
        }
        add(header::ACCESS_CONTROL_ALLOW_METHODS, self.methods.clone());
        add(header::ACCESS_CONTROL_ALLOW_HEADERS, self.headers.clone());
        if let Some(exposed) = &self.exposed {
            add(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
        add(header::ACCESS_CONTROL_MAX_AGE, self.age_max_seconds.into());
        true
    }
}

fn is_origin(text: &str) -> bool {
    let is_url = |(scheme, host): (&str, &str)| {
        let is_scheme = scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        is_scheme && !scheme.is_empty() && !host.contains(['/', ' '])
    };
    matches!(text, "*" | "null") || text.split_once("://").is_some_and(is_url)
}

/// Whether `origin` matches the allowed origin `known`, in which `*` matches one DNS label.
fn origin_matches(known: &str, origin: &HeaderValue) -> bool {
    let origin = origin.to_str().unwrap_or_default().to_ascii_lowercase();
    let Some((before, behind)) = known.split_once('*') else {
        return known == origin;
    };
    let label = origin.strip_prefix(before);
    let label = label.and_then(|rest| rest.strip_suffix(behind));
    let is_of_label = |c: char| c.is_ascii_alphanumeric() || c == '-';
    label.is_some_and(|label| !label.is_empty() && label.chars().all(is_of_label))
}

fn token_list(value: &str, what: &str) -> Result<HeaderValue, String> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "-_*, ".contains(c);
    let value = HeaderValue::from_str(&value.replace('\n', " ")).ok();
    let value = value.filter(|value| value.to_str().is_ok_and(|text| text.chars().all(is_word)));
    value.ok_or_else(|| format!("must be a comma-separated list of {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowed_origins_are_accepted() {
        let cases = [
            ("", "https://any.example", "*"),
            ("*", "https://any.example", "*"),
            ("https://a.example", "https://a.example", "https://a.example"),
            ("https://a.example", "https://A.example", "https://A.example"),
            ("https://a.example", "http://a.example", "-"),
            ("https://a.example", "https://a.example.evil", "-"),
            (
                "http://x, https://*.b.example:8443",
                "https://c.b.example:8443",
                "https://c.b.example:8443",
            ),
            ("https://*.b.example", "https://b.example", "-"),
            ("https://*.b.example", "https://d.c.b.example", "-"),
            ("https://*.b.example", "https://evil/.b.example", "-"),
        ];
        for (known, origin, expected) in cases {
            let mut cors = Cors::default();
            if !known.is_empty() {
                cors.set("allow-origin", known).unwrap();
            }
            let mut added = HeaderMap::new();
            cors.add_headers(Some(&HeaderValue::from_static(origin)), &mut added);
            let found = added.get("access-control-allow-origin");
            let found = found.map_or("-", |value| value.to_str().unwrap());
            assert_eq!(found, expected, "{origin} of {known}");
            let varies = added.contains_key("vary");
            assert_eq!(varies, !["", "*"].contains(&known), "{known}");
        }
    }
}
