//! Test clusters with several servers. The first server creates the cluster and the others join it.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{Cluster, ServerEnvironment, UP_MAX, items};
use crate::api::{Api, Call, Identity};
use crate::docker::DockerCli;
use crate::hosts::Hosts;
use crate::process::Process;
use crate::skiff::{self, CommandOutput};
use crate::slowdisk::SlowDisk;
use crate::{wait, writers};

/// A server that joined the cluster after the first one.
pub struct JoinedServer {
    /// The server's member name.
    pub name: String,
    /// The server's listen address.
    pub address: String,
    /// The server's data directory.
    pub data: PathBuf,
    /// The server's process.
    pub process: Process,
    args: Vec<String>,
}

impl Cluster {
    /// Starts one server on the data directory of an existing cluster, which already has its address ranges.
    #[must_use]
    pub fn server_on_stored(data: &Path) -> Self {
        // Remove the old kubeconfig, which has the previous address. The harness waits for a new one.
        fs::remove_file(data.join("admin.kubeconfig")).unwrap_or_default();
        let folder = tempfile::tempdir().expect("a temporary directory");
        // The journal must not expire, however old the directory is.
        let flags = ["--journal-max-age", "36500d"];
        Self::start("server", data, folder, &flags, ServerEnvironment::Here)
    }

    /// Starts `count` servers and no nodes.
    #[must_use]
    pub fn servers(count: usize) -> Self {
        Self::founded_on(ServerEnvironment::Here, count)
    }

    /// Starts one server on each host.
    #[must_use]
    pub fn servers_on(hosts: Hosts) -> Self {
        let count = hosts.count();
        Self::founded_on(ServerEnvironment::Hosts(hosts), count)
    }

    /// Starts one server on the first host.
    #[must_use]
    pub fn server_on(hosts: Hosts) -> Self {
        Self::founded_on(ServerEnvironment::Hosts(hosts), 1)
    }

    /// Starts an agent on host `number`, with that host's Docker daemon and extra flags.
    pub fn add_agent_on(&mut self, number: usize, name: &str, docker: &DockerCli, flags: &[&str]) {
        let mut command = self.hosts().command(number, &skiff::binary());
        command.args(self.agent_args(name));
        // Disable image garbage collection: test hosts share this machine's possibly full disk, and cannot pull images
        // again.
        command.env("SKIFF_IMAGE_GC_HIGH_THRESHOLD", "100");
        if let Some(host) = &docker.host {
            command.args(["--docker-host", host]);
        }
        command.args(flags);
        self.start_agent(name, &mut command);
    }

    /// Starts `count` voting servers with a slow disk.
    #[must_use]
    pub fn servers_on_slow_disk(disk: SlowDisk, count: usize) -> Self {
        Self::founded_on(ServerEnvironment::SlowDisk(disk), count)
    }

