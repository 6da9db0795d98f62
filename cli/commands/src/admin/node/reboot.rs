//! `skiff node reboot`: reboots one machine at a time. Never changes an object, so an interruption leaves nothing behind.

mod plan;

use std::time::{Duration, Instant};

use http::Method;
use skiff_api::{Kind, Reason, protocol};
use skiff_client::{ClientError, ListOptions, Request};
use tokio::time::sleep;

use self::plan::{Obstacle, Snapshot};
use crate::args::RebootArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;

/// Interval between snapshots. Each one lists all pods and asks every process.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `skiff node reboot`.
pub(super) async fn run(cluster: &Cluster, args: &RebootArgs) -> Result<(), CliError> {
    let first = Box::pin(observe(cluster)).await?;
    let mut left: Vec<&str> = first.nodes.iter().map(|node| json::name(node)).collect();
    if !args.all {
        let name = args.node.as_deref().unwrap_or_default();
        left = vec![name.strip_prefix("node/").unwrap_or(name)];
    }
    let own_boot_id = skiff_upgrade::reboot::boot_id().ok();
    let is_local = |node: &&str| own_boot_id.as_deref() == Some(first.boot_id(node));
    let local = left.iter().copied().find(is_local);
    if let Some(node) = local
        && left.len() > 1
    {
        print::note(&format!("node/{node} is this machine, so it goes last"));
    }
    let outcome = Box::pin(reboot_each(cluster, &mut left, local, args.timeout)).await;
    if args.all && !left.is_empty() {
        print::note(&format!("Not rebooted: {}", left.join(", ")));
    }
    outcome
}

/// Reboots the nodes in `left`, and removes each one once its reboot has started.
async fn reboot_each(
    cluster: &Cluster,
    left: &mut Vec<&str>,
    local: Option<&str>,
    timeout: Duration,
) -> Result<(), CliError> {
    while !left.is_empty() {
        let mut wait = Wait::new(cluster, timeout);
        let (before, node) = wait.until(|now| now.next(left.as_slice(), local)).await?;
        if before.interrupts_api(node) {
            print::warning(&format!(
                "with fewer than three servers, the API is down while node/{node} reboots"
            ));
        }
        print::line(&format!("Rebooting node/{node}"))?;
        if local == Some(node) {
            print::note(
                "This command cannot wait for its own machine. Once that is back, run: skiff status",
            );
        }
        let mut wait = Wait::new(cluster, timeout);
        request(&mut wait, node, before.boot_id(node)).await?;
        left.retain(|other| *other != node);
        if local != Some(node) {
            wait.until(|now| now.check_back(node, &before)).await?;
            print::line(&format!("node/{node} rebooted"))?;
        }
    }
    Ok(())
}

/// Asks for the reboot. The reboot itself may cut off the response, so this asks again whenever that is still safe.
async fn request(wait: &mut Wait<'_>, node: &str, boot_id: &str) -> Result<(), CliError> {
    loop {
        let request = Request::new(Method::POST, protocol::NODE_REBOOT);
        let request = request.query("node", node).query("bootID", boot_id);
        let Err(error) = Box::pin(wait.cluster.client.bytes(request)).await else {
            return Ok(());
        };
        wait.retry(error).await?;
        let may_repeat = |now: &Snapshot| {
            if now.boot_id(node) == boot_id { now.next(&[node], None).map(drop) } else { Ok(()) }
        };
        wait.until(may_repeat).await?;
    }
}

async fn observe(cluster: &Cluster) -> Result<Snapshot, ClientError> {
    let all = ListOptions::default();
    let client = &cluster.client;
    Ok(Snapshot {
        // Nodes come first, so that everything else is newer than their boot IDs.
        nodes: cluster.list_as(Kind::Node, None, &all).await?,
        status: client.json(Request::get(protocol::CLUSTER_STATUS)).await?,
        view: client.json(Request::get(protocol::UPGRADE_PROCESSES)).await?,
        volumes: cluster.list_as(Kind::PersistentVolume, None, &all).await?,
        budgets: cluster.list_as(Kind::PodDisruptionBudget, None, &all).await?,
        pods: cluster.list_as(Kind::Pod, None, &all).await?,
    })
}

/// A wait with a time limit, which prints its obstacle whenever that changes.
struct Wait<'a> {
    cluster: &'a Cluster,
    deadline: Option<Instant>,
    shown: Option<Obstacle>,
}

impl<'a> Wait<'a> {
    fn new(cluster: &'a Cluster, timeout: Duration) -> Self {
        let deadline = Instant::now().checked_add(timeout);
        Self { cluster, deadline: if timeout.is_zero() { None } else { deadline }, shown: None }
    }

    /// The first snapshot in which `decide` finds no obstacle, and its decision.
    async fn until<T>(
        &mut self,
        decide: impl Fn(&Snapshot) -> Result<T, Obstacle>,
    ) -> Result<(Snapshot, T), CliError> {
        loop {
            match Box::pin(observe(self.cluster)).await {
                Ok(now) => match decide(&now) {
                    Ok(decision) => return Ok((now, decision)),
                    Err(obstacle) => self.pause(obstacle).await?,
                },
                Err(error) => self.retry(error).await?,
            }
        }
    }

    /// Pauses after a failed request, unless it was refused.
    async fn retry(&mut self, error: ClientError) -> Result<(), CliError> {
        let refusals =
            [Reason::BadRequest, Reason::Unauthorized, Reason::Forbidden, Reason::NotFound];
        if refusals.into_iter().any(|reason| error.is(reason)) {
            return Err(error.into());
        }
        let message = error.status().map(|status| status.message.clone());
        self.pause(message.map_or(Obstacle::NoApi, Obstacle::Request)).await
    }

    async fn pause(&mut self, obstacle: Obstacle) -> Result<(), CliError> {
        if let Obstacle::Permanent(refusal) = &obstacle {
            return Err(CliError::Usage(refusal.to_string()));
        }
        if self.deadline.is_some_and(|at| at <= Instant::now()) {
            return Err(CliError::Timeout {
                message: format!("timed out: {obstacle}; see `skiff status`"),
                code: EXIT_TIMEOUT,
            });
        }
        if self.shown.as_ref() != Some(&obstacle) {
            print::note(&format!("Waiting: {obstacle}"));
            self.shown = Some(obstacle);
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
