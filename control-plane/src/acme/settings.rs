//! Which authority certificates come from: the ConfigMap `skiff-acme` in `kube-system`, which only
//! administrators write.

use rustls::RootCertStore;
use skiff_api::{Key, Kind};
use skiff_engine::State;

use super::order::Failure;

pub(super) const NAMESPACE: &str = "kube-system";
const NAME: &str = "skiff-acme";

/// Let's Encrypt.
const DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// How an authority finds out whose a host is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// It asks at port 80.
    Http01,
    /// It asks at port 443.
    TlsAlpn01,
}

impl Proof {
    /// As authorities call it.
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Http01 => "http-01",
            Self::TlsAlpn01 => "tls-alpn-01",
        }
    }
}

/// What an administrator has said.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// Where the authority is.
    pub(super) directory: String,
    /// Whom it writes to: `mailto:…`.
    pub(super) contact: Option<String>,
    pub(super) challenge: Proof,
    /// Who signs the authority's own certificate.
    pub(super) roots: RootCertStore,
}

/// The revision of the settings, if there are any.
pub(super) fn revision(state: &State) -> Option<u64> {
    let config = state.get(&Key::new(Kind::ConfigMap, NAMESPACE, NAME))?;
    Some(config.revision().0)
}

impl Settings {
    /// Reads them.
    pub(super) fn read(state: &State) -> Result<Self, Failure> {
        let wrong = |why: &str| Failure::Settings(why.to_owned());
        let config = state.get(&Key::new(Kind::ConfigMap, NAMESPACE, NAME));
        let config = config.ok_or_else(|| wrong("there is none"))?.to_value();
        let text = |name: &str| {
            let text = config.get("data")?.get(name)?.as_str()?.trim();
            (!text.is_empty()).then_some(text)
        };
        if text("termsOfServiceAgreed") != Some("true") {
            let why = "termsOfServiceAgreed must be \"true\": the authority wants you to agree to its terms";
            return Err(wrong(why));
        }
        let directory = text("directory").unwrap_or(DIRECTORY);
        if !directory.starts_with("https://") {
            return Err(wrong("directory must begin with https://"));
        }
        let challenge = match text("challenge") {
            None | Some("http-01") => Proof::Http01,
            Some("tls-alpn-01") => Proof::TlsAlpn01,
            Some(_) => return Err(wrong("challenge must be http-01 or tls-alpn-01")),
        };
        let contact = text("contact").map(|contact| {
            let is_address = contact.contains(':');
            let scheme = if is_address { "" } else { "mailto:" };
            format!("{scheme}{contact}")
        });
        Ok(Self {
            directory: directory.to_owned(),
            contact,
            challenge,
            roots: roots(text("ca.crt"))?,
        })
    }
}

/// A private authority's own, or those that this machine trusts.
fn roots(own: Option<&str>) -> Result<RootCertStore, Failure> {
    let roots = crate::https::roots(own)
        .ok_or_else(|| Failure::Settings("ca.crt is not valid PEM".to_owned()))?;
    if roots.is_empty() {
        let why = "this server trusts no certificates: install ca-certificates, or set ca.crt";
        return Err(Failure::Settings(why.to_owned()));
    }
    Ok(roots)
}
