//! An open repository: creating and unlocking it, and reading and writing its files. Never returns data that has not been
//! authenticated and compared with its id.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::format::key::{Cipher, KeyFile, MasterKey};
use crate::format::pack::truncated;
use crate::format::snapshot::SnapshotFile;
use crate::format::{self, Id};
use crate::lock::OwnLock;
use crate::storage::{Access, Directory, Fetch, Kind, Name, Storage, batches, if_exists};
use crate::{context, damage, invalid, scratch};

/// The version of the format that has compression.
const VERSION: u32 = 2;
/// The first byte of a compressed JSON file.
const COMPRESSED: u8 = 2;
/// zstd's level.
pub(crate) const COMPRESSION: i32 = 3;
/// An irreducible polynomial of degree 53. restic requires one for its own backups; Skiff's chunker does not use it.
const POLYNOMIAL: &str = "3da3358b4dc173";
/// The number of key files that a password is tried on, as in restic.
const KEYS_MAX: usize = 20;
/// Interval between progress reports.
const TICK: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
struct Config {
    version: u32,
    id: Id,
    chunker_polynomial: String,
}

pub(crate) struct Repository<'a> {
    pub(crate) storage: &'a dyn Storage,
    pub(crate) cipher: Cipher,
    pub(crate) scratch: &'a Path,
    /// Encrypted copies of index, snapshot and lock files. An error in using it is treated as a cache miss.
    pub(crate) cache: Option<Directory>,
    pub(crate) held: Cell<Option<OwnLock>>,
    /// The bytes that the operation has processed, and their expected total.
    pub(crate) progress: Cell<(u64, Option<u64>)>,
    /// The bytes that it has uploaded.
    pub(crate) added: Cell<u64>,
    ticked: Cell<Instant>,
}

/// Returns the master key. With `may_create`, creates the repository if there is none.
pub(crate) fn unlock(
    storage: &dyn Storage,
    password: &str,
    may_create: bool,
) -> io::Result<MasterKey> {
    if password.is_empty() {
        return Err(io::Error::new(ErrorKind::PermissionDenied, "the password is empty"));
    }
    let read_config = || if_exists(storage.access(Access::Get(Name::Config, None), &[]));
    if let Some(config) = read_config()? {
        return find_key(storage, password, Some(&config));
    }
    if !(storage.list(Kind::Snapshot)?.is_empty() && storage.list(Kind::Pack)?.is_empty()) {
        return Err(invalid(
            "the repository has data, but its file `config` is missing; put it back, or use another location",
        ));
    }
    if !may_create {
        return Err(io::Error::new(ErrorKind::NotFound, "there is no backup repository"));
    }
    // An interrupted attempt may have left a key. restic would fail on a second one with the same password.
    let key = match find_key(storage, password, None) {
        Err(error)
            if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData) =>
        {
            let key = MasterKey::generate()?;
            let file = serde_json::to_vec(&KeyFile::new(&key, password)?)?;
            storage.access(Access::Put(Name::File(Kind::Key, Id::of(&file))), &file)?;
            key
        }
        found => found?,
    };
    if let Some(config) = read_config()? {
        return find_key(storage, password, Some(&config));
    }
    let config = Config {
        version: VERSION,
        id: Id(format::random()?),
        chunker_polynomial: POLYNOMIAL.into(),
    };
    storage
        .access(Access::Put(Name::Config), &key.cipher()?.seal(&serde_json::to_vec(&config)?)?)?;
    Ok(key)
}

fn find_key(storage: &dyn Storage, password: &str, config: Option<&[u8]>) -> io::Result<MasterKey> {
    let files = storage.list(Kind::Key)?;
    let mut failure = if files.is_empty() {
        invalid("the repository's key files are missing")
    } else {
        io::Error::new(ErrorKind::PermissionDenied, "wrong password")
    };
    for (id, _) in files.into_iter().take(KEYS_MAX) {
        let file = download(storage, Kind::Key, id);
        let opened = file.and_then(|file| {
            serde_json::from_slice::<KeyFile>(&file).map_err(invalid)?.open(password)
        });
        match damage(opened)? {
            Ok(None) => {}
            Ok(Some(key)) => {
                match config.map(|config| parse_config(config.to_vec(), &key)).transpose() {
                    Ok(_) => return Ok(key),
                    Err(error) => failure = error,
                }
            }
            Err(error) => failure = invalid(error),
        }
    }
    Err(failure)
}

