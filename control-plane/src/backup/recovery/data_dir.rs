//! Offline access to the data directory of a stopped server.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData as _};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use skiff_backup::file::Keys;
use skiff_store::StoreConfig;

use super::credentials::{RestoredCa, reset_credentials};
use super::{ExaminedStore, Rebuilt, RecoveryError, Restored, Survivor, examine, rebuild, restore};
use crate::backup::Backup;
use crate::cluster::members::record::Record;
use crate::cluster::members::{Member, host_name};
use crate::cluster::{joining, replaced};
use crate::identity::join::check_name;
use crate::identity::pki::{Pki, sha256_hex};
use crate::util::now;

/// Subdirectory of the data directory that holds the keys.
const PKI: &str = "pki";
/// Marker file that exists while a restore is unfinished.
const UNFINISHED: &str = "restore-unfinished";
/// How long a server may take to answer before a recovery takes it for off. One that is starting needs a while.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Ignored when checking that a directory is empty, because file system roots contain it.
const LOST_AND_FOUND: &str = "lost+found";

/// The data directory of a stopped server, locked until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    dir: PathBuf,
    storage_key: Option<PathBuf>,
    _lock: File,
}

impl DataDir {
    /// Locks a data directory.
    ///
    /// # Errors
    /// [`RecoveryError`] if it has no store, a server is running on it, or a restore into it was interrupted.
    pub fn open(dir: &Path) -> Result<Self, RecoveryError> {
        if !dir.join(skiff_store::DIR).is_dir() {
            let dir = dir.to_owned();
            return Err(RecoveryError::NoStore { dir });
        }
        refuse_unfinished(dir)?;
        let lock = lock(dir)?;
        Ok(Self { dir: dir.to_owned(), storage_key: None, _lock: lock })
    }

    /// Reads the storage key from `file` instead of from the data directory.
    #[must_use]
    pub fn with_storage_key(mut self, file: Option<PathBuf>) -> Self {
        self.storage_key = file;
        self
    }

    /// The configuration of the directory's store.
    ///
    /// # Errors
    /// [`RecoveryError`] if the member record is unreadable or the storage key is missing.
    pub fn store(&self) -> Result<StoreConfig, RecoveryError> {
        let record = record(&self.dir)?;
        let key_file = self.storage_key.as_deref();
        let config = StoreConfig::of_server(&self.dir, record.id, key_file);
        Ok(StoreConfig { founders: record.founders, ..config.map_err(RecoveryError::Store)? })
    }

    /// Reads the store and builds a report on this member. If the stored state lacks the member's name, the name comes
    /// from the member record in the data directory.
    ///
    /// # Errors
    /// [`RecoveryError`] if the store is damaged or in use.
    pub fn examine(&self) -> Result<ExaminedStore, RecoveryError> {
        let mut found = examine(&mut self.store()?, &self.cluster()?)?;
        let Survivor { id, name, names, .. } = &mut found.survivor;
        if name.is_empty() {
            *name = record(&self.dir)?.name;
            names.insert(*id, name.clone());
        }
        Ok(found)
    }

    /// Checks that none of the other `voters` answers.
    ///
    /// # Errors
    /// [`RecoveryError::Answers`].
    pub async fn check_off(&self, voters: Vec<Member>) -> Result<(), RecoveryError> {
        let cluster = &self.cluster()?;
        let checks = voters.into_iter().map(|voter| async move {
            match joining::has_ca(&voter.address, cluster, ANSWER_MAX).await {
                Some(true) => Err(RecoveryError::Answers(voter)),
                Some(false) | None => Ok(()),
            }
        });
        futures_util::future::try_join_all(checks).await.map(drop)
    }

    /// Makes the examined member the only one, also if it had been replaced.
    ///
    /// # Errors
    /// [`RecoveryError`], as for [`rebuild`].
    pub fn recover(&self, found: ExaminedStore, margin: u64) -> Result<Rebuilt, RecoveryError> {
        let marker = self.dir.join(replaced::MARKER);
        if marker.exists() {
            fs::remove_file(&marker).map_err(file("remove", &marker))?;
        }
        rebuild(&mut self.store()?, found, margin)
    }

    /// The SHA-256 of the certificate of the cluster's CA, in hex; empty if there is none.
    ///
    /// # Errors
    /// [`RecoveryError`] if the certificate cannot be read.
    pub fn cluster(&self) -> Result<String, RecoveryError> {
        let path = self.dir.join(PKI).join("ca.crt");
        match fs::read_to_string(&path) {
            Ok(pem) => Ok(hash(&pem)?.1),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            Err(source) => Err(file("read", &path)(source)),
        }
    }
}

/// Reads the CA from a directory that holds `ca.crt` and `ca.key`, as a data directory's `pki`
/// does.
///
/// # Errors
/// [`RecoveryError::File`] if one of them cannot be read.
pub fn read_keys(dir: &Path) -> Result<Keys, RecoveryError> {
    let read = |name: &str| {
        let path = dir.join(name);
        fs::read_to_string(&path).map_err(file("read", &path))
    };
    Ok(Keys { ca_cert: read("ca.crt")?, ca_key: read("ca.key")? })
}

