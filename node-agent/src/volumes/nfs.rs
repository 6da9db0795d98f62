//! Mounts an NFS export directly with mount(2), so that nodes do not need `mount.nfs`.

use std::ffi::CString;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;

use rustix::io::Errno;
use rustix::mount::{MountFlags, mount};
use serde::{Deserialize, Serialize};

use super::mount_points::{self, MountPoint};
use super::mounted::OPTIONS;
use crate::runtime::MountNamespace;

/// A directory exported by an NFS server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Export {
    pub(super) server: String,
    pub(super) path: String,
    pub(super) options: Vec<String>,
}

impl Export {
    /// Mounts the export at `dir`, unless it is already mounted.
    pub(super) fn mount(
        &self,
        dir: &Path,
        read_only: bool,
        space: &MountNamespace,
    ) -> io::Result<()> {
        let address = (self.server.trim_matches(['[', ']']), 0).to_socket_addrs()?.next();
        let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?.ip();
        let (source, mut flags, data) = self.arguments(address);
        if read_only {
            flags |= MountFlags::RDONLY;
        }
        let data = CString::new(data)?;
        space.enter(|| {
            if mount_points::create(dir)? == MountPoint::InUse {
                return Ok(());
            }
            mount(&source, dir, "nfs", flags, Some(&*data)).map_err(|error| match error {
                Errno::NODEV => io::Error::other(format!(
                    "cannot mount {source}: this node's kernel has no NFS support"
                )),
                other => io::Error::other(format!("cannot mount {source}: {other}")),
            })
        })
    }

    /// The source, flags and data for mount(2). Always sets `nosuid` and `nodev`, because the NFS server is untrusted.
    fn arguments(&self, address: IpAddr) -> (String, MountFlags, String) {
        let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
        let mut data = format!("addr={address}");
        for option in self.options.iter().flat_map(|options| options.split(',')) {
            match OPTIONS.iter().find(|(name, _)| *name == option) {
                Some((_, flag)) => flags |= *flag,
                None => data.extend([",", option]),
            }
        }
        if !data.contains("vers=") {
            data.push_str(",vers=4.1");
        }
        let source = match address {
            IpAddr::V4(address) => format!("{address}:{}", self.path),
            IpAddr::V6(address) => format!("[{address}]:{}", self.path),
        };
        (source, flags, data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_become_flags_or_data() {
        let cases = [
            ("hard", "addr=10.0.0.1,hard,vers=4.1", MountFlags::empty()),
            ("noatime,nfsvers=3", "addr=10.0.0.1,nfsvers=3", MountFlags::NOATIME),
        ];
        for (options, data, flag) in cases {
            let export =
                Export { server: "s".into(), path: "/e".into(), options: vec![options.into()] };
            let flags = flag | MountFlags::NOSUID | MountFlags::NODEV;
            assert_eq!(
                export.arguments([10, 0, 0, 1].into()),
                ("10.0.0.1:/e".into(), flags, data.into())
            );
        }
    }
}
