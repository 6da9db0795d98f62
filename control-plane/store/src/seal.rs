//! Encryption at rest: AES-256-GCM with keys derived from one secret.
//!
//! A key is derived per purpose and salt (HKDF-SHA256). The nonce is a frame or chunk number, used only once per key.
//! Every writer starts with a fresh salt, and thus a fresh key, so no nonce is reused with the same key even after a
//! crash, a truncation or a disk copy.

use std::{fmt, io};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt as Extract};
use ring::rand::{SecureRandom as _, SystemRandom};

mod key;

pub use key::{KeyError, StorageKey, WrongKey};

/// Size of the authentication tag that encryption appends.
pub const TAG_BYTES: usize = 16;
/// Size of a salt; large enough that random salts never collide.
pub const SALT_BYTES: usize = 16;
/// Size of a key id, which identifies a key without revealing anything about it.
const ID_BYTES: usize = 8;

/// Random, non-secret bytes that select one of the keys derived from the secret.
pub type Salt = [u8; SALT_BYTES];

/// What a derived key is used for. The same salt gives a different key for each purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// One frame of the raft log.
    Frame,
    /// One checkpoint.
    Checkpoint,
    /// One backup.
    Backup,
    /// A frame of the journal.
    Journal,
}

impl Purpose {
    const fn label(self) -> &'static [u8] {
        match self {
            Self::Frame => b"frame",
            Self::Checkpoint => b"checkpoint",
            Self::Backup => b"backup",
            Self::Journal => b"journal",
        }
    }
}

/// The master secret from which keys are derived.
#[derive(Clone)]
pub struct Secret(Prk);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    /// Creates a secret from unguessable `bytes`.
    pub fn new(bytes: &[u8]) -> Self {
        Self(Extract::new(HKDF_SHA256, b"skiff at rest").extract(bytes))
    }

    /// The secret's public id, in hex.
    #[expect(clippy::expect_used, reason = "HKDF fails only for far longer outputs")]
    pub fn id(&self) -> String {
        let mut bytes = [0; 32];
        let expanded = self.0.expand(&[b"id"], HKDF_SHA256);
        let filled = expanded.and_then(|expanded| expanded.fill(&mut bytes));
        filled.expect("HKDF can produce 32 bytes");
        hex::encode(bytes.get(..ID_BYTES).unwrap_or_default())
    }

    /// Derives the key for one purpose and salt.
    #[expect(clippy::expect_used, reason = "HKDF fails only for far longer outputs")]
    pub fn sealer(&self, purpose: Purpose, salt: &Salt) -> Sealer {
        let info = [purpose.label(), salt.as_slice()];
        let key = self.0.expand(&info, &AES_256_GCM);
        let key = key.expect("HKDF can produce 32 bytes");
        Sealer(LessSafeKey::new(UnboundKey::from(key)))
    }
}

/// Fills a buffer with cryptographically secure random bytes.
///
/// # Errors
/// The system's random number generator failed.
pub fn random(bytes: &mut [u8]) -> io::Result<()> {
    let filled = SystemRandom::new().fill(bytes);
    filled.map_err(|_| io::Error::other("the system's random number generator failed"))
}

/// Encrypts and decrypts with one key. The caller must never encrypt twice with the same number (nonce).
#[derive(Debug)]
pub struct Sealer(LessSafeKey);

impl Sealer {
    /// Encrypts `bytes[from..]` in place and appends a tag of [`TAG_BYTES`] bytes.
    #[expect(clippy::expect_used, reason = "AES-GCM fails only for inputs over 64 GiB")]
    pub fn seal(&self, number: u64, bytes: &mut Vec<u8>, from: usize) {
        let open = bytes.get_mut(from..).unwrap_or_default();
        let tag = self.0.seal_in_place_separate_tag(nonce(number), Aad::empty(), open);
        bytes.extend_from_slice(tag.expect("the buffer is smaller than 64 GiB").as_ref());
    }

    /// Decrypts data that was encrypted with the same `number`; `None` if authentication fails.
    pub fn open(&self, number: u64, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = sealed.to_vec();
        let opened = self.0.open_in_place(nonce(number), Aad::empty(), &mut bytes);
        let len = opened.ok()?.len();
        bytes.truncate(len);
        Some(bytes)
    }
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    for (to, from) in bytes.iter_mut().zip(number.to_le_bytes()) {
        *to = from;
    }
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_secret_purpose_salt_and_number_open_it() {
        let (secret, other) = (Secret::new(&[1; 32]), Secret::new(&[2; 32]));
        let (salt, frame) = ([7; SALT_BYTES], Purpose::Frame);
        let mut bytes = b"head and body".to_vec();
        secret.sealer(frame, &salt).seal(3, &mut bytes, 9);
        assert_eq!(bytes.len(), 13 + TAG_BYTES);
        assert_eq!(&bytes[..9], b"head and ");
        let sealed = &bytes[9..];
        assert_ne!(&sealed[..4], b"body");

        let open = |secret: &Secret, purpose, salt: &Salt, number| {
            secret.sealer(purpose, salt).open(number, sealed)
        };
        assert_eq!(open(&secret, frame, &salt, 3).unwrap(), b"body");
        assert!(open(&other, frame, &salt, 3).is_none());
        assert!(open(&secret, Purpose::Checkpoint, &salt, 3).is_none());
        assert!(open(&secret, frame, &[8; SALT_BYTES], 3).is_none());
        assert!(open(&secret, frame, &salt, 4).is_none());
        for at in 0..sealed.len() {
            let mut changed = sealed.to_vec();
            changed[at] ^= 1;
            assert!(secret.sealer(frame, &salt).open(3, &changed).is_none());
        }
        assert_ne!(secret.id(), other.id());
        assert_eq!(secret.id().len(), 2 * ID_BYTES);
    }
}
