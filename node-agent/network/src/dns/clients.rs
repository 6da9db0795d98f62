//! Records the namespace and the shared networks of each Compose service's pod on this node, by its address. Programs such as nginx ask for a
//! service's short name without a search domain, as Docker allows.
//!
//! Each record is a symbolic link in the DNS server's directory, so it outlasts both that process and the agent.

use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A pod that gets short names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// Its namespace.
    pub namespace: String,
    /// The networks that it shares with other projects.
    pub networks: Vec<String>,
}

/// The records in a DNS server's directory.
#[derive(Clone, Debug)]
pub struct Clients(PathBuf);

impl Clients {
    /// Those of the DNS server with this directory.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self(dir.join("clients"))
    }

    /// Records who has an address now. `None` is a pod that gets no short names.
    ///
    /// # Errors
    /// If the directory cannot be written.
    pub fn set(&self, address: IpAddr, client: Option<&Client>) -> io::Result<()> {
        let link = self.0.join(address.to_string());
        let known = self.get(address);
        if known.as_ref() == client {
            return Ok(());
        }
        if known.is_some() {
            fs::remove_file(&link)?;
        }
        let Some(Client { namespace, networks }) = client else {
            return Ok(());
        };
        fs::create_dir_all(&self.0)?;
        symlink([std::slice::from_ref(namespace), networks].concat().join(" "), link)
    }

    pub(super) fn get(&self, address: IpAddr) -> Option<Client> {
        let target = fs::read_link(self.0.join(address.to_string())).ok()?;
        let mut words = target.to_str()?.split(' ').map(str::to_owned);
        Some(Client { namespace: words.next()?, networks: words.collect() })
    }
}
