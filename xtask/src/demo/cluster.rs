//! Starts, kills and cleans up the demo's servers, agents and containers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::{Installation, NODES, network, request, volumes};
use crate::clients;
use crate::shell::{self, Done, TaskError, command, read, run, say};
use crate::table::Table;

/// Timeout for each step of the demo. On two cores, most take a few seconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a rollout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// API port of the first server. Further servers use the following ports.
const PORT: u16 = 16443;

/// Gateway port of the first server. Further servers use the following ports.
const GATEWAY_PORT: u16 = 18080;
/// Replication port of the first node. Further nodes use the following ports.
const REPLICATION_PORT: usize = 16450;

/// Docker filter for the containers in the shop's namespace.
const OF_SHOP: &str = "label=io.skiff.namespace=shop";

/// A running demo cluster.
pub(super) struct Cluster {
    skiff: Installation,
    demo_dir: PathBuf,
    servers: usize,
    /// Index of the server whose kubeconfig the demo's commands use.
    active_server: usize,
    processes: BTreeMap<String, Child>,
}

impl Cluster {
    /// Starts the servers and waits until all are voters. The first creates the cluster and the others join it.
    pub(super) fn start(skiff: Installation, servers: usize) -> Done<Self> {
        let folder = demo_dir();
        fs::create_dir_all(&folder).map_err(TaskError::file(&folder))?;
        let mut cluster =
            Self { skiff, demo_dir: folder, servers, active_server: 0, processes: BTreeMap::new() };
        for number in 0..servers {
            cluster.start_server(number)?;
            cluster.until("the API is up", &["get", "namespaces"], |_| true)?;
        }
        if servers > 2 {
            cluster.until("all servers are voters", &["cluster", "status"], |status| {
                let roles = status.column("ROLE");
                let votes = roles.iter().filter(|role| ["leader", "voter"].contains(role));
                votes.count() == servers
            })?;
        }
        Ok(cluster)
    }

    /// Starts or restarts a server. A server that has already joined the cluster ignores `--join` and the token.
    pub(super) fn start_server(&mut self, number: usize) -> Done {
        let name = server_name(number);
        let data = self.demo_dir.join(&name).display().to_string();
        let listen = address(number);
        let gateway = format!("--gateway=127.0.0.1:{}", gateway_port(number));
        let mut args = vec!["server", "--data-dir", &data, "--listen", &listen];
        args.push(&gateway);
        args.extend(["--pod-cidr", network::PODS]);
        if self.servers > 1 {
            args.extend(["--name", &name]);
        }
        let (founder, token);
        if number > 0 {
            founder = format!("https://{}", address(0));
            token = self.token("server.token")?;
            args.extend(["--join", &founder, "--token", token.trim()]);
        }
        self.spawn(&name, &args)
    }

    /// Kills a server with SIGKILL.
    pub(super) fn kill_server(&mut self, number: usize) {
        let name = server_name(number);
        say(&format!("$ kill -9 <{name}>"));
        if let Some(server) = self.processes.remove(&name) {
            kill_process(server);
        }
    }

    /// The directory with the data and logs of all processes.
    pub(super) fn demo_dir(&self) -> &Path {
        &self.demo_dir
    }

    /// The number of servers.
    pub(super) const fn servers(&self) -> usize {
        self.servers
    }

    /// Index of the server whose kubeconfig the demo's commands use.
    pub(super) const fn active_server(&self) -> usize {
        self.active_server
    }

    /// The gateway port of the active server. The demo switches to another server if it kills the active one.
    pub(super) fn gateway(&self) -> u16 {
        gateway_port(self.active_server)
    }

    /// Waits until a request for `path` through the gateway succeeds.
    pub(super) fn until_served(&mut self, port: u16, path: &str) -> Done {
        let began = Instant::now();
        while let Err(failure) = request::get(port, path) {
            self.all_alive()?;
            if began.elapsed() > shell::scaled(STEP_TIMEOUT) {
                return Err(failure);
            }
            shell::pause(shell::scaled(POLL_INTERVAL));
        }
        Ok(())
    }

