//! Who this agent is: its key, its certificate, the cluster's CA and the cluster's name, kept in the data
//! directory. The node's name belongs to the key, and its containers carry the cluster's name, so both stay
//! the same as long as the directory lives.
//! Files are readable by their owner only and replaced in one step, so that a crash leaves either
//! the old identity or the new one.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};
use skiff_api::Millis;
use skiff_api::identity::instance_of_ca;
use skiff_client::{Server, TlsError, tls};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::token::sha256_hex;

/// Certificate and key in one file, the key last: they are of use only together. Until the agent has
/// joined there is the key alone.
const PAIR: &str = "agent.pem";
const CA: &str = "ca.crt";
/// The key that an agent offers while it joins again.
const NEXT_KEY: &str = "next.key";
/// What the cluster is called on this machine.
const INSTANCE: &str = "instance";
/// The servers that the cluster named last: a JSON list of addresses.
const SERVERS: &str = "servers.json";
/// What a private key in PEM begins with.
const KEY_BEGIN: &str = "-----BEGIN PRIVATE KEY-----";

/// Comes before a node's name in its user.
pub(crate) const USER: &str = "system:node:";

/// Why an identity could not be read, made or kept.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data directory cannot be made.
    #[error("create {path}")]
    Directory {
        /// Which.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// A file cannot be read.
    #[error("read {path}")]
    Read {
        /// Which.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("write {path}")]
    Write {
        /// Which.
        path: PathBuf,
        /// The system's word.
        #[source]
        source: io::Error,
    },
    /// No key, or no request for a certificate, could be made.
    #[error("make a key and a certificate request")]
    Make(#[source] rcgen::Error),
    /// The certificate cannot be read.
    #[error("read the node's certificate")]
    Certificate(#[source] skiff_client::TlsError),
    /// The certificate is no X.509.
    #[error("read the node's certificate: {0}")]
    X509(String),
    /// The directory belongs to another node.
    #[error("data directory {path} belongs to node {found:?}, not {expected:?}; use another one")]
    OtherNode {
        /// Which directory.
        path: PathBuf,
        /// The name in its certificate.
        found: String,
        /// The name asked for.
        expected: String,
    },
    /// The directory belongs to a node of another cluster.
    #[error(
        "data directory {path} belongs to a node of the cluster {found}, and the servers are those of \
         {joined}; join with an empty one"
    )]
    OtherCluster {
        /// Which directory.
        path: PathBuf,
        /// The cluster whose containers run here.
        found: String,
        /// The cluster that the agent was let into.
        joined: String,
    },
}

/// A key and the request for its certificate.
#[derive(Clone)]
pub struct KeyAndRequest {
    /// The private key, PEM.
    pub key: String,
    /// The certificate request, PEM.
    pub csr: String,
}

/// What makes a node known to the cluster.
#[derive(Clone)]
pub struct Identity {
    /// The certificate and its private key, one after the other; PEM.
    pub pair: String,
    /// The cluster's CA, PEM. There are two of them while it is replaced.
    pub ca: String,
    /// What the cluster is called on this machine: containers, networks and packet rules carry the name.
    pub instance: String,
}

impl Identity {
    /// The CAs that are trusted: the SHA-256 of each certificate, in hex.
    #[must_use]
    pub fn authorities(&self) -> Vec<String> {
        let chain = tls::certificates("the CA", self.ca.as_bytes()).unwrap_or_default();
        chain.iter().map(|ca| sha256_hex(ca)).collect()
    }

    /// The CA that has signed the node's certificate, likewise, if it is one of the trusted: no two CAs have
    /// the same name.
    #[must_use]
    pub fn signer(&self) -> Option<String> {
        let issuer = with_x509(&self.pair, |own| own.issuer().as_raw().to_owned()).ok()?;
        let chain = tls::certificates("the CA", self.ca.as_bytes()).ok()?;
        let has_signed =
            |ca: &[u8]| parse(ca).is_ok_and(|ca| ca.subject().as_raw() == issuer.as_slice());
        let signer = chain.iter().find(|ca| has_signed(ca));
        signer.map(|ca| sha256_hex(ca))
    }
}

/// When a certificate holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// From.
    pub from: Millis,
    /// Until.
    pub until: Millis,
}

impl Validity {
    /// How long to wait before asking for a new certificate: until two thirds of its life have
    /// passed. At once if the clock says that it does not hold, though the clock may be wrong.
    #[must_use]
    pub fn renew_in(self, now: Millis) -> Duration {
        let renew_at = self.from.after(self.until.since(self.from) * 2 / 3);
        if now < self.from {
            Duration::ZERO
        } else {
            renew_at.since(now)
        }
    }
}

