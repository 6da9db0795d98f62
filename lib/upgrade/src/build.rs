//! Identifies binaries. Two builds may have the same version number, so a *build id* tells them apart: the first digits
//! of the file's SHA-256 hash.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::LazyLock;

use ring::digest::{Context, SHA256};
use skiff_util::layout::{self, BUILD_ID_LENGTH, Role};

/// The version number of the running binary.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The running binary, even if its file has been replaced since.
pub const OWN_BINARY: &str = "/proc/self/exe";

/// The file in which the Debian package records the SHA-256 hash of its binary.
const PACKAGE_HASH: &str = "/usr/share/skiff/sha256";

/// Size of each read while hashing. The file is never mapped or read whole, which would raise the process's memory use.
const CHUNK_BYTES: usize = 16 << 10;

/// The build id of the running binary; empty if it cannot be read. The first call blocks while it hashes the file,
/// unless that is an installed binary, whose path has the id.
#[must_use]
pub fn own() -> &'static str {
    static OWN: LazyLock<String> = LazyLock::new(|| {
        let hashed = || Some(id_of(&sha256(Path::new(OWN_BINARY)).ok()?)?.to_owned());
        installed().or_else(hashed).unwrap_or_default()
    });
    &OWN
}

/// The build id of the running binary, if that is one of the installed binaries.
pub(crate) fn installed() -> Option<String> {
    let path = fs::read_link(OWN_BINARY).ok()?;
    let id = path.parent()?.file_name()?.to_str()?;
    // /usr/local may be a symbolic link.
    let is_installed = is_id(id) && fs::canonicalize(layout::binary(id)).ok()? == path;
    is_installed.then(|| id.to_owned())
}

/// Whether the Debian package has another binary than a role's service, and was installed after it. An older package
/// does not count, because `skiff upgrade` leaves one behind.
#[must_use]
pub fn is_package_unused(role: Role) -> bool {
    is_other_and_later(Path::new(PACKAGE_HASH), &role.link()).unwrap_or(false)
}

fn is_other_and_later(hash_file: &Path, link: &Path) -> io::Result<bool> {
    // dpkg sets a file's modification time to that of the build, so only the change time tells when it was installed.
    let changed = |path| fs::symlink_metadata(path).map(|file| (file.ctime(), file.ctime_nsec()));
    let hash = fs::read_to_string(hash_file)?;
    let running = fs::read_link(link)?;
    let is_other = id_of(hash.trim()).is_some_and(|id| running != layout::binary(id));
    Ok(is_other && changed(hash_file)? > changed(link)?)
}

/// The SHA-256 hash of a file, in hex.
///
/// # Errors
/// If the file cannot be read.
pub fn sha256(path: &Path) -> io::Result<String> {
    let (mut file, mut hash) = (File::open(path)?, Context::new(&SHA256));
    let mut chunk = [0; CHUNK_BYTES];
    loop {
        match file.read(&mut chunk)? {
            0 => return Ok(hex::encode(hash.finish())),
            length => hash.update(chunk.get(..length).unwrap_or_default()),
        }
    }
}

/// The build id that belongs to a hash; `None` if the hash is malformed.
#[must_use]
pub fn id_of(sha256: &str) -> Option<&str> {
    let is_hash = sha256.len() == 2 * SHA256.output_len() && is_hex(sha256);
    if is_hash { sha256.get(..BUILD_ID_LENGTH) } else { None }
}

/// Whether `text` is a well-formed build id, and therefore safe as a file name.
#[must_use]
pub fn is_id(text: &str) -> bool {
    text.len() == BUILD_ID_LENGTH && is_hex(text)
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'))
}

/// Formats a version and a build id as semantic versioning does: `1.2.3+0123456789ab`.
#[must_use]
pub fn label(version: &str, build: &str) -> String {
    match build {
        "" => version.to_owned(),
        build => format!("{version}+{build}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_id_is_the_start_of_the_hash() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, vec![b'a'; 1_000_000]).unwrap();
        let hash = sha256(file.path()).unwrap();
        assert_eq!(id_of(&hash), Some("cdc76e5c9914"));
        assert!(is_id(own()), "{}", own());
    }

    #[test]
    fn a_package_counts_if_it_is_another_build_and_was_installed_last() {
        let directory = tempfile::tempdir().unwrap();
        let hash = directory.path().join("sha256");
        let link = directory.path().join("server");
        let switch = |digit: &str| {
            fs::remove_file(&link).ok();
            std::os::unix::fs::symlink(layout::binary(&digit.repeat(12)), &link).unwrap();
        };
        // File times are coarse, so two changes may get the same one.
        let install = |digit: &str| loop {
            fs::write(&hash, digit.repeat(64) + "\n").unwrap();
            let time = |path| fs::symlink_metadata(path).unwrap().modified().unwrap();
            if time(&hash) > time(&link) {
                break;
            }
        };
        switch("a");
        install("a");
        assert!(!is_other_and_later(&hash, &link).unwrap(), "reinstalled");
        install("b");
        assert!(is_other_and_later(&hash, &link).unwrap(), "a new package");
        switch("c");
        assert!(!is_other_and_later(&hash, &link).unwrap(), "upgraded since");
    }

    #[test]
    fn only_hex_digits_become_file_names() {
        for text in ["", "../../../etc", "0123456789AB", "0123456789a", "é123456789a"] {
            assert!(!is_id(text), "{text}");
            assert_eq!(id_of(&format!("{text:0<63}/")), None, "{text}");
        }
    }
}