fn parse_config(mut sealed: Vec<u8>, key: &MasterKey) -> io::Result<Config> {
    let json = key.cipher()?.open(&mut sealed).map_err(|error| damaged(Name::Config, &error))?;
    let config: Config = serde_json::from_slice(json)?;
    match config.version {
        VERSION => Ok(config),
        1 => Err(invalid("the repository has version 1; run `restic migrate upgrade_repo_v2`")),
        other => Err(invalid(format!("the repository's version {other} is not supported"))),
    }
}

pub(crate) fn damaged(name: Name, why: &dyn std::fmt::Display) -> io::Error {
    invalid(format!("{name} is damaged: {why}"))
}

fn get(storage: &dyn Storage, name: Name, part: Option<(u64, u64)>) -> io::Result<Vec<u8>> {
    complete(name, part, storage.access(Access::Get(name, part), &[]))
}

/// Names the file if a read has found it missing or too short.
fn complete(
    name: Name,
    part: Option<(u64, u64)>,
    read: io::Result<Vec<u8>>,
) -> io::Result<Vec<u8>> {
    let missing = || io::Error::new(ErrorKind::NotFound, format!("{name} is missing"));
    let bytes = if_exists(read)?.ok_or_else(missing)?;
    if part.is_none_or(|(_, length)| length == bytes.len() as u64) {
        Ok(bytes)
    } else {
        Err(damaged(name, &truncated()))
    }
}

pub(crate) fn download(storage: &dyn Storage, kind: Kind, id: Id) -> io::Result<Vec<u8>> {
    let bytes = get(storage, Name::File(kind, id), None)?;
    check_name(kind, id, &bytes).map(|()| bytes)
}

pub(crate) fn check_name(kind: Kind, id: Id, bytes: &[u8]) -> io::Result<()> {
    if Id::of(bytes) == id {
        Ok(())
    } else {
        Err(damaged(Name::File(kind, id), &"its checksum does not match"))
    }
}

impl<'a> Repository<'a> {
    pub(crate) fn open(
        storage: &'a dyn Storage,
        key: &MasterKey,
        scratch: &'a Path,
    ) -> io::Result<Self> {
        let config = parse_config(get(storage, Name::Config, None)?, key)?;
        fs::create_dir_all(scratch).map_err(|error| context(scratch.display(), &error))?;
        Ok(Self {
            storage,
            cipher: key.cipher()?,
            scratch,
            cache: Some(Directory(scratch.join(config.id.to_string()))),
            held: Cell::default(),
            progress: Cell::default(),
            added: Cell::default(),
            ticked: Instant::now().into(),
        })
    }

    /// Counts progress, and keeps the lock fresh. Every long loop must call it.
    pub(crate) fn advance(&self, more: u64) -> io::Result<()> {
        let (bytes, total) = self.progress.get();
        let bytes = bytes.saturating_add(more);
        self.progress.set((bytes, total));
        if self.ticked.get().elapsed() >= TICK {
            self.ticked.set(Instant::now());
            self.refresh_lock()?;
            self.storage.report(bytes, total)?;
        }
        Ok(())
    }

    /// Reads a pack or a part of it, without checking it.
    pub(crate) fn read_pack(&self, id: Id, part: Option<(u64, u64)>) -> io::Result<Vec<u8>> {
        self.advance(0)?;
        get(self.storage, Name::File(Kind::Pack, id), part)
    }

    /// Reads files or parts in parallel, without checking them, and passes them to `each` in order.
    pub(crate) fn read_each(
        &self,
        fetches: &[Fetch],
        mut each: impl FnMut(Fetch, io::Result<Vec<u8>>) -> io::Result<()>,
    ) -> io::Result<()> {
        for batch in batches(fetches) {
            self.advance(0)?;
            for (fetch, read) in batch.iter().zip(self.storage.fetch(batch)?) {
                each(*fetch, complete(fetch.name(), fetch.part(), read))?;
            }
        }
        Ok(())
    }

    pub(crate) fn put(&self, kind: Kind, bytes: &[u8]) -> io::Result<Id> {
        let id = Id::of(bytes);
        self.storage.access(Access::Put(Name::File(kind, id)), bytes)?;
        self.added.set(self.added.get() + bytes.len() as u64);
        Ok(id)
    }

    pub(crate) fn remove(&self, kind: Kind, id: Id) -> io::Result<()> {
        self.storage.access(Access::Remove(Name::File(kind, id)), &[]).map(drop)
    }

