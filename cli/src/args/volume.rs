//! `skiff volume`: the data of claims.

use clap::Subcommand;

/// The verbs about volumes.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List claims and their copies, with node, size and last backup
    Ls {
        /// Of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Copy a claim's data to a file, another node or a bucket
    Backup {
        /// The PersistentVolumeClaim
        claim: String,
        /// FILE, node/NAME or s3://BUCKET/KEY
        #[arg(long, value_name = "PLACE", required_unless_present = "unschedule")]
        to: Option<String>,
        /// Have the cluster repeat it this often, such as 1h or 24h; not to a file
        #[arg(long, value_name = "DURATION")]
        every: Option<String>,
        /// End the repeated backups
        #[arg(long, conflicts_with_all = ["to", "every"])]
        unschedule: bool,
    },
    /// Give a claim the data of a backup; its present data is kept as a copy
    Restore {
        /// The PersistentVolumeClaim
        claim: String,
        /// FILE, pv/NAME or s3://BUCKET/KEY [default: the last backup to a node or a bucket]
        #[arg(long, value_name = "PLACE")]
        from: Option<String>,
        /// Where the data goes [default: the claim's node if that is ready, else one with few pods]
        #[arg(long)]
        node: Option<String>,
    },
    /// Move the data of a claim that no pod uses to another node
    Move {
        /// The PersistentVolumeClaim
        claim: String,
        /// Where the data goes
        node: String,
    },
}
