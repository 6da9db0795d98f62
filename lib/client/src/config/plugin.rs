//! Credential plugins (`exec` in a kubeconfig): programs that print a token, such as kubelogin for OIDC.

use std::io::IsTerminal as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;
use serde_json::{Value, json};

use super::Token;

/// `client.authentication.k8s.io`'s `ExecConfig`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Plugin {
    api_version: String,
    command: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    interactive_mode: String,
    pub(super) provide_cluster_info: bool,
}

#[derive(Clone, Debug, Deserialize)]
struct Variable {
    name: String,
    #[serde(default)]
    value: String,
}

impl Plugin {
    /// Runs the plugin and returns its token. A relative command path is resolved against `base_dir`. The caller wraps
    /// an error message in [`crate::ConfigError::Plugin`].
    pub(super) fn token(&self, base_dir: &Path) -> Result<Token, String> {
        let program = &self.command;
        let interactive = self.interactive_mode != "Never" && std::io::stdin().is_terminal();
        let about = json!({"apiVersion": self.api_version, "kind": "ExecCredential", "spec": {"interactive": interactive}});
        let output = Command::new(if program.contains('/') {
            base_dir.join(program)
        } else {
            program.into()
        })
        .args(self.args.iter().flatten())
        .envs(self.env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
        .env("KUBERNETES_EXEC_INFO", about.to_string())
        .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
        .stderr(Stdio::inherit())
        .output()
        .map_err(|err| format!("{program:?} cannot be run: {err}"))?;
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        match skiff_api::json::text(&answer, "/status/token") {
            _ if !output.status.success() => Err(format!("{program:?} failed: {}", output.status)),
            "" => Err(format!(
                "{program:?} printed no token; skiff does not support certificates from plugins"
            )),
            token => Ok(Token::new(token)),
        }
    }
}
