//! Arguments of `skiff user`.

use std::time::Duration;

use clap::Subcommand;

use super::parse_duration;

/// Subcommands of `skiff user`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user certificate and print its kubeconfig; grant permissions with role bindings
    Add {
        /// User name, as used in role bindings
        name: String,
        /// Group that the user belongs to; may be repeated
        #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
        groups: Vec<String>,
        /// How long the certificate is valid
        #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_duration)]
        ttl: Duration,
    },
    /// List valid user certificates
    List,
    /// Revoke user certificates and close their open watches and sessions
    Revoke {
        /// User name, or the ID of a single certificate
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}
