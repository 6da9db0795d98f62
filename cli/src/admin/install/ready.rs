//! Waits until the installed server is a voter or the standby, and the node is ready, and approves the node's gateway.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::{Key, Kind, gateway, protocol};
use skiff_client::{Client, ClientConfig, Identity, Patch, Request, Trust, WriteOptions};
use skiff_commands::client::connect::{self, ADMIN};
use skiff_commands::output::error::CliError;
use skiff_node_agent::AgentConfig;
use skiff_node_agent::identity::IdentityStore;
use skiff_objects::{AnyObject as _, Condition};
use skiff_util::Chain;
use skiff_util::layout::Role;
use tokio::time::{Instant, sleep, timeout};

use super::files;
use super::plan::Service;
use super::systemd::{self, Unit};
use crate::args::{AgentArgs, Connection};
use skiff_api::json as read;

/// Time for a server to copy the cluster's state, or for a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// Time limit for one check, including the client's retries.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until all services are ready.
pub(super) async fn wait(services: &[Service]) -> Result<(), CliError> {
    for service in services {
        if service.role == Role::Server {
            let kubeconfig = Some(service.data_dir().join(ADMIN));
            let connection = Connection { kubeconfig, ..Connection::default() };
            let client = connect::connect_locally(&connection)?.client;
            until(Role::Server, || is_member(&client, service)).await?;
            continue;
        }
        let args: AgentArgs = service.args().map_err(CliError::Usage)?;
        let name = args.name.clone().unwrap_or_else(AgentConfig::default_name);
        let node = Key::cluster(Kind::Node, &name);
        until(Role::Agent, || is_ready(&args, &node, &name)).await?;
        if args.gateway.gateway.is_some() {
            approve_if_server(&node).await?;
        }
    }
    Ok(())
}

/// Repeats a check until it passes. Fails as soon as the service exits.
async fn until<F>(role: Role, check: impl Fn() -> F) -> Result<(), CliError>
where
    F: Future<Output = Result<(), String>>,
{
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        let why = match timeout(CHECK_TIMEOUT, Box::pin(check())).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(why)) => why,
            Err(_) => "the API does not respond".to_owned(),
        };
        if Unit::read(&role.unit()).await?.has_exited() {
            return Err(systemd::failure(role, "has exited").await);
        }
        if Instant::now() > deadline {
            return Err(systemd::failure(role, &format!("is not ready: {why}")).await);
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn cause(error: impl std::error::Error + 'static) -> String {
    Chain(&error).to_string()
}

async fn is_member(client: &Client, server: &Service) -> Result<(), String> {
    let record = std::fs::read(server.data_dir().join("member.json")).map_err(cause)?;
    let record: Value = serde_json::from_slice(&record).map_err(cause)?;
    let request = Request::get(protocol::CLUSTER_STATUS);
    let status: Value = client.json(request).await.map_err(cause)?;
    if read::at(&status, "/leader").as_u64().unwrap_or(0) == 0 {
        return Err("the cluster has no leader; start the other servers".to_owned());
    }
    let own =
        read::items(&status, "/members").iter().find(|member| member.get("id") == record.get("id"));
    match own.map(|member| (read::text(member, "/role"), read::at(member, "/standby") == true)) {
        Some(("leader" | "voter", _) | (_, true)) => Ok(()),
        _ => {
            Err("it has not caught up; check that the other servers can reach its port".to_owned())
        }
    }
}

/// A client with the agent's own certificate, because a machine without a server has no kubeconfig.
pub(super) fn node_client(args: &AgentArgs, name: &str) -> Result<Client, String> {
    let unjoined = || "it has not joined; check --server and the servers' firewalls".to_owned();
    if !files::has_data(Role::Agent, &args.data_dir) {
        return Err(unjoined());
    }
    let store = IdentityStore::open(&args.data_dir).map_err(cause)?;
    let identity = store.identity(name).map_err(cause)?.ok_or_else(unjoined)?;
    let mut servers = args.server.clone();
    servers.extend(store.servers().unwrap_or_default());
    let trust = Trust::from_pem(identity.ca.as_bytes()).map_err(cause)?;
    let mut config = ClientConfig::new(servers, trust);
    let pair = identity.pair.as_bytes();
    config.identity = Some(Identity::from_pem(pair, pair).map_err(cause)?);
    Client::new(config).map_err(cause)
}

async fn is_ready(args: &AgentArgs, node: &Key, name: &str) -> Result<(), String> {
    let client = node_client(args, name)?;
    let node: Value = client.get(node).await.map_err(cause)?;
    match read::condition(&node, "Ready") {
        Some(ready) if Condition::of(ready).status() == "True" => Ok(()),
        Some(ready) => Err(Condition::of(ready).message().to_owned()),
        None => Err("the node has no status".to_owned()),
    }
}

/// Approves the gateway of a node on a server's machine, which holds all the cluster's keys anyway. An administrator
/// can refuse this by setting the label to another value.
async fn approve_if_server(node: &Key) -> Result<(), CliError> {
    if !std::path::Path::new(connect::INSTALLED_KUBECONFIG).exists() {
        return Ok(());
    }
    let client = connect::installed()?.client;
    let found: Value = client.get(node).await?;
    let labels = found.metadata().labels();
    if labels.get(gateway::APPROVED).is_none() {
        let patch = Patch::Merge(json!({"metadata": {"labels": {gateway::APPROVED: "true"}}}));
        let options = WriteOptions::by("skiff-install");
        client.patch::<Value>(node, None, &patch, &options).await?;
    }
    Ok(())
}
