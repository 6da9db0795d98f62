//! Authenticated encryption, and the key files that protect the master key with a password. Keys are never printed.

use std::io;

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::AeadInPlace as _;
use serde::{Deserialize, Serialize};

use super::{Base64, HOST, Time, random};
use crate::invalid;

/// The size of a nonce.
pub(crate) const NONCE: usize = 16;
/// What encryption adds: a nonce before the data, and a MAC after it.
pub(crate) const OVERHEAD: u32 = 32;
/// scrypt's N, r and p for a new key. It takes 32 MiB.
const COST: (u32, u32, u32) = if cfg!(test) { (16, 8, 1) } else { (1 << 15, 8, 3) };
/// Limits on scrypt's memory and on its repetitions. A key file is not authenticated before they are spent.
const COST_MAX: (u64, u32) = (256 << 20, 64);

/// The key of all data in a repository.
#[derive(Clone, Serialize, Deserialize)]
pub struct MasterKey {
    mac: MacKey,
    encrypt: Base64,
}

#[derive(Clone, Serialize, Deserialize)]
struct MacKey {
    k: Base64,
    r: Base64,
}

impl MasterKey {
    pub(crate) fn generate() -> io::Result<Self> {
        // Poly1305 requires these bits of `r` to be zero.
        let r = u128::from_le_bytes(random()?) & 0x0fff_fffc_0fff_fffc_0fff_fffc_0fff_ffff;
        Ok(Self {
            mac: MacKey { k: Base64(random::<16>()?.into()), r: Base64(r.to_le_bytes().into()) },
            encrypt: Base64(random::<32>()?.into()),
        })
    }

    pub(crate) fn cipher(&self) -> io::Result<Cipher> {
        let bytes = [&*self.encrypt.0, &self.mac.k.0, &self.mac.r.0].concat().try_into();
        bytes.map(Cipher::new).map_err(|_| invalid("the master key has the wrong length"))
    }
}

/// AES-256 in counter mode with Poly1305-AES.
pub(crate) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    fn new(key: [u8; 64]) -> Self {
        Self(Aes256CtrPoly1305Aes::new(&key.into()))
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> io::Result<Vec<u8>> {
        let mut sealed = [&[0; NONCE], plain].concat();
        self.seal_from(&mut sealed, 0)?;
        Ok(sealed)
    }

    /// Encrypts the end of a buffer, which has room for the nonce at `start`.
    pub(crate) fn seal_from(&self, buffer: &mut Vec<u8>, start: usize) -> io::Result<()> {
        let failed = || io::Error::other("cannot encrypt");
        let parts = buffer.get_mut(start..).and_then(<[u8]>::split_first_chunk_mut::<NONCE>);
        let (nonce, data) = parts.ok_or_else(failed)?;
        *nonce = random()?;
        // The cipher crate counts in the low 64 bits and restic in all 128. They agree as long as there is no carry.
        nonce[8] &= 0x7f;
        let mac = self.0.encrypt_in_place_detached(&(*nonce).into(), &[], data);
        buffer.extend_from_slice(&mac.map_err(|_| failed())?);
        Ok(())
    }

    /// Authenticates and decrypts in place.
    pub(crate) fn open<'a>(&self, sealed: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let failed = || invalid("authentication failed");
        let (nonce, rest) = sealed.split_first_chunk_mut::<NONCE>().ok_or_else(failed)?;
        let (data, mac) = rest.split_last_chunk_mut::<16>().ok_or_else(failed)?;
        let opened = self.0.decrypt_in_place_detached(&(*nonce).into(), &[], data, &(*mac).into());
        opened.map_err(|_| failed())?;
        Ok(data)
    }
}

/// A file in `keys/`.
#[derive(Serialize, Deserialize)]
pub(crate) struct KeyFile {
    #[serde(skip_deserializing)]
    created: Time,
    #[serde(skip_deserializing)]
    hostname: String,
    kdf: String,
    #[serde(rename = "N")]
    n: u32,
    r: u32,
    p: u32,
    salt: Base64,
    data: Base64,
}

impl KeyFile {
    pub(crate) fn new(key: &MasterKey, password: &str) -> io::Result<Self> {
        let (n, r, p) = COST;
        let mut file = Self {
            created: Time::now(),
            hostname: HOST.into(),
            kdf: "scrypt".into(),
            n,
            r,
            p,
            salt: Base64(random::<64>()?.into()),
            data: Base64(Vec::new()),
        };
        file.data.0 = file.derive(password)?.seal(&serde_json::to_vec(key)?)?;
        Ok(file)
    }

    /// The master key, or `None` if the password is wrong.
    pub(crate) fn open(mut self, password: &str) -> io::Result<Option<MasterKey>> {
        let json = self.derive(password)?.open(&mut self.data.0).ok();
        json.map(serde_json::from_slice).transpose().map_err(|_| invalid("the key is malformed"))
    }

    fn derive(&self, password: &str) -> io::Result<Cipher> {
        let Self { n, r, p, .. } = *self;
        let memory = (u64::from(n) + u64::from(p)).saturating_mul(128 * u64::from(r));
        if self.kdf != "scrypt" || !n.is_power_of_two() || memory > COST_MAX.0 || p > COST_MAX.1 {
            return Err(invalid("the key derivation parameters are not supported"));
        }
        let cost =
            scrypt::Params::new(n.ilog2().try_into().map_err(invalid)?, r, p).map_err(invalid)?;
        let mut key = [0; 64];
        scrypt::scrypt(password.as_bytes(), &self.salt.0, &cost, &mut key).map_err(invalid)?;
        Ok(Cipher::new(key))
    }
}
