//! The encodings of restic's repository format, version 2. Reads and writes no files.

pub(crate) mod key;
pub(crate) mod node;
pub(crate) mod pack;
pub(crate) mod snapshot;

use std::str::FromStr;
use std::{fmt, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use ring::digest::{Digest, SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::invalid;

/// The host name in snapshots, keys and locks. With a real one, restic would judge a lock by its process id.
pub(crate) const HOST: &str = "skiff-cluster";

/// Implements serde's traits with `Display` and `FromStr`.
macro_rules! as_string {
    ($($name:ty),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                String::deserialize(from)?.parse().map_err(de::Error::custom)
            }
        }
    )*};
}
as_string!(Id, Base64, Time, node::FileName);

/// The SHA-256 of a file or of a blob's plaintext.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Id(pub(crate) [u8; 32]);

impl Id {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self::of_digest(digest(&SHA256, bytes))
    }

    pub(crate) fn of_digest(digest: Digest) -> Self {
        Self(digest.as_ref().try_into().unwrap_or_default())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

impl FromStr for Id {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        let bytes = hex::FromHex::from_hex(text).map(Self);
        bytes.map_err(|_| invalid(format!("{text:?} is not an id of 64 hexadecimal digits")))
    }
}

/// Bytes in JSON.
#[derive(Clone)]
pub(crate) struct Base64(pub(crate) Vec<u8>);

impl fmt::Display for Base64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(&self.0))
    }
}

impl FromStr for Base64 {
    type Err = base64::DecodeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        STANDARD.decode(text).map(Self)
    }
}

/// A time within the years that restic can parse.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(pub(crate) Timestamp);

impl Time {
    /// The start of the year 1.
    const MIN: Timestamp = Timestamp::constant(-62_135_596_800, 0);

    pub(crate) fn now() -> Self {
        Self(Timestamp::now())
    }

    pub(crate) fn new(seconds: i64, nanos: i64) -> Self {
        let seconds = seconds.max(Self::MIN.as_second());
        Self(Timestamp::new(seconds, nanos.try_into().unwrap_or(0)).unwrap_or(Timestamp::MAX))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Time {
    type Err = jiff::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(Self::MIN.max(text.parse()?)))
    }
}

pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("cannot get random numbers"))?;
    Ok(bytes)
}

/// A length in one of the format's 32-bit fields.
pub(crate) fn length(bytes: impl TryInto<u32>) -> io::Result<u32> {
    bytes
        .try_into()
        .map_err(|_| io::Error::other("a directory or file is too large to be backed up"))
}
