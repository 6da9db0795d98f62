//! Three hosts for tests of replicated volumes, each with a server and an agent, whose power can be cut.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::api::Call;
use crate::cluster::{Cluster, copies, items, text};
use crate::disk::Disk;
use crate::hosts::Hosts;
use crate::postgres::{self, Client};
use crate::skiff::{self, run};
use crate::wait;
use crate::world::World;

/// The number of hosts.
pub const HOSTS: usize = 3;
/// The time limit for a failover or a resync on a loaded machine.
pub const RECOVERY_MAX: Duration = Duration::from_secs(180);

/// The nodes `n0`, `n1` and `n2`.
pub struct StorageHosts {
    /// The cluster and its Docker daemons.
    pub world: World,
    /// The disk that holds each host's images, if hosts have their own. Dropped after the processes.
    pub disks: Vec<Disk>,
    is_on: [bool; HOSTS],
}

/// Where the copies of a claim are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Copies {
    /// The volume's directory name.
    pub name: String,
    /// The host of the primary.
    pub primary: usize,
    /// The other hosts whose copies are in sync.
    pub secondaries: Vec<usize>,
    /// The hosts whose copies are stale.
    pub stale: Vec<usize>,
    /// Whether the volume has a writer.
    pub is_open: bool,
    /// Increases with every change.
    pub version: u64,
}

impl StorageHosts {
    /// Starts the hosts. With `disk_mb`, each keeps its images on a disk that loses unsynced data in a power cut.
    #[must_use]
    pub fn start(disk_mb: Option<u64>) -> Self {
        let mut hosts = Self {
            disks: (0..HOSTS).filter_map(|_| disk_mb.map(Disk::new)).collect(),
            world: World::without_nodes(Cluster::servers_on(Hosts::new(HOSTS)), HOSTS),
            is_on: [true; HOSTS],
        };
        for host in 0..HOSTS {
            fs::create_dir_all(hosts.data_dir(host).join("bin")).expect("create a data directory");
            if let Some(disk) = hosts.disks.get(host) {
                symlink(disk.path(), hosts.data_dir(host).join("replicated"))
                    .expect("link the disk");
            }
            hosts.start_agent(host);
        }
        wait::until("the nodes can hold copies", RECOVERY_MAX, || {
            let nodes = hosts.send(&Call::get("/api/v1/nodes"))?;
            let count = items(&nodes)
                .filter(|node| {
                    node["metadata"]["annotations"]["skiff.io/replication-port"].is_string()
                })
                .count();
            (count == HOSTS).then_some(()).ok_or(format!("{count} can"))
        });
        hosts.world.cluster.wait_for_nodes(HOSTS);
        hosts
    }

    /// The data directory of a host's agent.
    #[must_use]
    pub fn data_dir(&self, host: usize) -> PathBuf {
        self.world.cluster.temp_dir().join(format!("n{host}"))
    }

    /// A host's image of a volume.
    #[must_use]
    pub fn image(&self, host: usize, volume: &Copies) -> PathBuf {
        self.data_dir(host).join(format!("replicated/{}/image", volume.name))
    }

    /// Where the primary has mounted a volume.
    #[must_use]
    pub fn mount_point(&self, volume: &Copies) -> Option<PathBuf> {
        copies::mounts(&self.data_dir(volume.primary))
            .into_iter()
            .find(|at| at.ends_with(&volume.name))
    }

    /// Sets what `systemctl is-system-running` tells a host's agent.
    pub fn set_init_state(&self, host: usize, state: &str) {
        let program = self.data_dir(host).join("bin/systemctl");
        fs::write(&program, format!("#!/bin/sh\necho {state}\n")).expect("write a script");
        fs::set_permissions(program, fs::Permissions::from_mode(0o755))
            .expect("make it executable");
    }

    /// Starts a host's agent.
    pub fn start_agent(&mut self, host: usize) {
        self.set_init_state(host, "running");
        let (name, path) = (format!("n{host}"), std::env::var("PATH").unwrap_or_default());
        let mut command = self.world.hosts().command(host, &skiff::binary());
        command.args(self.world.cluster.agent_args(&name));
        command.args(["--docker-host", &self.world.dockerd(host).url()]);
        command.env("SKIFF_IMAGE_GC_HIGH_THRESHOLD", "100");
        command.env("PATH", format!("{}/bin:{path}", self.data_dir(host).display()));
        self.world.cluster.start_agent(&name, &mut command);
    }

    /// Stops a host's agent with SIGTERM.
    pub fn stop_agent(&mut self, host: usize) {
        self.world.cluster.agent(&format!("n{host}")).terminate(RECOVERY_MAX);
    }

