//! The table of settings. A pod's setting also applies to the template in any workload.
#![expect(missing_docs, reason = "each row has its effect")]

use skiff_api::{Kind, address, exclusive, fence, isolation, routing, usage, volume};

use super::form::{Either, Flag, Form, Interval, Lifetime, Span, Text, Time};
use super::{AnySetting, Setting};

/// Defines each row as a constant, and [`ALL`].
macro_rules! table {
    ($($name:ident: $form:ty = $row:expr;)*) => {
        $(pub const $name: Setting<$form> = $row;)*

        /// All settings, in the order of the reference page.
        pub const ALL: &[&dyn AnySetting] = &[$(&$name),*];
    };
}

const fn row<F: Form>(
    key: &'static str,
    kinds: &'static [Kind],
    form: F,
    default: &'static str,
    effect: &'static str,
) -> Setting<F> {
    Setting { key, kinds, form, default, effect, is_protection: false }
}

/// A row whose loss puts data or a site at risk.
const fn protection<F: Form>(
    key: &'static str,
    kinds: &'static [Kind],
    form: F,
    default: &'static str,
    effect: &'static str,
) -> Setting<F> {
    Setting { key, kinds, form, default, effect, is_protection: true }
}

table! {
    AUTO_ROLLBACK: Flag = protection("skiff.io/auto-rollback", &[Kind::Deployment], Flag, "false",
        "A failed rollout is [taken back](workloads.md#automatic-rollback-and-reload)");
    RELOAD: Flag = row("skiff.io/reload", &[Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet], Flag, "false",
        "A changed ConfigMap or Secret [starts a rollout](workloads.md#automatic-rollback-and-reload)");
    REBALANCE: Flag = row("skiff.io/rebalance", &[Kind::Deployment], Flag, "false",
        "Its pods [move to new nodes](scheduling.md#rebalancing)");
    FENCED: Flag = protection(fence::FENCED, &[Kind::Pod], Flag, "",
        "Whether the pod is [fenced](workloads.md#fencing)");
    FENCING_LEASE: Span = row(fence::FENCING_LEASE, &[Kind::Pod], Span("6s", "120s"), "6s",
        "The [lease](workloads.md#a-longer-lease) of a fenced pod");
    EXCLUSIVE_VOLUMES: Text = protection(exclusive::EXCLUSIVE_VOLUMES, &[Kind::Pod], Text("names, separated by commas"), "",
        "The volumes that have [one writer at a time](volumes.md#one-writer-at-a-time)");
    BACKUP_HOOK: Text = protection("skiff.io/backup-hook", &[Kind::Pod], Text("a shell command, or a JSON array"), "",
        "A [command that runs before a backup](backup.md#consistency)");
    BACKUP_HOOK_CONTAINER: Text = protection("skiff.io/backup-hook-container", &[Kind::Pod], Text("a container's name"), "",
        "Where that command runs, if not in the first container");
    BACKUP_HOOK_TIMEOUT: Span = row("skiff.io/backup-hook-timeout", &[Kind::Pod], Span("1ms", "1h"), "10m",
        "That command's time limit");
    SCALE_TO_ZERO_AFTER: Span = row(usage::ZERO_AFTER, &[Kind::HorizontalPodAutoscaler], Span("1ms", "24h"), "",
        "The idle time before it [scales to zero](autoscaling.md#scale-to-zero)");
    QUEUE: Flag = row("skiff.io/queue", &[Kind::ResourceQuota], Flag, "false",
        "The namespace's Jobs [queue](batch.md#queues)");
    ADDRESS_POOL: Text = row(address::POOL, &[Kind::Service], Text("a pool's name, or nodes"), "",
        "The [pool](load-balancers.md#address-pools) of its address");
    DNS_ALIASES: Text = row("skiff.io/dns-aliases", &[Kind::Service], Text("names, separated by commas"), "",
        "[Further names](compose-network.md#names)");
    ACME_RENEW_AT: Time = row("gateway.skiff.io/acme-renew-at", &[Kind::Secret], Time, "",
        "When Skiff [renews the certificate](https.md#renewal). A past time renews it now");
    NETWORK_CLOSED: Flag = protection(routing::CLOSED, &[Kind::ConfigMap], Flag, "false",
        "On `skiff-network`: [neighbours cannot reach pods](networking.md#who-reaches-pods)");
    FALLBACK: Flag = row(isolation::FALLBACK, &[Kind::NetworkPolicy], Flag, "false",
        "The policy [yields to others](networking.md#fallback-policies), like those of a Compose project");
    BACKUP: Flag = row("skiff.io/backup", &[Kind::PersistentVolumeClaim, Kind::Pod, Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Job, Kind::CronJob], Flag, "true",
        "Whether schedules [save a claim's data](backup.md#contents), and report a workload's host paths as unsaved");
    BACKUP_MAX_PAUSE: Span = row(volume::MAX_PAUSE, &[Kind::PersistentVolumeClaim], Span("0", "1h"), "10s",
        "The [longest pause](backup.md#consistency) of its containers for a backup");
    COPIES: Either = protection("skiff.io/copies", &[Kind::PersistentVolumeClaim, Kind::StorageClass], Either(2, 3), "2",
        "The [number of copies](replication.md#settings)");
    SCRUB_EVERY: Interval = row("skiff.io/scrub-every", &[Kind::PersistentVolumeClaim, Kind::StorageClass], Interval("for no periodic scrubs"), "7d",
        "The [time between scrubs](replication.md#settings)");
    REBUILD_AFTER: Span = row("skiff.io/rebuild-after", &[Kind::PersistentVolumeClaim], Span("1ms", "24h"), "5m",
        "How long a copy may be away before it is [rebuilt](replication.md#failures)");
    REPLICATED: Flag = protection("skiff.io/replicated", &[Kind::PersistentVolumeClaim], Flag, "false",
        "A `local` claim is replicated, as after a [conversion](replication.md#convert-a-local-claim)");
    TRASH_RETENTION: Lifetime = protection(volume::inventory::RETENTION, &[Kind::PersistentVolumeClaim, Kind::PersistentVolume, Kind::StorageClass], Lifetime("to delete the data at once"), "7d",
        "How long a deleted claim's data stays in the [trash](volumes.md#trash)");
    PURGE_AFTER: Time = row(volume::inventory::PURGE_AFTER, &[Kind::PersistentVolume], Time, "",
        "When it leaves the trash. Remove the key to keep the data");
    BACKUP_TO: Text = protection(volume::BACKUP_TO, &[Kind::PersistentVolume], Text("node/NAME or s3://BUCKET/KEY"), "",
        "The target of its [volume backups](backup.md#volume-backups)");
    BACKUP_EVERY: Span = protection(volume::BACKUP_EVERY, &[Kind::PersistentVolume], Span("1ms", "24h"), "",
        "Their interval");
    EXTERNAL_BACKUPS: Flag = row("skiff.io/external-backups", &[Kind::Namespace], Flag, "false",
        "Another tool saves its data, so [a lack of backups](backup.md#data-without-a-backup) is no finding");
    CLONE_TTL: Lifetime = row("skiff.io/clone-ttl", &[Kind::Namespace], Lifetime("for no end"), "",
        "The lifetime of a [clone](clones.md#expiry)");
}
