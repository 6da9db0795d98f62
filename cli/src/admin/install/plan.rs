//! Decides the settings of the services: the stored ones, then those of a process that was started by hand, then the
//! given flags. Nothing here changes the machine.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use skiff_api::routing::JoinNetwork;
use skiff_commands::output::error::CliError;
use skiff_util::layout::Role;
use skiff_util::route::{self, Route};

use super::running::{self, Running};
use super::systemd::Unit;
use super::{addresses, files};
use crate::args::config::{self, OFF, ON, Settings, find, flags_of};
use crate::args::{AgentArgs, ServerArgs};

/// The key of the data directory.
pub(super) const DATA_DIR: &str = "data-dir";

/// What the user asked for, and the lookups that depend on it.
#[derive(Clone, Debug)]
pub(super) struct Request {
    /// The subcommand.
    pub role: Role,
    /// The given flags, with absolute paths.
    pub flags: Settings,
    /// `--no-agent`.
    pub no_agent: bool,
    /// `--agent-data-dir`.
    pub agent_data_dir: Option<String>,
    /// Looks up the route to `HOST:PORT`.
    pub source: fn(&str) -> Option<Route>,
    /// This machine's address on a private link.
    pub private: Option<IpAddr>,
    /// Whether the kernel has WireGuard.
    pub has_wireguard: fn() -> bool,
    /// The network of the cluster that this machine joins, once a server has described it.
    pub cluster: Option<JoinNetwork>,
    /// Whether a directory holds a cluster's state or a node's identity.
    pub has_data: fn(Role, &Path) -> bool,
}

impl Request {
    /// A request without flags.
    pub(super) fn new(role: Role) -> Self {
        Self {
            role,
            flags: Settings::default(),
            no_agent: false,
            agent_data_dir: None,
            source: |to| route::to(to),
            private: addresses::private(),
            has_wireguard: super::checks::kernel_has_wireguard,
            cluster: None,
            has_data: files::has_data,
        }
    }

    /// Whether the service has yet to create or join a cluster.
    pub(super) fn is_new(&self, service: &Service) -> bool {
        !(self.has_data)(service.role, &service.data_dir())
    }
}

/// What exists of one role on this machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Existing {
    /// The settings in its configuration file.
    pub stored: Option<Settings>,
    /// A process that `skiff install` did not start.
    pub running: Option<Running>,
    /// The state of its unit.
    pub unit: Unit,
    /// Whether its unit file was written by hand.
    pub has_foreign_unit: bool,
}

impl Existing {
    /// Whether the installed service is running.
    pub(super) fn is_running_as_service(&self) -> bool {
        self.unit.is_active() && self.running.is_none() && self.stored.is_some()
    }

    /// The current settings, if the role exists.
    pub(super) fn settings(&self) -> Option<Settings> {
        let Some(running) = &self.running else {
            return self.stored.clone();
        };
        let mut settings = self.stored.clone().unwrap_or_default();
        settings.merge(running.settings.clone());
        Some(settings)
    }

    async fn read(role: Role) -> Result<Self, CliError> {
        let file = role.config();
        let stored = file.exists().then(|| config::read(role, &file));
        let unit = Unit::read(&role.unit()).await.unwrap_or_default();
        // Other processes beside a running service belong to other clusters.
        let is_service = unit.is_active() && running::is_installed(role, unit.pid);
        Ok(Self {
            stored: stored.transpose()?,
            running: if is_service { None } else { running::find(role)? },
            unit,
            has_foreign_unit: files::has_foreign_unit(role),
        })
    }
}

/// Both roles on this machine.
#[derive(Clone, Debug, Default)]
pub(super) struct Machine {
    server: Existing,
    agent: Existing,
}

impl Machine {
    /// Reads the configuration files, units and processes.
    pub(super) async fn read() -> Result<Self, CliError> {
        Ok(Self {
            server: Existing::read(Role::Server).await?,
            agent: Existing::read(Role::Agent).await?,
        })
    }

    /// The current settings of a role, as [`ServerArgs`] or [`AgentArgs`].
    pub(super) fn args<T: clap::Args>(&self, role: Role) -> Option<T> {
        self.of(role).settings()?.parse(role).ok()
    }

