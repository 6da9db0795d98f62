//! The metrics of one server: API requests, Raft, the log, controllers, backups and the process.

use std::fs::read_to_string;

use skiff_api::json::annotation;
use skiff_api::volume::replicated::Health;
use skiff_api::{Kind, Millis, volume};
use skiff_engine::State;
use skiff_engine::controllers::Heartbeats;
use skiff_engine::policy::{backup, replicated};
use skiff_objects::{PersistentVolume, settings};
use skiff_store::raft::RaftStatus;

use super::page::{Labels, Page};
use crate::telemetry;

/// `/proc/self/stat` counts hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn page(state: &State, status: &RaftStatus, heartbeats: &Heartbeats) -> Page {
    let mut page = Page::default();
    requests(&mut page);
    raft(&mut page, status);
    replication(&mut page, state);
    controllers(&mut page);
    backups(&mut page, state);
    backup_schedules(&mut page, state);
    process(&mut page);
    for node in state.list(Kind::Node, None) {
        let name = &*node.key().name;
        page.add(
            "skiff_node_heartbeat_age_seconds",
            "Time since this server received a heartbeat from the node.",
            &Labels::of([("node", name)]),
            heartbeats.heartbeat_age(name).as_secs_f64(),
        );
    }
    let none = Labels::default();
    page.add("skiff_store_objects", "Stored objects.", &none, state.len());
    page.add(
        "skiff_log_fsync_duration_seconds",
        "Duration of each fdatasync of the Raft log.",
        &none,
        skiff_store::disk::sync_seconds(),
    );
    page
}

fn requests(page: &mut Page) {
    for (class, counts) in telemetry::requests() {
        let labels = Labels::of([
            ("group", class.group),
            ("resource", class.resource),
            ("scope", class.scope),
            ("subresource", class.subresource),
            ("verb", class.verb),
            ("version", class.version.as_str()),
        ]);
        for (code, count) in counts.codes {
            let labels = labels.with([("code", code.to_string().as_str())]);
            page.add("apiserver_request_total", "API responses.", &labels, count);
        }
        page.add(
            "apiserver_request_duration_seconds",
            "Time until the response headers were ready.",
            &labels,
            counts.seconds,
        );
    }
}

fn raft(page: &mut Page, status: &RaftStatus) {
    let leads = status.leader == Some(status.member);
    #[rustfmt::skip]
    let own = [
        ("skiff_raft_has_leader", "Whether this server knows a leader.", u64::from(status.leader.is_some())),
        ("skiff_raft_is_leader", "Whether this server is the leader.", u64::from(leads)),
        ("skiff_raft_term", "The current term. Each election increases it.", status.term),
        ("skiff_raft_commit_index", "The last log index known to be committed.", status.commit),
        ("skiff_raft_applied_index", "The last log index applied to the state.", status.applied),
        ("skiff_raft_last_index", "The last index in this server's log.", status.last_index),
        ("skiff_raft_voters", "Voting members.", status.voters.len() as u64),
        ("skiff_raft_learners", "Members that do not vote.", status.learners.len() as u64),
        ("skiff_log_disk_full", "Whether writes are refused for lack of disk space.", u64::from(status.disk_full)),
    ];
    for (name, help, value) in own {
        page.add(name, help, &Labels::default(), value);
    }
    for peer in &status.followers {
        let labels = Labels::of([("peer", peer.member.to_string().as_str())]);
        let lag = status.last_index.saturating_sub(peer.matched);
        let help = "Whether the member responds to this leader.";
        page.add("skiff_raft_peer_active", help, &labels, peer.active);
        let help = "Entries of this leader's log that the member has not confirmed.";
        page.add("skiff_raft_peer_lag_entries", help, &labels, lag);
    }
}

fn replication(page: &mut Page, state: &State) {
    for (stored, value, record) in replicated::volumes(state) {
        let is_bound = PersistentVolume::of(&value).status().phase() == "Bound";
        if !is_bound {
            continue;
        }
        let Some(claim) = volume::claim_ref(&value) else {
            continue;
        };
        let labels = Labels::of([
            ("namespace", &*claim.namespace),
            ("persistentvolume", &*stored.key().name),
            ("persistentvolumeclaim", &*claim.name),
        ]);
        for (word, health) in [
            ("in_sync", Health::InSync),
            ("rebuilding", Health::Rebuilding),
            ("degraded", Health::Degraded),
            ("unavailable", Health::Unavailable),
        ] {
            let (help, labels) =
                ("Whether a replicated volume is in this state.", labels.with([("state", word)]));
            page.add("skiff_volume_replication_state", help, &labels, record.health == health);
        }
        let help = "The working copies that hold every acknowledged write.";
        page.add("skiff_volume_copies_in_sync", help, &labels, record.healthy().count());
        let help = "The data of which no copy is proven right.";
        page.add("skiff_volume_damaged_bytes", help, &labels, record.scrub.damaged_bytes);
        if let Some(percent) = record.percent().and_then(|percent| u8::try_from(percent).ok()) {
            let help = "The verified share of the copy that is being rebuilt.";
            page.add(
                "skiff_volume_rebuild_progress_ratio",
                help,
                &labels,
                f64::from(percent) / 100.0,
            );
        }
    }
}

