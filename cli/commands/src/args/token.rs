//! Arguments of `skiff token`, which manages join tokens for agents and servers.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::parse_duration;

/// Subcommands of `skiff token`.
#[derive(Clone, Debug, Subcommand)]
pub enum TokenCommand {
    /// Create and print a token that lets a machine join the cluster
    Create(CreateTokenArgs),
    /// List join tokens
    List,
    /// Revoke join tokens
    Revoke(RevokeTokenArgs),
}

/// Arguments of `skiff token create`.
#[derive(Clone, Debug, Args)]
pub struct CreateTokenArgs {
    /// How long the token is valid; 0 means it never expires
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_duration)]
    pub ttl: Duration,
    /// Create a token for a server instead of an agent; anyone with it can obtain the cluster's keys
    #[arg(long)]
    pub for_server: bool,
    /// Description to show in `skiff token list`
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub description: String,
}

/// Arguments of `skiff token revoke`.
#[derive(Clone, Debug, Args)]
pub struct RevokeTokenArgs {
    /// Token ID as shown by `skiff token list`, or the full token
    #[arg(value_name = "ID", required = true)]
    pub ids: Vec<String>,
}
