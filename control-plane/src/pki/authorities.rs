//! The CAs that a server has: one, or two while one takes the place of the other. What follows from a stage
//! of the [`succession`](crate::succession) is decided here.

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use super::ca::Ca;
use super::files::Pair;
use super::kept::Kept;
use super::{PkiError, certificate, sha256_hex};
use crate::succession::{Stage, Succession};

/// The CAs of a server at some moment.
#[derive(Debug)]
pub(crate) struct Authorities {
    /// The step of the succession that the server has followed to.
    step: u64,
    shown: Arc<Ca>,
    next: Option<Arc<Ca>>,
    old: Option<Old>,
}

/// A CA that was replaced and is still trusted. Nobody needs its key any more.
#[derive(Clone, Debug)]
struct Old {
    pem: String,
    der: CertificateDer<'static>,
}

impl Authorities {
    /// The CAs as the files have them; `dir` is where, for people.
    pub(super) fn new(shown: Ca, kept: Kept, dir: &Path) -> Result<Self, PkiError> {
        let next = kept.next.map(|pair| Ca::read(pair, dir)).transpose()?;
        let old = kept.old.map(|pem| Old::read(pem, dir)).transpose()?;
        Ok(Self {
            step: kept.step,
            shown: Arc::new(shown),
            next: next.map(Arc::new),
            old,
        })
    }

    /// What the files have to say.
    pub(super) fn kept(&self) -> Kept {
        Kept {
            step: self.step,
            shown: Some(pair(&self.shown)),
            next: self.next.as_deref().map(pair),
            old: self.old.as_ref().map(|old| old.pem.clone()),
        }
    }

    /// Up to which step of the succession the server has followed.
    pub(crate) const fn step(&self) -> u64 {
        self.step
    }

    /// The CA of the certificates that servers show. Join tokens carry its hash.
    pub(crate) fn shown(&self) -> &Ca {
        &self.shown
    }

    /// The CA that signs the certificates of clients.
    pub(crate) fn signing(&self) -> &Ca {
        self.next.as_ref().unwrap_or(&self.shown)
    }

    /// The CA that was introduced and that no server shows yet: its certificate and its key.
    pub(crate) fn introduced(&self) -> Option<Pair> {
        self.next.as_deref().map(pair)
    }

    /// Whoever is signed by one of these is trusted; the one that signs comes first.
    fn trusted(&self) -> impl Iterator<Item = (&str, &CertificateDer<'static>)> {
        let with_key = self.next.iter().chain([&self.shown]);
        let old = self.old.iter().map(|old| (old.pem.as_str(), &old.der));
        with_key.map(|ca| (ca.pem(), ca.der())).chain(old)
    }

    /// The certificates of all trusted CAs in PEM, the one that signs first.
    pub(crate) fn bundle(&self) -> String {
        let texts = self.trusted().map(|(pem, _)| pem.trim_end());
        texts.flat_map(|pem| [pem, "\n"]).collect()
    }

    /// Their SHA-256 in hex, in the same order: agents compare them with what they have.
    pub(crate) fn hashes(&self) -> Vec<String> {
        self.trusted().map(|(_, der)| sha256_hex(der)).collect()
    }

    /// Their public keys, for tokens.
    pub(crate) fn public_keys(&self) -> impl Iterator<Item = Vec<u8>> {
        self.trusted()
            .filter_map(|(_, der)| certificate::public_key(der))
    }

    /// The trusted CAs, for TLS.
    pub(crate) fn roots(&self) -> Result<RootCertStore, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for (_, der) in self.trusted() {
            roots.add(der.clone())?;
        }
        Ok(roots)
    }

    /// Whether a certificate with this issuer is one of a trusted CA. Its signature was verified before: no
    /// two CAs have the same name.
    pub(crate) fn trusts(&self, issuer: &[u8]) -> bool {
        self.trusted()
            .any(|(_, der)| certificate::subject(der).as_deref() == Some(issuer))
    }

    /// The CAs after a step of the succession; `None` if the server has come that far already.
    ///
    /// # Errors
    /// [`PkiError::Left`] if the server lacks the key that it needs for this.
    pub(super) fn follow(&self, to: &Succession, dir: &Path) -> Result<Option<Self>, PkiError> {
        if to.step <= self.step {
            return Ok(None);
        }
        let (shown, next, old) = match &to.stage {
            Stage::Introduced { ca, key } => {
                let next = Ca::read((ca.clone(), key.clone()), dir)?;
                (self.shown.clone(), Some(Arc::new(next)), None)
            }
            Stage::InUse { ca, old } => {
                let old = Old::read(old.clone(), dir)?;
                (self.with_key(ca, dir)?, None, Some(old))
            }
            Stage::Settled { ca } => (self.with_key(ca, dir)?, None, None),
        };
        Ok(Some(Self {
            step: to.step,
            shown,
            next,
            old,
        }))
    }

    /// The CA with this certificate, of which the server has the key.
    fn with_key(&self, pem: &str, dir: &Path) -> Result<Arc<Ca>, PkiError> {
        let wanted = certificate::first(pem, dir)?;
        let mut all = self.next.iter().chain([&self.shown]);
        let found = all.find(|ca| *ca.der() == wanted).cloned();
        found.ok_or(PkiError::Left)
    }
}

impl Old {
    fn read(pem: String, dir: &Path) -> Result<Self, PkiError> {
        let der = certificate::first(&pem, dir)?;
        Ok(Self { pem, der })
    }
}

fn pair(ca: &Ca) -> Pair {
    (ca.pem().to_owned(), ca.key_pem())
}
