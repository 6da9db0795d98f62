//! Keeps the anonymous volumes that would be deleted with their pod, as managed directories. Never deletes a file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use skiff_api::Millis;
use skiff_node_contract::compose::Options;
use skiff_repository::volume::{Entry, Space, archive};

use super::{Volumes, is_memory};
use crate::pod::DesiredPod;

/// Whether a directory exists, and holds anything but directories. One that cannot be read may.
pub(crate) fn has_files(dir: &Path) -> bool {
    let mut stop_at_file = |entry: &Entry| {
        if entry.meta.is_dir() { Ok(()) } else { Err(io::ErrorKind::DirectoryNotEmpty.into()) }
    };
    match Entry::root(dir) {
        Ok(root) => root.walk(&mut stop_at_file).is_err(),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

impl Volumes {
    /// The `emptyDir` volumes that stand for a Compose service's anonymous ones, by their paths in its container.
    pub(crate) fn anonymous_dirs(&self, pod: &DesiredPod) -> BTreeMap<String, PathBuf> {
        let options = Options::of(&pod.wire);
        let first = pod.wire.spec.iter().flat_map(|spec| spec.containers.first());
        let mounts = first.flat_map(|container| &container.volume_mounts).flatten();
        let found = mounts.filter_map(|mount| {
            let volume = pod.volumes().find(|volume| volume.name == mount.name)?;
            let is_anonymous =
                !is_memory(volume.empty_dir.as_ref()?) && options.volume(&mount.name).populate;
            is_anonymous.then(|| (mount.mount_path.clone(), self.dir(pod, volume)))
        });
        found.collect()
    }

    /// Makes a directory the managed volume `name`, if it has files. What that volume had gets another name.
    pub(crate) fn keep(&self, from: &Path, name: &str, now: Millis) -> io::Result<()> {
        if !has_files(from) {
            return Ok(());
        }
        let to = self.managed.dir(name);
        self.managed.create(name)?;
        if fs::remove_dir(&to).is_err() {
            fs::rename(&to, self.managed.dir(&format!("{name}-{}", now.0)))?;
        }
        match fs::rename(from, &to) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                self.managed.fill(name, |draft| copy(from, draft, now))
            }
            renamed => renamed.and_then(|()| Ok(rustix::fs::syncfs(File::open(to)?)?)),
        }
    }
}

fn copy(from: &Path, to: &Path, now: Millis) -> io::Result<()> {
    let (reader, writer) = io::pipe()?;
    std::thread::scope(|scope| {
        // If this fails, the archive is incomplete, which fails the unpacking.
        scope
            .spawn(move || archive::pack(from, now, writer, || archive::Consistency::NotRequested));
        archive::unpack(reader, to, Space::Shared).map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_kept_on_any_file_system_and_replace_none() {
        let data = tempfile::tempdir().unwrap();
        let volumes = Volumes::new(data.path());
        for (time, parent) in [(1, data.path()), (2, Path::new("/dev/shm"))] {
            let from = tempfile::tempdir_in(parent).unwrap();
            fs::create_dir(from.path().join("d")).unwrap();
            assert!(!has_files(from.path()));
            fs::write(from.path().join("d/f"), time.to_string()).unwrap();
            volumes.keep(from.path(), "v", Millis(time)).unwrap();
        }
        let read = |name| fs::read_to_string(volumes.managed.dir(name).join("d/f")).unwrap();
        assert_eq!([read("v"), read("v-2")], ["2", "1"]);
        assert!(!has_files(&data.path().join("missing")));
    }
}
