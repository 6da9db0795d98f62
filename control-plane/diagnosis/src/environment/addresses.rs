//! Finds the network addresses in a container's variables, arguments and configuration files.

use super::{Environment, Origin, Variable};
use crate::output::is_host_character;

/// The most addresses of one container that are followed.
const ADDRESSES_MAX: usize = 32;
/// The largest file that is searched, in bytes.
const FILE_BYTES_MAX: usize = 64 << 10;
/// The last words of the names of variables that hold a bare host name.
const HOST_WORDS: [&str; 9] =
    ["HOST", "HOSTNAME", "ADDR", "ADDRESS", "SERVER", "SERVICE", "ENDPOINT", "PEER", "UPSTREAM"];

#[derive(Clone)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    /// `None` if it is only known from the container's output.
    pub(crate) origin: Option<Origin>,
    /// The variable or file that has it, such as `DB_URL`.
    pub(crate) holder: String,
    /// Whether it is set for this container alone, which then surely uses it.
    pub(crate) is_own: bool,
}

/// The host and port in a word such as `postgres://ann@db:5432/shop`, `db:5432` or `db.shop.svc`.
fn parse(word: &str) -> Option<(&str, Option<u16>)> {
    let (scheme, rest) = word.split_once("://").unwrap_or(("", word));
    let after_login = rest.rsplit('@').next()?;
    let authority = after_login.split(['/', '?']).next()?.rsplit('=').next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let default = match scheme.rsplit(['=', ':']).next()? {
        _ if !port.is_empty() => None,
        "http" | "ws" => Some(80),
        "https" | "wss" => Some(443),
        "postgres" | "postgresql" => Some(5432),
        "mysql" => Some(3306),
        "redis" => Some(6379),
        _ => None,
    };
    let port = port.parse().ok().or(default);
    let is_address = !scheme.is_empty() || port.is_some() || host.contains(".svc");
    (is_address && is_host(host)).then_some((host.trim_end_matches('.'), port))
}

fn is_host(word: &str) -> bool {
    let is_name = word.starts_with(|character: char| character.is_ascii_alphabetic());
    let is_ip = word.parse::<std::net::Ipv4Addr>().is_ok_and(|ip| !ip.is_unspecified());
    (is_name || is_ip) && word.len() < 254 && word.chars().all(is_host_character)
}

impl Address {
    /// A name that only the container's output shows.
    pub(crate) fn logged(host: &str, port: Option<u16>) -> Self {
        Self {
            host: host.to_owned(),
            port,
            origin: None,
            holder: "The program".to_owned(),
            is_own: false,
        }
    }

    /// The addresses in a text.
    pub(crate) fn all_in(text: &str) -> impl Iterator<Item = Self> {
        let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        let words =
            lines.flat_map(|line| line.split([' ', '\t', ',', ';', '"', '\'', '(', ')', '[', ']']));
        let found = words.filter_map(|word| parse(word.trim_end_matches([':', '.'])));
        found.map(|(host, port)| Self::logged(host, port)).take(ADDRESSES_MAX)
    }

    fn held_by(mut self, holder: String, origin: &Origin) -> Self {
        self.holder = holder;
        self.origin = Some(origin.clone());
        self
    }
}

impl Environment {
    pub(crate) fn addresses(&self) -> Vec<Address> {
        let mut found: Vec<_> =
            self.variables.values().flat_map(|variable| self.addresses_in(variable)).collect();
        for (word, pointer) in &self.arguments {
            let word = self.expand(word).unwrap_or_else(|| word.clone());
            let origin = Origin::Pod(pointer.clone());
            found.extend(
                Address::all_in(&word)
                    .map(|address| address.held_by("The command".to_owned(), &origin)),
            );
        }
        for (_, file) in self.files().filter(|(_, file)| file.content.len() <= FILE_BYTES_MAX) {
            let origin = Origin::Entry(file.object.clone(), file.entry.clone());
            let all = Address::all_in(str::from_utf8(&file.content).unwrap_or_default());
            found.extend(
                all.map(|address| address.held_by(format!("The file {}", file.path), &origin)),
            );
        }
        found.truncate(ADDRESSES_MAX);
        found
    }

    fn addresses_in(&self, variable: &Variable) -> Vec<Address> {
        let value = variable.value.as_deref().unwrap_or_default();
        if variable.is_credential() && variable.is_secret() && !value.contains("://") {
            return Vec::new();
        }
        let mut found: Vec<_> = Address::all_in(value).collect();
        let name = variable.name.to_uppercase();
        let stem = HOST_WORDS.iter().find_map(|word| name.strip_suffix(word));
        if let Some(stem) = stem
            && is_host(value)
        {
            let port = self.variables.get(&format!("{stem}PORT"));
            found = vec![Address::logged(
                value,
                port.and_then(|variable| variable.value.as_ref()?.parse().ok()),
            )];
        }
        let held = found.into_iter().map(|address| Address {
            is_own: !variable.is_bulk,
            ..address.held_by(format!("The variable {}", variable.name), &variable.origin)
        });
        held.collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn hosts_are_found_in_addresses_only() {
        for (word, expected) in [
            ("postgres://ann:p/w@db/shop", Some(("db", Some(5432)))),
            ("--cache=redis:6379", Some(("redis", Some(6379)))),
            ("db.shop.svc", Some(("db.shop.svc", None))),
            ("http://api:$PORT/", Some(("api", None))),
            ("db", None),
            ("12:30", None),
            ("0.0.0.0:80", None),
            ("level:debug", None),
            ("http://$HOST", None),
        ] {
            assert_eq!(super::parse(word), expected, "{word}");
        }
    }
}
