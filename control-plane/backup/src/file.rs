//! The backup file format: 8 magic bytes, a format version, a header section, an optional section with the CA's keys,
//! and the state as `snapshot` frames, encrypted and laid out as in `frames`. In format 1 the frames are unencrypted.
//!
//! A section is `length u32 | crc32 u32 | JSON`, little-endian. Every byte is checksummed or has only one valid value,
//! and the last frame holds the object count, so a truncated or altered file is rejected as a whole.

mod frames;

use std::convert::Infallible;
use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use frames::{FrameError, Frames};
pub use frames::{SEALED_BYTES_MAX, seal};

const MAGIC: &[u8; 8] = b"skiffbak";
const FORMAT: u32 = 2;
/// Format version of unencrypted backups.
const FORMAT_PLAIN: u32 = 1;
const INTRO_BYTES: usize = 12;
const SECTION_HEAD_BYTES: usize = 8;
/// Section size limit. Certificates and keys take only a few kilobytes.
const SECTION_BYTES_MAX: usize = 64 << 10;

/// Metadata of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// The SHA-256 of the certificate of the cluster's CA, in hex.
    pub ca_hash: String,
    /// When the backup was taken, by the server's clock, in RFC 3339 format.
    pub time: String,
    /// Whether the backup includes the CA's certificate and key.
    pub keys: bool,
    /// Plaintext metadata of the encrypted state; `None` if the backup is unencrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<Sealed>,
}

/// Metadata of an encrypted state that is readable without the key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sealed {
    /// Salt for deriving the encryption key from the CA's key, in hex.
    pub salt: String,
    /// The revision of the state.
    pub revision: u64,
    /// The number of objects in the state.
    pub objects: u64,
}

/// The cluster's CA. Restoring it keeps the certificates of agents and users valid.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keys {
    /// The CA's certificate in PEM.
    pub ca_cert: String,
    /// The CA's private key in PEM.
    pub ca_key: String,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(…)")
    }
}

/// A backup that was read and verified.
#[derive(Clone, Debug)]
pub struct Backup<S> {
    /// The backup's metadata.
    pub header: Header,
    /// The CA, if it is in the file.
    pub keys: Option<Keys>,
    /// The state and its log position; `None` if it is encrypted and no key was given.
    pub at: Option<S>,
    /// The length of the file.
    pub bytes: u64,
}

/// Why a file cannot be used as a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The magic bytes do not match.
    #[error("not a Skiff backup")]
    Foreign,
    /// The format version is unknown, for example because a newer Skiff wrote it.
    #[error(
        "the backup has format {0}, but this version of Skiff only reads formats up to {FORMAT}"
    )]
    Format(u32),
    /// A section has a wrong checksum or is malformed.
    #[error("the backup is damaged: {0} cannot be read; use another one")]
    Section(&'static str),
    /// The backup was encrypted with a different CA key.
    #[error(
        "this CA key cannot decrypt the backup: use the key of the cluster that the backup was taken from"
    )]
    Key,
    /// The state's frames are damaged or incomplete.
    #[error("the backup is damaged or truncated; use another one")]
    State(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The state is unencrypted, so it has no checksums that [`ChecksumsOnly`] could verify.
    #[error("the backup is not encrypted, and only the full binary on Linux reads that")]
    Unencrypted,
}

/// Default amount by which a recovery or restore advances the revision. It is meant to exceed the number of writes that
/// were lost, either with missing members or since a recent backup. Even a busy cluster needs several minutes for this
/// many writes. Revisions are `u64` and will not run out.
pub const REVISION_MARGIN: u64 = 1_000_000;

/// Turns the frames of a backup into a state. After an error, it is unusable.
pub trait Decoder: Sized {
    /// The decoded state.
    type State;

    /// Begins a state, with the CA's key in PEM if it is known. `None` if the state cannot be decrypted.
    fn begin(header: &Header, ca_key: Option<&str>) -> Result<Option<Self>, BackupError>;
    /// Takes the next bytes of an unencrypted state.
    fn push_plain(&mut self, bytes: &[u8]) -> Result<(), BackupError>;
    /// Takes the next frame of an encrypted state.
    fn push_sealed(&mut self, number: u64, frame: &[u8]) -> Result<(), BackupError>;
    /// Returns the state after its last frame.
    fn finish(self) -> Result<Self::State, BackupError>;
}

/// Decodes nothing. A [`Reader`] still verifies every byte of an encrypted backup.
#[derive(Debug)]
pub enum ChecksumsOnly {}

impl Decoder for ChecksumsOnly {
    type State = Infallible;

    fn begin(header: &Header, _: Option<&str>) -> Result<Option<Self>, BackupError> {
        match header.sealed {
            Some(_) => Ok(None),
            None => Err(BackupError::Unencrypted),
        }
    }

    fn push_plain(&mut self, _: &[u8]) -> Result<(), BackupError> {
        match *self {}
    }

    fn push_sealed(&mut self, _: u64, _: &[u8]) -> Result<(), BackupError> {
        match *self {}
    }

    fn finish(self) -> Result<Infallible, BackupError> {
        match self {}
    }
}

/// Encodes the part of a backup file that precedes the state: magic bytes, format version, header and keys.
#[must_use]
pub fn head(header: &Header, keys: Option<&Keys>) -> Bytes {
    let mut out = Vec::from(MAGIC.as_slice());
    let format = if header.sealed.is_some() { FORMAT } else { FORMAT_PLAIN };
    out.extend_from_slice(&format.to_le_bytes());
    section(header, &mut out);
    if let Some(keys) = keys {
        section(keys, &mut out);
    }
    out.into()
}

