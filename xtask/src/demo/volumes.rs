//! The volume processes and mounts of the demo's nodes, which outlive their agents. It never touches those of another
//! cluster on this machine.

use std::fs::{self, File};
use std::path::Path;

use super::cluster::kill_recorded;
use crate::shell::{Done, TaskError, command, read};
use crate::tools::{self, Need};

/// Installs what replicated volumes need.
///
/// # Errors
/// What this machine lacks.
pub(super) fn provide() -> Done {
    for (device, module) in [("/dev/fuse", "fuse"), ("/dev/loop-control", "loop")] {
        File::open(device).map_err(|why| {
            TaskError::Missing(format!("cannot open {device}: {why}; try `modprobe {module}`"))
        })?;
    }
    tools::provide(Need::Mounts)
}

/// Kills the volume processes of the node with this data directory.
pub(super) fn kill(data_dir: &Path) -> Done {
    images(data_dir).try_for_each(|image| kill_recorded(&image.path().join("pid")))
}

/// Removes all mounts of the volumes that have a copy in this data directory. Their names are unique.
pub(super) fn unmount(data_dir: &Path) -> Done {
    for image in images(data_dir) {
        let table = fs::read_to_string("/proc/mounts").unwrap_or_default();
        let paths = table
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .filter(|path| path.starts_with("/run/skiff-volumes-"))
            .map(Path::new);
        for path in paths.filter(|path| path.ends_with(image.file_name())) {
            read(command("umount", ["--lazy", "--no-canonicalize"]).arg(path))?;
            for dir in path.ancestors().take(2) {
                // The parent stays while it has other mounts.
                fs::remove_dir(dir).ok();
            }
        }
    }
    Ok(())
}

fn images(data_dir: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(data_dir.join("replicated")).into_iter().flatten().flatten()
}
