//! Arguments of `skiff user`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::parse_duration;

/// Subcommands of `skiff user`.
#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user certificate and print its kubeconfig
    Add(AddUserArgs),
    /// Add a kubeconfig from `user add` to your own, beside its other clusters, and make it the current context
    Import {
        /// The kubeconfig; - is the standard input
        #[arg(value_name = "FILE", default_value = "-")]
        file: PathBuf,
        /// Name of its context [default: skiff, or the one that the cluster has there]
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: Option<String>,
    },
    /// List valid user certificates
    List,
    /// Revoke user certificates, close their open watches and sessions, and end the rights that `user add` gave
    Revoke {
        /// User name, or the ID of a single certificate
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

/// Arguments of `skiff user add`.
#[derive(Clone, Debug, Args)]
pub struct AddUserArgs {
    /// User name, as used in role bindings
    pub name: String,
    /// Group that the user belongs to; may be repeated
    #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
    pub groups: Vec<String>,
    /// How long the certificate is valid
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_duration)]
    pub ttl: Duration,
    /// Let the user read nodes, workloads and the whole status, but no Secret, ConfigMap or log
    #[arg(long, conflicts_with = "groups")]
    pub read_only: bool,
    /// Let the user deploy and operate the project of this directory, or whatever is in the namespace of -n
    #[arg(long, conflicts_with = "read_only")]
    pub deploy: bool,
    /// Let the user do everything
    #[arg(long, conflicts_with_all = ["read_only", "deploy"])]
    pub admin: bool,
    /// Instead of a kubeconfig, write the certificate, key and CA to FILE, and print a curl command that uses it
    #[arg(long, value_name = "FILE")]
    pub curl: Option<PathBuf>,
}
