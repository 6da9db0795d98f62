//! Tests that Skiff leaves nothing on a machine after it stops, and that a new start works whether or not the previous
//! run exited cleanly.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use skiff_tests::api::{Api, Identity};
use skiff_tests::cluster::{
    Cluster, PODS_MAX, UP_MAX, condition, copies, instance_label, items, summary,
};
use skiff_tests::docker::DockerCli;
use skiff_tests::given::{self, BUSYBOX, FOREVER};
use skiff_tests::process::Process;
use skiff_tests::skiff::{binary, run};
use skiff_tests::storage_hosts::RECOVERY_MAX;
use skiff_tests::wait;

/// Timeout for shutdown and cleanup. Containers get two seconds to stop, and the other steps finish within that time.
const END_MAX: Duration = Duration::from_secs(30);

const PODS: &str = "/api/v1/namespaces/default/pods";

#[test]
fn dev_leaves_nothing_behind_and_never_trips_over_another() {
    DockerCli::default().busybox_image(BUSYBOX);
    let mut first = Dev::start("first");
    first.runs_a_pod();
    let mut beside = Dev::start("beside");
    beside.runs_a_pod();
    let (of_first, mut of_beside) = (first.marks(), beside.marks());
    first.interrupt();
    assert_eq!(seen(&of_first), "");
    beside.still_runs_its_pod();

    // Kill a cluster and delete its data directory, so that no later start can adopt its leftovers.
    beside.process.kill();
    fs::remove_dir_all(&beside.data).expect("remove the data");
    fs::remove_dir_all(&first.data).expect("remove the data");
    assert_ne!(seen(&of_beside), "", "a killed one can't clean up");
    first.restart();
    first.runs_a_pod();
    // The new cluster takes the lowest free range, which may be that of the killed one.
    let marks = first.marks();
    of_beside.retain(|mark| !marks.contains(mark));
    assert_eq!(seen(&of_beside), "", "the next one does");

    // If the data directory still exists, restarting with the same command adopts the running containers.
    first.process.kill();
    first.restart();
    first.still_runs_its_pod();
    first.interrupt();
    assert_eq!(seen(&marks), "");
}

