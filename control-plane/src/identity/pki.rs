//! The cluster's certificate authority, and the certificates of the server and its clients.
//!
//! No setup is needed: the first start creates a CA, the server's certificate and the admin kubeconfig. Nodes get their
//! certificates by joining. Private keys are stored with mode 0600, only in the data directory. During a CA rotation
//! there are two CAs; see [`authorities`].

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use rustls::sign::CertifiedKey;
use skiff_store::private::{make_private_dir, sync_dir, write_secret};
use tokio::sync::watch;

mod alternative_names;
mod authorities;
mod ca;
mod certificate;
mod clients;
mod error;
mod files;
mod front_proxy;
pub(crate) mod kubeconfig;
mod pinned;
mod rotation_state;
#[cfg(test)]
mod tests;
mod tls;

pub use alternative_names::AlternativeName;
pub(crate) use authorities::Authorities;
pub use ca::NODE_LIFE;
pub(crate) use ca::{Ca, requested_key};
pub(crate) use clients::AllowExpired;
pub use error::PkiError;
pub use tls::CurrentCertificate;
pub(crate) use tls::{bundle_tls, front_proxy_tls, joining_tls, pod_tls};

use crate::identity::auth::{MASTERS, node_user};
use crate::identity::ca_rotation::CaRotation;
use crate::util::lock;
use certificate::{covers, is_fresh, is_issued_by};
use rotation_state::RotationState;

/// File name of the admin kubeconfig in the data directory.
const KUBECONFIG: &str = "admin.kubeconfig";
/// The user of `admin.kubeconfig`.
pub(crate) const ADMIN: &str = "skiff-admin";

/// The keys and certificates of one server.
pub struct Pki {
    dir: PathBuf,
    /// The current CAs. TLS configurations subscribe to changes.
    authorities: watch::Sender<Arc<Authorities>>,
    /// All names that the server's certificate must be valid for.
    names: Mutex<ServerNames>,
    current: Arc<CurrentCertificate>,
    /// Lifetime of node certificates.
    node_life: Duration,
    /// Held while files are replaced.
    replacing: Mutex<()>,
    /// The parameters that `admin.kubeconfig` was last written with, for rewriting it when the CAs change.
    admin: Mutex<Option<AdminKubeconfig>>,
}

/// The path of `admin.kubeconfig` and the servers that it lists.
#[derive(Clone)]
struct AdminKubeconfig {
    path: PathBuf,
    server: String,
    servers: Vec<String>,
}

/// The names that the server's certificate must be valid for.
#[derive(Clone, Debug, Default)]
pub struct ServerNames {
    /// Host names.
    pub dns: Vec<String>,
    /// IP addresses.
    pub ips: Vec<IpAddr>,
}

impl Pki {
    /// Opens the PKI in `dir/pki`. Creates missing files, and reissues the server's certificate if it is old or lacks a
    /// name.
    ///
    /// # Errors
    /// [`PkiError`] for the step that failed. Usable files are never overwritten.
    pub fn open(dir: &Path, names: &ServerNames) -> Result<Self, PkiError> {
        let dir = dir.join("pki");
        make_private_dir(&dir)?;
        let kept = RotationState::load(&dir)?;
        let has_ca = dir.join("ca.crt").exists() && dir.join("ca.key").exists();
        let pair = files::load_or_create_ca(&dir, Ca::generate)?;
        let ca = Ca::read(pair, &dir.join("ca.crt"))?;
        let authorities = Authorities::new(ca, kept, &dir)?;
        if has_ca {
            pinned::check(&dir, &authorities)?;
        }
        let (shown, _) = certificate_of(&dir, &authorities, names, SystemTime::now())?;
        if let Err(error) = pinned::save(&dir, &authorities) {
            // A full disk must not keep a server from starting after an upgrade.
            tracing::warn!(%error, "cannot write the hashes of the trusted CAs to the data directory");
        }
        Ok(Self {
            dir,
            authorities: watch::Sender::new(Arc::new(authorities)),
            names: Mutex::new(names.clone()),
            current: Arc::new(CurrentCertificate::new(shown)),
            node_life: NODE_LIFE,
            replacing: Mutex::new(()),
            admin: Mutex::new(None),
        })
    }