/// Checks that the CA certificate has the hash `ca_hash` and matches the CA key.
///
/// # Errors
/// [`RecoveryError::Ca`] if not.
pub fn check_keys(keys: &Keys, ca_hash: &str) -> Result<(), RecoveryError> {
    let (der, found) = hash(&keys.ca_cert)?;
    if found != ca_hash {
        return Err(RecoveryError::Ca("the backup was taken from a cluster with a different CA"));
    }
    let no_key = |_| RecoveryError::Ca("ca.key holds no private key");
    let key = KeyPair::from_pem(&keys.ca_key).map_err(no_key)?;
    let no_cert = |_| RecoveryError::Ca("ca.crt holds no certificate");
    let (_, cert) = x509_parser::parse_x509_certificate(&der).map_err(no_cert)?;
    if cert.public_key().raw != key.subject_public_key_info() {
        return Err(RecoveryError::Ca("ca.key does not match ca.crt"));
    }
    Ok(())
}

fn hash(pem: &str) -> Result<(CertificateDer<'static>, String), RecoveryError> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes());
    let der = der.map_err(|_| RecoveryError::Ca("ca.crt holds no certificate"))?;
    let hash = sha256_hex(&der);
    Ok((der, hash))
}

/// Rejects a data directory with an unfinished restore.
///
/// # Errors
/// [`RecoveryError::Unfinished`].
pub fn refuse_unfinished(dir: &Path) -> Result<(), RecoveryError> {
    if dir.join(UNFINISHED).exists() {
        let dir = dir.to_owned();
        return Err(RecoveryError::Unfinished { dir });
    }
    Ok(())
}

/// Restores a backup into a data directory that is missing, empty, or has an unfinished restore. `name` defaults to the
/// host name. Without `keys`, the first start creates a new CA. All join tokens are revoked. No server can start on the
/// directory until this has succeeded.
///
/// # Errors
/// [`RecoveryError`]; the restore can be retried.
pub fn restore_into(
    dir: &Path,
    backup: Backup,
    keys: Option<&Keys>,
    name: Option<&str>,
    margin: u64,
) -> Result<Restored, RecoveryError> {
    let name = name.map_or_else(host_name, str::to_owned);
    check_name("server", &name).map_err(|no| RecoveryError::Name(no.message))?;
    if let Some(keys) = keys {
        check_keys(keys, &backup.header.ca_hash)?;
    }
    let at = backup.at.ok_or(RecoveryError::Sealed)?;
    let ca = keys.map_or(RestoredCa::New, |_| RestoredCa::Kept);

    let at = reset_credentials(at, ca, &backup.header.ca_hash, now());
    require_empty(dir)?;
    let _lock = lock(dir)?;
    let marker = dir.join(UNFINISHED);
    let begin = || File::create(&marker)?.sync_all();
    begin().map_err(file("create", &marker))?;
    sync(dir)?;
    clear(dir)?;
    if let Some(keys) = keys {
        Pki::adopt_ca(dir, &keys.ca_cert, &keys.ca_key)?;
    }
    let member = restore::member_for(&at);
    let record = Record { id: member, founders: vec![member], ..Record::founder(&name) };
    record.save(dir)?;
    let config = StoreConfig::of_server(dir, member, None);
    let mut config = config.map_err(RecoveryError::Store)?;
    let restored = restore(&mut config, at, margin)?;
    sync(dir)?;
    fs::remove_file(&marker).map_err(file("remove", &marker))?;
    sync(dir)?;
    Ok(restored)
}

/// The directory's member record. A directory without one belongs to the cluster's founder.
fn record(dir: &Path) -> Result<Record, RecoveryError> {
    Ok(Record::load(dir)?.unwrap_or_else(|| Record::founder("")))
}

fn require_empty(dir: &Path) -> Result<(), RecoveryError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(file("list", dir)(source)),
    };
    let mut full = false;
    for entry in entries {
        let name = entry.map_err(file("list", dir))?.file_name();
        if name == UNFINISHED {
            return Ok(());
        }
        full |= name != LOST_AND_FOUND;
    }
    if full {
        let dir = dir.to_owned();
        return Err(RecoveryError::NotEmpty { dir });
    }
    Ok(())
}

/// Removes the leftovers of an unfinished restore.
fn clear(dir: &Path) -> Result<(), RecoveryError> {
    for path in [dir.join(skiff_store::DIR), dir.join(PKI)] {
        if path.exists() {
            fs::remove_dir_all(&path).map_err(file("remove", &path))?;
        }
    }
    Ok(())
}

fn lock(dir: &Path) -> Result<File, RecoveryError> {
    let lock = skiff_store::private::lock_dir(dir).map_err(file("use", dir))?;
    lock.ok_or_else(|| RecoveryError::Running { dir: dir.to_owned() })
}

fn sync(dir: &Path) -> Result<(), RecoveryError> {
    let synced = File::open(dir).and_then(|opened| opened.sync_all());
    synced.map_err(file("sync", dir))
}

pub(super) fn file(step: &'static str, path: &Path) -> impl Fn(io::Error) -> RecoveryError {
    let path = path.to_owned();
    move |source| RecoveryError::File { step, path: path.clone(), source }
}
