//! The campaign's machines, their cluster and its reference stack. A fourth host on the public link is the client and
//! the neighbour. All images are loaded ones. The bucket and the receiver of alerts are outside the cluster.

use std::cell::LazyCell;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::faults::Fault;
use super::timeline::Timeline;
use crate::bucket::{self, Minio, Proxy};
use crate::clients::fixture;
use crate::hosts::Hosts;
use crate::machines::Machines;
use crate::postgres::{self, Client, Load};
use crate::receiver::Receiver;
use crate::skiff::{CommandOutput, run};
use crate::ufw::Ufw;
use crate::{given, installed, wait};

/// The number of the host outside the cluster.
pub(super) const OUTSIDE: usize = 3;
const DISK_MB: u64 = 1536;
/// The time for a step of the setup on a loaded machine.
pub(super) const SETUP_MAX: Duration = Duration::from_secs(300);

pub(super) struct Lab {
    pub machines: Machines,
    /// The machine on which `skiff` runs. It has no fault, unless all have one.
    pub operator: usize,
    /// The machines on which ufw is enabled.
    pub firewalls: [Option<Ufw>; 3],
    pub receiver: Receiver,
    pub seed: u64,
    /// When machines have resumed from a pause, in seconds on the clock of `writer.sh`.
    pub resumptions: Vec<f64>,
    minio: LazyCell<Minio>,
    is_bucket_failing: Arc<AtomicBool>,
    timeline: Timeline,
}

impl Lab {
    pub(super) fn start(seed: u64, count: usize) -> Self {
        let hosts = Hosts::with_far(OUTSIDE + 1, OUTSIDE);
        let lab = Self {
            timeline: Timeline::start(&seed.to_string()),
            receiver: Receiver::http(&hosts.own_address()),
            machines: Machines::boot_with_disks(hosts, count, DISK_MB),
            is_bucket_failing: Arc::default(),
            minio: LazyCell::new(Minio::start),
            operator: 0,
            resumptions: Vec::new(),
            firewalls: Default::default(),
            seed,
        };
        for machine in lab.numbers() {
            lab.hosts().add_ipv6(machine, "eth1");
            lab.prepare(machine);
        }
        lab.hosts().add_ipv6(OUTSIDE, "eth0");
        installed::cluster(&lab.machines, &format!("--virtual-ip {}", lab.virtual_ip()));
        lab.note(&format!("seed {seed}: the cluster is installed"));
        lab
    }

    /// The numbers of the machines.
    pub(super) fn numbers(&self) -> Range<usize> {
        0..self.machines.count()
    }

    /// The machine after this one.
    pub(super) fn peer(&self, machine: usize) -> usize {
        (machine + 1) % self.machines.count()
    }

    /// An unused address of the public link.
    pub(super) fn virtual_ip(&self) -> String {
        self.hosts().public_address(89)
    }

    fn prepare(&self, machine: usize) {
        let script = r#"cp -r "$0" "$1"; cp "$(command -v docker)" "$(command -v busybox)" "$1"
            cc -shared -fPIC -o "$1/clock.so" "$0/clock.c""#;
        let mut copy = Command::new("sh");
        copy.args(["-ec", script]).arg(fixture("soak"));
        run(copy.arg(self.machines.path(machine, "/soak"))).ok();
        self.shell(machine, ". /soak/prepare.sh").ok();
    }

    /// Makes a machine without any of these faults the operator.
    pub(super) fn spare_operator(&mut self, faults: &[(&Fault, usize)]) {
        let is_spared = |machine: &usize| faults.iter().all(|(_, at)| at != machine);
        self.operator = self.numbers().find(is_spared).unwrap_or_default();
    }

    /// Injects each fault into its machine, and returns how many have hit something.
    pub(super) fn inject(&mut self, faults: &[(&Fault, usize)]) -> usize {
        let mut hits = 0;
        for (fault, machine) in faults {
            let has_hit = fault.inject.run(self, *machine).expect("inject the fault");
            let outcome = if has_hit { "injected" } else { "found nothing for" };
            self.note(&format!("  {outcome} {} on m{machine}", fault.name));
            hits += usize::from(has_hit);
        }
        hits
    }

    /// Injects faults that come and go. The machine may not have recovered far enough for that.
    pub(super) fn inject_again(&mut self, faults: &[(&Fault, usize)]) {
        for (fault, machine) in faults {
            let has_hit = fault.inject.run(self, *machine).unwrap_or_default();
            self.note(&format!("  injected {} again: {has_hit}", fault.name));
        }
    }

    /// Call it again and again while the faults last.
    pub(super) fn repeat(&mut self, faults: &[(&Fault, usize)]) {
        for (fault, machine) in faults {
            fault.repeat.run(self, *machine).expect("repeat the fault");
        }
    }

    pub(super) fn lift(&mut self, faults: &[(&Fault, usize)]) {
        for (fault, machine) in faults.iter().rev() {
            fault.lift.run(self, *machine).expect("lift the fault");
        }
        self.note("  lifted");
    }

