//! Keeps a service's secret values out of its workload, which plans show and the role `view` can read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_diagnosis::credentials::{self, has_login, names_a_credential};
use skiff_node_contract::compose::HEALTH_CHECK;

use super::item::Fields;
use super::load::{ORIGINS, Origins, Variables};
use super::{Context, text};

/// The label of a Secret with a service's variables. Its value is the service's name.
pub(crate) const VARIABLES: &str = skiff_records::release::VARIABLES_OF;

/// A shorter value, such as `true`, is in a command only by chance.
const KNOWN_BYTES_MIN: usize = 6;

/// Collects the values of one container that go into a Secret.
#[derive(Debug, Default)]
pub(crate) struct Secrecy {
    /// Whether it hides more than the values of env files.
    is_on: bool,
    origins: Origins,
    /// The values of the credentials in the service's `environment`.
    known: Vec<String>,
    hidden: Variables,
}

impl Secrecy {
    pub(super) fn take(service: &mut Fields<'_>, context: &Context<'_>) -> Self {
        let origins = service.take(ORIGINS).map(|item| item.value);
        let origins = serde_json::from_value(origins.unwrap_or_default());
        let variables =
            service.peek("environment").and_then(Value::as_object).into_iter().flatten();
        let known = variables.filter_map(|(name, value)| {
            let is_secret =
                |text: &&str| text.len() >= KNOWN_BYTES_MIN && is_credential(name, text);
            value.as_str().filter(is_secret).map(str::to_owned)
        });
        Self {
            known: known.collect(),
            is_on: context.target.is_up,
            origins: origins.unwrap_or_default(),
            hidden: Variables::new(),
        }
    }

    /// For the pod of `skiff compose run`.
    pub(crate) fn of_task() -> Self {
        Self { is_on: true, ..Self::default() }
    }

    /// Whether an entry of `environment` is hidden.
    pub(super) fn covers(&self, name: &str, value: &str) -> bool {
        let is_interpolated = self.origins.environment.get(name) == Some(&true);
        self.is_on && !value.is_empty() && (is_interpolated || is_credential(name, value))
    }

    /// Whether an entry of `environment` has no variable.
    pub(super) fn is_literal(&self, name: &str) -> bool {
        self.origins.environment.get(name) == Some(&false)
    }

    /// Whether a part of a command has a credential.
    pub(super) fn is_in(&self, text: &str) -> bool {
        let mut credentials =
            self.origins.in_commands.iter().filter(|(name, value)| is_credential(name, value));
        self.is_on && (has_login(text) || credentials.any(|(_, value)| text.contains(value)))
    }

    pub(crate) fn hide(&mut self, name: String, value: String) {
        self.hidden.insert(name, value);
    }

    /// Whether a variable is a credential, and a text has its value.
    pub(super) fn is_credential_in(&self, name: &str, value: &str, text: &str) -> bool {
        self.is_on
            && value.len() >= KNOWN_BYTES_MIN
            && text.contains(value)
            && is_credential(name, value)
    }

    /// Whether a command has a credential, or a flag for a password with a value.
    pub(super) fn is_in_command(&self, words: &[String]) -> bool {
        words.iter().any(|word| self.is_in(word))
            || self.is_on && credentials::passwords(words).contains(&true)
    }

    /// For each word of a command, whether it has a credential, or seems to.
    fn suspects(&self, words: &[String]) -> Vec<bool> {
        let is_known = |word: &str| self.known.iter().any(|value| word.contains(value));
        let judged = words.iter().zip(credentials::passwords(words));
        judged
            .map(|(word, seems)| self.is_in(word) || self.is_on && (seems || is_known(word)))
            .collect()
    }

    /// The words of a container's `command` or `args`. The node fills in those with a credential from variables whose
    /// names begin with `prefix`.
    pub(crate) fn words(&mut self, prefix: &str, words: Vec<String>) -> Vec<String> {
        self.replace(prefix, words, text::literal)
    }

    /// The same for a health check, in which the node fills in nothing else.
    pub(super) fn check_words(&mut self, words: Vec<String>) -> Vec<String> {
        self.replace(HEALTH_CHECK, words, std::convert::identity)
    }

    fn replace(
        &mut self,
        prefix: &str,
        words: Vec<String>,
        shown: fn(String) -> String,
    ) -> Vec<String> {
        let suspects = self.suspects(&words);
        let convert = |(index, (word, is_suspect)): (usize, (String, bool))| {
            if !is_suspect {
                return shown(word);
            }
            let name = format!("{prefix}_{index}");
            let reference = format!("$({name})");
            self.hide(name, word);
            reference
        };
        words.into_iter().zip(suspects).enumerate().map(convert).collect()
    }

    /// Adds a Secret with what was hidden since the last call, and returns the entries of `env` that refer to it. It is
    /// named after its content, so that an earlier version of the service keeps its values.
    pub(crate) fn store(&mut self, owner: &str, secrets: &mut Vec<Value>) -> Vec<Value> {
        let hidden = std::mem::take(&mut self.hidden);
        if hidden.is_empty() {
            return Vec::new();
        }
        let data: Value =
            hidden.iter().map(|(name, value)| (key(name), STANDARD.encode(value))).collect();
        let digest = skiff_image::digest(data.to_string().as_bytes());
        let secret = format!("{owner}-env-{:.8}", digest.hex());
        let meta = json!({"name": secret, "labels": {VARIABLES: owner}});
        secrets.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": meta, "data": data}));
        let reference = |name: &String| {
            let source = json!({"secretKeyRef": {"name": secret, "key": key(name)}});
            json!({"name": name, "valueFrom": source})
        };
        hidden.keys().map(reference).collect()
    }
}

/// The key of a variable in a Secret, which allows fewer characters.
fn key(name: &str) -> String {
    if name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        name.to_owned()
    } else {
        format!("hex-{}", hex::encode(name))
    }
}

fn is_credential(name: &str, value: &str) -> bool {
    // The shell's `PWD` is a directory.
    names_a_credential(name) && name != "PWD" || credentials::has_password(value)
}
