//! This program with its libraries, as the root file system of an image. In a container of that image, Skiff reads a Docker
//! volume as it reads its own for a backup. No registry and no program of Docker's machine is needed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::Path;

/// The size of a tar block.
const BLOCK: u64 = 512;
/// The directory that a container of the image writes to its output as an archive.
pub const VOLUME: &str = "/volume";
/// The command of that container.
pub const COMMAND: [&str; 3] = ["/skiff", "pack-volume", VOLUME];
/// Its environment.
pub const ENVIRONMENT: &str = "LD_LIBRARY_PATH=/lib";
/// Docker's name for the architecture of this program.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The files, as a tar archive.
///
/// # Errors
/// If one cannot be opened, as on another system than Linux.
pub fn files() -> io::Result<Box<dyn Read + Send>> {
    let maps = fs::read_to_string("/proc/self/maps")?;
    let paths: BTreeSet<_> =
        maps.lines().filter_map(|line| line.split_whitespace().nth(5)).map(Path::new).collect();
    let mut archive = entry("skiff", Path::new("/proc/self/exe"))?;
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_loader = name.starts_with("ld-linux");
        if is_loader || name.starts_with("lib") && name.contains(".so") {
            archive = Box::new(archive.chain(entry(&format!("lib/{}", soname(&name)), path)?));
        }
        // A program for amd64 looks for it there.
        if is_loader {
            archive = Box::new(archive.chain(entry(&format!("lib64/{name}"), path)?));
        }
    }
    Ok(Box::new(archive.chain(io::repeat(0).take(2 * BLOCK))))
}

/// The name by which a library is looked up. Its file may have a longer version.
fn soname(file: &str) -> &str {
    let version = file.find(".so.").map_or(file.len(), |at| at + ".so.".len());
    let minor = file.match_indices('.').map(|(at, _)| at).find(|at| *at >= version);
    minor.and_then(|end| file.get(..end)).unwrap_or(file)
}

fn entry(name: &str, path: &Path) -> io::Result<Box<dyn Read + Send>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    let mut header = tar::Header::new_gnu();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o755);
    header.set_cksum();
    let padding = io::repeat(0).take(size.next_multiple_of(BLOCK) - size);
    Ok(Box::new(Cursor::new(*header.as_bytes()).chain(file.take(size)).chain(padding)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_runs_from_its_files_alone() {
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(files().unwrap()).unpack(dir.path()).unwrap();
        let mut loaders = fs::read_dir(dir.path().join("lib64")).unwrap();
        let listed = std::process::Command::new(loaders.next().unwrap().unwrap().path())
            .args(["--inhibit-cache", "--library-path", "lib", "--list", "./skiff"])
            .current_dir(dir.path())
            .output()
            .unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        assert!(listed.contains("libc.so.6 => lib/libc.so.6"), "{listed}");
        assert!(!listed.contains("=> /lib") && !listed.contains("=> /usr"), "{listed}");
        assert_eq!(["libz.so.1.2.13", "libc.so.6"].map(soname), ["libz.so.1", "libc.so.6"]);
    }
}
