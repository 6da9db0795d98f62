//! Selects registry credentials for an image from its pod's pull secrets, following Kubernetes' rules ("Interpretation
//! of config.json"), and tries them in turn.

use std::cmp::Reverse;
use std::fmt;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine as _, alphabet};
use serde_json::Value;
use skiff_api::fault::{Fault, PullFault};
use skiff_api::image::{self, ImageName};
use skiff_api::k8s_openapi::api::core::v1::Secret;

use crate::pod::refs::Data;
use crate::runtime::{Credentials, RuntimeError};

/// Maximum number of logins to try for one pull, since each attempt can be slow.
const TRIES_MAX: usize = 16;

/// A Base64 decoder that accepts missing padding, because some tools write the `auth` field without it.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Registry credentials that match an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The credentials to send to the registry.
    pub credentials: Credentials,
    /// The name of the Secret that holds them.
    pub secret: String,
}

/// Omits the user name as well as the password, because some registries accept a token in either.
impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.credentials.server;
        write!(f, "the login for {server} of secret {:?}", self.secret)
    }
}

/// All registry logins that match an image, most specific first: exact hosts before wildcards, then longer paths before
/// shorter ones. `secrets` yields each Secret's name and data. Secrets other than `kubernetes.io/dockerconfigjson` and
/// `kubernetes.io/dockercfg` are ignored.
#[must_use]
pub fn logins<'a>(image: &str, secrets: impl Iterator<Item = (&'a str, &'a Data)>) -> Vec<Login> {
    let image = ImageName::parse(image);
    let mut found: Vec<(Specificity, Login)> = Vec::new();
    for (secret, data) in secrets {
        let Some(Value::Object(registries)) = registries(data) else {
            continue;
        };
        for (server, entry) in registries {
            let Some(exactness) = RegistryScope::parse(&server).specificity(&image) else {
                continue;
            };
            let Some((username, password)) = login(&entry) else {
                continue;
            };
            let login = Login {
                credentials: Credentials { username, password, server },
                secret: secret.to_owned(),
            };
            found.push((exactness, login));
        }
    }
    // The sort is stable, so equally specific logins keep the order of the pod's secrets.
    found.sort_by_key(|(exactness, _)| Reverse(*exactness));
    found.truncate(TRIES_MAX);
    found.into_iter().map(|(_, login)| login).collect()
}

/// The logins to try one after the other, or a single attempt without one.
pub fn attempts(logins: &[Login]) -> impl Iterator<Item = Option<&Login>> {
    let without = logins.is_empty().then_some(None);
    without.into_iter().chain(logins.iter().map(Some))
}

/// Why no login has worked.
pub struct Refusal {
    /// The registry's errors.
    pub message: String,
    /// Whether the registry has said that it lacks the image.
    pub is_gone: bool,
}

/// Makes a request about an image with each matching login, until the registry grants one.
///
/// # Errors
/// The outer one is Docker's, and the inner one the registry's.
pub async fn with_logins<T, F: Future<Output = Result<T, RuntimeError>>>(
    image: &str,
    secrets: &[Secret],
    request: impl Fn(Option<Credentials>) -> F,
) -> Result<Result<T, Refusal>, RuntimeError> {
    let named: Vec<_> = secrets.iter().map(named_data).collect();
    let logins = logins(image, named.iter().map(|(name, data)| (&**name, data)));
    let (mut refused, mut is_gone) = (Vec::new(), false);
    for login in attempts(&logins) {
        match request(login.map(|login| login.credentials.clone())).await {
            Err(error @ RuntimeError::Pull { .. }) => {
                is_gone |= error.fault() == Some(Fault::Pull(PullFault::NotFound));
                refused.push((login, error.to_string()));
            }
            other => return other.map(Ok),
        }
    }
    Ok(Err(Refusal { message: pull_error_message(image, &refused, !secrets.is_empty()), is_gone }))
}

fn named_data(secret: &Secret) -> (String, Data) {
    let data = secret.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone()));
    (secret.metadata.name.clone().unwrap_or_default(), data.collect())
}