fn controllers(page: &mut Page) {
    for (name, counts) in telemetry::controllers() {
        let labels = Labels::of([("controller", name)]);
        page.add(
            "skiff_controller_reconciles_total",
            "Objects reconciled.",
            &labels,
            counts.reconciled,
        );
        page.add(
            "skiff_controller_pass_duration_seconds",
            "Time to reconcile a batch of objects and commit the writes.",
            &labels,
            counts.seconds,
        );
    }
}

fn backups(page: &mut Page, state: &State) {
    let counts = telemetry::backups();
    if let Some(time) = counts.cluster_finished_at {
        page.add(
            "skiff_cluster_backup_last_timestamp_seconds",
            "When this server last sent a complete control plane backup.",
            &Labels::default(),
            time,
        );
    }
    for (result, count) in
        [("success", counts.volumes_succeeded), ("failure", counts.volumes_failed)]
    {
        let (help, labels) = ("Scheduled volume backups.", Labels::of([("result", result)]));
        page.add("skiff_volume_backups_total", help, &labels, count);
    }
    for stored in state.list(Kind::PersistentVolume, None) {
        let value = stored.to_value();
        let Some(claim) = volume::claim_ref(&value) else {
            continue;
        };
        let labels = Labels::of([
            ("namespace", &*claim.namespace),
            ("persistentvolume", &*stored.key().name),
            ("persistentvolumeclaim", &*claim.name),
        ]);
        let every = settings::BACKUP_EVERY.given(&value);
        let last = Millis::parse(annotation(&value, volume::LAST_BACKUP_AT));
        if let Some(every) = every {
            let help = "The interval of the volume's scheduled backups.";
            page.add("skiff_volume_backup_interval_seconds", help, &labels, every.as_secs());
        }
        if every.is_some() || last.is_some() {
            page.add(
                "skiff_volume_backup_last_timestamp_seconds",
                "When the volume's last complete backup began; 0 if it has none.",
                &labels,
                last.unwrap_or_default(),
            );
        }
    }
}

fn backup_schedules(page: &mut Page, state: &State) {
    for backup::Stored { name, status, .. } in backup::schedules(state) {
        let labels = Labels::of([("schedule", name.as_str())]);
        let time = |text: &str| Millis::parse(text).unwrap_or_default();
        page.add(
            "skiff_backup_last_complete_timestamp_seconds",
            "When the schedule's last complete backup began; 0 if it has none.",
            &labels,
            time(&status.last_complete.unwrap_or_default()),
        );
        let Some(run) = status.last_run else { continue };
        let backup = run.backup.unwrap_or_default();
        let saved = || backup.snapshots();
        let unsupported = backup.claims_that_are(backup::catalog::Coverage::Unsupported);
        #[rustfmt::skip]
        let counts = [
            ("skiff_backup_errors", "Errors in the last run.", run.errors.len() as u64),
            ("skiff_backup_duration_seconds", "Duration of the last run.", time(&run.ended).since(time(&run.began)).as_secs()),
            ("skiff_backup_size_bytes", "Size of the last backup.", saved().map(|data| data.bytes).fold(0, u64::saturating_add)),
            ("skiff_backup_added_bytes", "What the last run added to the repository.", saved().map(|data| data.added_bytes).fold(0, u64::saturating_add)),
            ("skiff_backup_unsupported_claims", "Claims whose volume type cannot be backed up.", unsupported.count() as u64),
        ];
        for (name, help, count) in counts {
            page.add(name, help, &labels, count);
        }
        let pause = saved().filter_map(|data| data.paused_millis).max();
        page.add(
            "skiff_backup_pause_seconds",
            "The longest pause of containers in the last run.",
            &labels,
            std::time::Duration::from_millis(pause.unwrap_or(0)).as_secs_f64(),
        );
    }
}

fn process(page: &mut Page) {
    let version = Labels::of([("version", env!("CARGO_PKG_VERSION"))]);
    page.add("skiff_build_info", "The server's version.", &version, true);
    let none = Labels::default();
    if let Some(bytes) = resident_bytes() {
        page.add("process_resident_memory_bytes", "Resident memory.", &none, bytes);
    }
    if let Some(seconds) = cpu_seconds() {
        page.add("process_cpu_seconds_total", "User and system CPU time.", &none, seconds);
    }
}

fn resident_bytes() -> Option<u64> {
    let status = read_to_string("/proc/self/status").ok()?;
    let kib = status.split_once("VmRSS:")?.1.split_whitespace().next()?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

fn cpu_seconds() -> Option<f64> {
    let stat = read_to_string("/proc/self/stat").ok()?;
    // `utime` and `stime` are the 12th and 13th field after the program's name.
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<f64> = fields.map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks? / TICKS_PER_SECOND)
}