    /// What exists of a role.
    pub(super) fn of(&self, role: Role) -> &Existing {
        match role {
            Role::Server => &self.server,
            Role::Agent => &self.agent,
        }
    }
}

/// A service to install.
#[derive(Clone, Debug)]
pub(super) struct Service {
    /// Its role.
    pub role: Role,
    /// All its settings.
    pub settings: Settings,
}

impl Service {
    /// Its data directory.
    pub(super) fn data_dir(&self) -> PathBuf {
        data_dir(self.role, &self.settings)
    }

    /// Its settings as [`ServerArgs`] or [`AgentArgs`].
    pub(super) fn args<T: clap::Args>(&self) -> Result<T, String> {
        self.settings.parse(self.role).map_err(|error| {
            let (role, why) = (self.role, config::summary(&error));
            format!("the settings of the {role} are incomplete or wrong: {why}")
        })
    }
}

/// The data directory in a role's settings, or the default.
pub(super) fn data_dir(role: Role, settings: &Settings) -> PathBuf {
    let named = settings.get(DATA_DIR);
    named.map_or(role.data_dir(), Path::new).to_owned()
}

/// The services to install, in the order in which they start, or the reason to refuse.
pub(super) fn plan(request: &Request, machine: &Machine) -> Result<Vec<Service>, String> {
    let with_agent = match request.role {
        Role::Agent => true,
        Role::Server if request.no_agent => false,
        Role::Server => machine.server.stored.is_none() || machine.agent.settings().is_some(),
    };
    let (server_flags, agent_flags) = split(request, machine, with_agent)?;
    let mut services = Vec::new();
    let mut local = machine.server.settings();
    if request.role == Role::Server {
        let server = server(request, machine, server_flags)?;
        local = Some(server.settings.clone());
        services.push(server);
    }
    if with_agent {
        let mut agent = agent(request, machine, agent_flags, local)?;
        if request.is_new(&agent) {
            addresses::configure(request, services.first(), &mut agent)?;
        }
        services.push(agent);
    }
    if let [server, agent] = services.as_slice() {
        let is_new = |service| request.is_new(service);
        if is_new(server) && server.data_dir() == agent.data_dir() {
            return Err("the server and the agent need different data directories".to_owned());
        }
        if is_new(server) && !is_new(agent) && !server.settings.has("join") {
            return Err("this machine is a node of an existing cluster; to make it a server of that cluster, \
                        run `skiff node add USER@HOST --server-role` on one of its servers"
                .to_owned());
        }
    }
    Ok(services)
}

/// Divides the given flags between the server and the agent.
fn split(
    request: &Request,
    machine: &Machine,
    with_agent: bool,
) -> Result<(Settings, Settings), String> {
    let (mut server, mut agent) = (Settings::default(), Settings::default());
    if request.role == Role::Agent {
        return Ok((server, request.flags.clone()));
    }
    let (of_server, of_agent) = (flags_of(Role::Server), flags_of(Role::Agent));
    let gateway_in_server = !with_agent || has_gateway(machine.server.settings().as_ref());
    for (key, values) in &request.flags.0 {
        let (to_server, to_agent) = match key.as_str() {
            DATA_DIR | "token" => (true, false),
            _ if key.starts_with("gateway") => (gateway_in_server, !gateway_in_server),
            _ => (find(&of_server, key).is_some(), with_agent && find(&of_agent, key).is_some()),
        };
        if !to_server && !to_agent {
            return Err(format!(
                "--{key} is a flag of the agent, and this machine has none; add one with `skiff install agent`"
            ));
        }
        for (wanted, settings) in [(to_server, &mut server), (to_agent, &mut agent)] {
            if wanted {
                settings.0.insert(key.clone(), values.clone());
            }
        }
    }
    if let Some(directory) = &request.agent_data_dir {
        agent.set(DATA_DIR, directory);
    }
    Ok((server, agent))
}

fn has_gateway(settings: Option<&Settings>) -> bool {
    let gateway = settings.and_then(|settings| settings.get("gateway"));
    gateway.is_some_and(|gateway| gateway != OFF)
}

