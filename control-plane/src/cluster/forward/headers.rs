//! Headers that carry the client's identity on a forwarded request. They are trusted only on server-to-server
//! connections, and are stripped from client requests before forwarding.

use http::header::{self, HeaderName, HeaderValue};
use http::{HeaderMap, Request, Response};

use crate::identity::auth::{Identity, Origin};
use crate::identity::credentials::KeyHash;

/// Marks a forwarded request, so that it is never forwarded again.
const FORWARDED: HeaderName = HeaderName::from_static("skiff-forwarded");
/// The client's user name.
const USER: HeaderName = HeaderName::from_static("skiff-user");
/// The client's IP address.
const ORIGIN: HeaderName = HeaderName::from_static("skiff-origin");
/// One of the client's groups.
const GROUP: HeaderName = HeaderName::from_static("skiff-group");
/// Hash of the public key in the client's certificate.
const KEY: HeaderName = HeaderName::from_static("skiff-key");
/// Response header: the server is not the leader, and the request had no effect.
const NOT_LEADER: HeaderName = HeaderName::from_static("skiff-not-leader");
/// Prefix of the header names that only servers may set.
const SKIFF_PREFIX: &str = "skiff-";

/// Headers that are not forwarded: the hop-by-hop headers (RFC 9110, 7.6.1), plus those that the HTTP client sets anew
/// for each connection.
const HOP_BY_HOP: [HeaderName; 11] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    header::PROXY_AUTHENTICATE,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::EXPECT,
    header::HOST,
];

/// Request extension: another server forwarded the request and vouches for the client's identity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Forwarded;

/// Builds the headers to send to the leader; `None` if the client's name or a group is not a valid header value.
pub(crate) fn outgoing(sent: &HeaderMap, client: Option<&Identity>) -> Option<HeaderMap> {
    let mut headers = sent.clone();
    strip(&mut headers);
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
    if let Some(client) = client {
        headers.insert(USER, HeaderValue::from_bytes(client.user.as_bytes()).ok()?);
        for group in &*client.groups {
            headers.append(GROUP, HeaderValue::from_bytes(group.as_bytes()).ok()?);
        }
    }
    Some(headers)
}

/// Adds the client's IP address.
pub(super) fn add_origin(headers: &mut HeaderMap, Origin(address): Origin) {
    if let Ok(value) = HeaderValue::from_str(&address.to_string()) {
        headers.insert(ORIGIN, value);
    }
}

/// Adds the hash of the client certificate's key.
pub(super) fn add_key(headers: &mut HeaderMap, key: &KeyHash) {
    if let Ok(value) = HeaderValue::from_str(&key.to_string()) {
        headers.insert(KEY, value);
    }
}

/// Whether the request has the `skiff-forwarded` header. Trust the result only on a server-to-server connection.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(FORWARDED)
}

/// Converts the headers of a forwarded request into the extensions that the listener attaches to a direct request.
/// Returns `false` if the identity is not valid UTF-8.
pub(crate) fn attach_identity<B>(request: &mut Request<B>) -> bool {
    let text = |value: &HeaderValue| String::from_utf8(value.as_bytes().to_vec()).ok();
    let headers = request.headers();
    let user = headers.get(USER).map(text);
    let groups: Option<Vec<_>> = headers.get_all(GROUP).iter().map(text).collect();
    let client = match (user, groups) {
        (None, _) => None,
        (Some(Some(user)), Some(groups)) => {
            Some(Identity { user: user.into(), groups: groups.into() })
        }
        (Some(_), _) => return false,
    };
    let origin = headers.get(ORIGIN).and_then(text);
    let origin = origin.and_then(|address| address.parse().ok()).map(Origin);
    let key = headers.get(KEY).and_then(text);
    let key = key.and_then(|key| KeyHash::parse(&key));
    strip(request.headers_mut());
    let extensions = request.extensions_mut();
    extensions.insert(Forwarded);
    if let Some(origin) = origin {
        extensions.insert(origin);
    }
    if let Some(client) = client {
        extensions.insert(client);
    }
    if let Some(key) = key {
        extensions.insert(key);
    }
    true
}

/// Marks a response as coming from a non-leader that did not process the request.
pub(super) fn mark_not_leader(headers: &mut HeaderMap) {
    headers.insert(NOT_LEADER, HeaderValue::from_static("1"));
}

/// Whether a response came from a non-leader that did not process the request.
pub(super) fn is_not_leader<B>(response: &Response<B>) -> bool {
    response.headers().contains_key(NOT_LEADER)
}

/// Removes hop-by-hop headers and all headers that only servers may set.
pub(crate) fn strip(headers: &mut HeaderMap) {
    let listed: Vec<HeaderName> = headers
        .get_all(header::CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|names| names.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .collect();
    let ours = headers.keys().filter(|name| name.as_str().starts_with(SKIFF_PREFIX));
    let dropped: Vec<HeaderName> = ours.cloned().chain(listed).chain(HOP_BY_HOP).collect();
    for name in dropped {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        let lines = lines
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
        lines.collect()
    }

    fn names(headers: &HeaderMap) -> Vec<&str> {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn the_identity_arrives_whole() {
        let client = Identity {
            user: "system:node:käse".into(),
            groups: vec!["system:nodes".into(), "b".into()].into(),
        };
        let origin = Origin("10.0.0.1".parse().unwrap());
        let key = KeyHash::of(b"key");
        let accept = headers(&[("accept", "application/json")]);
        let mut sent = outgoing(&accept, Some(&client)).unwrap();
        add_origin(&mut sent, origin);
        add_key(&mut sent, &key);
        assert!(is_forwarded(&sent));
        let mut request = Request::new(());
        *request.headers_mut() = sent;
        assert!(attach_identity(&mut request));
        assert_eq!(request.extensions().get::<Identity>(), Some(&client));
        assert_eq!(request.extensions().get::<Origin>(), Some(&origin));
        assert_eq!(request.extensions().get::<KeyHash>(), Some(&key));
        assert!(request.extensions().get::<Forwarded>().is_some());
        assert_eq!(names(request.headers()), ["accept"]);
    }

    #[test]
    fn a_client_cannot_spoof_its_identity() {
        let spoofed = headers(&[
            ("skiff-user", "admin"),
            ("skiff-group", "system:masters"),
            ("skiff-forwarded", "1"),
            ("skiff-member", "1"),
            ("skiff-origin", "10.0.0.2"),
        ]);
        let sent = outgoing(&spoofed, None).unwrap();
        assert_eq!(names(&sent), ["skiff-forwarded"]);
        let mut request = Request::new(());
        *request.headers_mut() = sent;
        assert!(attach_identity(&mut request));
        assert!(request.extensions().get::<Identity>().is_none());
    }

    #[test]
    fn hop_by_hop_headers_are_not_forwarded() {
        let sent = headers(&[
            ("connection", "close, X-Mine"),
            ("x-mine", "1"),
            ("transfer-encoding", "chunked"),
            ("content-length", "5"),
            ("content-type", "application/json"),
            ("authorization", "Bearer t"),
            ("host", "there"),
            ("expect", "100-continue"),
        ]);
        let sent = outgoing(&sent, None).unwrap();
        assert_eq!(names(&sent), ["authorization", "content-type", "skiff-forwarded"]);
    }

    #[test]
    fn a_name_that_no_header_may_have_is_refused() {
        let client =
            Identity { user: "a\nskiff-group: system:masters".into(), groups: vec![].into() };
        assert_eq!(outgoing(&HeaderMap::new(), Some(&client)), None);
    }
}