    /// Pauses a whole machine for a while.
    pub(super) fn pause(&mut self, machine: usize, seconds: u64) {
        self.machines.pause(machine);
        wait::pause(Duration::from_secs(seconds));
        let uptime = fs::read_to_string("/proc/uptime").expect("the uptime");
        self.resumptions.extend(uptime.split(' ').next().and_then(|time| time.parse::<f64>().ok()));
        self.machines.resume(machine);
    }

    pub(super) fn fail_bucket(&self, is_failing: bool) {
        self.is_bucket_failing.store(is_failing, Ordering::Relaxed);
    }

    /// The directories of a machine's local volumes.
    pub(super) fn volumes(&self, machine: usize) -> impl Iterator<Item = PathBuf> {
        let disk = self.machines.data_disk(machine).path();
        let entries = fs::read_dir(disk.join("skiff-agent/volumes"));
        entries.into_iter().flatten().flatten().map(|entry| entry.path())
    }

    /// Turns a machine off for good. The campaign keeps its record of the Jobs that have run there.
    pub(super) fn lose(&mut self, machine: usize) {
        let paths =
            [self.machines.path(machine, "/soak/runs"), self.machines.path(self.operator, "/soak")];
        run(Command::new("cp").arg("-r").args(paths)).ok();
        self.machines.power_off(machine);
    }

    /// Replaces a machine that is off with an empty one, as the manual describes.
    pub(super) fn replace(&mut self, machine: usize) {
        let find = format!(
            "skiff get pods -l app=slow -o wide | awk '/ m{machine} |Pending/ {{ print $1 }}'"
        );
        let pod = self.shell(self.operator, &find).ok().trim().to_owned();
        let remove = format!("skiff node remove m{machine} --server-role --yes");
        wait::until(&remove, SETUP_MAX, || self.shell(self.operator, &remove).result());
        // Its local claim starts empty.
        self.shell(self.operator, &format!("skiff delete pvc/data-{pod} --wait=false; skiff delete pod/{pod} --ignore-not-found")).ok();
        self.machines.wipe(machine);
        self.machines.power_on(machine);
        self.prepare(machine);
        let address = self.hosts().address(machine);
        self.shell(self.operator, &format!("skiff node add root@{address} --server-role")).ok();
    }

    /// Starts the stack, waits until it works, and starts the writes to its database.
    pub(super) fn deploy(&self) -> Load {
        let docker = self.machines.docker(0);
        docker.busybox_image(given::BUSYBOX);
        postgres::import_image(&docker);
        let image = given::BUSYBOX;
        self.shell(0, &format!("skiff image load {image} {}", postgres::IMAGE)).ok();
        self.apply(&self.database_set());
        let count = self.machines.count();
        let apply = format!(
            "sed 's#IMAGE#{image}#; s/MACHINES/{count}/' /soak/stack.yaml | skiff apply -f -"
        );
        self.shell(0, &apply).ok();
        self.database(0).initialize(1);

        let load =
            Load::light(&self.numbers().map(|number| self.database(number)).collect::<Vec<_>>());
        wait::until("the stack works", SETUP_MAX, || self.works(&load));
        self.schedule_backups();
        self.add_alert_targets();
        wait::until("all is well", SETUP_MAX, || self.is_well());
        self.note("the stack works");
        load
    }

