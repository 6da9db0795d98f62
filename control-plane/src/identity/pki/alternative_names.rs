//! The names that `--tls-san` adds to the server's certificate. The list is kept on disk, so that the next start notices
//! a name that was removed from it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use rustls::pki_types::DnsName;
use skiff_store::private::write_secret;

use super::{Pki, PkiError, files, tls};
use crate::util::lock;

/// The file in `pki/` with the names of the last start, one per line.
const FILE: &str = "tls-san";

/// A subject alternative name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlternativeName {
    /// A host name in lower case, which may start with `*.`.
    Dns(String),
    /// An IP address.
    Ip(IpAddr),
}

impl FromStr for AlternativeName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(ip) = text.parse() {
            return Ok(Self::Ip(ip));
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_valid = DnsName::try_from(name.strip_prefix("*.").unwrap_or(&name)).is_ok();
        if is_valid {
            Ok(Self::Dns(name))
        } else {
            Err("must be a host name or an IP address, without a scheme or a port")
        }
    }
}

impl fmt::Display for AlternativeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(name) => f.write_str(name),
            Self::Ip(ip) => write!(f, "{ip}"),
        }
    }
}

impl Pki {
    /// Reissues the server's certificate if the last start had a name that `names` lacks. [`Pki::open`] has already
    /// added the new ones.
    ///
    /// # Errors
    /// [`PkiError`] for the step that failed.
    pub(crate) fn drop_former_names(&self, names: &[AlternativeName]) -> Result<(), PkiError> {
        let _replacing = lock(&self.replacing);
        let path = self.dir.join(FILE);
        let stored = std::fs::read_to_string(&path).unwrap_or_default();
        let former: BTreeSet<String> = stored.lines().map(str::to_owned).collect();
        let wanted: BTreeSet<String> = names.iter().map(ToString::to_string).collect();
        if former == wanted {
            return Ok(());
        }
        if !former.is_subset(&wanted) {
            let (authorities, all) = (self.authorities(), lock(&self.names).clone());
            let ca = authorities.serving();
            let issue = || ca.issue_server(&all);
            let (cert, key) = files::load_or_create(&self.dir, "server", |_| false, issue)?;
            let shown = tls::certified_key(&cert, &key, ca.der()).map_err(PkiError::Pair)?;
            self.current.replace(shown);
        }
        let lines: String = wanted.into_iter().map(|name| name + "\n").collect();
        Ok(write_secret(&path, lines.as_bytes())?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_parsed() {
        let cases = [
            ("API.Example.com.", Some("api.example.com")),
            ("*.example.com", Some("*.example.com")),
            ("2001:DB8::1", Some("2001:db8::1")),
            ("https://api.example.com", None),
            ("api.example.com:6443", None),
            ("192.0.2.300", None),
            ("a\nb", None),
            ("", None),
        ];
        for (text, expected) in cases {
            let found = text.parse::<AlternativeName>().map(|name| name.to_string());
            assert_eq!(found.ok().as_deref(), expected, "{text:?}");
        }
    }
}