/// The directory in which an agent keeps itself.
#[derive(Clone, Debug)]
pub struct Home {
    dir: PathBuf,
}

impl Home {
    /// Opens the directory, making it if need be.
    ///
    /// # Errors
    /// [`IdentityError::Directory`].
    pub fn open(dir: &Path) -> Result<Self, IdentityError> {
        let failed = |source| IdentityError::Directory {
            path: dir.to_owned(),
            source,
        };
        fs::create_dir_all(dir).map_err(failed)?;
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
        Ok(Self {
            dir: dir.to_owned(),
        })
    }

    /// The node's private key, PEM; made on first use, and kept before anybody hears of it.
    ///
    /// # Errors
    /// Making the key, reading or writing the file.
    pub fn key(&self) -> Result<String, IdentityError> {
        if let Some(key) = self.read(PAIR)?.as_deref().and_then(key_in) {
            return Ok(key.to_owned());
        }
        self.new_key()
    }

    /// Makes a new private key, PEM, and keeps it in the place of the old key and its certificate.
    ///
    /// # Errors
    /// Making the key, or writing the file.
    pub fn new_key(&self) -> Result<String, IdentityError> {
        self.make_key(PAIR)
    }

    /// A private key, PEM, that differs from the node's. It is kept until [`Home::forget_next_key`]: the servers may
    /// give it the node's name just before the agent crashes.
    pub(crate) fn next_key(&self) -> Result<String, IdentityError> {
        match self.read(NEXT_KEY)? {
            Some(key) if key != self.key()? => Ok(key),
            Some(_) | None => self.make_key(NEXT_KEY),
        }
    }

    /// Removes the next key, so that no later copy of the directory has a key that may become good.
    pub(crate) fn forget_next_key(&self) -> Result<(), IdentityError> {
        let path = self.dir.join(NEXT_KEY);
        match fs::remove_file(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(IdentityError::Write { path, source })
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn make_key(&self, file: &str) -> Result<String, IdentityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(IdentityError::Make)?;
        let key = key.serialize_pem();
        self.write(file, &key)?;
        Ok(key)
    }

    /// The directory as it is, to look into: nothing is made.
    pub(crate) fn at(dir: &Path) -> Self {
        let dir = dir.to_owned();
        Self { dir }
    }

    /// The user that an agent has joined as from this directory, and its identity.
    ///
    /// # Errors
    /// Reading the files.
    pub(crate) fn joined(&self) -> Result<Option<(String, Identity)>, IdentityError> {
        let (Some(pair), Some(ca)) = (self.read(PAIR)?, self.read(CA)?) else {
            return Ok(None);
        };
        if pair.starts_with(KEY_BEGIN) {
            return Ok(None);
        }
        let instance = match self.read(INSTANCE)? {
            Some(name) => name.trim().to_owned(),
            // Older agents kept no name: it came from the CA, which could not be replaced.
            None => named_after(&ca).map_err(IdentityError::Certificate)?,
        };
        let identity = Identity { pair, ca, instance };
        Ok(Some((common_name(&identity.pair)?, identity)))
    }

    /// The identity of an earlier start, if there is one.
    ///
    /// # Errors
    /// Reading the files, or [`IdentityError::OtherNode`].
    pub fn identity(&self, node: &str) -> Result<Option<Identity>, IdentityError> {
        let Some((found, identity)) = self.joined()? else {
            return Ok(None);
        };
        let expected = format!("{USER}{node}");
        if found != expected {
            let path = self.dir.clone();
            return Err(IdentityError::OtherNode {
                path,
                found,
                expected,
            });
        }
        Ok(Some(identity))
    }

    /// Keeps an identity.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`] if containers of another cluster may run here,
    /// [`IdentityError::Write`].
    pub fn keep(&self, identity: &Identity) -> Result<(), IdentityError> {
        self.keep_instance(&identity.instance)?;
        self.write(CA, &identity.ca)?;
        self.write(PAIR, &identity.pair)
    }

    /// Keeps the name of the cluster that the agent was let into, if none is kept yet.
    ///
    /// # Errors
    /// As for [`Home::keep`].
    pub fn keep_instance(&self, joined: &str) -> Result<(), IdentityError> {
        let Some(found) = self.read(INSTANCE)? else {
            return self.write(INSTANCE, joined);
        };
        if found.trim() == joined {
            return Ok(());
        }
        Err(IdentityError::OtherCluster {
            path: self.dir.clone(),
            found: found.trim().to_owned(),
            joined: joined.to_owned(),
        })
    }

    /// The servers that were kept last; none if there are none, or if the file cannot be one.
    ///
    /// # Errors
    /// [`IdentityError::Read`].
    pub fn servers(&self) -> Result<Vec<Server>, IdentityError> {
        let text = self.read(SERVERS)?.unwrap_or_default();
        let addresses: Vec<String> = serde_json::from_str(&text).unwrap_or_default();
        let parsed = addresses.iter().map(|address| address.parse());
        Ok(parsed.filter_map(Result::ok).collect())
    }

    /// Keeps the servers for the next start.
    ///
    /// # Errors
    /// [`IdentityError::Write`].
    pub fn keep_servers(&self, servers: &[Server]) -> Result<(), IdentityError> {
        let addresses: Vec<String> = servers.iter().map(ToString::to_string).collect();
        self.write(SERVERS, &serde_json::json!(addresses).to_string())
    }

    fn read(&self, name: &str) -> Result<Option<String>, IdentityError> {
        let path = self.dir.join(name);
        match fs::read_to_string(&path) {
            Ok(text) => Ok(Some(text)),
            Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(IdentityError::Read { path, source }),
        }
    }

    fn write(&self, name: &str, text: &str) -> Result<(), IdentityError> {
        let path = self.dir.join(name);
        let draft = self.dir.join(format!(".{name}.new"));
        let work = || {
            let mut file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&draft)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            fs::File::open(&self.dir)?.sync_all()
        };
        work().map_err(|source| IdentityError::Write {
            path: path.clone(),
            source,
        })
    }
}