/// Formats the message for a failed pull, with the registry's error for each login tried. Also mentions if the pod has
/// pull secrets but none matches the image.
#[must_use]
pub fn pull_error_message(
    image: &str,
    tries: &[(Option<&Login>, String)],
    has_secrets: bool,
) -> String {
    let messages = tries.iter().map(|(login, message)| match login {
        Some(login) => format!("{message} (with {login})"),
        None if has_secrets => {
            let registry = ImageName::parse(image).registry();
            format!("{message} (pulled anonymously: none of the pod's pull secrets has a login for this image on {registry})")
        }
        None => message.clone(),
    });
    messages.collect::<Vec<_>>().join("; ")
}

fn registries(secret: &Data) -> Option<Value> {
    if let Some(config) = secret.get(".dockerconfigjson") {
        let mut config: Value = serde_json::from_slice(config).ok()?;
        return config.get_mut("auths").map(Value::take);
    }
    serde_json::from_slice(secret.get(".dockercfg")?).ok()
}

fn login(entry: &Value) -> Option<(String, String)> {
    let text = |name: &str| entry.get(name)?.as_str().filter(|text| !text.is_empty());
    if let (Some(username), Some(password)) = (text("username"), text("password")) {
        return Some((username.to_owned(), password.to_owned()));
    }
    let both = String::from_utf8(BASE64.decode(text("auth")?.trim()).ok()?).ok()?;
    let (username, password) = both.split_once(':')?;
    Some((username.to_owned(), password.to_owned()))
}

/// How specifically a login matches an image: whether its host has no wildcards, then its path length.
type Specificity = (bool, usize);

/// The scope of a login: a host, whose labels may contain `*` wildcards, and a path prefix.
struct RegistryScope<'a> {
    host: &'a str,
    path: &'a str,
}

impl<'a> RegistryScope<'a> {
    /// Parses a key of the `auths` map in Docker's `config.json`. Docker Hub's key is `https://index.docker.io/v1/`.
    fn parse(server: &'a str) -> Self {
        let bare = server.trim_start_matches("https://");
        let bare = bare.trim_start_matches("http://");
        let (host, path) = bare.split_once('/').unwrap_or((bare, ""));
        let unversioned = path.strip_prefix("v1/").or(path.strip_prefix("v2/"));
        let path = unversioned.unwrap_or(path);
        let host = image::registry(host);
        Self { host, path }
    }

    /// How specifically this scope matches the image; `None` if it does not match.
    fn specificity(&self, image: &ImageName<'_>) -> Option<Specificity> {
        let fits =
            host_matches(self.host, image.registry()) && image.repository().starts_with(self.path);
        fits.then_some((!self.host.contains('*'), self.path.len()))
    }
}

/// Whether a host matches a pattern, label by label and with the same port.
fn host_matches(pattern: &str, host: &str) -> bool {
    let split = |text| str::split_once(text, ':').unwrap_or((text, ""));
    let ((pattern, wanted), (host, port)) = (split(pattern), split(host));
    let (patterns, parts) = (pattern.split('.'), host.split('.'));
    wanted == port
        && patterns.clone().count() == parts.clone().count()
        && patterns.zip(parts).all(|(pattern, part)| label_matches(pattern, part))
}

