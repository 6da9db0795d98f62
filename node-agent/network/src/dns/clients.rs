//! Records the namespace of each Compose service's pod on this node, by its address. Programs such as nginx ask for a
//! service's short name without a search domain, as Docker allows.
//!
//! Each record is a symbolic link in the DNS server's directory, so it outlasts both that process and the agent.

use std::net::IpAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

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
    pub fn set(&self, address: IpAddr, namespace: Option<&str>) -> io::Result<()> {
        let (link, known) = (self.0.join(address.to_string()), self.namespace(address));
        if known.as_deref() == namespace {
            return Ok(());
        }
        if known.is_some() {
            fs::remove_file(&link)?;
        }
        let Some(namespace) = namespace else {
            return Ok(());
        };
        fs::create_dir_all(&self.0)?;
        symlink(namespace, link)
    }

    pub(super) fn namespace(&self, address: IpAddr) -> Option<String> {
        let target = fs::read_link(self.0.join(address.to_string())).ok()?;
        target.into_os_string().into_string().ok()
    }
}
