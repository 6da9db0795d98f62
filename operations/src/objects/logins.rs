//! Makes the Secrets with the passwords of sites.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use skiff_api::gateway::PASSWORDS;
use skiff_objects::Secret;

/// A gateway checks a password of this cost in about 15 ms.
const COST: u32 = 8;
/// bcrypt ignores the rest.
const PASSWORD_BYTES_MAX: usize = 71;

/// Why a text is no login. It never quotes that text.
#[derive(Debug, thiserror::Error)]
pub enum InvalidLogin {
    /// A part is missing.
    #[error("write USER:PASSWORD; one of them is missing, as when its variable is not set")]
    Incomplete,
    /// It cannot be sent or stored.
    #[error(
        "a user name has no spaces, and a password is one line of at most {PASSWORD_BYTES_MAX} bytes"
    )]
    Unfit,
    /// It looks like a hash that the gateway would take for the password itself.
    #[error(
        "this hash is damaged or not bcrypt; use `htpasswd -nB USER`, and write each $ as $$ in a Compose file"
    )]
    OtherHash,
}

/// The user and the hash of `USER:PASSWORD` or `USER:HASH`. The salt comes from `owner` and the user, so that an unchanged
/// password makes no new release.
///
/// # Errors
/// If the text is neither.
pub fn read(text: &str, owner: &str) -> Result<(String, String), InvalidLogin> {
    let parts = text.split_once(':').filter(|(user, rest)| !user.is_empty() && !rest.is_empty());
    let (user, password) = parts.ok_or(InvalidLogin::Incomplete)?;
    if user.contains(char::is_whitespace)
        || text.contains(char::is_control)
        || password.len() > PASSWORD_BYTES_MAX
    {
        return Err(InvalidLogin::Unfit);
    }
    if password.parse::<bcrypt::HashParts>().is_ok() {
        return Ok((user.to_owned(), password.to_owned()));
    }
    if ["$2", "$apr1$", "$5$", "$6$", "{SHA}"].iter().any(|start| password.starts_with(start)) {
        return Err(InvalidLogin::OtherHash);
    }
    let seed = digest(&SHA256, format!("{owner}/{user}").as_bytes());
    let salt = seed.as_ref().first_chunk().copied().unwrap_or_default();
    let hash = bcrypt::hash_with_salt(password, COST, salt).map_err(|_| InvalidLogin::Unfit)?;
    Ok((user.to_owned(), hash.to_string()))
}

/// The Secret with each user's hash.
#[must_use]
pub fn secret(name: &str, hashes: &BTreeMap<String, String>) -> Value {
    let lines: Vec<_> = hashes.iter().map(|(user, hash)| format!("{user}:{hash}\n")).collect();
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "Opaque",
        "data": {PASSWORDS: STANDARD.encode(lines.concat())}})
}

/// The `USER:HASH` of each login in such a Secret.
#[must_use]
pub fn stored(secret: &Value) -> Vec<String> {
    let file = STANDARD.decode(Secret::of(secret).data().text(PASSWORDS)).unwrap_or_default();
    String::from_utf8_lossy(&file).lines().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_gets_the_same_hash_each_time_and_a_hash_stays() {
        let (user, hash) = read("ann:open: sesame ", "shop/web").unwrap();
        assert!(bcrypt::verify("open: sesame ", &hash).unwrap());
        assert_eq!(read("ann:open: sesame ", "shop/web").unwrap().1, hash);
        assert_ne!(read("ann:open: sesame ", "shop/admin").unwrap().1, hash);
        let lines = stored(&secret("a", &[(user.clone(), hash.clone())].into()));
        assert_eq!(read(&lines[0], "elsewhere").unwrap(), (user, hash));
    }

    #[test]
    fn what_would_not_protect_is_refused() {
        let long = format!("ann:{}", "x".repeat(72));
        for text in
            ["", "ann", "ann:", ":x", "a b:x", "ann:x\nbob:y", &long, "ann:$2y$05", "ann:$apr1$a$b"]
        {
            assert!(read(text, "").is_err(), "{text}");
        }
    }
}