    /// Makes later commands use this server's kubeconfig.
    pub(super) const fn use_server(&mut self, number: usize) {
        self.active_server = number;
    }

    /// Path of a server's admin kubeconfig, which points to that server.
    pub(super) fn kubeconfig(&self, number: usize) -> PathBuf {
        self.demo_dir.join(server_name(number)).join("admin.kubeconfig")
    }

    fn token(&self, name: &str) -> Done<String> {
        let path = self.demo_dir.join(server_name(0)).join(name);
        fs::read_to_string(&path).map_err(TaskError::file(&path))
    }

    /// Starts a node's agent with all server addresses and the first server's join token.
    pub(super) fn start_agent(&mut self, node: &str) -> Done {
        let token = self.token("agent.token")?;
        let servers = (0..self.servers).map(|number| format!("https://{}", address(number)));
        let server = servers.collect::<Vec<_>>().join(",");
        let data = self.demo_dir.join(node).display().to_string();
        let join = ["--server", &server, "--token", token.trim()];
        let number = NODES.iter().take_while(|other| **other != node).count();
        let port = format!("--replication-port={}", REPLICATION_PORT + number);
        let own = ["--data-dir", &data, "--name", node, &port];
        self.spawn(node, &[&["agent"][..], &join, &own].concat())
    }

    /// Runs a `skiff` command and shows it with its output.
    pub(super) fn show(&self, args: &[&str]) -> Done {
        run(&mut self.skiff(args))
    }

    /// Like [`Self::show`], for a command that is safe to repeat. The CLI gives up on a server that is silent for a few
    /// seconds, as one on an emulated machine is while pods start. So it gets as many tries as the slowdown.
    pub(super) fn show_patiently(&self, args: &[&str]) -> Done {
        for _ in 1..shell::slowdown()? {
            if self.show(args).is_ok() {
                return Ok(());
            }
        }
        self.show(args)
    }

    /// Like [`Self::show`], for a command that has `--timeout`.
    pub(super) fn show_and_wait(&self, args: &[&str]) -> Done {
        let seconds = shell::scaled(WAIT_TIMEOUT).as_secs();
        let mut waiting = self.skiff(args);
        shell::run_as(&self.skiff(args), waiting.arg(format!("--timeout={seconds}s")))
    }

    /// Runs a `skiff` command and returns its output.
    pub(super) fn read(&self, args: &[&str]) -> Done<String> {
        read(&mut self.skiff(args))
    }

    /// Runs a `kubectl` command and shows it with its output.
    pub(super) fn show_kubectl(&self, args: &[&str]) -> Done {
        let mut kubectl = clients::kubectl();
        run(kubectl.args(args).env("KUBECONFIG", self.kubeconfig(self.active_server)))
    }

    /// The sorted IDs of the shop's running containers, including sandboxes.
    pub(super) fn containers_of_shop(&self) -> Done<Vec<String>> {
        let mut found = ids(&["ps", "--quiet", "--no-trunc", "--filter", OF_SHOP])?;
        found.sort();
        Ok(found)
    }