    /// PostgreSQL, with a container that logs its writes to the claim, and a site that writes to it and never syncs.
    fn database_set(&self) -> Value {
        let is_alone = self.machines.count() == 1;
        let class = if is_alone { "local" } else { "replicated" };
        let mut set = postgres::stateful_set("db", class, "256Mi");
        let spec = &mut set["spec"]["template"]["spec"];
        spec["containers"][0]["name"] = json!("db");
        let writer = json!({"name": "writer", "image": given::BUSYBOX, "command": ["sh", "/soak/writer.sh", "db", "/data/writer"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "soak", "mountPath": "/soak", "readOnly": true}]});
        let ledger = json!({"name": "ledger", "image": given::BUSYBOX, "command": ["sh", "-c", "trap exit TERM; httpd -f -h /www & wait"],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "soak", "mountPath": "/www/cgi-bin", "readOnly": true}]});
        spec["containers"] = json!([spec["containers"][0], writer, ledger]);
        spec["volumes"] = json!([{"name": "soak", "hostPath": {"path": "/soak"}}]);
        set
    }

    fn schedule_backups(&self) {
        let address = self.hosts().own_address();
        let is_failing = Arc::clone(&self.is_bucket_failing);
        let proxy = Proxy::start(&address, &self.minio.address, move |_| {
            if is_failing.load(Ordering::Relaxed) {
                (bucket::Fault::Error(500, "InternalError"), None)
            } else {
                (bucket::Fault::None, None)
            }
        });
        let mut secret = bucket::secret(&proxy.endpoint, self.minio.keys());
        secret["metadata"]["namespace"] = json!("kube-system");
        self.apply(&secret);
        let script = "echo soak-password >password
            skiff backup schedule main --to s3://plain/soak --password-file password --every 2m --keep-last 2
            until skiff backup list | grep -qw complete; do [ $((n += 1)) -lt 150 ]; sleep 2; done";
        self.shell(0, script).ok();
    }

    /// Starts a Job that must never run twice, preferably on `machine`. It runs while `/soak/job` exists.
    pub(super) fn start_job(&self, name: &str, machine: usize) {
        let script = "trap 'exit 1' TERM; echo >/soak/runs/$0/$(cat /proc/sys/kernel/random/uuid)
            while [ -e /soak/job ]; do sleep 1; done";
        let spec = json!({"restartPolicy": "Never", "volumes": [{"name": "soak", "hostPath": {"path": "/soak"}}],
            "affinity": preference_for(machine),
            "containers": [{"name": "once", "image": given::BUSYBOX,
                "command": ["sh", "-c", script, name], "volumeMounts": [{"name": "soak", "mountPath": "/soak"}]}]});
        self.on_all(&format!("mkdir -p /soak/runs/{name}; touch /soak/job"));
        self.apply(&json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
            "spec": {"backoffLimit": 0, "template": {"spec": spec}}}));
        wait::until("the one-time Job runs", SETUP_MAX, || {
            (self.runs_of(name) > 0).then_some(()).ok_or_else(String::new)
        });
    }

    /// How often a one-time Job has started.
    pub(super) fn runs_of(&self, job: &str) -> usize {
        let path = format!("/soak/runs/{job}");
        let records = self.numbers().map(|number| self.machines.path(number, &path));
        records.flat_map(fs::read_dir).flatten().count()
    }

    pub(super) fn hosts(&self) -> &Hosts {
        self.machines.hosts()
    }

    /// A client outside the cluster that connects through one machine.
    pub(super) fn database(&self, machine: usize) -> Client {
        let hosts = self.hosts();
        Client::at(&hosts.public_address(machine), 30432).inside(&hosts.namespace_file(OUTSIDE))
    }

    pub(super) fn shell(&self, machine: usize, script: &str) -> CommandOutput {
        self.machines.shell(machine, &format!(". /soak/functions.sh; {script}"))
    }

    pub(super) fn on_all(&self, script: &str) {
        for machine in self.numbers() {
            self.shell(machine, script).ok();
        }
    }

    /// Runs `skiff`, and returns its JSON output whatever its exit code.
    pub(super) fn query(&self, line: &str) -> Result<Value, String> {
        let said = self.shell(self.operator, &format!("timeout 30 skiff {line} -o json"));
        serde_json::from_str(&said.out).map_err(|_| format!("`skiff {line}`: {}", said.err.trim()))
    }

    pub(super) fn apply(&self, object: &Value) {
        let file = self.machines.path(self.operator, "/root/object.json");
        fs::write(file, object.to_string()).expect("write a manifest");
        self.insist("skiff apply -f object.json");
    }

    /// Repeats a command until it succeeds.
    pub(super) fn insist(&self, script: &str) {
        wait::until(script, SETUP_MAX, || self.shell(self.operator, script).result());
    }

    /// Sets the error of the wall clock of Skiff's processes on a machine.
    pub(super) fn shift_clock(&self, machine: usize, seconds: i64) {
        let file = fs::File::options().write(true).open(self.machines.path(machine, "/soak/clock"));
        file.and_then(|file| file.write_all_at(&seconds.to_ne_bytes(), 0)).expect("set the clock");
    }

    /// Adds a line to the timeline.
    pub(super) fn note(&self, text: &str) {
        self.timeline.note(text);
    }

    /// Writes a file to the directory of the logs.
    pub(super) fn keep(&self, name: &str, text: &str) {
        self.timeline.keep(name, text);
    }

    pub(super) fn keep_logs(&self) {
        for machine in self.numbers() {
            let journal = self.shell(machine, "journalctl --no-pager --no-hostname --merge");
            self.keep(&format!("m{machine}.log"), &journal.out);
        }
        let script = "for line in 'status --all' 'get pods -A -o wide' 'volume ls' 'get events -A' 'get nodes,pods,pv -A -o yaml'
            do timeout 20 skiff $line 2>&1 || true; done";
        self.keep("cluster.txt", &self.shell(self.operator, script).out);
        self.note_lost_nodes();
        let directory = &self.timeline.directory;
        self.note(&format!("the logs are in {}", directory.display()));
    }

    /// An overloaded machine can miss its heartbeats without any fault, and CI keeps only the timeline.
    fn note_lost_nodes(&self) {
        let fields = "reason=NodeNotReady,involvedObject.kind=Node";
        let script = format!("timeout 20 skiff get events -A --field-selector {fields} 2>&1");
        let events = self.shell(self.operator, &script).out;
        self.note(&format!("the nodes that were not ready:\n{events}"));
    }
}

/// The affinity of a pod that runs on this machine if it can.
pub(super) fn preference_for(machine: usize) -> Value {
    let on_machine = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [format!("m{machine}")]});
    let preferred = json!([{"weight": 100, "preference": {"matchExpressions": [on_machine]}}]);
    json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}})
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_logs();
        }
    }
}
