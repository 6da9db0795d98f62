//! Arguments of `skiff volume`, which manages the data of PersistentVolumeClaims.

use clap::Subcommand;

use super::AcceptArgs;

/// Subcommands of `skiff volume`.
#[derive(Clone, Debug, Subcommand)]
pub enum VolumeCommand {
    /// List claims, their copies, the trash and unknown data, with node, size and last backup
    Ls {
        /// List claims in all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Back up a claim's data to a file, another node or an S3 bucket
    Backup {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Destination: FILE, node/NAME or s3://BUCKET/KEY; required without --unschedule
        #[arg(long, value_name = "LOCATION", required_unless_present = "unschedule")]
        to: Option<String>,
        /// Repeat the backup at this interval, such as 1h or 24h; not available for a file destination
        #[arg(long, value_name = "TIME")]
        every: Option<String>,
        /// Cancel the backup schedule
        #[arg(long, conflicts_with_all = ["to", "every"])]
        unschedule: bool,
    },
    /// Restore a claim's data from a backup or the trash; the current data is kept
    Restore {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Source: FILE, pv/NAME, s3://BUCKET/KEY or schedule/NAME [default: the newest backup or deleted data]
        #[arg(long, value_name = "LOCATION")]
        from: Option<String>,
        /// Node to restore to [default: the claim's node if it is ready, otherwise a node with few pods]
        #[arg(long)]
        node: Option<String>,
        /// For a restore from the trash: replace the pods that use the claim
        #[arg(long)]
        restart_pods: bool,
        #[command(flatten)]
        accept: AcceptArgs,
    },
    /// Permanently delete data in the trash, unknown data or a copy; never a claim's live data
    Purge {
        /// Name of a deleted claim, or pv/NAME from `skiff volume ls`
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Delete the data that these claims had before a restore, a rollback, a move or a conversion
        #[arg(long)]
        previous: bool,
    },
    /// Move a claim's data to another node; a local claim must not be in use by a pod
    Move {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Destination node
        node: String,
        /// For a replicated claim: the node that gives up its copy [default: the secondary]
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
    },
    /// Make a local claim replicated; the claim must not be in use by a pod
    Convert {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Node for the first copy [default: the claim's node]
        #[arg(long)]
        node: Option<String>,
    },
    /// Read all copies of a replicated claim, and repair damaged data from a copy that is proven right
    Scrub {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Where no copy is proven right, accept this node's data and overwrite the others
        #[arg(long, value_name = "NODE")]
        keep: Option<String>,
    },
    /// Serve a replicated claim from a stale or diverged copy, and lose the writes that it lacks
    Promote {
        /// Name of the PersistentVolumeClaim
        claim: String,
        /// Node of that copy
        node: String,
        /// Accept the loss; without this flag, the command only describes it
        #[arg(long)]
        yes: bool,
    },
}
