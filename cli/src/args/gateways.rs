//! Arguments of `skiff gateway`.

use clap::{Args, Subcommand};

use super::VersionFormat;

/// Subcommands of `skiff gateway`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum GatewayCommand {
    /// List the gateways and their state
    Status(GatewayShowArgs),
    /// List the routes from hosts and paths to Services, and any problems with Ingresses
    #[cfg(feature = "node")]
    Routes(GatewayShowArgs),
}

/// Output flags of `skiff gateway status` and `routes`.
#[derive(Clone, Debug, Args)]
pub(crate) struct GatewayShowArgs {
    /// Output format [default: a table]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}
