//! Builds the disks of emulated machines that are set up like Debian's cloud images.

use crate::counterparts::UNPACK;
use crate::shell::{Done, TaskError};
use crate::{clients, tools};

/// Each release's number and suite.
const RELEASES: [(u8, &str); 2] = [(12, "bookworm"), (13, "trixie")];

/// Unpacks QEMU. As a system package, it would conflict with a `qemu-utils` of another version.
const QEMU: &str = "unpack_with_libraries '^libspice|^libgst' bookworm qemu-system-x86 qemu-system-common qemu-system-data seabios ipxe-qemu
    wrap root/usr/bin/qemu-system-x86_64
    bin/qemu-system-x86_64 --version";

/// Installs `qemu`, and builds `guest-12` and `guest-13`.
pub(crate) fn provide() -> Done {
    if !cfg!(target_arch = "x86_64") {
        return Err(TaskError::Missing("the guests require x86-64".into()));
    }
    clients::install("qemu", &format!("{UNPACK}{QEMU}"))?;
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