fn section(content: &impl Serialize, out: &mut Vec<u8>) {
    // These structs hold only plain values, so serialization cannot fail.
    let payload = serde_json::to_vec(content).unwrap_or_default();
    let len = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&len.to_le_bytes());
    out.extend_from_slice(&crc32fast::hash(&payload).to_le_bytes());
    out.extend_from_slice(&payload);
}

/// Incremental parser for a backup file.
#[derive(Debug)]
pub struct Reader<D> {
    /// Buffered input that precedes the state and is not parsed yet.
    unread: Vec<u8>,
    introduced: bool,
    header: Option<Header>,
    keys: Option<Keys>,
    /// The CA's key in PEM, for a backup that does not include it.
    given: Option<String>,
    /// `None` until the state begins, or if no key is available.
    decoder: Option<D>,
    frames: Frames,
    bytes: u64,
}

impl<D: Decoder> Default for Reader<D> {
    fn default() -> Self {
        Self::with(None)
    }
}

impl<D: Decoder> Reader<D> {
    /// Creates a reader that decrypts with the given CA key. Without any key, the reader only verifies the file's
    /// integrity and returns no state.
    #[must_use]
    pub fn with(keys: Option<&Keys>) -> Self {
        Self {
            unread: Vec::new(),
            introduced: false,
            header: None,
            keys: None,
            given: keys.map(|keys| keys.ca_key.clone()),
            decoder: None,
            frames: Frames::default(),
            bytes: 0,
        }
    }

    /// Feeds the next bytes of the file, in chunks of any size.
    ///
    /// # Errors
    /// [`BackupError`]; the reader is unusable afterwards.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.bytes += bytes.len() as u64;
        if self.state_begins() {
            return self.push_state(bytes);
        }
        self.unread.extend_from_slice(bytes);
        while !self.state_begins() {
            if !self.step()? {
                return Ok(());
            }
        }
        if let Some(header) = &self.header {
            let own = self.keys.as_ref().map(|keys| keys.ca_key.as_str());
            self.decoder = D::begin(header, own.or(self.given.as_deref()))?;
        }
        let rest = std::mem::take(&mut self.unread);
        self.push_state(&rest)
    }

    fn push_state(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        let header = self.header.as_ref();
        let is_plain = header.is_some_and(|header| header.sealed.is_none());
        match &mut self.decoder {
            Some(decoder) if is_plain => decoder.push_plain(bytes),
            Some(decoder) => {
                self.frames.push(bytes, |number, frame| decoder.push_sealed(number, frame))
            }
            None => self.frames.push(bytes, |_, _| Ok(())),
        }
    }

    /// Returns the backup after all bytes were pushed.
    ///
    /// # Errors
    /// [`BackupError`] if the file is incomplete.
    pub fn finish(self) -> Result<Backup<D::State>, BackupError> {
        let has_begun = self.state_begins();
        let Some(header) = self.header else {
            return Err(if self.introduced {
                FrameError::Incomplete.into()
            } else {
                BackupError::Foreign
            });
        };
        if !has_begun || (header.sealed.is_some() && !self.frames.is_complete()) {
            return Err(FrameError::Incomplete.into());
        }
        Ok(Backup {
            at: self.decoder.map(D::finish).transpose()?,
            header,
            keys: self.keys,
            bytes: self.bytes,
        })
    }

    fn state_begins(&self) -> bool {
        let header = self.header.as_ref();
        header.is_some_and(|header| header.keys == self.keys.is_some())
    }

    /// Parses the next part of the file's preamble: magic bytes and format version, header, or keys. Returns `false` if
    /// more input is needed.
    fn step(&mut self) -> Result<bool, BackupError> {
        let taken = if !self.introduced {
            let seen = self.unread.len().min(MAGIC.len());
            if self.unread.get(..seen) != MAGIC.get(..seen) {
                return Err(BackupError::Foreign);
            }
            let Some((intro, _)) = self.unread.split_first_chunk::<INTRO_BYTES>() else {
                return Ok(false);
            };
            let format = intro.last_chunk().map(|bytes| u32::from_le_bytes(*bytes));
            if !matches!(format, Some(FORMAT_PLAIN | FORMAT)) {
                return Err(BackupError::Format(format.unwrap_or_default()));
            }
            self.introduced = true;
            INTRO_BYTES
        } else if self.header.is_none() {
            let Some((header, taken)) = read_section(&self.unread, "its header")? else {
                return Ok(false);
            };
            self.header = Some(header);
            taken
        } else {
            let Some((keys, taken)) = read_section(&self.unread, "its keys section")? else {
                return Ok(false);
            };
            self.keys = Some(keys);
            taken
        };
        self.unread.drain(..taken);
        Ok(true)
    }
}

/// Parses a section and returns it with its encoded length; `None` if more input is needed.
fn read_section<T: DeserializeOwned>(
    bytes: &[u8],
    what: &'static str,
) -> Result<Option<(T, usize)>, BackupError> {
    let damaged = || BackupError::Section(what);
    let Some((len, rest)) = bytes.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let len = usize::try_from(u32::from_le_bytes(*len)).map_err(|_| damaged())?;
    if len > SECTION_BYTES_MAX {
        return Err(damaged());
    }
    let Some((sum, rest)) = rest.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let Some(payload) = rest.get(..len) else {
        return Ok(None);
    };
    if crc32fast::hash(payload) != u32::from_le_bytes(*sum) {
        return Err(damaged());
    }
    let content = serde_json::from_slice(payload).map_err(|_| damaged())?;
    Ok(Some((content, SECTION_HEAD_BYTES + len)))
}
