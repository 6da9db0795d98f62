//! Checks that a tar unpacker changes nothing outside its destination. Damaged bytes would only break the header
//! checksums, so this module damages the entries and then encodes them correctly.
//!
//! Even a broken unpacker stays inside a temporary directory: the destination is nested more deeply than the paths can
//! climb, and absolute paths point into that directory.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tar::EntryType::{self, Directory, Fifo, Link, Regular, Symlink};

use crate::Cases;

/// The name of the directory that contains all entries of the valid archive.
pub const TOP: &str = "d";
/// The valid archive: type, path and link target. Its symlinks point outside the destination.
const VALID: [(EntryType, &str, &str); 7] = [
    (Directory, "d", ""),
    (Directory, "d/sub", ""),
    (Symlink, "d/up", "../.."),
    (Symlink, "d/absolute", "/secret"),
    (Regular, "d/secret", ""),
    (Regular, "d/sub/secret", ""),
    (Link, "d/hard", "d/secret"),
];
/// The values that damage puts into a path or a link target. `d/old` is for a symlink that the caller creates.
const PATHS: [&str; 11] = [
    "../secret",
    "d/../../secret",
    "d/sub/../../../new",
    "/secret",
    "/new",
    "d/up",
    "d/up/secret",
    "d/up/new",
    "d/old/secret",
    "d/absolute",
    "d/hard",
];
/// The number of directories between the temporary directory and the destination.
const DEPTH: usize = 16;
const BLOCK: usize = 512;

#[derive(Clone, Debug)]
struct Entry {
    kind: EntryType,
    path: &'static str,
    target: &'static str,
    /// The size in the header. The content is at most one block.
    size: u64,
}

#[derive(Clone, Debug)]
enum Damage {
    Kind(EntryType),
    Path(&'static str),
    Target(&'static str),
    Size(u64),
    Remove,
    CopyTo(Index),
}

fn damaged_entries() -> impl Strategy<Value = Vec<Entry>> {
    let damage = prop_oneof![
        2 => select(&[Regular, Directory, Symlink, Link, Fifo][..]).prop_map(Damage::Kind),
        4 => select(&PATHS[..]).prop_map(Damage::Path),
        2 => select(&PATHS[..]).prop_map(Damage::Target),
        1 => select(&[1, 513, 1 << 40, u64::MAX][..]).prop_map(Damage::Size),
        1 => Just(Damage::Remove),
        1 => any::<Index>().prop_map(Damage::CopyTo),
    ];
    vec((any::<Index>(), damage), 1..=3).prop_map(|damages| {
        let mut entries = valid_entries();
        for (at, damage) in damages {
            let at = at.index(entries.len());
            match damage {
                Damage::Kind(kind) => entries[at].kind = kind,
                Damage::Path(path) => entries[at].path = path,
                Damage::Target(target) => entries[at].target = target,
                Damage::Size(size) => entries[at].size = size,
                Damage::Remove => drop(entries.remove(at)),
                Damage::CopyTo(to) => {
                    entries.insert(to.index(entries.len() + 1), entries[at].clone());
                }
            }
        }
        entries
    })
}

fn valid_entries() -> Vec<Entry> {
    let entries = VALID.map(|(kind, path, target)| Entry {
        kind,
        path,
        target,
        size: if kind == Regular { 3 } else { 0 },
    });
    entries.into()
}

/// Encodes an archive whose absolute paths start at `root`, and whose entries have the owner of `root`.
fn encode(entries: &[Entry], root: &Path) -> Vec<u8> {
    let rooted = |path: &str| {
        if path.starts_with('/') { format!("{}{path}", root.display()) } else { path.to_owned() }
    };
    let (owner, mut bytes) = (root.metadata().unwrap(), Vec::new());
    for entry in entries {
        let (mut header, path) = (tar::Header::new_gnu(), rooted(entry.path));
        header.set_metadata(&owner);
        header.set_mode(0o4751);
        header.set_entry_type(entry.kind);
        header.set_size(entry.size);
        // The library's setter would reject the paths that matter here.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_link_name_literal(rooted(entry.target)).unwrap();
        header.set_cksum();
        bytes.extend(header.as_bytes());
        if entry.size > 0 {
            bytes.extend([b'x'; BLOCK]);
        }
    }
    bytes.extend([0; 2 * BLOCK]);
    bytes
}

/// Describes everything in `dir` except `skipped`, one line per file, without following symlinks.
#[must_use]
pub fn describe(dir: &Path, skipped: Option<&Path>) -> Vec<String> {
    let (mut lines, mut pending) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(path) = pending.pop() {
        let meta = path.symlink_metadata().unwrap();
        let detail = if meta.is_dir() {
            let children = path.read_dir().unwrap().map(|child| child.unwrap().path());
            pending.extend(children.filter(|child| Some(child.as_path()) != skipped));
            String::new()
        } else if meta.is_file() {
            let content = fs::read(&path).unwrap();
            format!("{} links: {}", meta.nlink(), content.escape_ascii())
        } else {
            format!("{:?}", path.read_link().ok())
        };
        let name = path.strip_prefix(dir).unwrap();
        lines.push(format!("{name:?} {:o} {detail}", meta.mode()));
    }
    lines.sort();
    lines
}

/// Calls `unpack` with damaged archives and an empty destination. An archive counts as past the first check if
/// anything was created in the destination.
///
/// # Panics
/// If `unpack` rejects the valid archive, or changes anything outside the destination.
pub fn assert_confined(cases: Cases, unpack: impl Fn(&[u8], &Path) -> io::Result<()>) {
    let temporary = tempfile::tempdir().unwrap();
    let root = temporary.path();
    let to: PathBuf = root.join("n/".repeat(DEPTH)).join("to");
    fs::create_dir_all(&to).unwrap();
    for dir in to.ancestors().skip(1).take(2).chain([root]) {
        fs::write(dir.join("secret"), "hidden").unwrap();
    }
    let before = describe(root, Some(&to));
    unpack(&encode(&valid_entries(), root), &to).unwrap();
    cases.run(&damaged_entries(), |entries| {
        fs::remove_dir_all(&to).unwrap();
        fs::create_dir(&to).unwrap();
        let outcome = unpack(&encode(&entries, root), &to);
        let after = describe(root, Some(&to));
        assert_eq!(after, before, "changed outside the destination: {outcome:?}");
        to.read_dir().unwrap().next().is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "changed outside the destination")]
    fn an_unpacker_that_follows_symlinks_is_detected() {
        let cases = Cases { count: 150, deep_percent: 0 };
        assert_confined(cases, |bytes, to| {
            for entry in tar::Archive::new(bytes).entries()? {
                let mut entry = entry?;
                let path = entry.path()?.into_owned();
                let climbs = path.is_absolute() || path.iter().any(|part| part == "..");
                if !climbs && !entry.header().entry_type().is_hard_link() {
                    entry.unpack(to.join(path))?;
                }
            }
            Ok(())
        });
    }
}
