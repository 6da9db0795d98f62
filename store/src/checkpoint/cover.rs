//! The file beside a checkpoint's database that says how its values are encrypted. A checkpoint
//! without one is from before, and nothing in it is encrypted.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use hex::FromHex as _;

use super::CheckpointError;
use super::generation::step;
use crate::private;
use crate::seal::{Purpose, Salt, Sealer, StorageKey};

const FILE: &str = "COVER";
/// Before the salt and the name of the key.
const WORDS: &str = "skiff-checkpoint 2 ";
/// The number of the record that closes a checkpoint; a chunk's is its place.
const MARK: u64 = u64::MAX;

/// What encrypts the values of one checkpoint, each bound to its place. None for one from before.
#[derive(Debug)]
pub(super) struct Cover(Option<Sealer>);

impl Cover {
    /// Begins a new checkpoint in its directory.
    pub(super) fn make(dir: &Path, key: &StorageKey) -> Result<Self, CheckpointError> {
        let path = dir.join(FILE);
        let make = || {
            let (salt, sealer) = key.begin(Purpose::Checkpoint)?;
            let mut options = private::open_options();
            let mut file = options.write(true).create_new(true).open(&path)?;
            writeln!(file, "{WORDS}{} {}", hex::encode(salt), key.id())?;
            Ok(sealer)
        };
        step("create", &path, make()).map(|sealer| Self(Some(sealer)))
    }

    /// None at all, as versions without encryption had it.
    #[cfg(test)]
    pub(super) const fn none() -> Self {
        Self(None)
    }

    /// Reads how the checkpoint in a directory is encrypted.
    pub(super) fn read(dir: &Path, key: &StorageKey) -> Result<Self, CheckpointError> {
        let path = dir.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(Self(None)),
            Err(err) => return step("read", &path, Err(err)),
        };
        let words = text.trim_end().strip_prefix(WORDS);
        let parts = words.and_then(|words| words.split_once(' '));
        let parts = parts.and_then(|(salt, id)| Some((Salt::from_hex(salt).ok()?, id)));
        let damaged = CheckpointError::Damaged("nothing says how it is encrypted");
        let (salt, id) = parts.ok_or(damaged)?;
        key.check(id, dir)?;
        Ok(Self(Some(key.sealer(Purpose::Checkpoint, &salt))))
    }

    /// A chunk as the database holds it.
    pub(super) fn chunk(&self, place: u64, chunk: Vec<u8>) -> Vec<u8> {
        self.seal(place, chunk)
    }

    /// The closing record as the database holds it.
    pub(super) fn mark(&self, mark: Vec<u8>) -> Vec<u8> {
        self.seal(MARK, mark)
    }

    /// A chunk as it was.
    pub(super) fn open_chunk(&self, place: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let place = u64::from_be_bytes(place.try_into().ok()?);
        self.open(place, value)
    }

    /// The closing record as it was.
    pub(super) fn open_mark(&self, value: &[u8]) -> Option<Vec<u8>> {
        self.open(MARK, value)
    }

    fn seal(&self, number: u64, mut value: Vec<u8>) -> Vec<u8> {
        if let Some(sealer) = &self.0 {
            sealer.seal(number, &mut value, 0);
        }
        value
    }

    fn open(&self, number: u64, value: &[u8]) -> Option<Vec<u8>> {
        match &self.0 {
            Some(sealer) => sealer.open(number, value),
            None => Some(value.to_vec()),
        }
    }
}
