//! Starts equivalent clusters of Skiff and of Kubernetes, each for the duration of one closure.

use std::path::Path;

use rustix::process::Pid;
use skiff_tests::api::Identity;
use skiff_tests::cluster::Cluster;
use skiff_tests::docker::DockerCli;
use skiff_tests::dockerd::{Dockerd, Forwarding, Version};
use skiff_tests::given::BUSYBOX;
use skiff_tests::hosts::Hosts;
use skiff_tests::kube_apiserver::KubeApiserver;
use skiff_tests::kubelet::Kubelet;
use skiff_tests::netns;
use skiff_tests::world::World;

/// One of the two systems that are compared.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Skiff,
    Kubernetes,
}

impl Side {
    /// Runs `work` with a new control plane on loopback, and the ids of its processes.
    pub(super) fn with_control_plane<T>(self, work: impl FnOnce(&Identity, &[Pid]) -> T) -> T {
        match self {
            Self::Skiff => {
                let cluster = Cluster::server();
                work(&cluster.identity_of(0), &[cluster.server.pid()])
            }
            Self::Kubernetes => {
                let api = KubeApiserver::start();
                let [scheduler, manager] = api.start_controllers();
                let processes = [&api.server, &api.etcd, &scheduler, &manager];
                let pids = processes.map(skiff_tests::process::Process::pid);
                work(&Identity::of(&api.kubeconfig()), &pids)
            }
        }
    }

    /// Runs `work` with a new control plane and one node, which share a simulated host and have the image in `archive`.
    pub(super) fn with_node<T>(self, archive: &Path, work: impl FnOnce(&Identity) -> T) -> T {
        match self {
            Self::Skiff => with_skiff_node(archive, |server, _| work(server)),
            Self::Kubernetes => {
                let hosts = Hosts::new(1);
                let (api, _controllers) = netns::inside(&hosts.namespace_file(0), || {
                    let api = KubeApiserver::start_at(&format!("{}:6443", hosts.address(0)));
                    let controllers = api.start_controllers();
                    (api, controllers)
                });
                let _node = Kubelet::start(&hosts, &api, archive);
                work(&Identity::of(&api.kubeconfig()))
            }
        }
    }
}

/// Runs `work` with a new server and one node on a simulated host, whose Docker has the image in `archive`.
pub(super) fn with_skiff_node<T>(
    archive: &Path,
    work: impl FnOnce(&Identity, &DockerCli) -> T,
) -> T {
    let mut world = World::with_daemons(Cluster::server_on(Hosts::new(1)), &[Version::Newest]);
    let docker = world.docker(0);
    let archive = archive.to_string_lossy();
    docker.invoke(&["load", "--input", &archive]).ok();
    world.start_agent(0, &[]);
    world.cluster.wait_for_nodes(1);
    let result = work(&world.cluster.identity_of(0), &docker);
    // One command is faster than dropping the world, which kills one container at a time.
    world.cluster.agent("n0").kill();
    docker.remove(&world.cluster.instance());
    result
}

/// Builds the busybox image on a temporary Docker daemon, and saves it to a file.
pub(super) fn image_archive() -> tempfile::TempPath {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let hosts = Hosts::new(1);
    let dockerd = Dockerd::on(&hosts, 0, Forwarding::On, Version::Newest);
    let docker = dockerd.docker();
    docker.busybox_image(BUSYBOX);
    let path = file.path().display().to_string();
    docker.invoke(&["save", "--output", &path, BUSYBOX]).ok();
    // The report's heading names the machine's own Docker.
    let version = docker.invoke(&["version", "--format", "{{.Server.Version}}"]);
    eprintln!("Skiff's node runs Docker {}", version.ok().trim());
    file.into_temp_path()
}
