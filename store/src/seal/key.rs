//! The storage key of a server: a file with 64 hexadecimal digits, in its `pki` directory or where
//! it was told. Each server has its own.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hex::FromHex;

use super::{Purpose, SALT_BYTES, Salt, Sealer, Secret, random};
use crate::private::{FileError, make_private_dir, sync_dir, write_secret};

/// The key's place below a data directory.
const FILE: &str = "pki/storage.key";
const SECRET_BYTES: usize = 32;

/// The secret with which one server encrypts its store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StorageKey {
    secret: Secret,
    id: String,
    /// Where it lies, for people.
    file: Arc<Path>,
    salts: Salts,
}

/// Where salts come from.
#[derive(Clone, Debug)]
enum Salts {
    System,
    /// For simulations: they are counted.
    Counted(Arc<AtomicU64>),
}

/// Something on the disk was encrypted with another key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is not the storage key with which {} was encrypted; put the right one back, or name it with \
     --storage-key-file",
    file.display(), sealed.display()
)]
pub struct WrongKey {
    file: PathBuf,
    sealed: PathBuf,
}

/// Why there is no storage key.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// What was encrypted with it cannot be read any more.
    #[error(
        "the storage key {} is missing, and {} is encrypted with it; put it back, or name where it \
         lies with --storage-key-file; if it is lost and other servers run, move the data directory \
         away and join again",
        file.display(), store.display()
    )]
    Missing {
        /// Where it should be.
        file: PathBuf,
        /// What it is for.
        store: PathBuf,
    },
    /// The file that was named does not exist, and there is nothing yet that needs it.
    #[error(
        "there is no storage key in {file}; make one with `openssl rand -hex 32 > {file}` and keep a \
         copy of it",
        file = file.display()
    )]
    NotMade {
        /// The file.
        file: PathBuf,
    },
    /// The file holds something else.
    #[error("{} holds no storage key: it must be 64 hexadecimal digits", file.display())]
    Malformed {
        /// The file.
        file: PathBuf,
    },
    /// The file cannot be read.
    #[error("read the storage key {}", file.display())]
    Read {
        /// The file.
        file: PathBuf,
        /// Why not.
        #[source]
        source: io::Error,
    },
    /// There are no random bytes for a new one.
    #[error("make a storage key")]
    Random(#[source] io::Error),
    /// A new one cannot be written.
    #[error("keep the storage key")]
    Write(#[from] FileError),
}

impl StorageKey {
    /// A key out of 32 random bytes that come from `file`.
    #[must_use]
    pub fn new(secret: &[u8; SECRET_BYTES], file: &Path) -> Self {
        let secret = Secret::new(secret);
        Self {
            id: secret.id(),
            secret,
            file: file.into(),
            salts: Salts::System,
        }
    }

    /// A key for simulations and tests: the same seed makes the same key, and the same salts.
    #[must_use]
    pub fn simulated(seed: u8) -> Self {
        Self {
            salts: Salts::Counted(Arc::default()),
            ..Self::new(&[seed; SECRET_BYTES], Path::new("simulated.key"))
        }
    }

    /// The key of the server with this data directory: in the file that was `named`, or in the
    /// directory itself, where the first start makes it. `store` is what is encrypted with it, if
    /// anything is yet.
    ///
    /// # Errors
    /// [`KeyError`], worded for whoever runs the server.
    pub fn open(dir: &Path, named: Option<&Path>, store: Option<&Path>) -> Result<Self, KeyError> {
        let file = named.map_or_else(|| dir.join(FILE), Path::to_owned);
        let text = match fs::read_to_string(&file) {
            Ok(text) => text,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                return match (store, named) {
                    (Some(store), _) => {
                        let store = store.to_owned();
                        Err(KeyError::Missing { file, store })
                    }
                    (None, Some(_)) => Err(KeyError::NotMade { file }),
                    (None, None) => Self::make(&file),
                };
            }
            Err(source) => return Err(KeyError::Read { file, source }),
        };
        match FromHex::from_hex(text.trim()) {
            Ok(secret) => Ok(Self::new(&secret, &file)),
            Err(_) => Err(KeyError::Malformed { file }),
        }
    }

    /// It is durable before anything is encrypted with it.
    fn make(file: &Path) -> Result<Self, KeyError> {
        let mut secret = [0; SECRET_BYTES];
        random(&mut secret).map_err(KeyError::Random)?;
        if let Some(dir) = file.parent() {
            make_private_dir(dir)?;
            write_secret(file, format!("{}\n", hex::encode(secret)).as_bytes())?;
            sync_dir(dir)?;
        }
        Ok(Self::new(&secret, file))
    }

    /// The key's name, which stands beside what it encrypts.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Checks the name that stands beside something encrypted.
    pub(crate) fn check(&self, id: &str, sealed: &Path) -> Result<(), WrongKey> {
        if id == self.id {
            return Ok(());
        }
        Err(WrongKey {
            file: self.file.to_path_buf(),
            sealed: sealed.to_owned(),
        })
    }

    /// A new salt, and the key for it.
    ///
    /// # Errors
    /// The system has no random bytes.
    pub(crate) fn begin(&self, purpose: Purpose) -> io::Result<(Salt, Sealer)> {
        let mut salt = [0; SALT_BYTES];
        match &self.salts {
            Salts::System => random(&mut salt)?,
            Salts::Counted(count) => {
                let count = count.fetch_add(1, Ordering::Relaxed);
                for (to, from) in salt.iter_mut().zip(count.to_le_bytes()) {
                    *to = from;
                }
            }
        }
        Ok((salt, self.sealer(purpose, &salt)))
    }

    /// The key for a salt that stands beside something encrypted.
    pub(crate) fn sealer(&self, purpose: Purpose, salt: &Salt) -> Sealer {
        self.secret.sealer(purpose, salt)
    }
}
