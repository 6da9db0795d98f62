//! The agent's identity in the data directory: its key, its certificate, the cluster's CA and the cluster's instance
//! name. The node name is bound to the key, and containers are labelled with the instance name, so both must persist
//! with the directory. Files are readable only by their owner and are replaced atomically, so a crash leaves either the
//! old identity or the new one.

pub mod join;
pub mod refusal;
pub mod token;
mod wireguard;

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};
use skiff_api::Millis;
use skiff_api::identity::instance_of_ca;
use skiff_client::{Server, TlsError, tls};
use skiff_util::disk::{self, Durability};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::identity::token::sha256_hex;

/// The certificate followed by its key, in one file so that both are replaced together. Before the first join, it holds
/// only the key.
const PAIR: &str = "agent.pem";
const CA: &str = "ca.crt";
/// The new key that the agent offers while rejoining.
const NEXT_KEY: &str = "next.key";
/// The cluster's instance name.
const INSTANCE: &str = "instance";
/// The most recently discovered servers, as a JSON list of addresses.
const SERVERS: &str = "servers.json";
/// The first line of a PEM private key.
const KEY_BEGIN: &str = "-----BEGIN PRIVATE KEY-----";

/// Prefix of a node's user name.
pub(crate) const USER: &str = "system:node:";

/// Why an identity could not be read, created or stored.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The data directory cannot be created.
    #[error("cannot create {path}")]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write {path}")]
    Write {
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// Generating the key or the certificate signing request failed.
    #[error("cannot generate a key and a certificate signing request")]
    Make(#[source] rcgen::Error),
    /// The certificate is not valid PEM.
    #[error("cannot read the node's certificate")]
    Certificate(#[source] skiff_client::TlsError),
    /// The certificate is not valid X.509.
    #[error("cannot parse the node's certificate: {0}")]
    X509(String),
    /// The directory belongs to another node.
    #[error(
        "data directory {path} belongs to node {found:?}, not {expected:?}; use another --data-dir"
    )]
    OtherNode {
        /// The data directory.
        path: PathBuf,
        /// The name in the stored certificate.
        found: String,
        /// The name that the agent was started with.
        expected: String,
    },
    /// The directory belongs to a node of another cluster.
    #[error(
        "data directory {path} belongs to a node of cluster {found}, but the servers belong to cluster \
             {joined}; join with an empty --data-dir"
    )]
    OtherCluster {
        /// The data directory.
        path: PathBuf,
        /// The cluster recorded in the directory.
        found: String,
        /// The cluster that the agent has just joined.
        joined: String,
    },
}

/// A private key and its certificate signing request.
#[derive(Clone)]
pub struct KeyAndRequest {
    /// The private key, PEM.
    pub key: String,
    /// The certificate request, PEM.
    pub csr: String,
}

/// A node's credentials for its cluster.
#[derive(Clone)]
pub struct Identity {
    /// The certificate followed by its private key, PEM.
    pub pair: String,
    /// The cluster's CA, PEM. Holds two certificates during a CA rotation.
    pub ca: String,
    /// The cluster's instance name, which marks its containers, networks and nftables rules on this machine.
    pub instance: String,
}

impl Identity {
    /// The hex SHA-256 of each trusted CA certificate.
    #[must_use]
    pub fn ca_hashes(&self) -> Vec<String> {
        let chain = tls::certificates("the CA", self.ca.as_bytes()).unwrap_or_default();
        chain.iter().map(|ca| sha256_hex(ca)).collect()
    }

    /// The hex SHA-256 of the trusted CA that signed the node's certificate, if any. Matches by issuer name, which is
    /// unique per CA.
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

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start of the period (`notBefore`).
    pub from: Millis,
    /// End of the period (`notAfter`).
    pub until: Millis,
}

impl Validity {
    /// The time until renewal, which is due at two thirds of the lifetime. A day if `now` is outside the validity
    /// period: the server may share a wrong clock, and would replace a good certificate with a wrongly dated one.
    #[must_use]
    pub fn renew_in(self, now: Millis) -> Duration {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let renew_at = self.from.after(self.until.since(self.from) * 2 / 3);
        if now < self.from || self.until < now { DAY } else { renew_at.since(now) }
    }
}

/// The agent's data directory, where its identity is stored.
#[derive(Clone, Debug)]
pub struct IdentityStore {
    dir: PathBuf,
}

impl IdentityStore {
    /// Opens the directory, creating it if necessary.
    ///
    /// # Errors
    /// [`IdentityError::Directory`].
    pub fn open(dir: &Path) -> Result<Self, IdentityError> {
        let failed = |source| IdentityError::Directory { path: dir.to_owned(), source };
        fs::create_dir_all(dir).map_err(failed)?;
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
        Ok(Self::at(dir))
    }

    /// The node's private key, PEM. On first use it is generated and stored before being returned.
    ///
    /// # Errors
    /// The key cannot be generated, read or written.
    pub fn key(&self) -> Result<String, IdentityError> {
        if let Some(key) = self.read(PAIR)?.as_deref().and_then(key_in) {
            return Ok(key.to_owned());
        }
        self.new_key()
    }

    /// Generates and stores a new private key, PEM. It replaces the old key and its certificate.
    ///
    /// # Errors
    /// The key cannot be generated or written.
    pub fn new_key(&self) -> Result<String, IdentityError> {
        self.generate_key(PAIR)
    }

