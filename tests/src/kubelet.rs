//! A Kubernetes node for benchmarks: kubelet, with the containerd of the newest Docker, on a simulated host. It has its
//! own namespaces, cgroups and directories (`kubelet.sh`), and must never change the machine's settings.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::clients::installed;
use crate::cluster::{condition, items};
use crate::given::BUSYBOX;
use crate::hosts::Hosts;
use crate::kube_apiserver::KubeApiserver;
use crate::process::Process;
use crate::wait;

/// The timeout for the node to start or stop on a loaded machine.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// A running node. Dropping it ends its PID namespace, and with that all its processes and mounts.
pub struct Kubelet {
    process: Process,
    cgroups: Vec<PathBuf>,
    _temp_dir: tempfile::TempDir,
}

impl Kubelet {
    /// Starts a node on the first host and waits until it is Ready. `archive` is the output of `docker save` for
    /// [`BUSYBOX`], which is also the image of the sandboxes.
    ///
    /// # Panics
    /// Without root, or if the node does not start.
    #[must_use]
    pub fn start(hosts: &Hosts, server: &KubeApiserver, archive: &Path) -> Self {
        // Use the same file system as the Docker daemons of tests.
        let temp_dir = tempfile::tempdir_in("/run").expect("a temporary directory");
        let cgroups = cgroups(&format!("skiff-kubelet-{}", std::process::id()));
        let containerd = installed("docker-newest/root/usr/bin");
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = hosts.command(0, Path::new("unshare"));
        command
            .args(["--pid", "--kill-child", "--mount-proc"])
            .args(["--propagation", "slave"])
            .args(["sh", "-ec", include_str!("kubelet.sh"), "kubelet.sh"])
            .arg(hosts.address(0))
            .args(&cgroups)
            .current_dir(temp_dir.path())
            .env("PATH", format!("{}:{path}", containerd.display()))
            .env("KUBELET", installed("kube-apiserver/bin/kubelet"))
            .env("PLUGINS", installed("cni/root/usr/lib/cni"))
            .env("KUBECONFIG", server.kubeconfig())
            .env("ARCHIVE", archive)
            .env("IMAGE", BUSYBOX);
        let mut node = Self {
            process: Process::start("kubelet", &mut command, temp_dir.path()),
            cgroups,
            _temp_dir: temp_dir,
        };
        let api = server.api();
        wait::until("kubelet is Ready", WAIT_MAX, || {
            assert!(node.process.runs(), "kubelet has exited");
            let nodes = api.get("/api/v1/nodes");
            let ready = items(&nodes).any(|node| condition(node, "Ready") == "True");
            ready.then_some(()).ok_or_else(|| nodes.to_string())
        });
        node
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.process.kill();
        // A cgroup is busy until its last process has exited.
        wait::until("the node's cgroups are removed", WAIT_MAX, || {
            let mut left = self.cgroups.iter().filter(|dir| dir.exists());
            left.try_for_each(|dir| remove_cgroup(dir)).map_err(|why| why.to_string())
        });
    }
}

/// The directory of the top-level cgroup `name` in each hierarchy.
fn cgroups(name: &str) -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/mounts").expect("/proc is readable");
    let dir = |line: &str| {
        let mut fields = line.split(' ');
        let (path, kind) = (Path::new(fields.nth(1)?), fields.next()?);
        (kind.starts_with("cgroup") && path.starts_with("/sys/fs/cgroup")).then(|| path.join(name))
    };
    mounts.lines().filter_map(dir).collect()
}

fn remove_cgroup(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            remove_cgroup(&path)?;
        }
    }
    fs::remove_dir(dir)
}
