//! Loads and stores keys and certificates. Files are written atomically, and keys are readable only by their owner.

use std::fs;
use std::path::Path;

use rcgen::{KeyPair, PublicKeyData as _};
use skiff_store::private::{FileError, sync_dir, write_secret};

use super::certificate::satisfies;
use super::{KUBECONFIG, PkiError};

/// A certificate and its key, both in PEM.
pub(super) type Pair = (String, String);

/// Loads the cluster's CA, or creates one if this data directory has never had one. A lost CA is never replaced,
/// because that would invalidate all certificates.
pub(super) fn load_or_create_ca(
    dir: &Path,
    make: impl FnOnce() -> Result<Pair, PkiError>,
) -> Result<Pair, PkiError> {
    if let Some(pair) = load(dir, "ca")? {
        return Ok(pair);
    }
    // Check for files that an earlier CA signed. `admin.kubeconfig` is outside `pki/`, so it remains even if that
    // whole directory was lost.
    let signed = [dir.join("server.crt"), dir.with_file_name(KUBECONFIG)];
    if signed.iter().any(|file| file.exists()) {
        let files = ["ca.crt", "ca.key"].map(|file| dir.join(file));
        let missing = files.into_iter().find(|file| !file.exists());
        return Err(PkiError::NoCa { missing: missing.unwrap_or_default() });
    }
    let pair = create_pair(dir, "ca", make)?;
    // Make the CA durable before it signs anything, in case of a power failure.
    sync_dir(dir)?;
    Ok(pair)
}

/// Loads `NAME.crt` and `NAME.key`. Creates both anew if one is missing, if the `usable` check rejects the certificate,
/// or if the two do not match. A mismatch occurs if the server was killed between writing the two files.
pub(super) fn load_or_create(
    dir: &Path,
    name: &str,
    usable: impl Fn(&str) -> bool,
    make: impl FnOnce() -> Result<Pair, PkiError>,
) -> Result<Pair, PkiError> {
    match load(dir, name)? {
        Some((cert, key)) if key_matches(&cert, &key) && usable(&cert) => Ok((cert, key)),
        Some(_) | None => create_pair(dir, name, make),
    }
}

fn load(dir: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    let [cert, key] = ["crt", "key"].map(|end| dir.join(format!("{name}.{end}")));
    if !cert.exists() || !key.exists() {
        return Ok(None);
    }
    Ok(Some((read(&cert)?, read(&key)?)))
}

pub(super) fn read(path: &Path) -> Result<String, PkiError> {
    Ok(fs::read_to_string(path).map_err(FileError::of("read", path))?)
}

fn create_pair(
    dir: &Path,
    name: &str,
    make: impl FnOnce() -> Result<Pair, PkiError>,
) -> Result<Pair, PkiError> {
    let (cert, key) = make()?;
    write_secret(&dir.join(format!("{name}.key")), key.as_bytes())?;
    write_secret(&dir.join(format!("{name}.crt")), cert.as_bytes())?;
    Ok((cert, key))
}

/// Whether the certificate's public key matches the private key.
pub(super) fn key_matches(cert: &str, key: &str) -> bool {
    let Ok(key) = KeyPair::from_pem(key) else {
        return false;
    };
    satisfies(cert, |cert| cert.public_key().raw == key.subject_public_key_info())
}