#[test]
fn leftovers_of_a_gone_agent_are_removed_on_request() {
    DockerCli::default().busybox_image(BUSYBOX);
    let mut kept = Dev::start_with("kept", &["--keep"]);
    kept.runs_a_pod();
    let marks = kept.marks();
    // Clean only this instance, because other tests also have containers on this machine.
    let instance = marks.first().expect("the cluster's name").clone();
    let clean = |flags: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["node", "clean", "--yes", "--instance", &instance]);
        run(command.args(flags)).ok()
    };
    let said = clean(&["--all"]);
    assert!(said.contains("is running (process"), "{said}");
    kept.still_runs_its_pod();

    kept.interrupt();
    let said = clean(&[]);
    assert!(said.contains("can be restarted from"), "{said}");
    assert_ne!(seen(&marks), "", "its containers go on");
    fs::remove_dir_all(&kept.data).expect("remove the data");
    let said = clean(&[]);
    let all = "2 containers, 1 network, nftables rules";
    assert!(said.contains(all), "{said}");
    assert!(said.ends_with("Removed.\n"), "{said}");
    wait::until("nothing is left", END_MAX, || {
        // The DNS server process exits by itself once its directory is deleted.
        let left = seen(&marks);
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}

/// A `skiff dev` process that uses default settings except for its data directory.
struct Dev {
    data: PathBuf,
    flags: Vec<String>,
    starts: u32,
    process: Process,
    folder: tempfile::TempDir,
}

impl Dev {
    fn start(name: &str) -> Self {
        Self::start_with(name, &[])
    }

    fn start_with(name: &str, flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data = folder.path().join(name);
        let flags: Vec<String> = flags.iter().map(|&flag| flag.to_owned()).collect();
        let process = start(folder.path(), 1, &data, &flags);
        Self { data, flags, starts: 1, process, folder }
    }

    fn restart(&mut self) {
        self.starts += 1;
        self.process = start(self.folder.path(), self.starts, &self.data, &self.flags);
    }

    fn api(&self) -> Api {
        let kubeconfig = self.data.join("admin.kubeconfig");
        wait::until("the API is up", UP_MAX, || {
            let log = self.process.log();
            // Once the log shows this line, the kubeconfig is from the current start and not from an earlier one.
            if log.contains("Ctrl-C") && kubeconfig.is_file() { Ok(()) } else { Err(log) }
        });
        Api::new(Identity::of(&kubeconfig))
    }

    fn runs_a_pod(&self) {
        self.api().create(PODS, &given::pod("one", FOREVER));
        self.still_runs_its_pod();
    }

    fn still_runs_its_pod(&self) {
        let api = self.api();
        wait::until("the pod runs", PODS_MAX, || {
            let pods = api.get(PODS);
            let ready = items(&pods).any(|pod| condition(pod, "Ready") == "True");
            if ready { Ok(()) } else { Err(items(&pods).map(summary).collect::<String>()) }
        });
    }

    /// Strings that identify this cluster's resources on the machine. The first is the cluster's instance name.
    fn marks(&self) -> Vec<String> {
        let label = instance_label(&self.data);
        let docker = DockerCli::default();
        let filter = format!("label={label}");
        let list = ["network", "ls", "--quiet", "--filter", &filter];
        let network = docker.invoke(&list).ok();
        let inspect = |what: &str| {
            let said = docker.invoke(&["network", "inspect", "--format", what, network.trim()]);
            said.ok().trim().to_owned()
        };
        let range = inspect("{{(index .IPAM.Config 0).Subnet}}");
        let marks = vec![
            label.rsplit('=').next().unwrap_or_default().to_owned(),
            inspect("{{index .Options \"com.docker.network.bridge.name\"}}"),
            // The pod CIDR of the whole cluster.
            range.replace(".0.0/24", ".0.0/16"),
            range,
            self.folder.path().display().to_string(),
        ];
        for list in LISTS {
            let shown = matching(list, &marks);
            assert_ne!(shown, "", "{list:?} shows something of {marks:?}");
        }
        marks
    }

    /// Sends one SIGINT, like Ctrl-C, and asserts a clean exit.
    fn interrupt(&mut self) {
        self.process.signal(Signal::INT);
        let status = self.process.ended(END_MAX);
        assert!(status.success(), "{}", self.process.log());
        assert!(self.process.log().contains("\nStopping"));
    }
}

/// Starts `skiff dev`. `number` gives each start its own log file.
fn start(folder: &Path, number: u32, data: &Path, flags: &[String]) -> Process {
    let mut command = Command::new(binary());
    command.arg("dev").arg("--data-dir").arg(data).args(flags);
    Process::start(&format!("dev-{number}"), &mut command, folder)
}

/// Lists the processes of this network namespace. Other tests' machines use the same default ranges in theirs.
const PROCESSES: &str = r#"ps -ww -eo netns,args | grep "^ *$(stat -Lc %i /proc/self/ns/net) ""#;

/// Commands that together list every kind of resource that Skiff creates on a machine.
const LISTS: [&[&str]; 8] = [
    &["docker", "ps", "--all", "--format", "{{.Names}}"],
    &["docker", "network", "ls", "--format", "{{.Name}}"],
    &["nft", "--stateless", "list", "ruleset"],
    &["iptables-save"],
    &["ip", "-oneline", "link"],
    &["ip", "route"],
    &["sh", "-c", PROCESSES],
    &["find", "/run/skiff"],
];

/// The output lines of the `LISTS` commands that contain any of `marks`.
fn seen(marks: &[String]) -> String {
    LISTS.iter().map(|list| matching(list, marks)).collect()
}

fn matching(list: &[&str], marks: &[String]) -> String {
    let (program, args) = list.split_first().expect("a program");
    let said = run(Command::new(program).args(args)).out;
    let lines = said.lines().filter(|line| marks.iter().any(|mark| line.contains(mark)));
    lines.map(|line| format!("{line}\n")).collect()
}

mod full {
    use super::*;

    #[test]
    fn dev_detaches_replicated_volumes_and_keeps_their_data() {
        let mut cluster = Cluster::dev(2);
        cluster.docker.busybox_image(given::BUSYBOX);
        let script = "echo -n x >> /data/starts; exec sleep 86400";
        let set = given::stateful_set("db", script, "replicated", "64Mi");
        cluster.api().create("/apis/apps/v1/namespaces/default/statefulsets", &set);
        let dirs = ["agents/node-1", "agents/node-2"].map(|dir| cluster.data().join(dir));
        let found = || {
            let processes = dirs.iter().flat_map(|dir| copies::processes(dir)).count();
            (processes, dirs.iter().flat_map(|dir| copies::mounts(dir)).count())
        };
        let shows = |cluster: &Cluster, line: &str, expected: &str| {
            wait::until(line, RECOVERY_MAX, || {
                let said = cluster.skiff(line).result()?;
                said.contains(expected).then_some(()).ok_or(said)
            });
        };
        shows(&cluster, "exec db-0 -- cat /data/starts", "x");
        shows(&cluster, "volume ls", "in sync");
        assert_eq!(found(), (2, 1));
        assert!(cluster.server.terminate(RECOVERY_MAX).success());
        assert_eq!(found(), (0, 0));
        cluster.restart_server();
        shows(&cluster, "exec db-0 -- cat /data/starts", "xx");
    }
}
