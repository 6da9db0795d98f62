//! Builds the disks of emulated machines that are set up like Debian's cloud images.

use crate::counterparts::UNPACK;
use crate::shell::{Done, Failure};
use crate::{clients, tools};

/// Each release's number and suite.
const RELEASES: [(u8, &str); 2] = [(12, "bookworm"), (13, "trixie")];

/// Installs QEMU, and builds `guest-12` and `guest-13`.
pub(crate) fn provide() -> Done {
    if !cfg!(target_arch = "x86_64") {
        return Err(Failure::Missing("the guests require x86-64".into()));
    }
    tools::installed("qemu-system-x86_64", "qemu-system-x86")?;
    tools::installed("debootstrap", "debootstrap")?;
    tools::installed("mke2fs", "e2fsprogs")?;
    tools::installed("ssh", "openssh-client")?;
    let script = include_str!("../../tests/clients/guest/install.sh");
    for (number, suite) in RELEASES {
        let script = format!("{UNPACK}suite={suite}\n{script}");
        clients::install_as_root(&format!("guest-{number}"), &script)?;
    }
    Ok(())
}