/// What a cluster is called if it has had no other CA than this one (PEM).
///
/// # Errors
/// There is no certificate in the text.
pub(crate) fn named_after(ca: &str) -> Result<String, TlsError> {
    let chain = tls::certificates("the CA", ca.as_bytes())?;
    let hash = chain.first().map(|ca| sha256_hex(ca)).unwrap_or_default();
    Ok(instance_of_ca(&hash))
}

/// The private key behind a certificate.
fn key_in(pair: &str) -> Option<&str> {
    pair.get(pair.find(KEY_BEGIN)?..)
}

/// Makes a certificate request for a node with a private key (PEM).
///
/// # Errors
/// [`IdentityError::Make`].
pub fn request(node: &str, key: String) -> Result<KeyAndRequest, IdentityError> {
    let pair = KeyPair::from_pem(&key).map_err(IdentityError::Make)?;
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, "system:nodes");
    name.push(DnType::CommonName, format!("system:node:{node}"));
    params.distinguished_name = name;
    let csr = params
        .serialize_request(&pair)
        .map_err(IdentityError::Make)?;
    let csr = csr.pem().map_err(IdentityError::Make)?;
    Ok(KeyAndRequest { key, csr })
}

/// When a certificate (PEM) holds.
///
/// # Errors
/// It cannot be read.
pub fn validity(certificate: &str) -> Result<Validity, IdentityError> {
    with_x509(certificate, read_validity)
}

/// When a certificate (DER) holds.
///
/// # Errors
/// It cannot be read.
pub fn validity_of(certificate: &[u8]) -> Result<Validity, IdentityError> {
    parse(certificate).map(|x509| read_validity(&x509))
}

fn read_validity(x509: &X509Certificate<'_>) -> Validity {
    let millis = |seconds: i64| Millis(seconds.saturating_mul(1000));
    Validity {
        from: millis(x509.validity().not_before.timestamp()),
        until: millis(x509.validity().not_after.timestamp()),
    }
}

fn common_name(certificate: &str) -> Result<String, IdentityError> {
    with_x509(certificate, |x509| {
        let mut names = x509.subject().iter_common_name();
        names
            .next()
            .and_then(|name| name.as_str().ok())
            .unwrap_or_default()
            .to_owned()
    })
}

fn with_x509<T>(
    certificate: &str,
    read: impl Fn(&X509Certificate<'_>) -> T,
) -> Result<T, IdentityError> {
    let chain = tls::certificates("the node's certificate", certificate.as_bytes())
        .map_err(IdentityError::Certificate)?;
    let der = chain.first().map(|der| der.as_ref()).unwrap_or_default();
    parse(der).map(|x509| read(&x509))
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, IdentityError> {
    let parsed = X509Certificate::from_der(der);
    let parsed = parsed.map_err(|error| IdentityError::X509(error.to_string()));
    parsed.map(|(_, x509)| x509)
}

/// The machine's clock.
#[must_use]
pub fn wall_clock() -> Millis {
    Timestamp::now().into()
}

#[cfg(test)]
mod tests;