    /// Polls a `skiff` command until its table satisfies `holds`. `fact` describes the condition in the timeout error.
    pub(super) fn until(
        &mut self,
        fact: &str,
        args: &[&str],
        holds: impl Fn(&Table<'_>) -> bool,
    ) -> Done {
        self.until_output(fact, args, |text| holds(&Table::parse(text)))
    }

    /// Like [`Self::until`], for the command's plain output.
    pub(super) fn until_output(
        &mut self,
        fact: &str,
        args: &[&str],
        holds: impl Fn(&str) -> bool,
    ) -> Done {
        let began = Instant::now();
        loop {
            let seen = read(&mut self.skiff(args));
            if seen.as_ref().is_ok_and(|text| holds(text)) {
                return Ok(());
            }
            self.all_alive()?;
            if began.elapsed() > shell::scaled(STEP_TIMEOUT) {
                let seen = seen.unwrap_or_else(|failure| failure.to_string());
                let after = shell::scaled(STEP_TIMEOUT).as_secs();
                return Err(TaskError::Broken(format!(
                    "timed out after {after} s waiting until {fact}:\n{seen}"
                )));
            }
            shell::pause(shell::scaled(POLL_INTERVAL));
        }
    }

    /// Kills one running container of the shop service `service`.
    pub(super) fn kill_one_container(&self, service: &str) -> Done {
        let wanted = format!("label=io.skiff.container={service}");
        let found = ids(&["ps", "--quiet", "--filter", OF_SHOP, "--filter", &wanted])?;
        let first = found
            .first()
            .ok_or_else(|| TaskError::Broken(format!("no {service} container is running")))?;
        run(&mut command("docker", ["kill", first]))
    }

    /// Simulates the loss of a node by killing its agent, its volume processes and its containers.
    pub(super) fn lose(&mut self, node: &str) -> Done {
        say(&format!(
            "$ kill -9 <agent {node}> <its volume processes>; docker kill <its containers>"
        ));
        if let Some(agent) = self.processes.remove(node) {
            kill_process(agent);
        }
        volumes::kill(&self.demo_dir.join(node))?;
        remove_all(&["ps", "--quiet", "--filter", &label(node)], &["kill"])
    }

    /// Leaves the cluster running and prints how to use it.
    pub(super) fn keep(mut self) -> Done {
        let kubeconfig = self.kubeconfig_of_user()?;
        self.spawn("ui", &["ui", "--port", "0", "--kubeconfig", &kubeconfig.to_string_lossy()])?;
        let log = self.demo_dir.join("ui.log");
        let link = || Some(fs::read_to_string(&log).ok()?.split_once('\n')?.0.to_owned());
        self.until_output("the web UI listens", &["version"], |_| link().is_some())?;
        say(&format!(
            "\nThe web UI: {}\nThe link works once, within ten minutes. For another, run `skiff ui`.",
            link().unwrap_or_default()
        ));
        say(&format!(
            "\nThe cluster keeps running. Use it:\n  export KUBECONFIG={}\n  {} get pods -A -o wide\n  \
                 kubectl get pods -A -o wide\nStop it: cargo xtask demo --stop",
            kubeconfig.display(),
            self.skiff.binary().display()
        ));
        Ok(())
    }

    /// A kubeconfig that can be read by the user who has called sudo, if any.
    fn kubeconfig_of_user(&self) -> Done<PathBuf> {
        let admin = self.kubeconfig(self.active_server);
        let Ok(user) = std::env::var("SUDO_UID") else {
            return Ok(admin);
        };
        let copy = self.demo_dir.join("kubeconfig");
        read(command("install", ["--mode=600", "--owner", &user]).args([&admin, &copy]))?;
        Ok(copy)
    }

    /// Kills all processes and removes all containers, networks and files.
    pub(super) fn stop(mut self) -> Done {
        for (_, child) in std::mem::take(&mut self.processes) {
            kill_process(child);
        }
        clean(&self.demo_dir)
    }

    /// A `skiff` command for this cluster.
    pub(super) fn skiff(&self, args: &[&str]) -> Command {
        let mut command = self.skiff.command(args);
        command.env("KUBECONFIG", self.kubeconfig(self.active_server));
        command
    }

    fn spawn(&mut self, name: &str, args: &[&str]) -> Done {
        let path = self.demo_dir.join(format!("{name}.log"));
        let log = File::options().create(true).append(true).open(&path);
        let log = log.map_err(TaskError::file(&path))?;
        let errors = log.try_clone().map_err(TaskError::file(&path))?;
        let mut command = self.skiff.command(args);
        command
            .env("SKIFF_LOG_LINK_DIR", self.demo_dir.join("log"))
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors);
        let shown = format!("skiff {}", args.first().copied().unwrap_or_default());
        let child = command.spawn().map_err(TaskError::start(&shown))?;
        let pid = self.demo_dir.join(format!("{name}.pid"));
        fs::write(&pid, child.id().to_string()).map_err(TaskError::file(&pid))?;
        self.processes.insert(name.to_owned(), child);
        Ok(())
    }

