//! Reads an archive of `docker save`, in the layout of any Docker version and image store. It extracts no path.

mod index;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use skiff_api::image::record::{BYTES_MAX, Blob, Digest, MARK_PREFIX, Record};

use crate::blob::{Reader, digest, invalid};

/// Size limit of a manifest or a configuration, as in registries.
const JSON_BYTES_MAX: u64 = 4 << 20;
/// Limits the memory for an archive that is not an image.
const ENTRIES_MAX: usize = 20_000;
/// As many names as a cluster records. Each costs a copy of its image's list of layers.
const NAMES_MAX: usize = 1000;
/// zstd's default, which is faster than most links.
const LEVEL: i32 = 3;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: PathBuf,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<PathBuf>>,
}

#[derive(Deserialize)]
struct Config {
    os: String,
    architecture: String,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<Digest>,
}

/// A range of a file.
#[derive(Clone)]
struct Part {
    file: Arc<File>,
    offset: u64,
    size: u64,
}

impl Read for Part {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let most = into.len().min(self.size.try_into().unwrap_or(usize::MAX));
        let count = self.file.read_at(into.split_at_mut(most).0, self.offset)?;
        self.offset += count as u64;
        self.size -= count as u64;
        Ok(count)
    }
}

impl Part {
    fn whole(file: Arc<File>) -> io::Result<Self> {
        Ok(Self { size: file.metadata()?.len(), file, offset: 0 })
    }

    fn start(&self, bytes: u64) -> io::Result<Vec<u8>> {
        let mut start = Vec::new();
        self.clone().take(bytes).read_to_end(&mut start)?;
        Ok(start)
    }

    /// `None` if it is not compressed.
    fn decompressed(&self) -> io::Result<Option<Reader>> {
        let decoder: Reader = match self.start(4)?[..] {
            [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(self.clone())),
            [0x28, 0xb5, 0x2f, 0xfd] => Box::new(zstd::Decoder::new(self.clone())?),
            _ => return Ok(None),
        };
        Ok(Some(Box::new(decoder.take(BYTES_MAX))))
    }

    fn plain_size(&self) -> io::Result<u64> {
        match self.decompressed()? {
            Some(mut plain) => io::copy(&mut plain, &mut io::sink()),
            None => Ok(self.size),
        }
    }
}

/// The files of an archive.
struct Entries(BTreeMap<PathBuf, Part>);

impl Entries {
    fn of(whole: &Part) -> io::Result<Self> {
        let mut file = &*whole.file;
        file.rewind()?;
        let mut parts = BTreeMap::new();
        let mut links = Vec::new();
        for entry in tar::Archive::new(file).entries_with_seek()?.take(ENTRIES_MAX) {
            let entry = entry?;
            let path = normalize(&entry.path()?);
            let part =
                Part { offset: entry.raw_file_position(), size: entry.size(), ..whole.clone() };
            if part.offset.saturating_add(part.size) > whole.size {
                return Err(invalid("the archive is truncated"));
            }
            match entry.link_name()? {
                // Docker before version 25 links a repeated layer.
                Some(target) => links.push((normalize(&path.with_file_name(&*target)), path)),
                None => drop(parts.insert(path, part)),
            }
        }
        for (target, path) in links {
            parts.extend(parts.get(&target).cloned().map(|part| (path, part)));
        }
        Ok(Self(parts))
    }

    fn get(&self, path: &Path) -> io::Result<&Part> {
        let missing = || invalid(format!("the archive lacks {}", path.display()));
        self.0.get(&normalize(path)).ok_or_else(missing)
    }
}

fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::ParentDir => _ = normal.pop(),
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    normal
}

/// The named images of an archive.
#[derive(Clone, Default)]
pub struct Saved {
    /// One record for each name and platform.
    pub records: Vec<Record>,
    blobs: BTreeMap<Digest, Part>,
}

