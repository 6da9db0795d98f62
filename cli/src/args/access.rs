//! Who gets in, and what is recorded of them: `skiff user`, `skiff history`, and the servers' flags for both.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use skiff_control_plane::server::{AuditConfig, OidcConfig};

use super::parse_duration;

/// The verbs about users.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Print a kubeconfig for a user; bindings of roles say what they may do
    Add {
        /// The name that bindings know them by
        name: String,
        /// A group that they are in; may be repeated
        #[arg(long = "group", value_name = "GROUP", value_delimiter = ',')]
        groups: Vec<String>,
        /// How long it is good
        #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = parse_duration)]
        ttl: Duration,
    },
    /// Show the users' certificates that are valid
    List,
    /// Lock users out, and end their open watches and sessions
    Revoke {
        /// A user, or the ID of one of their certificates
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

/// `skiff history`.
#[derive(Clone, Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The object, which may be gone: KIND/NAME, or KIND NAME
    #[arg(value_name = "OBJECT", required = true, num_args = 1..=2)]
    pub object: Vec<String>,
}

/// The flags of kube-apiserver for OIDC and the audit log.
#[derive(Clone, Debug, Args)]
pub(crate) struct AccessArgs {
    /// Let users in with ID tokens of this issuer; give all servers the same --oidc flags
    #[arg(
        long,
        value_name = "URL",
        env = "SKIFF_OIDC_ISSUER_URL",
        requires = "oidc_client_id"
    )]
    oidc_issuer_url: Option<String>,
    /// The audience that ID tokens must have
    #[arg(
        long,
        value_name = "ID",
        env = "SKIFF_OIDC_CLIENT_ID",
        requires = "oidc_issuer_url"
    )]
    oidc_client_id: Option<String>,
    /// The CA of the issuer's certificate; those of this machine if absent
    #[arg(
        long,
        value_name = "FILE",
        env = "SKIFF_OIDC_CA_FILE",
        requires = "oidc_issuer_url"
    )]
    oidc_ca_file: Option<PathBuf>,
    /// The claim with the user's name [default: sub]
    #[arg(
        long,
        value_name = "CLAIM",
        env = "SKIFF_OIDC_USERNAME_CLAIM",
        requires = "oidc_issuer_url"
    )]
    oidc_username_claim: Option<String>,
    /// What comes before that name; - for nothing [default: ISSUER#, nothing for the claim email]
    #[arg(
        long,
        value_name = "TEXT",
        env = "SKIFF_OIDC_USERNAME_PREFIX",
        requires = "oidc_issuer_url"
    )]
    oidc_username_prefix: Option<String>,
    /// The claim with the user's groups
    #[arg(
        long,
        value_name = "CLAIM",
        env = "SKIFF_OIDC_GROUPS_CLAIM",
        requires = "oidc_issuer_url"
    )]
    oidc_groups_claim: Option<String>,
    /// What comes before each group
    #[arg(
        long,
        value_name = "TEXT",
        env = "SKIFF_OIDC_GROUPS_PREFIX",
        requires = "oidc_issuer_url"
    )]
    oidc_groups_prefix: Option<String>,
    /// A claim that ID tokens must have; may be repeated
    #[arg(long, value_name = "KEY=VALUE", env = "SKIFF_OIDC_REQUIRED_CLAIM", requires = "oidc_issuer_url",
        value_parser = super::process::parse_label)]
    oidc_required_claim: Vec<(String, String)>,
    /// An audit.k8s.io/v1 Policy; without one, changes and denied requests are recorded
    #[arg(long, value_name = "FILE", env = "SKIFF_AUDIT_POLICY_FILE")]
    audit_policy_file: Option<PathBuf>,
    /// The size at which an audit log is rotated
    #[arg(long, value_name = "MB", env = "SKIFF_AUDIT_LOG_MAXSIZE",
        default_value_t = AuditConfig::default().file_bytes >> 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    audit_log_maxsize: u64,
    /// How many rotated audit logs are kept
    #[arg(long, value_name = "N", env = "SKIFF_AUDIT_LOG_MAXBACKUP",
        default_value_t = AuditConfig::default().backups, value_parser = clap::value_parser!(u32).range(1..=100))]
    audit_log_maxbackup: u32,
}

impl AccessArgs {
    /// The issuer, if there is one.
    pub(crate) fn oidc(&self) -> Option<OidcConfig> {
        let flags = self.clone();
        Some(OidcConfig {
            issuer: flags.oidc_issuer_url?,
            client_id: flags.oidc_client_id?,
            ca_file: flags.oidc_ca_file,
            username_claim: flags
                .oidc_username_claim
                .unwrap_or_else(|| "sub".to_owned()),
            username_prefix: flags.oidc_username_prefix,
            groups_claim: flags.oidc_groups_claim,
            groups_prefix: flags.oidc_groups_prefix.unwrap_or_default(),
            required_claims: flags.oidc_required_claim,
        })
    }

    /// The audit log's settings.
    pub(crate) fn audit(&self) -> AuditConfig {
        AuditConfig {
            policy_file: self.audit_policy_file.clone(),
            file_bytes: self.audit_log_maxsize << 20,
            backups: self.audit_log_maxbackup,
        }
    }
}
