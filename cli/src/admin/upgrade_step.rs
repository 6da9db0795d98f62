//! `skiff upgrade-step`: one machine's part in an upgrade, which the running server or agent starts.

use serde_json::json;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_control_plane::cluster::members::Formats;
use skiff_upgrade::wire::Description;
use skiff_upgrade::{Role, build, switch, versions};

use crate::args::UpgradeStep;

/// Runs `skiff upgrade-step`.
pub(crate) async fn run(step: UpgradeStep) -> Result<(), CliError> {
    let (role, id) = match step {
        UpgradeStep::Server { build } => (Role::Server, build),
        UpgradeStep::Agent { build } => (Role::Agent, build),
        UpgradeStep::Describe => {
            versions::check_installed().await?;
            let formats = Formats::default();
            let description = Description {
                version: build::VERSION.to_owned(),
                oldest_format: formats.oldest,
                newest_format: formats.newest,
            };
            return print::line(&json!(description).to_string());
        }
    };
    let switched = switch::supervise(role, &id).await;
    switched.map_err(|source| CliError::process(format!("cannot switch to build {id}"), source))?;
    print::line(&format!("{} runs build {id}", role.unit()))
}
