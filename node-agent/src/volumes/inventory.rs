//! Lists the data that the node holds, and labels it: `volumes/NAME.json` describes the directory or image `NAME`, and
//! `volumes/live.NAMESPACE.CLAIM` links to a claim's directory. Never changes a volume's data.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use skiff_api::finding::DiskSpace;
use skiff_api::volume::inventory::{Label, Labels, Report, Role};
use skiff_api::volume::{FOLDER, is_directory_name, replication};
use skiff_util::disk::{self, Durability};

use super::Volumes;

/// The prefix of the links to the directories of claims.
const LIVE: &str = "live.";

impl Volumes {
    /// Stores the labels, and reports all directories and images.
    pub(crate) fn inventory(&self, labels: &Labels) -> io::Result<Report> {
        let data_dir = self.data_dir().ok_or(io::ErrorKind::NotFound)?;
        let root = data_dir.join(FOLDER);
        let report = Report {
            directories: list(&root, &root)?,
            images: list(&root, &data_dir.join(replication::FOLDER))?,
            disk: self.managed.disk().map(|disk| DiskSpace {
                total_bytes: disk.total_bytes,
                free_bytes: disk.free_bytes,
            }),
        };
        // A full disk must not prevent the report, which leads to a purge of the trash.
        if let Err(error) = store(&root, labels, &report) {
            tracing::warn!(%error, "cannot store the labels of volumes");
        }
        Ok(report)
    }

    /// The directories of all volumes, with their labels.
    pub(crate) fn labelled_directories(&self) -> Vec<(PathBuf, Label)> {
        let mut all = Vec::new();
        let Some(data_dir) = self.data_dir() else {
            return all;
        };
        let root = data_dir.join(FOLDER);
        for parent in [&root, &data_dir.join(replication::FOLDER)] {
            let found = list(&root, parent).unwrap_or_default().into_iter();
            all.extend(found.map(|(name, label)| (parent.join(name), label)));
        }
        all
    }
}

/// The volumes in `dir`, with their labels from `root`.
fn list(root: &Path, dir: &Path) -> io::Result<Labels> {
    let found =
        names(dir)?.into_iter().filter(|name| is_directory_name(name) && dir.join(name).is_dir());
    Ok(found.map(|name| (name.clone(), read(root, &name))).collect())
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into())).collect(),
    }
}

fn read(root: &Path, name: &str) -> Label {
    let text = fs::read(root.join(name).with_extension("json"));
    serde_json::from_slice(&text.unwrap_or_default()).unwrap_or_default()
}

fn store(root: &Path, labels: &Labels, held: &Report) -> io::Result<()> {
    let mut links = BTreeMap::new();
    for (name, label) in labels.iter().filter(|(name, _)| is_directory_name(name)) {
        if read(root, name) != *label {
            DirBuilder::new().recursive(true).mode(0o700).create(root)?;
            let (path, draft) = (root.join(name).with_extension("json"), root.join(".label"));
            // If the write fails, no label is safer than one that calls live data a copy.
            if label.role == Role::Live {
                crate::host::ignore_not_found(fs::remove_file(&path))?;
            }
            let line = serde_json::to_string(label)? + "\n";
            disk::replace(&path, &draft, 0o666, Durability::Synced, line.as_bytes())?;
        }
        if label.role == Role::Live && held.directories.contains_key(name) {
            links.insert(format!("{LIVE}{}", label.claim.replace('/', ".")), Path::new(name));
        }
    }
    for name in names(root)? {
        let path = root.join(&name);
        let is_stale = match (fs::read_link(&path), name.strip_suffix(".json")) {
            (Ok(target), _) => name.starts_with(LIVE) && links.get(&name) != Some(&&*target),
            (Err(_), Some(of)) => {
                [labels, &held.directories, &held.images].iter().all(|all| !all.contains_key(of))
                    && !read(root, of).volume.is_empty()
            }
            (Err(_), None) => false,
        };
        if is_stale {
            fs::remove_file(path)?;
        }
    }
    for (link, target) in links {
        // The link may exist, or the claim's name may be too long for one.
        symlink(target, root.join(link)).ok();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_outlive_the_cluster_state_and_the_link_follows_the_claim() {
        let dir = tempfile::tempdir().unwrap();
        let (volumes, root) = (Volumes::new(dir.path()), dir.path().join(FOLDER));
        for path in ["volumes/a", "volumes/b", "volumes/c.draft", "replicated/r"] {
            fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        let label =
            |role| Label { role, claim: "shop/db".into(), volume: "v".into(), ..Label::default() };
        for (live, copy) in [("a", "b"), ("b", "a")] {
            let labels = [(live, Role::Live), (copy, Role::Copy), ("../x", Role::Live)];
            volumes
                .inventory(&labels.map(|(name, role)| (name.into(), label(role))).into())
                .unwrap();
            assert_eq!(fs::read_link(root.join("live.shop.db")).unwrap(), Path::new(live));
        }
        assert!(!dir.path().join("x.json").exists());
        fs::remove_dir(root.join("a")).unwrap();
        let report = volumes.inventory(&Labels::new()).unwrap();
        assert_eq!(report.directories, [("b".into(), label(Role::Live))].into());
        assert_eq!(report.images, [("r".into(), Label::default())].into());
        let mut left = names(&root).unwrap();
        left.sort();
        assert_eq!(left, ["b", "b.json", "c.draft"]);
    }
}
