//! A server's CAs: one, or two during a CA rotation. Derives the serving, signing and trusted CAs from the stage of the
//! [`ca_rotation`](crate::identity::ca_rotation).

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use skiff_engine::policy::extension::Trust;

use super::ca::Ca;
use super::files::Pair;
use super::rotation_state::RotationState;
use super::{PkiError, certificate, sha256_hex};
use crate::identity::ca_rotation::{CaRotation, Stage};

/// An immutable snapshot of a server's CAs.
#[derive(Debug)]
pub(crate) struct Authorities {
    /// The CA rotation step that this server has reached.
    step: u64,
    serving: Arc<Ca>,
    next: Option<Arc<Ca>>,
    old: Option<RetiredCa>,
}

/// A replaced CA that is still trusted. Its key is no longer needed.
#[derive(Clone, Debug)]
struct RetiredCa {
    pem: String,
    der: CertificateDer<'static>,
}

impl Authorities {
    /// Builds the CAs from the stored files. `dir` is used in error messages.
    pub(super) fn new(shown: Ca, kept: RotationState, dir: &Path) -> Result<Self, PkiError> {
        let next = kept.next.map(|pair| Ca::read(pair, dir)).transpose()?;
        let old = kept.old.map(|pem| RetiredCa::read(pem, dir)).transpose()?;
        Ok(Self { step: kept.step, serving: Arc::new(shown), next: next.map(Arc::new), old })
    }

    /// The CAs in their on-disk form.
    pub(super) fn stored(&self) -> RotationState {
        RotationState {
            step: self.step,
            shown: Some(pair(&self.serving)),
            next: self.next.as_deref().map(pair),
            old: self.old.as_ref().map(|old| old.pem.clone()),
        }
    }

    /// The CA rotation step that this server has reached.
    pub(crate) const fn step(&self) -> u64 {
        self.step
    }

    /// The serving CA, which signs the servers' certificates. Join tokens contain its hash.
    pub(crate) fn serving(&self) -> &Ca {
        &self.serving
    }

    /// The CA that signs client certificates.
    pub(crate) fn signing(&self) -> &Ca {
        self.next.as_ref().unwrap_or(&self.serving)
    }

    /// The certificate and key of the new CA, while it is introduced but not yet used by servers.
    pub(crate) fn introduced(&self) -> Option<Pair> {
        self.next.as_deref().map(pair)
    }

    /// All trusted CAs, the signing CA first.
    fn trusted(&self) -> impl Iterator<Item = (&str, &CertificateDer<'static>)> {
        let with_key = self.next.iter().chain([&self.serving]);
        let old = self.old.iter().map(|old| (old.pem.as_str(), &old.der));
        with_key.map(|ca| (ca.pem(), ca.der())).chain(old)
    }

    /// The PEM certificates of all trusted CAs, the signing CA first.
    pub(crate) fn bundle(&self) -> String {
        self.trusted().map(|(pem, _)| pem.trim_end()).flat_map(|pem| [pem, "\n"]).collect()
    }

    /// The CAs that extension API servers must trust. A new front-proxy CA is listed one rotation stage before its use.
    pub(crate) fn for_extensions(&self) -> Trust {
        let with_key = self.next.iter().chain([&self.serving]);
        Trust {
            clients: self.bundle(),
            front_proxy: with_key.map(|ca| ca.front_proxy_pem()).collect(),
            keeps_published: self.old.is_some(),
        }
    }

    /// Hex SHA-256 hashes of the trusted CAs, the signing CA first. Agents compare them with their own.
    pub(crate) fn hashes(&self) -> Vec<String> {
        self.trusted().map(|(_, der)| sha256_hex(der)).collect()
    }

    /// Public keys of the trusted CAs, for verifying tokens.
    pub(crate) fn public_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.trusted().filter_map(|(_, der)| certificate::public_key(der))
    }

    /// Like [`Self::public_keys`], each after the id by which a token names it.
    pub(crate) fn token_keys(&self) -> impl Iterator<Item = (String, Vec<u8>)> {
        self.trusted()
            .filter_map(|(_, der)| Some((certificate::key_id(der), certificate::public_key(der)?)))
    }

    /// The trusted CAs, for TLS.
    pub(crate) fn roots(&self) -> Result<RootCertStore, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for (_, der) in self.trusted() {
            roots.add(der.clone())?;
        }
        Ok(roots)
    }

    /// Whether `issuer` is the name of a trusted CA. Comparing names is enough, because CA names are unique and the
    /// signature was verified earlier.
    pub(crate) fn trusts(&self, issuer: &[u8]) -> bool {
        self.trusted().any(|(_, der)| certificate::subject(der).as_deref() == Some(issuer))
    }

    /// The CAs that result from applying a rotation step; `None` if this server has already reached that step.
    ///
    /// # Errors
    /// [`PkiError::MissedRotation`] if this server lacks the new CA's key.
    pub(super) fn after_step(&self, to: &CaRotation, dir: &Path) -> Result<Option<Self>, PkiError> {
        if to.step <= self.step {
            return Ok(None);
        }
        let (shown, next, old) = match &to.stage {
            Stage::Introduced { ca, key } => {
                let next = Ca::read((ca.clone(), key.clone()), dir)?;
                (self.serving.clone(), Some(Arc::new(next)), None)
            }
            Stage::InUse { ca, old } => {
                let old = RetiredCa::read(old.clone(), dir)?;
                (self.with_key(ca, dir)?, None, Some(old))
            }
            Stage::Settled { ca } => (self.with_key(ca, dir)?, None, None),
        };
        Ok(Some(Self { step: to.step, serving: shown, next, old }))
    }

    /// Finds the CA with this certificate among those whose key this server has.
    fn with_key(&self, pem: &str, dir: &Path) -> Result<Arc<Ca>, PkiError> {
        let wanted = certificate::first(pem, dir)?;
        let found = self.next.iter().chain([&self.serving]).find(|ca| *ca.der() == wanted).cloned();
        found.ok_or(PkiError::MissedRotation)
    }
}

impl RetiredCa {
    fn read(pem: String, dir: &Path) -> Result<Self, PkiError> {
        let der = certificate::first(&pem, dir)?;
        Ok(Self { pem, der })
    }
}

fn pair(ca: &Ca) -> Pair {
    (ca.pem().to_owned(), ca.key_pem())
}
