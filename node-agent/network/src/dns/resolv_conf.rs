//! Parses and formats `resolv.conf`. Pure.

use std::fmt;
use std::net::IpAddr;

/// The content of a `resolv.conf` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    /// The name servers, in order of preference.
    pub servers: Vec<IpAddr>,
    /// The search domains.
    pub searches: Vec<String>,
    /// The options as written, such as `ndots:5`.
    pub options: Vec<String>,
}

impl ResolvConf {
    /// Parses a file. Unknown lines are ignored, as by other resolvers.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut read = Self::default();
        for line in text.lines() {
            let line = line.split(['#', ';']).next().unwrap_or("");
            let mut words = line.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => {
                    // Drop an IPv6 zone (`%eth0`), which is meaningless inside a pod.
                    let address = words.next().unwrap_or_default();
                    let address = address.split('%').next().unwrap_or("");
                    read.servers.extend(address.parse::<IpAddr>());
                }
                // The last `search` or `domain` line wins.
                Some("search") => read.searches = words.filter(|name| name != ".").collect(),
                Some("domain") => read.searches = words.take(1).collect(),
                Some("options") => read.options.extend(words),
                Some(_) | None => {}
            }
        }
        read
    }

    /// Sets an option, replacing any with the same name.
    pub fn set_option(&mut self, option: &str) {
        let name = |option: &str| option.split(':').next().unwrap_or("").to_owned();
        self.options.retain(|known| name(known) != name(option));
        self.options.push(option.to_owned());
    }
}

/// Formats the content of the file.
impl fmt::Display for ResolvConf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.searches.is_empty() {
            writeln!(f, "search {}", self.searches.join(" "))?;
        }
        for server in &self.servers {
            writeln!(f, "nameserver {server}")?;
        }
        if !self.options.is_empty() {
            writeln!(f, "options {}", self.options.join(" "))?;
        }
        Ok(())
    }
}