/// The existing settings with the given flags on top.
fn merged(
    request: &Request,
    role: Role,
    existing: &Existing,
    flags: Settings,
) -> Result<Service, String> {
    if existing.has_foreign_unit && existing.settings().is_none() {
        return Err(format!(
            "{} was written by hand and is not running; start it so that its flags can be taken over, or delete it",
            role.unit_file().display()
        ));
    }
    let mut settings = existing.settings().unwrap_or_default();
    let stored = existing
        .stored
        .as_ref()
        .map(|stored| data_dir(role, stored))
        .filter(|directory| (request.has_data)(role, directory));
    let old = stored.unwrap_or_else(|| data_dir(role, &settings));
    settings.merge(flags);
    settings.set_default(DATA_DIR, role.data_dir().to_string_lossy());
    if (request.has_data)(role, &old)
        && existing.settings().is_some()
        && data_dir(role, &settings) != old
    {
        return Err(format!(
            "the {role} has its data in {}; to move it, stop the {role}, move the directory, and repeat this command",
            old.display()
        ));
    }
    Ok(Service { role, settings })
}

fn server(request: &Request, machine: &Machine, flags: Settings) -> Result<Service, String> {
    let mut server = merged(request, Role::Server, &machine.server, flags)?;
    let args: ServerArgs = server.args()?;
    let has_token = args.token.token.is_some() || args.token.token_file.is_some();
    if !request.is_new(&server) {
        return Ok(server);
    }
    if args.join.is_empty() == has_token {
        return Err("joining a cluster needs both --join and --token-file; create a token with \
                    `skiff token create --for-server`"
            .to_owned());
    }
    if let Some(address) = addresses::to_advertise(request, &args, machine.args(Role::Agent)) {
        server.settings.set_default("advertise", address.to_string());
    }
    Ok(server)
}

/// `local` has the settings of a server on this machine.
fn agent(
    request: &Request,
    machine: &Machine,
    flags: Settings,
    local: Option<Settings>,
) -> Result<Service, String> {
    let mut agent = merged(request, Role::Agent, &machine.agent, flags)?;
    let is_new = request.is_new(&agent);
    let settings = &mut agent.settings;
    let lacks_token = !settings.has("token") && !settings.has("token-file");
    let Some(server) = local else {
        if !settings.has("server") || (lacks_token && is_new) {
            return Err(
                "an agent needs --server https://HOST:6443 and --token-file FILE; create a token \
                        with `skiff token create`"
                    .to_owned(),
            );
        }
        return agent.args::<AgentArgs>().map(|_| agent.clone());
    };
    let is_readdressed = request.flags.has("advertise") || request.flags.has("listen");
    if is_readdressed || !settings.has("server") {
        let args = server.parse(Role::Server);
        let args = args.map_err(|error| config::summary(&error))?;
        settings.set("server", local_url(request, &args));
    }
    if lacks_token {
        let file = data_dir(Role::Server, &server).join("agent.token");
        settings.set("token-file", file.to_string_lossy());
    }
    let is_added = machine.agent.settings().is_none();
    if let Some(name) = server.get("name")
        && is_added
    {
        settings.set_default("name", name);
    }
    let gets_server = machine.server.settings().is_none() && machine.agent.running.is_none();
    if (is_added || gets_server) && !has_gateway(Some(&server)) {
        settings.set_default("gateway", ON);
    }
    agent.args::<AgentArgs>().map(|_| agent.clone())
}

/// The URL of the server for the agent beside it. The agent derives the node's address from it, so it is the advertised
/// address if this machine has that address.
fn local_url(request: &Request, server: &ServerArgs) -> String {
    let listen = server.listen();
    let port = listen.port();
    if !listen.ip().is_unspecified() {
        return format!("https://{listen}");
    }
    let mut candidates =
        server.advertise.iter().flat_map(|host| [host.clone(), format!("{host}:{port}")]);
    let is_own = |route: Route| route.from == route.to.ip() && route.to.port() == port;
    let own = candidates.find(|address| (request.source)(address).is_some_and(is_own));
    let loopback = || format!("127.0.0.1:{port}");
    format!("https://{}", own.unwrap_or_else(loopback))
}

#[cfg(test)]
mod tests;
