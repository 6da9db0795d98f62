//! Keeps a service's secret values out of its workload, which plans show and the role `view` can read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_diagnosis::names_a_credential;

use super::item::Fields;
use super::load::{ORIGINS, Origins, Variables};
use super::{Context, text};

/// The label of a Secret with a service's variables. Its value is the service's name.
pub(crate) const VARIABLES: &str = skiff_records::release::VARIABLES_OF;

/// The variable that has the script of a health check.
const HEALTH_CHECK: &str = "SKIFF_HEALTHCHECK";

/// Collects the values of one container that go into a Secret.
#[derive(Debug, Default)]
pub(super) struct Secrecy {
    /// Whether it hides more than the values of env files.
    is_on: bool,
    origins: Origins,
    hidden: Variables,
}

impl Secrecy {
    pub(super) fn take(service: &mut Fields<'_>, context: &Context<'_>) -> Self {
        let origins = service.take(ORIGINS).map(|item| item.value);
        let origins = serde_json::from_value(origins.unwrap_or_default());
        Self {
            is_on: context.target.is_up,
            origins: origins.unwrap_or_default(),
            hidden: Variables::new(),
        }
    }

    /// Whether an entry of `environment` is hidden.
    pub(super) fn covers(&self, name: &str, value: &str) -> bool {
        let is_interpolated = self.origins.environment.get(name) == Some(&true);
        self.is_on && !value.is_empty() && (is_interpolated || is_credential(name, value))
    }

    /// Whether a part of a command has a credential.
    pub(super) fn is_in(&self, text: &str) -> bool {
        let mut credentials =
            self.origins.in_commands.iter().filter(|(name, value)| is_credential(name, value));
        self.is_on && (has_login(text) || credentials.any(|(_, value)| text.contains(value)))
    }

    pub(super) fn hide(&mut self, name: String, value: String) {
        self.hidden.insert(name, value);
    }

    /// The words of a container's `command` or `args`. The node fills in those with a credential from variables whose
    /// names begin with `prefix`.
    pub(super) fn words(&mut self, prefix: &str, words: Vec<String>) -> Vec<String> {
        let convert = |(index, word): (usize, String)| {
            if !self.is_in(&word) {
                return text::literal(word);
            }
            let name = format!("{prefix}_{index}");
            let reference = format!("$({name})");
            self.hide(name, word);
            reference
        };
        words.into_iter().enumerate().map(convert).collect()
    }

    /// The script of a health check, or one that runs it from a variable.
    pub(super) fn script(&mut self, script: String) -> String {
        if !self.is_in(&script) {
            return script;
        }
        self.hide(HEALTH_CHECK.to_owned(), script);
        format!("eval \"${HEALTH_CHECK}\"")
    }

    /// Adds a Secret with what was hidden since the last call, and returns the entries of `env` that refer to it. It is
    /// named after its content, so that an earlier version of the service keeps its values.
    pub(super) fn store(&mut self, owner: &str, secrets: &mut Vec<Value>) -> Vec<Value> {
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
    names_a_credential(name) && name != "PWD" || has_login(value)
}

/// Whether a text has a URL with a password.
fn has_login(text: &str) -> bool {
    text.split("://").skip(1).any(|rest| {
        let authority = rest.split(['/', ' ']).next().unwrap_or_default();
        let login = authority.rsplit_once('@');
        login.is_some_and(|(login, _)| login.contains(':'))
    })
}
