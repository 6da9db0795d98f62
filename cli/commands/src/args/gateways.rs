//! Arguments of `skiff gateway`.

use clap::{Args, Subcommand};
use skiff_engine::policy::host_names;

use super::VersionFormat;

/// Subcommands of `skiff gateway`.
#[derive(Clone, Debug, Subcommand)]
pub enum GatewayCommand {
    /// List the gateways and their state
    Status(GatewayShowArgs),
    /// List the routes from hosts and paths to Services, and any problems with Ingresses
    Routes(GatewayShowArgs),
    /// List the host names, each with the namespace that owns it
    Hosts(GatewayShowArgs),
    /// Give a host name to a namespace; the former owner's Ingresses no longer serve it
    Transfer(HostArgs),
    /// Allow a namespace to add paths to a host name that another one owns
    Share(ShareArgs),
}

/// A host name and the namespace that gets it.
#[derive(Clone, Debug, Args)]
pub struct HostArgs {
    /// The host name, such as shop.example.com or '*.example.com'
    #[arg(value_parser = host_name)]
    pub host: String,
    /// The namespace
    #[arg(value_name = "NAMESPACE")]
    pub to: String,
}

/// Arguments of `skiff gateway share`.
#[derive(Clone, Debug, Args)]
pub struct ShareArgs {
    #[command(flatten)]
    pub host: HostArgs,
    /// End the share; the namespace's paths are no longer served
    #[arg(long)]
    pub remove: bool,
}

fn host_name(text: &str) -> Result<String, String> {
    let name = text.to_ascii_lowercase();
    if host_names::is_valid(&name) {
        Ok(name)
    } else {
        Err("must be a host name, without a scheme, a port or a path".to_owned())
    }
}

/// Output flags of `skiff gateway status`, `routes` and `hosts`.
#[derive(Clone, Debug, Args)]
pub struct GatewayShowArgs {
    /// Output format [default: a table]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}
