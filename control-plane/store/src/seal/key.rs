//! A server's storage key: a file of 64 hexadecimal digits, in its `pki` directory or at `--storage-key-file`. Each
//! server has its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use hex::FromHex;

use super::{Purpose, SALT_BYTES, Salt, Sealer, Secret, random};
use crate::private::{FileError, make_private_dir, sync_dir, write_secret};

/// The default path of the key, relative to the data directory.
const FILE: &str = "pki/storage.key";
const SECRET_BYTES: usize = 32;

/// The secret with which one server encrypts its store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StorageKey {
    secret: Secret,
    id: String,
    /// The key file's path, for error messages.
    file: Arc<Path>,
    salts: Salts,
}

/// The source of salts.
#[derive(Clone, Debug)]
enum Salts {
    System,
    /// A counter, which keeps simulations deterministic.
    Counted(Arc<AtomicU64>),
}

/// Data on disk was encrypted with a different key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{} is not the storage key with which {} was encrypted; restore the correct key file, or pass its \
         path with --storage-key-file",
    file.display(), sealed.display()
)]
pub struct WrongKey {
    file: PathBuf,
    sealed: PathBuf,
}

/// Why the storage key could not be loaded or created.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The key file is missing, but data encrypted with it exists.
    #[error(
        "the storage key {} is missing, but {} is encrypted with it; restore the file, or pass its path \
             with --storage-key-file; if the key is lost and other servers are running, move the data \
             directory away and join again",
        file.display(), store.display()
    )]
    Missing {
        /// The expected path of the key file.
        file: PathBuf,
        /// The directory of the encrypted store.
        store: PathBuf,
    },
    /// The explicitly specified key file does not exist, and nothing is encrypted yet.
    #[error(
        "there is no storage key in {file}; create one with `openssl rand -hex 32 > {file}` and keep a copy of it",
        file = file.display()
    )]
    NotCreated {
        /// The key file's path.
        file: PathBuf,
    },
    /// The file does not contain a valid key.
    #[error("{} is not a valid storage key: it must contain 64 hexadecimal digits", file.display())]
    Malformed {
        /// The key file's path.
        file: PathBuf,
    },
    /// The file cannot be read.
    #[error("cannot read the storage key {}", file.display())]
    Read {
        /// The key file's path.
        file: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The random number generator failed while generating a new key.
    #[error("cannot generate a storage key")]
    Random(#[source] io::Error),
    /// A new key could not be written.
    #[error("cannot save the storage key")]
    Write(#[from] FileError),
}

impl StorageKey {
    /// Creates a key from 32 random bytes. `file` is where they are stored, for error messages.
    #[must_use]
    pub fn new(secret: &[u8; SECRET_BYTES], file: &Path) -> Self {
        let secret = Secret::new(secret);
        Self { id: secret.id(), secret, file: file.into(), salts: Salts::System }
    }

    /// A key for simulations and tests: the same seed gives the same key and the same salts.
    #[must_use]
    pub fn simulated(seed: u8) -> Self {
        Self {
            salts: Salts::Counted(Arc::default()),
            ..Self::new(&[seed; SECRET_BYTES], Path::new("simulated.key"))
        }
    }

    /// Loads the storage key of the server whose data directory is `dir`. The key is read from the path in `named`, if
    /// given, and otherwise from the default file, which the first startup creates. `store` is the directory already
    /// encrypted with the key, if any.
    ///
    /// # Errors
    /// [`KeyError`], with a message for the operator.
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
                    (None, Some(_)) => Err(KeyError::NotCreated { file }),
                    (None, None) => Self::generate(&file),
                };
            }
            Err(source) => return Err(KeyError::Read { file, source }),
        };
        match FromHex::from_hex(text.trim()) {
            Ok(secret) => Ok(Self::new(&secret, &file)),
            Err(_) => Err(KeyError::Malformed { file }),
        }
    }

    /// Generates a new key and makes its file durable before anything is encrypted with it.
    fn generate(file: &Path) -> Result<Self, KeyError> {
        let mut secret = [0; SECRET_BYTES];
        random(&mut secret).map_err(KeyError::Random)?;
        if let Some(dir) = file.parent() {
            make_private_dir(dir)?;
            write_secret(file, format!("{}\n", hex::encode(secret)).as_bytes())?;
            sync_dir(dir)?;
        }
        Ok(Self::new(&secret, file))
    }

    /// The key's id, which is stored next to the data that it encrypts.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Checks that encrypted data belongs to this key. `id` is the key id stored with the data, and `sealed` is the
    /// data's path, for the error message.
    pub(crate) fn check(&self, id: &str, sealed: &Path) -> Result<(), WrongKey> {
        if id == self.id {
            return Ok(());
        }
        Err(WrongKey { file: self.file.to_path_buf(), sealed: sealed.to_owned() })
    }

    /// Generates a new salt and derives its key.
    ///
    /// # Errors
    /// The system's random number generator failed.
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

    /// Derives the key for a salt that was stored with encrypted data.
    pub(crate) fn sealer(&self, purpose: Purpose, salt: &Salt) -> Sealer {
        self.secret.sealer(purpose, salt)
    }
}
