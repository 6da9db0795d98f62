//! HTTP basic authentication against `htpasswd` files.
//!
//! Password hashes are deliberately slow. Verification therefore runs off the worker threads with limited concurrency,
//! and successful results are cached.

mod hashes;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, HeaderMap};
use ring::digest;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use self::hashes::Hash;
use crate::locks::{lock, read, write};

/// Maximum concurrent password checks. Each occupies a CPU, and the workers need CPU time too.
const CHECKS_MAX: usize = 2;

/// How long a request may wait for its password check. Limits the memory that a brute-force attack can use.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The namespace and name of a Secret.
type Name = (Arc<str>, Arc<str>);

/// The accounts of one `htpasswd` file.
#[derive(Debug)]
pub(crate) struct Accounts {
    file: Vec<u8>,
    users: HashMap<Box<str>, Hash>,
    /// Cache of verified passwords: the salted SHA-256 digest, by user.
    known: Mutex<HashMap<Box<str>, [u8; 32]>>,
}

/// The accounts of all Secrets that are in use.
#[derive(Debug)]
pub(crate) struct Logins {
    accounts: RwLock<HashMap<Name, Arc<Accounts>>>,
    permits: Arc<Semaphore>,
    /// Random per process, so that the cached digests are useless elsewhere.
    salt: [u8; 16],
}

/// Why authentication failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// The credentials are missing or wrong.
    BadCredentials,
    /// Too many passwords are being checked.
    Busy,
    /// The Secret with the passwords is unavailable.
    NoAccounts,
}

impl Accounts {
    /// Parses an `htpasswd` file. Also returns the users whose hash has an unsupported format.
    pub(crate) fn read(file: &[u8]) -> (Self, Vec<String>) {
        let (mut users, mut unreadable) = (HashMap::new(), Vec::new());
        for line in String::from_utf8_lossy(file).split(['\r', '\n']) {
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // A third field, if present, is a comment.
            let mut parts = line.split(':');
            let (user, hash) = (parts.next().unwrap_or_default(), parts.next());
            match hash.and_then(Hash::read) {
                Some(hash) => drop(users.insert(user.into(), hash)),
                None => unreadable.push(user.to_owned()),
            }
        }
        let accounts = Self { file: file.to_vec(), users, known: Mutex::default() };
        (accounts, unreadable)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// Whether these accounts were parsed from `file`.
    pub(crate) fn is_parsed_from(&self, file: &[u8]) -> bool {
        self.file == file
    }
}

impl Default for Logins {
    fn default() -> Self {
        Self {
            accounts: RwLock::default(),
            permits: Arc::new(Semaphore::new(CHECKS_MAX)),
            salt: rand::random(),
        }
    }
}

impl Logins {
    pub(crate) fn get(&self, name: &Name) -> Option<Arc<Accounts>> {
        read(&self.accounts).get(name).cloned()
    }

    pub(crate) fn set(&self, accounts: HashMap<Name, Arc<Accounts>>) {
        *write(&self.accounts) = accounts;
    }

    /// Verifies the request's basic auth credentials against the Secret `name`.
    pub(crate) async fn check(&self, name: &Name, headers: &HeaderMap) -> Result<(), Denied> {
        let accounts = self.get(name).ok_or(Denied::NoAccounts)?;
        let (user, password) = basic_credentials(headers).ok_or(Denied::BadCredentials)?;
        let hash = accounts.users.get(&*user).cloned().ok_or(Denied::BadCredentials)?;
        let fingerprint = self.fingerprint(&password);
        if lock(&accounts.known).get(&*user) == Some(&fingerprint) {
            return Ok(());
        }
        let permit = timeout(WAIT_MAX, Arc::clone(&self.permits).acquire_owned());
        let Ok(Ok(permit)) = permit.await else {
            return Err(Denied::Busy);
        };
        let checked = tokio::task::spawn_blocking(move || {
            let is_right = hash.verify(&password);
            drop(permit);
            is_right
        });
        if !matches!(checked.await, Ok(true)) {
            return Err(Denied::BadCredentials);
        }
        lock(&accounts.known).insert(user.into(), fingerprint);
        Ok(())
    }

    fn fingerprint(&self, password: &[u8]) -> [u8; 32] {
        let mut context = digest::Context::new(&digest::SHA256);
        context.update(&self.salt);
        context.update(password);
        let mut fingerprint = [0; 32];
        fingerprint.copy_from_slice(context.finish().as_ref());
        fingerprint
    }
}

/// Parses the user and password from the `Authorization` header (RFC 7617, 2).
fn basic_credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, pair) = value.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let pair = STANDARD.decode(pair.trim()).ok()?;
    let end = pair.iter().position(|byte| *byte == b':')?;
    let (user, password) = pair.split_at(end);
    let user = String::from_utf8(user.to_vec()).ok()?;
    Some((user, password.get(1..)?.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(value: &str) -> HeaderMap {
        [(AUTHORIZATION, value.parse().unwrap())].into_iter().collect()
    }

    fn basic(pair: &str) -> HeaderMap {
        headers(&format!("Basic {}", STANDARD.encode(pair)))
    }

    #[tokio::test]
    async fn the_correct_password_is_accepted_repeatedly() {
        let file = "# people\nann:{SHA}APR/ifNk16V/9R8mTkNNRxenxK8=\n\nbob:{SHA}x\neve:unknown\n";
        let (accounts, unreadable) = Accounts::read(file.as_bytes());
        assert_eq!(unreadable, ["bob", "eve"]);
        let (logins, name) = (Logins::default(), ("d".into(), "s".into()));
        assert_eq!(logins.check(&name, &basic("ann:secret:1")).await, Err(Denied::NoAccounts));
        logins.set(HashMap::from([(name.clone(), Arc::new(accounts))]));
        let cases = [
            (basic("ann:secret:1"), Ok(())),
            (basic("ann:secret:1"), Ok(())),
            (basic("ann:secret"), Err(Denied::BadCredentials)),
            (basic("eve:unknown"), Err(Denied::BadCredentials)),
            (basic("ann"), Err(Denied::BadCredentials)),
            (headers("Bearer x"), Err(Denied::BadCredentials)),
            (HeaderMap::new(), Err(Denied::BadCredentials)),
        ];
        for (headers, expected) in cases {
            assert_eq!(logins.check(&name, &headers).await, expected, "{headers:?}");
        }
    }

    #[test]
    fn line_ends_and_a_byte_order_mark_make_no_difference() {
        let hash = "{SHA}APR/ifNk16V/9R8mTkNNRxenxK8=";
        for (start, end) in [("", "\r"), ("", "\r\n"), ("\u{feff}", "\n")] {
            let (accounts, _) =
                Accounts::read(format!("{start}ann:{hash}{end}bob:{hash}{end}").as_bytes());
            assert!(
                ["ann", "bob"].iter().all(|user| accounts.users.contains_key(*user)),
                "{start:?} {end:?}"
            );
        }
    }
}
