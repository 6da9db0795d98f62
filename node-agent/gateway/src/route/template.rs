//! Annotation values with nginx variables, such as `https://$host$request_uri` or `/v1/$2`. Pure.

use std::borrow::Cow;
use std::net::IpAddr;

use http::header::{COOKIE, HeaderMap, HeaderName, HeaderValue};
use http::request::Parts;

use super::normalize::{normalized, percent_encode};
use super::{PortRef, Route, without_port};

/// Maximum number of variables in one value. Each can expand to the size of a request head.
const VARIABLES_MAX: usize = 16;

/// The request that variables refer to.
#[derive(Clone, Copy)]
pub struct RequestContext<'a> {
    /// The request line and headers.
    pub head: &'a Parts,
    /// The requested host, with its port if the client sent one.
    pub host: &'a str,
    /// Whether the request arrived over TLS.
    pub tls: bool,
    /// The client's address.
    pub client: IpAddr,
    /// The route that matched.
    pub route: &'a Route,
}

/// Text with variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template(Vec<Piece>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Box<str>),
    /// A capture group of the route's path.
    Group(usize),
    Scheme,
    Host,
    HostAndPort,
    PathAndQuery,
    Path,
    Query,
    /// `?` if the request has a query.
    QueryMark,
    Client,
    Namespace,
    ServiceName,
    ServicePort,
    Header(HeaderName),
    Cookie(Box<str>),
    Parameter(Box<str>),
}

impl Template {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.contains(char::is_control) {
            return Err("must not contain line breaks or control characters".to_owned());
        }
        if text.matches('$').count() > VARIABLES_MAX {
            return Err(format!("must not have more than {VARIABLES_MAX} variables"));
        }
        let mut parts = text.split('$');
        let mut pieces = vec![Piece::Text(parts.next().unwrap_or_default().into())];
        for part in parts {
            let (name, rest) = split_name(part);
            let unsupported = || format!("the variable ${name} is not supported");
            pieces.push(Piece::variable(name).ok_or_else(unsupported)?);
            pieces.push(Piece::Text(rest.into()));
        }
        Ok(Self(pieces))
    }

    /// Replaces the variables. One that the request lacks is empty.
    #[must_use]
    pub fn expand(&self, request: &RequestContext<'_>) -> String {
        let path = normalized(request.head.uri.path());
        let (mut text, mut captures) = (String::new(), None);
        for piece in &self.0 {
            let Piece::Group(index) = piece else {
                text += &piece.value(request).unwrap_or_default();
                continue;
            };
            let captures =
                captures.get_or_insert_with(|| request.route.pattern.as_ref()?.captures(&path));
            let group = captures.as_ref().and_then(|all| all.get(*index));
            let group = percent_encode(group.map_or("", |group| group.as_str()));
            if text.contains('?') {
                // In a query, these would separate parameters or stand for a space.
                text += &group.replace('&', "%26").replace(';', "%3B").replace('+', "%2B");
            } else {
                text += &group;
            }
        }
        text
    }

    /// Like [`Self::expand`], for the value of a header.
    #[must_use]
    pub fn header(&self, request: &RequestContext<'_>) -> Option<HeaderValue> {
        self.expand(request).try_into().ok()
    }
}

/// Splits the text after a `$` into the variable's name and the rest.
fn split_name(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return braced;
    }
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return text.split_at(1);
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

impl Piece {
    fn variable(name: &str) -> Option<Self> {
        Some(match name {
            "scheme" | "pass_access_scheme" => Self::Scheme,
            "host" | "server_name" => Self::Host,
            "http_host" | "best_http_host" => Self::HostAndPort,
            "request_uri" => Self::PathAndQuery,
            "uri" | "document_uri" => Self::Path,
            "args" | "query_string" => Self::Query,
            "is_args" => Self::QueryMark,
            "remote_addr" | "binary_remote_addr" => Self::Client,
            "namespace" => Self::Namespace,
            "service_name" => Self::ServiceName,
            "service_port" => Self::ServicePort,
            _ => match name.split_once('_').filter(|(_, key)| !key.is_empty()) {
                Some(("http", key)) => Self::Header(key.replace('_', "-").parse().ok()?),
                Some(("cookie", key)) => Self::Cookie(key.into()),
                Some(("arg", key)) => Self::Parameter(key.into()),
                _ => Self::Group(name.parse().ok().filter(|group| (1..=9).contains(group))?),
            },
        })
    }

    fn value<'a>(&'a self, request: &RequestContext<'a>) -> Option<Cow<'a, str>> {
        let (uri, headers) = (&request.head.uri, &request.head.headers);
        let backend = request.route.backend.as_ref().ok();
        Some(match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Group(_) => return None,
            Self::Scheme => if request.tls { "https" } else { "http" }.into(),
            Self::Host => without_port(request.host).to_ascii_lowercase().into(),
            Self::HostAndPort => request.host.into(),
            Self::PathAndQuery => uri.path_and_query()?.as_str().into(),
            Self::Path => uri.path().into(),
            Self::Query => uri.query()?.into(),
            Self::QueryMark => uri.query().map(|_| "?")?.into(),
            Self::Client => request.client.to_string().into(),
            Self::Namespace => Cow::Borrowed(&request.route.ingress.namespace),
            Self::ServiceName => Cow::Borrowed(&backend?.service.name),
            Self::ServicePort => match &backend?.port {
                PortRef::Number(port) => port.to_string().into(),
                PortRef::Name(name) => Cow::Borrowed(name),
            },
            Self::Header(name) => String::from_utf8_lossy(headers.get(name)?.as_bytes()),
            Self::Cookie(name) => cookie(headers, name)?.into(),
            Self::Parameter(name) => named(uri.query()?.split('&'), name)?.into(),
        })
    }
}

/// The value of the request's cookie `name`.
pub(super) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let all = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    named(all.flat_map(|cookies| cookies.split(';')), name)
}

/// The value of the first `name=value` pair with this name.
fn named<'a>(mut pairs: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
