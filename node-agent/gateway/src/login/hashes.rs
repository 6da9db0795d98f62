//! The password hash formats of `htpasswd` and `openssl passwd`: bcrypt, SHA-crypt, MD5 (`apr1`) and SHA-1. MD5 and
//! SHA-1 are weak, but most existing files use them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use sha_crypt::{PasswordHashRef, PasswordVerifier as _, ShaCrypt};

/// Maximum accepted bcrypt cost: about one second per check.
const COST_MAX: u32 = 14;
/// Accepted rounds of SHA-crypt: up to about one second per check.
const ROUNDS: std::ops::RangeInclusive<u32> = 1000..=1_000_000;
/// Maximum password length in bytes for SHA-crypt, as in `htpasswd`. Every round hashes the password.
const PASSWORD_MAX: usize = 256;

/// A parsed password hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    /// The complete bcrypt string.
    Bcrypt(Box<str>),
    /// `$5$[rounds=N$]SALT$HASH`, or the same with `$6$`.
    ShaCrypt(Box<str>),
    /// `$apr1$SALT$HASH` or `$1$SALT$HASH`. The two differ only in the prefix.
    Md5 { magic: &'static str, salt: Box<str>, hash: Box<str> },
    /// `{SHA}`, or the salted `{SSHA}`.
    Sha1 { hash: Box<[u8]>, salt: Box<[u8]> },
}

impl Hash {
    /// Parses a hash. Returns `None` if the format is unsupported.
    pub(super) fn read(text: &str) -> Option<Self> {
        if is_sha_crypt(text) {
            return Some(Self::ShaCrypt(text.into()));
        }
        for magic in ["$apr1$", "$1$"] {
            if let Some((salt, hash)) =
                text.strip_prefix(magic).and_then(|rest| rest.split_once('$'))
            {
                return Some(Self::Md5 {
                    magic,
                    // MD5-crypt uses only the first eight characters of the salt.
                    salt: salt.chars().take(8).collect(),
                    hash: hash.into(),
                });
            }
        }
        let sha1 = text.strip_prefix("{SHA}").or(text.strip_prefix("{SSHA}"));
        if let Some(sha1) = sha1 {
            let mut hash = STANDARD.decode(sha1).ok()?;
            let is_whole = hash.len() == 20 || (hash.len() > 20 && text.starts_with("{SS"));
            let salt = is_whole.then(|| hash.split_off(20))?;
            return Some(Self::Sha1 { hash: hash.into(), salt: salt.into() });
        }
        let cost = text.strip_prefix("$2")?.split('$').nth(1)?;
        let is_bcrypt = text.len() == 60 && cost.parse().is_ok_and(|cost: u32| cost <= COST_MAX);
        is_bcrypt.then(|| Self::Bcrypt(text.into()))
    }

    /// Whether `password` matches this hash.
    pub(super) fn verify(&self, password: &[u8]) -> bool {
        match self {
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::ShaCrypt(hash) => {
                password.len() <= PASSWORD_MAX
                    && ShaCrypt::default().verify_password(password, &**hash).is_ok()
            }
            Self::Md5 { magic, salt, hash } => md5_crypt(password, magic, salt) == **hash,
            Self::Sha1 { hash, salt } => {
                let found = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, salt].concat());
                found.as_ref() == &**hash
            }
        }
    }
}

fn is_sha_crypt(text: &str) -> bool {
    let fields: Vec<_> = text.split('$').collect();
    let is_accepted = |rounds: &str| {
        let count = rounds.strip_prefix("rounds=").and_then(|count| count.parse().ok());
        count.is_some_and(|count| ROUNDS.contains(&count))
    };
    let shape = match fields[..] {
        ["", id, _, hash] => (id, hash.len()),
        ["", id, rounds, _, hash] if is_accepted(rounds) => (id, hash.len()),
        _ => return false,
    };
    matches!(shape, ("5", 43) | ("6", 86)) && PasswordHashRef::new(text).is_ok()
}

/// FreeBSD's MD5-crypt algorithm, with 1,000 rounds.
fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> String {
    let salt = salt.as_bytes();
    let mut sum = Md5::digest([password, salt, password].concat());
    let mut whole = [password, magic.as_bytes(), salt].concat();
    whole.extend(sum.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        let first = password.first().copied().unwrap_or(0);
        whole.push(if length % 2 == 1 { 0 } else { first });
        length /= 2;
    }
    sum = Md5::digest(&whole);
    for round in 0..1000 {
        let mut context = Md5::new();
        let (begin, end): (&[u8], &[u8]) =
            if round % 2 == 1 { (password, sum.as_slice()) } else { (sum.as_slice(), password) };
        context.update(begin);
        if round % 3 != 0 {
            context.update(salt);
        }
        if round % 7 != 0 {
            context.update(password);
        }
        context.update(end);
        sum = context.finalize();
    }
    let at = |index: usize| sum.get(index).copied().map_or(0, u32::from);
    let mut text = String::with_capacity(22);
    for index in 0..5 {
        // The fifth group takes byte 5, because the digest has no byte 16.
        let third = if index == 4 { 5 } else { index + 12 };
        let bits = at(index) << 16 | at(index + 6) << 8 | at(third);
        push_letters(&mut text, bits, 4);
    }
    push_letters(&mut text, at(11), 2);
    text
}

/// Appends `count` characters of crypt's base64 alphabet, least significant six bits first.
fn push_letters(text: &mut String, mut bits: u32, count: usize) {
    const LETTERS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    for _ in 0..count {
        let letter = usize::try_from(bits & 63).ok().and_then(|index| LETTERS.get(index));
        text.push(char::from(letter.copied().unwrap_or(b'.')));
        bits >>= 6;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_common_password_hash_formats_are_verified() {
        let long = "a much longer password than sixteen bytes";
        let cases = [
            ("$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/", "secret"),
            ("$apr1$xyz$sngVNd2HxztpkLOqQL95a.", long),
            ("$1$abc$iCQ2D3nhptRYi27fDYv2s1", "secret"),
            ("$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a", "secret"),
            ("$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a", "secret"),
            ("$5$abc$qsg6EHbUzHQzF1POlD7zUwBINSELQxypPaeDcZe6vH0", "secret"),
            ("$5$rounds=1000$xyz$NRsA0PevCeBhr0le4dx6WfLs.cet9D/Eb57sEwpAeL4", long),
            (
                "$6$abc$IdWKNKTJEb8LxY7CGg8YBXlvtfZzFw7Mp/r6niK9YB2mdvgY..TKjv1T..8RadRt2qvUHYRLr/TsVArtr91iR1",
                "secret",
            ),
            ("{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=", "secret"),
            ("{SSHA}gVK8WC9YyFT1gMsQHTGCgT3sSv5zYWx0", "secret"),
        ];
        for (text, password) in cases {
            let hash = Hash::read(text).unwrap();
            assert!(hash.verify(password.as_bytes()), "{text}");
            assert!(!hash.verify(b"Secret"), "{text}");
            assert!(!hash.verify(b""), "{text}");
        }
        let others = [
            "secret",
            "",
            "rl.3StKT.4T8M",
            "$5$salt$hash",
            "$5$rounds=999999999$abc$qsg6EHbUzHQzF1POlD7zUwBINSELQxypPaeDcZe6vH0",
            "{SHA}short",
            // A bcrypt cost of 31 would take hours to verify.
            "$2b$31$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a",
        ];
        for text in others {
            assert_eq!(Hash::read(text), None, "{text}");
        }
    }
}