    /// Overrides the lifetime of node certificates, which defaults to [`NODE_LIFE`].
    #[must_use]
    pub fn with_node_life(mut self, life: Duration) -> Self {
        self.node_life = life;
        self
    }

    /// Saves the CA of the cluster that this server is joining. Idempotent.
    ///
    /// # Errors
    /// [`PkiError::OtherCluster`] if the directory has a different CA, or an error for the file that cannot be written.
    pub fn adopt_ca(dir: &Path, cert_pem: &str, key_pem: &str) -> Result<(), PkiError> {
        let dir = dir.join("pki");
        make_private_dir(&dir)?;
        let path = dir.join("ca.crt");
        let ours = std::fs::read_to_string(&path);
        if ours.is_ok_and(|ours| ours.trim() != cert_pem.trim()) {
            return Err(PkiError::OtherCluster { path: dir });
        }
        certificate::first(cert_pem, &path)?;
        write_secret(&dir.join("ca.key"), key_pem.as_bytes())?;
        write_secret(&path, cert_pem.as_bytes())?;
        Ok(sync_dir(&dir)?)
    }

    /// The current CAs.
    pub(crate) fn authorities(&self) -> Arc<Authorities> {
        self.authorities.borrow().clone()
    }

    /// Subscribes to changes of the CAs.
    pub(crate) fn watch_authorities(&self) -> watch::Receiver<Arc<Authorities>> {
        self.authorities.subscribe()
    }

    /// Applies a CA rotation step to this server, and returns whether anything changed. On return, the TLS
    /// configuration and all files, including `admin.kubeconfig`, are updated, so the step survives a restart.
    ///
    /// # Errors
    /// [`PkiError`] for the operation that failed; the caller should retry.
    pub(crate) fn apply_rotation(&self, to: &CaRotation) -> Result<bool, PkiError> {
        let _replacing = lock(&self.replacing);
        let Some(next) = self.authorities().after_step(to, &self.dir)? else {
            return Ok(false);
        };
        next.stored().save(&self.dir)?;
        pinned::save(&self.dir, &next)?;
        let names = lock(&self.names).clone();
        let (shown, _) = certificate_of(&self.dir, &next, &names, SystemTime::now())?;
        self.authorities.send_replace(Arc::new(next));
        self.current.replace(shown);
        let admin = lock(&self.admin).clone();
        admin.map_or(Ok(()), |admin| self.write_admin(&admin))?;
        Ok(true)
    }

    /// The TLS certificate resolver, which always returns the server's latest certificate.
    #[must_use]
    pub fn current(&self) -> Arc<CurrentCertificate> {
        self.current.clone()
    }

    /// Renews the server's certificate if it is in the last third of its lifetime, and returns whether it did. New
    /// connections use the new certificate.
    ///
    /// # Errors
    /// [`PkiError`] for the step that failed; the old certificate stays in use.
    pub fn renew_if_due(&self, now: SystemTime) -> Result<bool, PkiError> {
        let _replacing = lock(&self.replacing);
        let names = lock(&self.names).clone();
        let (shown, is_new) = certificate_of(&self.dir, &self.authorities(), &names, now)?;
        if is_new {
            self.current.replace(shown);
        }
        Ok(is_new)
    }

    /// Adds names to the server's certificate. Returns whether it had to be reissued.
    ///
    /// # Errors
    /// As for [`Pki::renew_if_due`].
    pub fn add_names(&self, dns: Vec<String>, ip: IpAddr) -> Result<bool, PkiError> {
        {
            let mut names = lock(&self.names);
            names.dns.extend(dns);
            names.dns.sort();
            names.dns.dedup();
            names.ips.push(ip);
            names.ips.sort();
            names.ips.dedup();
        }
        self.renew_if_due(SystemTime::now())
    }