impl Saved {
    /// Reads the index of an archive. One that is compressed with gzip or zstd is first unpacked into the directory
    /// `scratch`. The layers whose sizes are `known` are not read.
    ///
    /// # Errors
    /// If the file is no such archive, or an image has no name.
    pub fn open(file: File, scratch: &Path, known: &BTreeMap<Digest, u64>) -> io::Result<Self> {
        let mut whole = Part::whole(file.into())?;
        if let Some(mut plain) = whole.decompressed()? {
            let mut unpacked = tempfile::tempfile_in(scratch)?;
            io::copy(&mut plain, &mut unpacked)?;
            whole = Part::whole(unpacked.into())?;
        }
        let entries = Entries::of(&whole)?;
        let manifests = entries.get(Path::new("manifest.json"))?.start(JSON_BYTES_MAX)?;
        let mut saved = Self::default();
        for manifest in serde_json::from_slice::<Vec<Manifest>>(&manifests)? {
            let mut names = manifest.repo_tags.unwrap_or_default();
            names.retain(|name| !name.starts_with(MARK_PREFIX));
            let layers =
                manifest.layers.iter().flatten().map(|path| entries.get(path).cloned().map(Some));
            saved.add(
                names,
                entries.get(&manifest.config)?,
                layers.collect::<io::Result<_>>()?,
                known,
            )?;
        }
        if saved.records.is_empty() {
            return Err(invalid("the archive has no image"));
        }
        saved.add_other_platforms(&entries, known)?;
        Ok(saved)
    }

    /// An image whose blobs are separate files. A layer whose size is `known` may be missing.
    ///
    /// # Errors
    /// If they do not form an image.
    pub fn from_files(
        name: &str,
        config: Arc<File>,
        layers: Vec<Option<Arc<File>>>,
        known: &BTreeMap<Digest, u64>,
    ) -> io::Result<Self> {
        let layers = layers.into_iter().map(|file| file.map(Part::whole).transpose());
        let mut saved = Self::default();
        saved.add(
            vec![name.to_owned()],
            &Part::whole(config)?,
            layers.collect::<io::Result<_>>()?,
            known,
        )?;
        Ok(saved)
    }

    /// `part` is the configuration.
    fn add(
        &mut self,
        names: Vec<String>,
        part: &Part,
        layers: Vec<Option<Part>>,
        known: &BTreeMap<Digest, u64>,
    ) -> io::Result<()> {
        if self.records.len() + names.len() > NAMES_MAX {
            return Err(invalid(format!("the archive has more than {NAMES_MAX} names")));
        }
        let bytes = part.start(JSON_BYTES_MAX)?;
        let Config { os, architecture, rootfs } = serde_json::from_slice(&bytes)?;
        if layers.len() != rootfs.diff_ids.len() || names.is_empty() {
            return Err(invalid("an image has no name, or lacks layers"));
        }
        let mut record = Record {
            name: String::new(),
            platform: format!("{os}/{architecture}"),
            config: Blob { digest: digest(&bytes), size: part.size },
            layers: Vec::new(),
        };
        self.blobs.insert(record.config.digest.clone(), part.clone());
        for (part, digest) in layers.into_iter().zip(rootfs.diff_ids) {
            let measure = || part.as_ref().ok_or(io::ErrorKind::NotFound)?.plain_size();
            let size = known.get(&digest).copied().map_or_else(measure, Ok)?;
            self.blobs.extend(part.map(|part| (digest.clone(), part)));
            record.layers.push(Blob { digest, size });
        }
        for name in names {
            record.name = name;
            record.validate().map_err(invalid)?;
            self.records.push(record.clone());
        }
        Ok(())
    }

    /// A blob as it is sent and stored: compressed with zstd.
    ///
    /// # Errors
    /// If the archive does not have it.
    pub fn compressed(&self, digest: &Digest) -> io::Result<Reader> {
        let part = self.blobs.get(digest).ok_or(io::ErrorKind::NotFound)?;
        let plain = part.decompressed()?.unwrap_or_else(|| Box::new(part.clone()));
        Ok(Box::new(zstd::stream::read::Encoder::new(plain, LEVEL)?))
    }
}