/// Whether one label of a host name matches a pattern with any number of `*` wildcards.
fn label_matches(pattern: &str, part: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == part;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = part.strip_prefix(first).and_then(|part| part.strip_suffix(last));
    let Some(mut left) = between else {
        return false;
    };
    middle.split('*').all(|piece| {
        let found = left.split_once(piece);
        left = found.map_or(left, |(_, after)| after);
        found.is_some()
    })
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    fn secret(places: &[&str]) -> Data {
        let entry = |place: &&str| {
            let login = json!({"username": format!("for {place}"), "password": "p"});
            ((*place).to_owned(), login)
        };
        let auths: serde_json::Map<String, Value> = places.iter().map(entry).collect();
        let config = json!({ "auths": auths }).to_string();
        Data::from([(".dockerconfigjson".into(), config.into_bytes())])
    }

    #[test]
    fn all_matching_logins_are_tried_most_specific_first() {
        let hub = "https://index.docker.io/v1/";
        let cases: &[(&str, &str, &[&str], &[&str])] = &[
            // Columns: case name, image, registry keys of the credentials, the matching keys in the order in which
            // they are tried.
            ("Docker's own", "shop/web:1", &[hub, "reg.local"], &[hub]),
            ("its official ones", "web", &["docker.io", "docker.io/shop"], &["docker.io"]),
            ("a port", "reg:5000/web", &["reg", "reg:5000", "reg:5001"], &["reg:5000"]),
            ("a scheme", "reg.local/web", &["http://reg.local"], &["http://reg.local"]),
            (
                "the longest path first",
                "reg.local/shop/web:1",
                &["reg.local", "reg.local/shop/web", "reg.local/bank", "reg.local/shop"],
                &["reg.local/shop/web", "reg.local/shop", "reg.local"],
            ),
            (
                "the version of the protocol is no path",
                "reg.local/web",
                &["reg.local/v2/", "reg.local/v2/shop"],
                &["reg.local/v2/"],
            ),
            (
                "wildcards stand for one part each, and come last",
                "eu.reg.example/web",
                &["*.reg.example/web", "*.example", "*.*.*", "eu.reg.example"],
                &["eu.reg.example", "*.reg.example/web", "*.*.*"],
            ),
            (
                "wildcards within a part",
                "my-good-reg.io/web",
                &["*-reg.io", "my-*-*g.io", "my-*bad*.io", "my-good-reg*reg.io"],
                &["*-reg.io", "my-*-*g.io"],
            ),
            ("a wildcard is no port", "reg:5000/web", &["*", "re*:5000"], &["re*:5000"]),
        ];
        for (name, image, places, expected) in cases {
            // First put each credential in a separate Secret, because the order across Secrets matters too.
            let secrets: Vec<Data> = places.iter().map(|place| secret(&[place])).collect();
            let found = logins(image, places.iter().copied().zip(&secrets));
            let found: Vec<&str> = found.iter().map(|login| &*login.credentials.server).collect();
            assert_eq!(found, *expected, "{name}");
            let together = secret(places);
            let found = logins(image, std::iter::once(("all", &together)));
            assert_eq!(found.len(), expected.len(), "{name}, in one secret");
        }
    }

    #[test]
    fn a_login_is_read_as_tools_write_it() {
        let encoded = STANDARD.encode("own:o:p");
        let cases = [
            ("both words", json!({"username": "u", "password": "p"}), Some(("u", "p"))),
            ("one text", json!({"auth": encoded}), Some(("own", "o:p"))),
            (
                "without padding",
                json!({"auth": encoded.trim_end_matches('=')}),
                Some(("own", "o:p")),
            ),
            ("no text", json!({"auth": 7}), None),
            ("nothing", json!({}), None),
            ("no map", json!("u:p"), None),
        ];
        for (name, entry, expected) in cases {
            let found = login(&entry);
            let found = found.as_ref().map(|(user, word)| (&**user, &**word));
            assert_eq!(found, expected, "{name}");
        }
        let old = json!({"reg.local": {"username": "u", "password": "p"}}).to_string();
        let old = Data::from([(".dockercfg".into(), old.into_bytes())]);
        let found = logins("reg.local/web", std::iter::once(("old", &old)));
        let messages = found.first().map(ToString::to_string);
        assert_eq!(messages.as_deref(), Some("the login for reg.local of secret \"old\""));
    }

    #[test]
    fn many_logins_do_not_make_endless_tries() {
        let places: Vec<String> =
            (0..100).map(|n| format!("reg.local/{}", "a".repeat(n))).collect();
        let places: Vec<&str> = places.iter().map(String::as_str).collect();
        let all = secret(&places);
        let image = format!("reg.local/{}", "a".repeat(100));
        let found = logins(&image, std::iter::once(("all", &all)));
        assert_eq!(found.len(), TRIES_MAX);
    }
}
