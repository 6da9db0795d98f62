//! ACME settings, read from the ConfigMap `skiff-acme` in `kube-system`. Only administrators can write it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Uri;
use instant_acme::{ChallengeType, ExternalAccountKey, LetsEncrypt};
use rustls::RootCertStore;
use serde_json::Value;
use skiff_api::{Key, Kind, Object};
use skiff_engine::State;

use super::failure::OrderError;
use crate::util::secret_text;

pub(super) const NAMESPACE: &str = "kube-system";
const NAME: &str = "skiff-acme";

/// ConfigMap key that names the Secret holding an external account binding (RFC 8555, 7.3.4).
const EXTERNAL_ACCOUNT: &str = "externalAccountSecret";

/// The validated content of the ConfigMap.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    /// Directory URL of the ACME server.
    pub(super) directory: String,
    /// The account's contact: `mailto:…`.
    pub(super) contact: Option<String>,
    pub(super) challenge: ChallengeType,
    /// Root CAs for verifying the ACME server's TLS certificate.
    pub(super) roots: RootCertStore,
    external_account: Option<Key>,
}

/// The revisions of the ACME settings ConfigMap and of the external account Secret that it names.
pub(super) type Revision = [Option<u64>; 2];

pub(super) fn revision(state: &State) -> Revision {
    let secret = config(state).and_then(|config| external_account(&config.to_value()));
    let objects = [config(state), secret.and_then(|key| state.get(&key))];
    objects.map(|object| Some(object?.revision().0))
}

/// The configured directory URL, if it is valid. Cheaper than [`Settings::read`].
pub(super) fn directory(state: &State) -> Option<String> {
    read_directory(&config(state)?.to_value()).ok()
}

impl Settings {
    pub(super) fn read(state: &State) -> Result<Self, OrderError> {
        let config = config(state).ok_or_else(|| invalid("not found"))?;
        let config = config.to_value();
        if text(&config, "termsOfServiceAgreed") != Some("true") {
            let why = "termsOfServiceAgreed must be \"true\" to accept the CA's terms of service";
            return Err(invalid(why));
        }
        let challenge = match text(&config, "challenge") {
            None | Some("http-01") => ChallengeType::Http01,
            Some("tls-alpn-01") => ChallengeType::TlsAlpn01,
            Some(_) => return Err(invalid("challenge must be http-01 or tls-alpn-01")),
        };
        let contact = text(&config, "contact").map(|contact| {
            let is_url = contact.contains(':');
            let scheme = if is_url { "" } else { "mailto:" };
            format!("{scheme}{contact}")
        });
        Ok(Self {
            directory: read_directory(&config)?,
            contact,
            challenge,
            roots: roots(text(&config, "ca.crt"))?,
            external_account: external_account(&config),
        })
    }

    /// The external account binding for a new account, if one is configured.
    pub(super) fn external_account(
        &self,
        state: &State,
    ) -> Result<Option<ExternalAccountKey>, OrderError> {
        let Some(key) = &self.external_account else {
            return Ok(None);
        };
        let wrong = |why| invalid(&format!("{EXTERNAL_ACCOUNT}: Secret {} {why}", key.name));
        let secret = state
            .get(key)
            .map(Object::to_value)
            .ok_or_else(|| wrong("does not exist in kube-system"))?;
        let field = |name| {
            let text = secret_text(&secret, name)?;
            Some(text.trim().to_owned()).filter(|text| !text.is_empty())
        };
        let both = field("keyID").zip(field("hmacKey"));
        let (id, hmac) = both.ok_or_else(|| wrong("needs the keys keyID and hmacKey"))?;
        // CAs issue the key in either base64 alphabet, with or without padding.
        let hmac = hmac.trim_end_matches('=').replace('+', "-").replace('/', "_");
        let hmac = URL_SAFE_NO_PAD.decode(hmac);
        let hmac = hmac.map_err(|_| wrong("has an hmacKey that is not base64url"))?;
        Ok(Some(ExternalAccountKey::new(id, &hmac)))
    }
}

fn config(state: &State) -> Option<&Object> {
    state.get(&Key::new(Kind::ConfigMap, NAMESPACE, NAME))
}

fn text<'a>(config: &'a Value, name: &str) -> Option<&'a str> {
    let text = config.get("data")?.get(name)?.as_str()?.trim();
    (!text.is_empty()).then_some(text)
}

fn invalid(why: &str) -> OrderError {
    OrderError::Settings(why.to_owned())
}

fn external_account(config: &Value) -> Option<Key> {
    text(config, EXTERNAL_ACCOUNT).map(|name| Key::new(Kind::Secret, NAMESPACE, name))
}

fn read_directory(config: &Value) -> Result<String, OrderError> {
    let directory = text(config, "directory").unwrap_or(LetsEncrypt::Production.url());
    if !directory.starts_with("https://") || directory.parse::<Uri>().is_err() {
        return Err(invalid("directory must be a URL that begins with https://"));
    }
    Ok(directory.to_owned())
}

/// The CAs from `ca.crt` if it is set, otherwise the machine's trust store.
fn roots(own: Option<&str>) -> Result<RootCertStore, OrderError> {
    let roots =
        crate::http::client::roots(own).ok_or_else(|| invalid("ca.crt is not valid PEM"))?;
    if roots.is_empty() {
        let why =
            "this server has no trusted root certificates: install ca-certificates, or set ca.crt";
        return Err(invalid(why));
    }
    Ok(roots)
}