    /// The PEM certificate of the serving CA, which signs the servers' certificates.
    #[must_use]
    pub fn ca_pem(&self) -> String {
        self.authorities().serving().pem().to_owned()
    }

    /// The serving CA's private key in PEM. It grants full access to the cluster.
    #[must_use]
    pub fn ca_key_pem(&self) -> String {
        self.authorities().serving().key_pem()
    }

    /// Hex SHA-256 of the serving CA's certificate, as included in join tokens.
    #[must_use]
    pub fn ca_hash(&self) -> String {
        self.authorities().serving().hash()
    }

    /// Issues a node certificate for the key in `csr`. Only the key is taken from the request; the caller must have
    /// verified the node's name.
    ///
    /// # Errors
    /// If the request is not a well-formed, self-signed PKCS #10 request.
    pub(crate) fn sign_node(&self, ca: &Ca, csr: &str, node: &str) -> Result<String, PkiError> {
        ca.sign_client(csr, &node_user(node), "system:nodes", self.node_life)
    }

    /// Writes `admin.kubeconfig` with a client certificate in the group `system:masters`. An existing certificate is
    /// reused if it is from the newest CA and not due for renewal. `server` is this server's URL and `servers` lists
    /// all servers.
    ///
    /// # Errors
    /// [`PkiError`] for the step that failed.
    pub fn write_admin_kubeconfig(
        &self,
        dir: &Path,
        server: &str,
        servers: &[String],
    ) -> Result<PathBuf, PkiError> {
        let _replacing = lock(&self.replacing);
        let admin = AdminKubeconfig {
            path: dir.join(KUBECONFIG),
            server: server.to_owned(),
            servers: servers.to_vec(),
        };
        *lock(&self.admin) = Some(admin.clone());
        self.write_admin(&admin)?;
        Ok(admin.path)
    }

    /// The path of `admin.kubeconfig`.
    pub(crate) fn admin_kubeconfig(&self) -> PathBuf {
        self.dir.with_file_name(KUBECONFIG)
    }

    /// Writes `admin.kubeconfig`. The caller must hold the `replacing` lock.
    fn write_admin(&self, admin: &AdminKubeconfig) -> Result<(), PkiError> {
        let AdminKubeconfig { path, server, servers } = admin;
        let authorities = self.authorities();
        let signing = authorities.signing();
        let ours = |pem: &str| is_fresh(pem, SystemTime::now()) && is_issued_by(pem, signing);
        let (cert, key) = files::load_or_create(&self.dir, "admin", ours, || {
            signing.issue_client(ADMIN, MASTERS, ca::SERVER_LIFETIME)
        })?;
        let text = kubeconfig::render(ADMIN, server, servers, &authorities.bundle(), &cert, &key);
        if !std::fs::read_to_string(path).is_ok_and(|found| found == text) {
            write_secret(path, text.as_bytes())?;
        }
        Ok(())
    }
}

/// Loads or issues the server's certificate. Also returns whether it was newly issued.
fn certificate_of(
    dir: &Path,
    authorities: &Authorities,
    names: &ServerNames,
    now: SystemTime,
) -> Result<(CertifiedKey, bool), PkiError> {
    let (ca, mut is_new) = (authorities.serving(), false);
    let usable = |pem: &str| is_fresh(pem, now) && covers(pem, names) && is_issued_by(pem, ca);
    let (cert, key) = files::load_or_create(dir, "server", usable, || {
        is_new = true;
        ca.issue_server(names)
    })?;
    let shown = tls::certified_key(&cert, &key, ca.der()).map_err(PkiError::Pair)?;
    Ok((shown, is_new))
}

/// The hex-encoded SHA-256 of `bytes`.
#[must_use]
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}
