//! The table of faults. Its scripts run on the faulty machine, with `tests/clients/soak/functions.sh`.

use std::time::Duration;

use super::claims::{self, FILES, IDLE};
use super::damage;
use super::lab::Lab;
use crate::ufw::Ufw;
use crate::wait;

/// A row of the table.
pub(super) struct Fault {
    pub name: &'static str,
    pub layer: Layer,
    pub inject: Step,
    /// Runs again and again while the fault lasts.
    pub repeat: Step,
    /// Must also work if the machine has rebooted meanwhile.
    pub lift: Step,
    /// The causes that describe it truthfully.
    pub causes: &'static str,
    pub properties: &'static [Property],
    /// Why random rounds leave it out.
    pub blocked_by: Option<&'static str>,
}

/// Two faults on one machine are of different layers, and are injected in this order, because each may take away the
/// means to inject the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Layer {
    Resources,
    Skiff,
    Docker,
    Network,
    Machine,
}

/// How a fault is judged, beyond what holds for all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Property {
    /// It costs redundancy for as long as it lasts, so `status` must name it even if clients notice nothing.
    Lasting,
    /// With others that have this property, it does not restart the machine's pod of the StatefulSet `slow`, until that
    /// pod's toleration ends.
    Spares,
    /// Likewise, it lets that pod finish after its stop signal.
    Graceful,
    /// It then also runs that pod's `preStop` hook.
    Hooked,
    /// Alone, it ends with the eviction of the pod that causes it.
    Evicts,
    /// The CronJob must run again afterwards.
    ShiftsTime,
    /// It damages a block of PostgreSQL's volume, which must be repaired and never read.
    Damages,
    /// Before the round, the machine gets this StatefulSet with a replicated claim, which must keep its data.
    Claim(&'static str),
    /// It acts on a pod or on the replicated volume of the reference stack.
    Stack,
    /// It stops the agent in order. Its fenced pods then keep their leases, whatever a second fault does to them.
    KeepsLeases,
    /// It hits the site on all machines, so no failover helps.
    Everywhere,
    /// It removes Skiff's firewall rules.
    Flushes,
    /// It gets no second fault.
    Single,
    /// It has no meaning in a cluster of fewer machines than this.
    Needs(usize),
}

impl Fault {
    /// Whether the release campaign, which runs another stack, must leave it out.
    pub(super) fn needs_reference_stack(&self) -> bool {
        let needs = |property: &Property| matches!(property, Evicts | Damages | Claim(_) | Stack);
        self.properties.iter().any(needs)
    }

