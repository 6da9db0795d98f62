//! Arguments of the offline recovery commands: `skiff cluster restore` and `recover`.

use std::path::PathBuf;

use clap::Args;
use skiff_backup::file::REVISION_MARGIN;

/// Arguments of `skiff cluster restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    /// Backup file, or - for standard input
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Data directory of the new server; must be empty or not exist
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Name of the new server [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Directory with the cluster's ca.crt and ca.key, or a backup that contains them
    #[arg(long, value_name = "PATH")]
    pub pki: Option<PathBuf>,
    /// Create a new CA; every agent then needs a new join token and every kubeconfig must be replaced
    #[arg(long)]
    pub new_ca: bool,
    /// Amount to add to the resourceVersion, so that it exceeds any that clients saw after the backup
    #[arg(long, value_name = "N", default_value_t = REVISION_MARGIN,
        value_parser = clap::value_parser!(u64).range(1..))]
    pub bump_revision: u64,
}

/// Arguments of `skiff cluster recover`.
#[derive(Clone, Debug, Args)]
pub struct RecoverArgs {
    /// Data directory of the stopped server to recover from; repeat to compare it with other surviving servers [default: that of the installed server, which is stopped and started]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Vec<PathBuf>,
    /// Storage key of the first data directory, if the key is kept outside it
    #[arg(long, value_name = "FILE", env = "SKIFF_STORAGE_KEY_FILE")]
    pub storage_key_file: Option<PathBuf>,
    /// Report of a surviving server on another machine, created there with --report; may be repeated
    #[arg(long, value_name = "FILE")]
    pub survivor: Vec<PathBuf>,
    /// Only print a JSON report of this server's state, for use with --survivor on another machine
    #[arg(long, conflicts_with_all = ["survivor", "yes", "force"])]
    pub report: bool,
    /// Confirm that the other servers are off, and recover; without this flag, only show what would be done and what may be lost
    #[arg(long)]
    pub yes: bool,
    /// Recover even if a safer option exists
    #[arg(long, requires = "yes")]
    pub force: bool,
    /// Amount to add to the resourceVersion, so that it exceeds any that the lost servers issued
    #[arg(long, value_name = "N", default_value_t = REVISION_MARGIN,
        value_parser = clap::value_parser!(u64).range(1..))]
    pub bump_revision: u64,
}