    fn founded_on(environment: ServerEnvironment, count: usize) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let data = folder.path().join("server");
        let mut cluster = Self::start("server", &data, folder, &[], environment);
        for _ in 1..count {
            cluster.join_server();
        }
        cluster.wait_for_servers(count);
        cluster
    }

    /// The simulated hosts on which the servers run.
    ///
    /// # Panics
    /// If the servers run directly on this machine.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        match &self.environment {
            ServerEnvironment::Hosts(hosts) => hosts,
            ServerEnvironment::Here | ServerEnvironment::SlowDisk(_) => {
                panic!("the servers do not run on simulated hosts")
            }
        }
    }

    /// The number of servers.
    #[must_use]
    pub fn count(&self) -> usize {
        1 + self.joined.len()
    }

    /// Whether a server still has its data directory, that is, [`Self::lose_server`] has not removed it.
    fn has_data(&self, number: usize) -> bool {
        self.kubeconfig_of(number).is_file()
    }

    /// The number of the first server that still has its data directory.
    pub(super) fn first_with_data(&self) -> usize {
        (0..self.count()).find(|number| self.has_data(*number)).unwrap_or_default()
    }

    /// Simulates the permanent loss of a server: kills it and deletes its data.
    ///
    /// # Panics
    /// If the data cannot be deleted.
    pub fn lose_server(&mut self, number: usize) {
        self.process(number).kill();
        fs::remove_dir_all(self.data_of(number)).expect("delete the data directory");
    }

    /// Starts a new server that joins with an existing server's token, and returns its number.
    ///
    /// # Panics
    /// If the existing server has not written a server token.
    pub fn join_server(&mut self) -> usize {
        let number = self.start_joining();
        self.wait_for_server(number);
        number
    }

    pub(crate) fn start_joining(&mut self) -> usize {
        let number = self.count();
        let name = format!("{}-s{number}", self.prefix);
        let data = self.temp_dir.path().join(format!("server-{number}"));
        let address = self.environment.address(number);
        let kept = self.first_with_data();
        let token = self.data_of(kept).join("server.token");
        let token = fs::read_to_string(token).expect("read server.token");
        let first = format!("https://{}", self.address_of(kept));
        let data_dir = data.display().to_string();
        let args = [
            "server",
            "--data-dir",
            &data_dir,
            "--listen",
            &address,
            "--name",
            &name,
            "--join",
            &first,
            "--token",
            token.trim(),
        ]
        .map(str::to_owned)
        .to_vec();
        let process = self.start_joined(number, &name, &args);
        self.joined.push(JoinedServer { name, address, data, process, args });
        number
    }

    fn start_joined(&self, number: usize, name: &str, args: &[String]) -> Process {
        let mut command = self.environment.command(number);
        Process::start(name, command.args(args), self.temp_dir.path())
    }

    /// Restarts a stopped server with the same arguments.
    ///
    /// # Panics
    /// If there is no such server.
    pub fn start_server_again(&mut self, number: usize) {
        let Some(at) = number.checked_sub(1) else {
            self.start_server();
            return;
        };
        let (name, args) = {
            let joined = self.joined.get(at).expect("a server of this cluster");
            (joined.name.clone(), joined.args.clone())
        };
        let process = self.start_joined(number, &name, &args);
        self.joined[at].process = process;
    }

    /// Restarts a stopped server other than the first with the same arguments, through `command`.
    ///
    /// # Panics
    /// If there is no such server.
    pub fn start_joined_with(&mut self, number: usize, command: &mut std::process::Command) {
        let joined = self.joined.get_mut(number - 1).expect("a server of this cluster");
        command.args(&joined.args);
        joined.process = Process::start(&joined.name, command, self.temp_dir.path());
    }

    /// A server's process. The first server has number 0.
    ///
    /// # Panics
    /// If there is no such server.
    pub fn process(&mut self, number: usize) -> &mut Process {
        match number.checked_sub(1) {
            None => &mut self.server,
            Some(at) => {
                let joined = self.joined.get_mut(at).expect("a server of this cluster");
                &mut joined.process
            }
        }
    }

    /// A server's data directory.
    ///
    /// # Panics
    /// If there is no such server.
    #[must_use]
    pub fn data_of(&self, number: usize) -> PathBuf {
        match number.checked_sub(1) {
            None => self.data.clone(),
            Some(at) => self.joined.get(at).expect("a server of this cluster").data.clone(),
        }
    }

    /// A server's listen address.
    ///
    /// # Panics
    /// If there is no such server.
    #[must_use]
    pub fn address_of(&self, number: usize) -> String {
        match number.checked_sub(1) {
            None => self.address.clone(),
            Some(at) => self.joined.get(at).expect("a server of this cluster").address.clone(),
        }
    }

    /// Runs `skiff` as the admin against one server. `line` is split at spaces into arguments.
    #[must_use]
    pub fn skiff_at(&self, number: usize, line: &str) -> CommandOutput {
        skiff::skiff(&self.kubeconfig_of(number), line)
    }

    /// The admin kubeconfig that a server wrote, which points to that server.
    #[must_use]
    pub fn kubeconfig_of(&self, number: usize) -> PathBuf {
        self.data_of(number).join("admin.kubeconfig")
    }

    /// The admin's credentials for one server.
    #[must_use]
    pub fn identity_of(&self, number: usize) -> Identity {
        Identity::of(&self.kubeconfig_of(number))
    }

    /// An API client with admin rights for one server.
    #[must_use]
    pub fn api_of(&self, number: usize) -> Api {
        Api::new(self.identity_of(number))
    }

    /// `https://HOST:PORT` of every server, separated by commas.
    #[must_use]
    pub fn urls(&self) -> String {
        let joined = self.joined.iter().map(|joined| &joined.address);
        let urls: Vec<String> = std::iter::once(&self.address)
            .chain(joined)
            .map(|address| format!("https://{address}"))
            .collect();
        urls.join(",")
    }

    /// Waits until a server's `/readyz` succeeds.
    ///
    /// # Panics
    /// If the server exits or the wait times out.
    pub fn wait_for_server(&mut self, number: usize) {
        let kubeconfig = self.kubeconfig_of(number);
        wait::until(&format!("server {number} is ready"), UP_MAX, || {
            let process = self.process(number);
            assert!(process.runs(), "server {number} exited:\n{}", process.log());
            if !kubeconfig.is_file() {
                return Err("no admin.kubeconfig yet".to_owned());
            }
            let ready = Api::new(Identity::of(&kubeconfig)).try_send(&Call::get("/readyz"))?;
            if ready.status == 200 { Ok(()) } else { Err(ready.text()) }
        });
    }

    /// Waits until a running server reports exactly `count` servers with their final roles.
    pub fn wait_for_servers(&self, count: usize) {
        wait::until(&format!("{count} servers have their roles"), UP_MAX, || {
            self.has_servers(count)
        });
    }

    /// Whether the cluster has `count` voters, or for a count of two, a voter and its standby.
    pub(crate) fn has_servers(&self, count: usize) -> Result<(), String> {
        let status = self.status()?;
        let voters = members(&status)
            .filter(|member| member["role"] == "leader" || member["role"] == "voter")
            .count();
        let standbys = members(&status).filter(|member| member["standby"] == true).count();
        let expected = if count == 2 { (1, 1) } else { (count, 0) };
        // Also wait for the joint consensus phase to end, because the old quorum still applies during it.
        if (voters, standbys) == expected && status["changing"] == false {
            Ok(())
        } else {
            Err(status.to_string())
        }
    }

    /// Waits until the local state of every remaining server contains all acknowledged writes intact, and all states
    /// are equal.
    pub fn wait_until_all_agree(&self, acknowledged: &BTreeSet<String>) {
        let local = format!("{}?resourceVersion=0", writers::CONFIG_MAPS);
        wait::until("all servers have the same data", UP_MAX, || {
            let lists: Vec<Value> = (0..self.count())
                .filter(|number| self.has_data(*number))
                .map(|number| self.api_of(number).get(&local))
                .collect();
            for list in &lists {
                writers::check(list, acknowledged)?;
            }
            let contents: Vec<Vec<&Value>> =
                lists.iter().map(|list| items(list).collect()).collect();
            if contents.windows(2).all(|pair| pair[0] == pair[1]) {
                Ok(())
            } else {
                Err("the servers' data differs".to_owned())
            }
        });
    }

    /// The cluster status from the first server that responds.
    ///
    /// # Errors
    /// If no server responds successfully.
    pub fn status(&self) -> Result<Value, String> {
        let mut last = String::new();
        for number in (0..self.count()).filter(|number| self.has_data(*number)) {
            let asked = self.api_of(number).try_send(&Call::get("/skiff/v1/cluster/status"));
            match asked {
                Ok(answer) if answer.status == 200 => return Ok(answer.json()),
                Ok(answer) => last = answer.text(),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Waits until there is a leader and returns its number.
    pub fn leader(&self) -> usize {
        wait::until("there is a leader", UP_MAX, || {
            let status = self.status()?;
            let leader = members(&status).find(|member| member["role"] == "leader");
            let address = leader.map(|member| member["address"].clone());
            let at = |address: &Value| {
                let addresses = std::iter::once(&self.address)
                    .chain(self.joined.iter().map(|joined| &joined.address));
                addresses
                    .enumerate()
                    .find(|(_, member_address)| address.as_str() == Some(member_address.as_str()))
                    .map(|(number, _)| number)
            };
            address.as_ref().and_then(at).ok_or_else(|| status.to_string())
        })
    }
}

/// The members listed in a cluster status.
pub fn members(status: &Value) -> impl Iterator<Item = &Value> {
    status["members"].as_array().into_iter().flatten()
}