    /// Fails if any server or agent has exited, with its log in the error.
    fn all_alive(&mut self) -> Done {
        for (name, child) in &mut self.processes {
            if let Ok(Some(status)) = child.try_wait() {
                let log = self.demo_dir.join(format!("{name}.log"));
                let said = fs::read_to_string(log).unwrap_or_default();
                let command = format!("skiff ({name})");
                return Err(TaskError::Exit { command, status, said });
            }
        }
        Ok(())
    }
}

/// Stops a demo that was left running, if there is one.
///
/// # Errors
/// If Docker fails to remove something.
pub(super) fn stop_previous() -> Done {
    let folder = demo_dir();
    let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
    let pids = entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "pid"));
    for path in pids {
        kill_recorded(&path)?;
    }
    clean(&folder)
}

/// Kills the demo's process whose ID is in this file, if it still runs.
pub(super) fn kill_recorded(path: &Path) -> Done {
    let pid = fs::read_to_string(path).unwrap_or_default();
    let Ok(pid) = pid.trim().parse::<u32>() else {
        return Ok(());
    };
    // The PID may have been reused, so check that the command line contains the demo's directory.
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    if String::from_utf8_lossy(&line).contains(&*demo_dir().to_string_lossy()) {
        // Use the shell's built-in `kill`: a minimal Debian has no `kill` program.
        read(&mut command("sh", ["-c", "kill -KILL \"$0\"", &pid.to_string()]))?;
    }
    Ok(())
}

fn clean(folder: &Path) -> Done {
    // A container cannot be removed while its write waits for another copy.
    for node in NODES {
        volumes::kill(&folder.join(node))?;
    }
    for node in NODES {
        volumes::unmount(&folder.join(node))?;
        let label = label(node);
        remove_all(
            &["ps", "--all", "--quiet", "--filter", &label],
            &["rm", "--force", "--volumes"],
        )?;
        remove_all(&["network", "ls", "--quiet", "--filter", &label], &["network", "rm"])?;
    }
    network::remove_rules(&NODES)?;
    if folder.exists() {
        fs::remove_dir_all(folder).map_err(TaskError::file(folder))?;
    }
    Ok(())
}

/// Repeats the Docker commands `list` and `remove` until nothing is listed. Docker rejects the removal of something
/// that is already being removed, or of a network that still has a container.
fn remove_all(list: &[&str], remove: &[&str]) -> Done {
    let began = Instant::now();
    loop {
        let found = ids(list)?;
        if found.is_empty() {
            return Ok(());
        }
        let removed = read(Command::new("docker").args(remove).args(found));
        if removed.is_err() && began.elapsed() > shell::scaled(STEP_TIMEOUT) {
            return removed.map(drop);
        }
        shell::pause(shell::scaled(POLL_INTERVAL));
    }
}

/// The IDs that a Docker listing command prints.
fn ids(list: &[&str]) -> Done<Vec<String>> {
    let found = read(Command::new("docker").args(list))?;
    Ok(found.lines().map(str::to_owned).collect())
}

/// A server's name, which is also the name of its data directory.
pub(super) fn server_name(number: usize) -> String {
    match number {
        0 => "server".to_owned(),
        joined => format!("server-{}", joined + 1),
    }
}

pub(super) fn address(number: usize) -> String {
    format!("127.0.0.1:{}", usize::from(PORT) + number)
}

fn gateway_port(number: usize) -> u16 {
    GATEWAY_PORT.saturating_add(u16::try_from(number).unwrap_or_default())
}

fn label(node: &str) -> String {
    format!("label=io.skiff.node={node}")
}

/// The directory for the demo's data, logs and PID files.
fn demo_dir() -> PathBuf {
    shell::target_dir().join("demo")
}

pub(super) fn kill_process(mut child: Child) {
    // These fail only if the process has already exited, which is fine.
    child.kill().unwrap_or_default();
    drop(child.wait());
}