    /// A private key for rejoining (PEM), different from the current one. The key stays on disk until
    /// [`IdentityStore::forget_next_key`], so that it survives a crash right after the servers have bound the node's
    /// name to it.
    pub(crate) fn next_key(&self) -> Result<String, IdentityError> {
        match self.read(NEXT_KEY)? {
            Some(key) if key != self.key()? => Ok(key),
            Some(_) | None => self.generate_key(NEXT_KEY),
        }
    }

    /// Deletes the rejoin key, so that a later copy of the directory contains no key that could become valid.
    pub(crate) fn forget_next_key(&self) -> Result<(), IdentityError> {
        let path = self.dir.join(NEXT_KEY);
        crate::host::ignore_not_found(fs::remove_file(&path))
            .map_err(|source| IdentityError::Write { path, source })
    }

    fn generate_key(&self, file: &str) -> Result<String, IdentityError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(IdentityError::Make)?;
        let key = key.serialize_pem();
        self.write(file, &key)?;
        Ok(key)
    }

    /// Opens the directory for reading, without creating anything.
    pub(crate) fn at(dir: &Path) -> Self {
        let dir = dir.to_owned();
        Self { dir }
    }

    /// The user name and identity stored in this directory; `None` if no agent has joined from it.
    ///
    /// # Errors
    /// The files cannot be read.
    pub(crate) fn joined(&self) -> Result<Option<(String, Identity)>, IdentityError> {
        let (Some(pair), Some(ca)) = (self.read(PAIR)?, self.read(CA)?) else {
            return Ok(None);
        };
        if pair.starts_with(KEY_BEGIN) {
            return Ok(None);
        }
        let instance = match self.read(INSTANCE)? {
            Some(name) => name.trim().to_owned(),
            // Older agents did not store the instance name. They derived it from the CA, which never changed in those
            // versions.
            None => instance_from_ca(&ca).map_err(IdentityError::Certificate)?,
        };
        let identity = Identity { pair, ca, instance };
        Ok(Some((common_name(&identity.pair)?, identity)))
    }

    /// The stored identity of `node`, if it has joined before.
    ///
    /// # Errors
    /// The files cannot be read, or [`IdentityError::OtherNode`].
    pub fn identity(&self, node: &str) -> Result<Option<Identity>, IdentityError> {
        let Some((found, identity)) = self.joined()? else {
            return Ok(None);
        };
        let expected = format!("{USER}{node}");
        if found != expected {
            let path = self.dir.clone();
            return Err(IdentityError::OtherNode { path, found, expected });
        }
        Ok(Some(identity))
    }

    /// Stores an identity.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`] if the directory belongs to another cluster, or [`IdentityError::Write`].
    pub fn store(&self, identity: &Identity) -> Result<(), IdentityError> {
        self.store_instance(&identity.instance)?;
        self.write(CA, &identity.ca)?;
        self.write(PAIR, &identity.pair)
    }

    /// Stores the instance name of the joined cluster, unless it is already stored.
    ///
    /// # Errors
    /// As for [`IdentityStore::store`].
    pub fn store_instance(&self, joined: &str) -> Result<(), IdentityError> {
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

    /// The stored server list; empty if the file is missing or malformed.
    ///
    /// # Errors
    /// [`IdentityError::Read`].
    pub fn servers(&self) -> Result<Vec<Server>, IdentityError> {
        let text = self.read(SERVERS)?.unwrap_or_default();
        let addresses: Vec<String> = serde_json::from_str(&text).unwrap_or_default();
        Ok(addresses.iter().map(|address| address.parse()).filter_map(Result::ok).collect())
    }

    /// Stores the server list for the next start.
    ///
    /// # Errors
    /// [`IdentityError::Write`].
    pub fn store_servers(&self, servers: &[Server]) -> Result<(), IdentityError> {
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
        disk::replace(&path, &draft, 0o600, Durability::Synced, text.as_bytes())
            .map_err(|source| IdentityError::Write { path, source })
    }
}

/// Derives the instance name of a cluster from its original CA (PEM).
///
/// # Errors
/// The text contains no certificate.
pub(crate) fn instance_from_ca(ca: &str) -> Result<String, TlsError> {
    let chain = tls::certificates("the CA", ca.as_bytes())?;
    let hash = chain.first().map(|ca| sha256_hex(ca)).unwrap_or_default();
    Ok(instance_of_ca(&hash))
}

/// Extracts the private key that follows the certificate.
fn key_in(pair: &str) -> Option<&str> {
    pair.get(pair.find(KEY_BEGIN)?..)
}

/// Creates a node's certificate signing request from a private key (PEM).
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
    let csr = params.serialize_request(&pair).map_err(IdentityError::Make)?;
    let csr = csr.pem().map_err(IdentityError::Make)?;
    Ok(KeyAndRequest { key, csr })
}

/// The validity period of a PEM certificate.
///
/// # Errors
/// The certificate cannot be parsed.
pub fn validity(certificate: &str) -> Result<Validity, IdentityError> {
    with_x509(certificate, read_validity)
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
        let name = x509.subject().iter_common_name().next();
        let name = name.and_then(|name| name.as_str().ok());
        name.unwrap_or_default().to_owned()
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

/// The current wall-clock time.
#[must_use]
pub fn wall_clock() -> Millis {
    Timestamp::now().into()
}

#[cfg(test)]
mod tests;
