//! The server's OIDC, audit log and journal flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use skiff_control_plane::server::{AuditConfig, JournalLimits, OidcConfig, USER_CPU_PERCENT};

use super::parse_duration;

/// Server flags for OIDC and the audit log, named as in kube-apiserver, and for the journal.
#[derive(Clone, Debug, Args)]
pub(crate) struct AccessArgs {
    /// Accept ID tokens from this OIDC issuer; use the same --oidc flags on all servers
    #[arg(long, value_name = "URL", env = "SKIFF_OIDC_ISSUER_URL", requires = "oidc_client_id")]
    oidc_issuer_url: Option<String>,
    /// Required audience of ID tokens
    #[arg(long, value_name = "ID", env = "SKIFF_OIDC_CLIENT_ID", requires = "oidc_issuer_url")]
    oidc_client_id: Option<String>,
    /// CA that signed the issuer's certificate [default: the system's CAs]
    #[arg(long, value_name = "FILE", env = "SKIFF_OIDC_CA_FILE", requires = "oidc_issuer_url")]
    oidc_ca_file: Option<PathBuf>,
    /// Claim that holds the user name [default: sub]
    #[arg(
        long,
        value_name = "CLAIM",
        env = "SKIFF_OIDC_USERNAME_CLAIM",
        requires = "oidc_issuer_url"
    )]
    oidc_username_claim: Option<String>,
    /// Prefix for user names; - for none [default: ISSUER#, or none if the claim is email]
    #[arg(
        long,
        value_name = "TEXT",
        env = "SKIFF_OIDC_USERNAME_PREFIX",
        requires = "oidc_issuer_url"
    )]
    oidc_username_prefix: Option<String>,
    /// Claim that holds the user's groups
    #[arg(
        long,
        value_name = "CLAIM",
        env = "SKIFF_OIDC_GROUPS_CLAIM",
        requires = "oidc_issuer_url"
    )]
    oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(
        long,
        value_name = "TEXT",
        env = "SKIFF_OIDC_GROUPS_PREFIX",
        requires = "oidc_issuer_url"
    )]
    oidc_groups_prefix: Option<String>,
    /// Claim and value that ID tokens must have; may be repeated
    #[arg(long, value_name = "KEY=VALUE", env = "SKIFF_OIDC_REQUIRED_CLAIM", requires = "oidc_issuer_url",
        value_parser = super::process::parse_label)]
    oidc_required_claim: Vec<(String, String)>,
    /// Audit policy file (audit.k8s.io/v1 Policy) [default: log writes and denied requests]
    #[arg(long, value_name = "FILE", env = "SKIFF_AUDIT_POLICY_FILE")]
    audit_policy_file: Option<PathBuf>,
    /// Size at which the audit log is rotated
    #[arg(long, value_name = "MB", env = "SKIFF_AUDIT_LOG_MAXSIZE",
        default_value_t = AuditConfig::default().file_bytes >> 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    audit_log_maxsize: u64,
    /// Number of rotated audit log files to keep
    #[arg(long, value_name = "N", env = "SKIFF_AUDIT_LOG_MAXBACKUP",
        default_value_t = AuditConfig::default().backups, value_parser = clap::value_parser!(u32).range(1..=100))]
    audit_log_maxbackup: u32,
    /// Size of the journal that serves history and undo; 0 turns it off and deletes it
    #[arg(long, value_name = "MB", env = "SKIFF_JOURNAL_MAX_SIZE",
        default_value_t = JournalLimits::default().bytes >> 20, value_parser = clap::value_parser!(u64).range(..=2048))]
    journal_max_size: u64,
    /// How long the journal keeps a change
    #[arg(long, value_name = "TIME", env = "SKIFF_JOURNAL_MAX_AGE", default_value = "7d", value_parser = parse_duration)]
    journal_max_age: Duration,
    /// Share of the CPU cores, from 1 to 100, to which a busy API user is limited while other users are active
    #[arg(long, value_name = "PERCENT", env = "SKIFF_USER_CPU_SHARE",
        default_value_t = USER_CPU_PERCENT, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) user_cpu_share: u8,
}

impl AccessArgs {
    /// The OIDC settings, if an issuer is configured.
    pub(crate) fn oidc(&self) -> Option<OidcConfig> {
        let flags = self.clone();
        Some(OidcConfig {
            issuer: flags.oidc_issuer_url?,
            client_id: flags.oidc_client_id?,
            ca_file: flags.oidc_ca_file,
            username_claim: flags.oidc_username_claim.unwrap_or_else(|| "sub".to_owned()),
            username_prefix: flags.oidc_username_prefix,
            groups_claim: flags.oidc_groups_claim,
            groups_prefix: flags.oidc_groups_prefix.unwrap_or_default(),
            required_claims: flags.oidc_required_claim,
        })
    }

    /// The journal's limits.
    pub(crate) const fn journal(&self) -> JournalLimits {
        JournalLimits { bytes: self.journal_max_size << 20, age: self.journal_max_age }
    }

    /// The audit log settings.
    pub(crate) fn audit(&self) -> AuditConfig {
        AuditConfig {
            policy_file: self.audit_policy_file.clone(),
            file_bytes: self.audit_log_maxsize << 20,
            backups: self.audit_log_maxbackup,
        }
    }
}
