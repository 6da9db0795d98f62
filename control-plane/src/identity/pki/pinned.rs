//! Records which CAs a data directory belongs to. The record is kept outside `pki/`, so that a CA copied in from
//! another cluster is detected before it signs anything.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde::{Deserialize, Serialize};
use skiff_store::private::write_secret;

use super::{Authorities, KUBECONFIG, PkiError, sha256_hex};

/// File name of the record, in the data directory.
const FILE: &str = "trusted-cas.json";

/// The CAs that were trusted at a step of the CA rotation.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Pinned {
    step: u64,
    sha256: Vec<String>,
}

fn load(pki: &Path) -> Option<Pinned> {
    serde_json::from_slice(&fs::read(pki.with_file_name(FILE)).ok()?).ok()
}

/// Records the hashes of the trusted CAs. Call this after writing `pki/`. A crash in between leaves the record one
/// rotation step behind, which is harmless: the serving CA of each step was already trusted in the previous step.
pub(super) fn save(pki: &Path, authorities: &Authorities) -> Result<(), PkiError> {
    let (step, sha256) = (authorities.step(), authorities.hashes());
    let pinned = Pinned { step, sha256 };
    if load(pki).as_ref() != Some(&pinned) {
        // Serializing numbers and strings cannot fail.
        let text = serde_json::to_vec(&pinned).unwrap_or_default();
        write_secret(&pki.with_file_name(FILE), &text)?;
    }
    Ok(())
}

/// Rejects a CA that this data directory did not trust when it was last used. A new or restored directory accepts any
/// CA.
pub(super) fn check(pki: &Path, authorities: &Authorities) -> Result<(), PkiError> {
    let known = match load(pki) {
        Some(pinned) if pinned.step == authorities.step() => pinned.sha256,
        // The record is from a different rotation step, for example because an older Skiff version ran and did not
        // update it. Also accept the CAs in `admin.kubeconfig`.
        Some(pinned) => [pinned.sha256, of_kubeconfig(pki)].concat(),
        None => of_kubeconfig(pki),
    };
    let found = authorities.serving().hash();
    match known.first() {
        Some(expected) if !known.contains(&found) => {
            Err(PkiError::ForeignCa { path: pki.to_owned(), found, expected: expected.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

fn of_kubeconfig(pki: &Path) -> Vec<String> {
    let text = fs::read_to_string(pki.with_file_name(KUBECONFIG)).unwrap_or_default();
    let bundles = text.lines().filter_map(|line| {
        let data = line.trim().strip_prefix("certificate-authority-data:")?;
        STANDARD.decode(data.trim()).ok()
    });
    let pem = bundles.collect::<Vec<_>>().concat();
    CertificateDer::pem_slice_iter(&pem).map_while(Result::ok).map(|der| sha256_hex(&der)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::ca_rotation::{CaRotation, Stage};
    use crate::identity::pki::{Ca, Pki, ServerNames};

    fn open(dir: &Path) -> Result<Pki, PkiError> {
        let dns = vec!["localhost".into()];
        let pki = Pki::open(dir, &ServerNames { dns, ips: vec![] })?;
        pki.write_admin_kubeconfig(dir, "https://localhost:1", &[])?;
        Ok(pki)
    }

    fn put_ca(dir: &Path, (cert, key): &(String, String)) {
        fs::write(dir.join("pki/ca.crt"), cert).unwrap();
        fs::write(dir.join("pki/ca.key"), key).unwrap();
    }

    /// Asserts that a foreign CA is rejected and the data directory's own CA is accepted, even if either the pin file
    /// or the kubeconfig is missing.
    fn assert_pinned(dir: &Path, foreign: &(String, String)) {
        let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
        let (own, server) = ((read("pki/ca.crt"), read("pki/ca.key")), read("pki/server.crt"));
        for missing in [FILE, KUBECONFIG] {
            fs::remove_file(dir.join(missing)).unwrap();
            put_ca(dir, foreign);
            assert!(matches!(open(dir), Err(PkiError::ForeignCa { .. })), "without {missing}");
            assert_eq!(read("pki/server.crt"), server);
            put_ca(dir, &own);
            open(dir).unwrap();
        }
    }

    #[test]
    fn a_foreign_ca_is_refused_at_every_stage_of_a_rotation() {
        let (dir, foreign) = (tempfile::tempdir().unwrap(), Ca::generate().unwrap());
        let (dir, (ca, key)) = (dir.path(), Ca::generate().unwrap());
        let first = open(dir).unwrap();
        assert_pinned(dir, &foreign);
        let stages = [
            Stage::Introduced { ca: ca.clone(), key },
            Stage::InUse { ca: ca.clone(), old: first.ca_pem() },
            Stage::Settled { ca },
        ];
        for (step, stage) in (1..).zip(stages) {
            let pki = open(dir).unwrap();
            let before = [FILE, KUBECONFIG].map(|name| (name, fs::read(dir.join(name)).unwrap()));
            pki.apply_rotation(&CaRotation { step, stage }).unwrap();
            assert_eq!(of_kubeconfig(&dir.join("pki")), pki.authorities().hashes(), "at once");
            assert_pinned(dir, &foreign);
            // Simulate a crash before the pin file and the kubeconfig were updated.
            for (name, content) in before {
                fs::write(dir.join(name), content).unwrap();
            }
            open(dir).unwrap();
        }
        assert_pinned(dir, &(first.ca_pem(), first.ca_key_pem()));
    }
}
