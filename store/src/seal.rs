//! Encryption of what a server keeps on disk: AES-256-GCM under keys that are derived from one
//! secret.
//!
//! A key is derived for each purpose and salt (HKDF-SHA256), and encrypts each number once. Whoever
//! begins to write draws a new salt, so nothing depends on what was written before: after a crash,
//! a cut or a copied disk, no key meets the same nonce with other bytes.

use std::fmt;
use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt as Extract};
use ring::rand::{SecureRandom as _, SystemRandom};

mod key;

pub use key::{KeyError, StorageKey, WrongKey};

/// What encrypted bytes are longer than plain ones.
pub const TAG_BYTES: usize = 16;
/// Enough for never drawing the same one twice.
pub const SALT_BYTES: usize = 16;
/// Tells a key from others without telling anything about it.
const ID_BYTES: usize = 8;

/// Random bytes that make a key of their own out of the secret; no secret themselves.
pub type Salt = [u8; SALT_BYTES];

/// What a key is for: with the same salt, each purpose has another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// One frame of the raft log.
    Frame,
    /// One checkpoint.
    Checkpoint,
    /// One backup.
    Backup,
}

impl Purpose {
    const fn word(self) -> &'static [u8] {
        match self {
            Self::Frame => b"frame",
            Self::Checkpoint => b"checkpoint",
            Self::Backup => b"backup",
        }
    }
}

/// What keys are derived from.
#[derive(Clone)]
pub struct Secret(Prk);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Secret {
    /// A secret out of bytes that nobody can guess.
    pub fn new(bytes: &[u8]) -> Self {
        Self(Extract::new(HKDF_SHA256, b"skiff at rest").extract(bytes))
    }

    /// The name of the secret, in hex.
    #[expect(clippy::expect_used, reason = "HKDF refuses only far longer keys")]
    pub fn id(&self) -> String {
        let mut bytes = [0; 32];
        let expanded = self.0.expand(&[b"id"], HKDF_SHA256);
        let filled = expanded.and_then(|expanded| expanded.fill(&mut bytes));
        filled.expect("32 bytes are asked for");
        hex::encode(bytes.get(..ID_BYTES).unwrap_or_default())
    }

    /// The key for one purpose and salt.
    #[expect(clippy::expect_used, reason = "HKDF refuses only far longer keys")]
    pub fn sealer(&self, purpose: Purpose, salt: &Salt) -> Sealer {
        let info = [purpose.word(), salt.as_slice()];
        let key = self.0.expand(&info, &AES_256_GCM);
        let key = key.expect("32 bytes are asked for");
        Sealer(LessSafeKey::new(UnboundKey::from(key)))
    }
}

/// Fills a buffer with bytes that nobody can guess.
///
/// # Errors
/// The system has none.
pub fn random(bytes: &mut [u8]) -> io::Result<()> {
    let filled = SystemRandom::new().fill(bytes);
    filled.map_err(|_| io::Error::other("the system has no random bytes"))
}

/// Encrypts and decrypts with one key. Who encrypts uses each number once.
#[derive(Debug)]
pub struct Sealer(LessSafeKey);

impl Sealer {
    /// Encrypts what stands in `bytes` from `from` on, which gets longer by [`TAG_BYTES`].
    #[expect(
        clippy::expect_used,
        reason = "AES-GCM refuses only more than 64 GiB at once"
    )]
    pub fn seal(&self, number: u64, bytes: &mut Vec<u8>, from: usize) {
        let open = bytes.get_mut(from..).unwrap_or_default();
        let tag = self
            .0
            .seal_in_place_separate_tag(nonce(number), Aad::empty(), open);
        bytes.extend_from_slice(tag.expect("a buffer in memory").as_ref());
    }

    /// Decrypts what was encrypted with the same number; nothing if a bit of it is another.
    pub fn open(&self, number: u64, sealed: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = sealed.to_vec();
        let opened = self
            .0
            .open_in_place(nonce(number), Aad::empty(), &mut bytes);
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