    pub(super) fn has(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    pub(super) fn fits(&self, machines: usize) -> bool {
        let is_more = |property: &Property| matches!(property, Needs(count) if *count > machines);
        !self.properties.iter().any(is_more)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Step {
    Script(&'static str),
    Call(fn(&mut Lab, usize)),
}

impl Step {
    /// Returns whether there was something to hit.
    pub(super) fn run(self, lab: &mut Lab, machine: usize) -> Result<bool, String> {
        match self {
            Self::Script("") => {}
            Self::Script(script) => {
                let said = lab.shell(machine, script).result()?;
                return Ok(said.lines().last() != Some("missed"));
            }
            Self::Call(call) => call(lab, machine),
        }
        Ok(true)
    }
}

use Layer::{Docker, Machine, Network, Resources, Skiff};
use Property::{
    Claim, Damages, Everywhere, Evicts, Flushes, Graceful, Hooked, KeepsLeases, Lasting, Needs,
    ShiftsTime, Single, Spares, Stack,
};
use Step::{Call, Script};

const PRUNE_IMAGES: &str = "remove db site; docker system prune -af || true";

const fn row(
    name: &'static str,
    layer: Layer,
    inject: Step,
    lift: Step,
    causes: &'static str,
    properties: &'static [Property],
) -> Fault {
    Fault { name, layer, inject, repeat: NOTHING, lift, causes, properties, blocked_by: None }
}

const NOTHING: Step = Script("");
const FREE_DISK: Step = Script("free_disk");
const START_DOCKER: Step = Script("systemctl start docker");
const START_AGENT: Step = Script("systemctl start skiff-agent");
const MEND_LINK: Step = Call(|lab, at| lab.hosts().set_loss(at, 0, 0));
const NO_FILTERS: Step = Call(|lab, _| lab.hosts().set_filters(&[]));
const CORRECT_CLOCK: Step = Call(|lab, at| lab.shift_clock(at, 0));
const DOWN: &str = "NodeUnreachable QuorumAtRisk";
const LINK: &str = "NodeUnreachable QuorumAtRisk NetworkCheckFailed VolumeDegraded";
const FIREWALL: &str = "NetworkCheckFailed NodeNotReady";

#[rustfmt::skip]
pub(super) const FAULTS: &[Fault] = &[
    row("disk-full-by-pod", Resources, Script("fill_from_pod worker filler /"), FREE_DISK, "DiskFilling", &[Evicts, Spares]),
    row("disk-full-by-claim", Resources, Script("fill_from_pod slow filler /data"), FREE_DISK, "DiskFilling", &[Lasting, Spares, Stack]),
    row("disk-full-by-host", Resources, Script("fill_from_host filler"), FREE_DISK, "DiskFilling", &[Lasting, Spares]),
    row("disk-full-with-exits", Resources, Script("fill_from_host filler; sleep 5; for name in site worker db; do signal_all KILL $name; done"), FREE_DISK,
        "DiskFilling", &[Lasting, Spares]),
    row("disk-full-by-deleted-file", Resources, Script("fill_from_pod worker hidden_filler /"), FREE_DISK, "DiskFilling", &[Evicts, Spares]),
    row("inodes-used-by-pod", Resources, Script("fill_from_pod worker inode_filler /scratch"), FREE_DISK, "DiskFilling", &[Evicts, Spares]),
    row("inodes-used-by-host", Resources, Script("fill_from_host inode_filler"), FREE_DISK, "DiskFilling", &[Lasting, Spares]),
    row("inodes-used-in-volume", Resources, Call(claims::use_up_inodes), Call(claims::free_inodes), "VolumeFilling",
        &[Lasting, Spares, Claim(FILES), Needs(2)]),
    row("block-damaged-on-primary", Resources, Call(damage::on_primary), NOTHING, "", &[Damages, Spares, Needs(2)]),
    row("block-damaged-on-secondary", Resources, Call(damage::on_secondary), NOTHING, "", &[Damages, Spares, Needs(2)]),
    row("disk-slow", Resources, Script("limit_iops 50"), Script("limit_iops none"), "DiskFailing QuorumAtRisk VolumeDegraded", &[Spares]),
    row("disk-read-only", Machine, Call(|lab, at| lab.machines.data_disk(at).abort()), Call(power_cycle), "DiskFailing", &[Lasting]),
    row("disk-io-errors", Machine, Call(|lab, at| lab.machines.data_disk(at).power_off()), Call(power_cycle), "DiskFailing", &[Lasting]),
    row("disk-dead-under-idle-volume", Machine, Call(|lab, at| lab.machines.data_disk(at).power_off()), Call(power_cycle), "DiskFailing",
        &[Lasting, Claim(IDLE), Needs(3)]),
    row("disk-hung", Machine, Call(|lab, at| lab.machines.data_disk(at).freeze()), Call(|lab, at| lab.machines.data_disk(at).thaw()),
        "DiskFailing", &[Lasting, Spares]),
    row("memory-exhausted", Resources, Script("limit_memory 1200M; sleep 3; in_pod worker 'sh /soak/hog.sh'"),
        Script("touch /soak/enough; sleep 1; rm /soak/enough; limit_memory none"), "MemoryLow OutOfMemory", &[Evicts, Spares]),

    row("site-hangs", Resources, Call(|lab, _| lab.on_all("signal_all STOP site")), Call(|lab, _| lab.on_all("signal_all CONT site")),
        "RouteFailing", &[Lasting, Spares, Stack, Everywhere, Single]),
    row("bucket-failing", Resources, Call(|lab, _| lab.fail_bucket(true)), Call(|lab, _| lab.fail_bucket(false)), "BackupFailed BackupOverdue",
        &[Spares, Stack]),

    row("docker-stopped", Docker, Script("live_restore false; systemctl stop --no-block docker docker.socket"), START_DOCKER, "NodeNotReady", &[Lasting, Graceful]),
    row("docker-stopped-live", Docker, Script("live_restore true; systemctl stop docker docker.socket"), START_DOCKER, "NodeNotReady", &[Lasting, Spares]),
    row("docker-restarted", Docker, Script("live_restore false; systemctl restart docker"), NOTHING, "NodeNotReady", &[Graceful]),
    row("docker-restarted-live", Docker, Script("live_restore true; systemctl restart docker"), NOTHING, "NodeNotReady", &[Spares]),
    row("docker-start-failed", Docker, Script("live_restore true; systemctl stop docker docker.socket; unmount_containers"), START_DOCKER, "NodeNotReady", &[Lasting, Spares]),
    row("docker-killed", Docker, Script("signal KILL docker"), NOTHING, "NodeNotReady", &[]),
    row("docker-frozen", Docker, Script("signal STOP docker"), Script("signal CONT docker"), "NodeNotReady", &[Lasting, Spares]),
    row("docker-pruned", Docker, Script("docker system prune -af || true"), NOTHING, "", &[Spares]),
    row("images-pruned", Docker, Script(PRUNE_IMAGES), NOTHING, "ImagePullFailing", &[Spares]),
    row("image-copies-damaged", Docker, Script("damage_image_copies"), Script(PRUNE_IMAGES), "ImagePullFailing ImageCopiesLow", &[Spares]),
    row("containers-removed", Docker, Script("remove db site once"), NOTHING, "", &[Spares]),
    row("job-pruned-unseen", Skiff, Script("systemctl stop skiff-agent; finish_job; docker container prune -f"), START_AGENT,
        "AgentRestarting", &[Lasting, Spares, Stack, KeepsLeases]),

    row("server-killed", Skiff, Script("signal KILL server"), NOTHING, "QuorumAtRisk", &[Spares]),
    row("server-frozen", Skiff, Script("signal STOP server"), NOTHING, "QuorumAtRisk", &[Spares]),
    row("server-restarted", Skiff, Script("systemctl restart --no-block skiff-server"), NOTHING, "QuorumAtRisk", &[Spares]),
    row("agent-killed", Skiff, Script("signal KILL agent"), NOTHING, "NodeUnreachable", &[Spares]),
    row("agent-frozen", Skiff, Script("signal STOP agent"), NOTHING, "NodeUnreachable", &[Spares]),
    row("agent-restarted", Skiff, Script("systemctl restart --no-block skiff-agent"), NOTHING, "AgentRestarting", &[Spares, KeepsLeases]),
    row("dns-killed", Skiff, Script("signal KILL dns"), NOTHING, "NetworkCheckFailed", &[Spares]),
    row("dns-frozen", Skiff, Script("signal STOP dns"), NOTHING, "NetworkCheckFailed", &[Spares]),
    row("volume-killed", Skiff, Script("signal KILL volume"), NOTHING, "VolumeDegraded VolumeUnavailable", &[Spares, Stack]),
    row("volume-frozen", Skiff, Script("signal STOP volume"), Script("signal CONT volume"), "VolumeDegraded VolumeUnavailable", &[Spares, Stack]),
    row("volume-read-only", Skiff, Script("abort_volumes"), NOTHING, "VolumeReadOnly VolumeDegraded VolumeUnavailable", &[Spares, Stack]),
    row("watchdog-killed", Skiff, Script("signal KILL watchdog"), NOTHING, "", &[Spares, Stack]),
    row("watchdog-frozen", Skiff, Script("signal STOP watchdog"), Script("signal CONT watchdog"), "", &[Spares, Stack]),

    row("reboot", Machine, Script("systemctl --no-block start reboot.target"), Call(boot), DOWN, &[Lasting, Graceful, Hooked]),
    row("reboot-without-agent", Machine, Script("systemctl stop skiff-agent; systemctl --no-block start reboot.target"), Call(boot),
        DOWN, &[Lasting, Graceful]),
    row("power-cut", Machine, Call(|lab, at| lab.machines.power_off(at)), Call(|lab, at| lab.machines.power_on(at)), DOWN, &[Lasting]),
    row("paused-2s", Machine, Call(|lab, at| lab.pause(at, 2)), NOTHING, LINK, &[Spares, Single]),
    row("paused-5s", Machine, Call(|lab, at| lab.pause(at, 5)), NOTHING, LINK, &[Spares, Single]),
    row("paused-30s", Machine, Call(|lab, at| lab.pause(at, 30)), NOTHING, LINK, &[Spares, Single]),
    row("booted-from-snapshot", Machine, Call(take_snapshot), Call(boot_from_snapshot), DOWN, &[Lasting, Stack, Single, Needs(3)]),
    row("clock-ahead", Resources, Call(|lab, at| lab.shift_clock(at, 7200)), CORRECT_CLOCK, "ClockSkew", &[Lasting, Spares, ShiftsTime, Needs(2)]),
    row("clock-behind", Resources, Call(|lab, at| lab.shift_clock(at, -7200)), CORRECT_CLOCK, "ClockSkew", &[Lasting, Spares, ShiftsTime, Needs(2)]),
    row("firewall-flushed", Docker, Script("live_restore false; nft flush ruleset"), Script("systemctl restart docker"), FIREWALL, &[Flushes]),
    row("firewall-flushed-for-good", Docker, Script("nft flush ruleset; remove worker >/dev/null"), NOTHING, FIREWALL, &[Spares, Flushes]),
    row("pod-network-lost", Docker, Script("lose_pod_network"), Script("systemctl restart docker"), FIREWALL, &[Lasting, Flushes]),

    row("cable", Network, Call(|lab, at| lab.hosts().plug(at, "down")), Call(|lab, at| lab.hosts().plug(at, "up")), LINK, &[Lasting, Spares, Needs(2)]),
    row("no-inbound", Network, Call(|lab, at| lab.hosts().set_loss(at, 100, 0)), MEND_LINK, LINK, &[Lasting, Spares, Needs(2)]),
    row("no-outbound", Network, Call(|lab, at| lab.hosts().set_loss(at, 0, 100)), MEND_LINK, LINK, &[Lasting, Spares, Needs(2)]),
    row("one-path-cut", Network, Call(|lab, at| lab.hosts().cut(at, lab.peer(at))), Call(|lab, at| lab.hosts().mend(at, lab.peer(at))),
        LINK, &[Lasting, Spares, Needs(2)]),
    row("pod-addresses-dropped", Network, Call(|lab, at| lab.hosts().check_addresses(at)), NO_FILTERS, "NetworkCheckFailed", &[Spares, Needs(2)]),
    row("large-packets-dropped", Network, Call(|lab, at| lab.hosts().drop_large_packets(at)), NO_FILTERS, "NetworkCheckFailed NodeNotReady NodeUnreachable QuorumAtRisk",
        &[Lasting, Spares, Needs(2)]),
    row("public-link-dead", Network, Call(|lab, at| lab.hosts().switch_public(at, false)), Call(|lab, at| lab.hosts().switch_public(at, true)),
        "NetworkCheckFailed", &[Lasting, Spares]),
    Fault { repeat: Call(reload_ufw), ..row("ufw-reloaded", Network, Call(enable_ufw), Call(disable_ufw), FIREWALL, &[Spares]) },
    row("packet-loss", Network, Call(|lab, at| lab.hosts().set_loss(at, 10, 10)), MEND_LINK, LINK, &[Spares]),
    Fault { repeat: Call(pause_link), ..row("link-pauses", Network, Call(pause_link), NOTHING, LINK, &[Spares]) },

    Fault {
        blocked_by: Some("the command refuses to run beside some faults"),
        ..row("uninstalled", Machine, Script("cp /usr/local/bin/skiff /soak; skiff uninstall"), Script("/soak/skiff install server"),
            DOWN, &[Lasting, Graceful, Hooked])
    },
    Fault {
        blocked_by: Some("the commands need a quorum, which a second fault may take"),
        ..row("host-replaced", Machine, Call(Lab::lose), Call(Lab::replace), DOWN, &[Lasting, Stack])
    },
];

/// The time for a shutdown, of which a frozen service takes 90 s.
const SHUTDOWN_MAX: Duration = Duration::from_secs(300);

fn boot(lab: &mut Lab, at: usize) {
    wait::until("the machine shuts down", SHUTDOWN_MAX, || {
        let has_booted = lab.machines.boot_after_shutdown(at);
        has_booted.then_some(()).ok_or_else(|| "it still runs".to_owned())
    });
}

fn power_cycle(lab: &mut Lab, at: usize) {
    lab.machines.power_off(at);
    lab.machines.power_on(at);
}

/// The machine goes on for a while, and loses power.
fn take_snapshot(lab: &mut Lab, at: usize) {
    lab.machines.data_disk(at).take_snapshot();
    wait::pause(Duration::from_secs(5));
    lab.machines.power_off(at);
}

fn boot_from_snapshot(lab: &mut Lab, at: usize) {
    lab.machines.data_disk(at).restore_snapshot();
    lab.machines.power_on(at);
}

/// Opens only the ports that the manual lists.
fn enable_ufw(lab: &mut Lab, at: usize) {
    let allowed = ["80/tcp", "6443/tcp", "from 10.98.0.0/16 to any port 6445 proto tcp"];
    lab.firewalls[at] = Some(Ufw::enable(lab.hosts(), at, &allowed));
}

fn reload_ufw(lab: &mut Lab, at: usize) {
    lab.firewalls[at].as_ref().expect("ufw is enabled").run("reload");
}

fn disable_ufw(lab: &mut Lab, at: usize) {
    lab.firewalls[at].take().expect("ufw is enabled").run("disable");
}

fn pause_link(lab: &mut Lab, at: usize) {
    lab.hosts().set_loss(at, 100, 100);
    wait::pause(Duration::from_secs(4));
    lab.hosts().set_loss(at, 0, 0);
    wait::pause(Duration::from_secs(4));
}

/// One line for each fault, with its causes or the reason why it is left out.
pub(super) fn table() -> String {
    let line = |fault: &Fault| match fault.blocked_by {
        Some(why) => format!("{:28}left out: {why}\n", fault.name),
        None => format!("{:28}{}\n", fault.name, fault.causes),
    };
    FAULTS.iter().map(line).collect()
}