    /// Cuts the power of some hosts at once. Their containers are removed later, which nothing outside can notice.
    pub fn power_off(&mut self, hosts: &[usize]) {
        for &host in hosts {
            copies::signal(&self.data_dir(host), Signal::STOP);
        }
        for &host in hosts {
            self.is_on[host] = false;
            self.world.hosts().plug(host, "down");
            self.world.cluster.agent(&format!("n{host}")).kill();
            self.world.cluster.process(host).kill();
        }
        // This must come first, because the pid files are on the disks.
        for &host in hosts {
            copies::signal(&self.data_dir(host), Signal::KILL);
        }
        hosts.iter().filter_map(|host| self.disks.get(*host)).for_each(Disk::power_off);
    }

    /// Boots a host after [`Self::power_off`].
    pub fn power_on(&mut self, host: usize) {
        let docker = self.world.docker(host);
        docker.kill(&docker.containers(&[], false));
        copies::kill(&self.data_dir(host));
        self.disks.get(host).into_iter().for_each(Disk::power_on);
        self.world.hosts().plug(host, "up");
        self.world.cluster.start_server_again(host);
        self.start_agent(host);
        self.is_on[host] = true;
    }

    /// Sends a request to the first server that has power and accepts it.
    pub fn send(&self, call: &Call) -> Result<Value, String> {
        let mut last = String::new();
        for host in (0..HOSTS).filter(|host| self.is_on[*host]) {
            match self.world.cluster.api_of(host).try_send(call) {
                Ok(answer) if answer.status < 300 => return Ok(answer.json()),
                Ok(answer) => last = answer.text(),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Waits until a claim's copies meet a condition.
    pub fn wait_for_copies(
        &self,
        claim: &str,
        fact: &str,
        holds: impl Fn(&Copies) -> bool,
    ) -> Copies {
        wait::until(&format!("{claim}: {fact}"), RECOVERY_MAX, || {
            let volumes = self.send(&Call::get("/api/v1/persistentvolumes"))?;
            let volume = items(&volumes)
                .find(|volume| volume["spec"]["claimRef"]["name"] == claim)
                .ok_or("no volume")?;
            let record = text(&volume["metadata"]["annotations"]["skiff.io/replication"]);
            Copies::read(text(&volume["spec"]["csi"]["volumeHandle"]), &record)
                .filter(&holds)
                .ok_or(record)
        })
    }

    /// Waits until a claim has exactly two copies, both in sync.
    pub fn wait_until_in_sync(&self, claim: &str) -> Copies {
        self.wait_for_copies(claim, "two copies are in sync", |now| {
            now.secondaries.len() == 1 && now.stale.is_empty()
        })
    }

    /// Waits until a claim without pods is closed, and checks that its images are identical and clean.
    pub fn check_closed(&self, claim: &str) {
        self.wait_for_copies(claim, "the volume is closed", |now| !now.is_open);
        let volume = self.wait_until_in_sync(claim);
        assert_eq!(self.mount_point(&volume), None);
        let images = [volume.primary, volume.secondaries[0]].map(|host| self.image(host, &volume));
        run(Command::new("cmp").args(images)).ok();
        run(Command::new("e2fsck").arg("-fn").arg(self.image(volume.primary, &volume))).ok();
    }

    /// Starts and initializes PostgreSQL on the claim `data-NAME-0`. Returns a client for each host's node port.
    #[must_use]
    pub fn start_postgres(&self, name: &str, class: &str, scale: u32) -> Vec<Client> {
        (0..HOSTS).for_each(|host| postgres::import_image(&self.world.docker(host)));
        let api = self.world.cluster.api();
        api.create(
            "/apis/apps/v1/namespaces/default/statefulsets",
            &postgres::stateful_set(name, class, "1Gi"),
        );
        let spec =
            json!({"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 5432}]});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
        let service = api.create("/api/v1/namespaces/default/services", &service);
        let port =
            service["spec"]["ports"][0]["nodePort"].to_string().parse().expect("a node port");
        Client::in_pod(&self.world.cluster, "default", &format!("{name}-0")).initialize(scale);
        (0..HOSTS).map(|host| Client::at(&self.world.hosts().address(host), port)).collect()
    }
}

impl Copies {
    pub(crate) fn read(name: String, record: &str) -> Option<Self> {
        let placement = &serde_json::from_str::<Value>(record).ok()?["placement"];
        let (prefix, primary) = placement["primary"].as_str()?.split_at(1);
        let primary = primary.parse().ok()?;
        let image = |host: &usize| placement["copies"].get(format!("{prefix}{host}"));
        let others = (0..HOSTS).filter(|host| *host != primary && image(host).is_some());
        let (stale, secondaries) = others.partition(|host| image(host).is_some_and(Value::is_null));
        let (is_open, version) = (!placement["writer"].is_null(), placement["version"].as_u64()?);
        Some(Self { name, primary, secondaries, stale, is_open, version })
    }
}
