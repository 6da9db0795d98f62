//! Splits an absolute URI or path as Go's `url.ParseRequestURI` does. Unlike a browser's parser, it normalizes nothing.

#[derive(Default)]
pub(crate) struct Uri<'a> {
    pub(crate) scheme: &'a str,
    /// With the port, if there is one.
    pub(crate) host: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> Uri<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return None;
        }
        let (mut uri, mut rest) = (Self::default(), text.split('#').next()?);
        (rest, uri.query) = rest.split_once('?').unwrap_or((rest, ""));
        if !rest.starts_with('/') {
            (uri.scheme, rest) = rest.split_once(':')?;
            if !uri.scheme.starts_with(|first: char| first.is_ascii_alphabetic())
                || !uri.scheme.bytes().all(|byte| is_in(byte, "+-."))
            {
                return None;
            }
        }
        if let Some(after) = rest.strip_prefix("//") {
            let authority;
            (authority, rest) = after.split_at(after.find('/').unwrap_or(after.len()));
            uri.host = authority.rsplit('@').next()?;
            let is_valid = authority
                .bytes()
                .all(|byte| !byte.is_ascii() || is_in(byte, "-_.~!$&'()*+,;=:[]<>\"%@"))
                && uri.host_and_port().1.bytes().all(|byte| byte.is_ascii_digit())
                && (!uri.host.starts_with('[') || uri.host.contains(']'));
            unescape(authority).filter(|_| is_valid)?;
        }
        if rest.starts_with('/') {
            uri.path = rest;
        }
        unescape(uri.path).map(|_| uri)
    }

    /// The host without brackets, and the port.
    pub(crate) fn host_and_port(&self) -> (&'a str, &'a str) {
        let (name, port) = self
            .host
            .rsplit_once(':')
            .filter(|_| !self.host.ends_with(']'))
            .unwrap_or((self.host, ""));
        (name.trim_matches(['[', ']']), port)
    }

    pub(crate) fn escaped_path(&self) -> String {
        let mut out = String::new();
        for byte in self.path.bytes() {
            if is_in(byte, "-_.~!$&'()*+,;=:@[]%/") {
                out.push(byte.into());
            } else {
                out.push_str(&format!("%{byte:02X}"));
            }
        }
        out
    }

    /// The well-formed parameters of the query.
    pub(crate) fn query_pairs(&self) -> impl Iterator<Item = (String, String)> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';'));
        pairs.filter_map(|pair| {
            let pair = pair.replace('+', " ");
            let (key, value) = pair.split_once('=').unwrap_or((&pair, ""));
            unescape(key).zip(unescape(value))
        })
    }
}

fn is_in(byte: u8, symbols: &str) -> bool {
    byte.is_ascii_alphanumeric() || symbols.as_bytes().contains(&byte)
}

/// Decodes `%XX`; `None` if one is malformed.
fn unescape(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (code, rest) = part.split_at_checked(2)?;
        if part.starts_with('+') {
            return None;
        }
        bytes.push(u8::from_str_radix(code, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