    /// Lists index, snapshot or lock files by id, and drops the others from the cache.
    pub(crate) fn list(&self, kind: Kind) -> io::Result<Vec<Fetch>> {
        let sizes: BTreeMap<_, _> = self.storage.list(kind)?.into_iter().collect();
        if let Some(cache) = &self.cache {
            for (id, _) in cache.list(kind).unwrap_or_default() {
                if !sizes.contains_key(&id) {
                    drop(fs::remove_file(cache.path(Name::File(kind, id))));
                }
            }
        }
        let whole = |(id, size)| Fetch::whole(kind, id, size);
        Ok(sizes.into_iter().map(whole).collect())
    }

    fn cached(&self, kind: Kind, id: Id) -> Option<Vec<u8>> {
        let path = self.cache.as_ref()?.path(Name::File(kind, id));
        fs::read(path).ok().filter(|bytes| Id::of(bytes) == id)
    }

    /// Checks a downloaded file, and adds it to the cache.
    fn accept(&self, kind: Kind, id: Id, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        check_name(kind, id, &bytes)?;
        if let Some(cache) = &self.cache
            && scratch::check_space(self.scratch, bytes.len() as u64).is_ok()
        {
            drop(fs::create_dir_all(cache.0.join(kind.directory())));
            drop(fs::write(cache.path(Name::File(kind, id)), &bytes));
        }
        Ok(bytes)
    }

    pub(crate) fn load<T: DeserializeOwned>(&self, kind: Kind, id: Id) -> io::Result<T> {
        self.advance(0)?;
        let sealed = match self.cached(kind, id) {
            Some(sealed) => sealed,
            None => self.accept(kind, id, get(self.storage, Name::File(kind, id), None)?)?,
        };
        self.parse(kind, id, sealed)
    }

    /// Loads files of [`Self::list`] in parallel. `each` gets them in order, whatever the cache has.
    pub(crate) fn load_each<T: DeserializeOwned>(
        &self,
        files: &[Fetch],
        mut each: impl FnMut(Fetch, io::Result<T>) -> io::Result<()>,
    ) -> io::Result<()> {
        for batch in batches(files) {
            let mut found = BTreeMap::new();
            let mut missing = Vec::new();
            for file in batch {
                match self.cached(file.kind, file.id) {
                    Some(sealed) => drop(found.insert(file.id, (*file, Ok(sealed)))),
                    None => missing.push(*file),
                }
            }
            self.read_each(&missing, |file, read| {
                let sealed = read.and_then(|bytes| self.accept(file.kind, file.id, bytes));
                found.insert(file.id, (file, sealed));
                Ok(())
            })?;
            for (file, sealed) in found.into_values() {
                self.advance(0)?;
                let parsed = sealed.and_then(|sealed| self.parse(file.kind, file.id, sealed));
                each(file, parsed)?;
            }
        }
        Ok(())
    }

    fn parse<T: DeserializeOwned>(&self, kind: Kind, id: Id, mut sealed: Vec<u8>) -> io::Result<T> {
        let parsed = self.cipher.open(&mut sealed).and_then(|plain| match plain {
            [COMPRESSED, rest @ ..] => Ok(serde_json::from_slice(&zstd::decode_all(rest)?)?),
            json => Ok(serde_json::from_slice(json)?),
        });
        parsed.map_err(|error| damaged(Name::File(kind, id), &error))
    }

    pub(crate) fn save(&self, kind: Kind, value: &impl Serialize) -> io::Result<Id> {
        let mut plain = zstd::bulk::compress(&serde_json::to_vec(value)?, COMPRESSION)?;
        plain.insert(0, COMPRESSED);
        self.put(kind, &self.cipher.seal(&plain)?)
    }

    /// The readable snapshots that Skiff made, oldest first. With `path`, only those of that path.
    pub(crate) fn snapshots(&self, path: Option<&str>) -> io::Result<Vec<(Id, SnapshotFile)>> {
        let mut snapshots = Vec::new();
        let files = self.list(Kind::Snapshot)?;
        self.load_each::<SnapshotFile>(&files, |Fetch { id, .. }, file| {
            if let Ok(file) = damage(file)?
                && file.path().is_some_and(|own| path.is_none_or(|path| path == own))
            {
                snapshots.push((id, file));
            }
            Ok(())
        })?;
        snapshots.sort_by_key(|(_, file)| file.time);
        Ok(snapshots)
    }
}
