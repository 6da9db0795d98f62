//! `skiff volume convert`, `promote`, `scrub`, and `move` for replicated claims. The cluster does the work, so that
//! continues if a command is interrupted.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_api::quantity::size;
use skiff_api::volume::replicated::{CopyState, Health, Operation, Record};
use skiff_api::{Key, protocol};
use tokio::time::{Instant, sleep};

use super::{Claim, volume_key};
use crate::output::error::CliError;
use crate::output::print;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A command stops waiting after this long without a running rebuild or scrub.
const STALL_MAX: Duration = Duration::from_secs(90);

fn node_name(argument: &str) -> String {
    argument.strip_prefix("node/").unwrap_or(argument).into()
}

/// What a rebuild is doing, if one is running.
fn rebuild_progress(record: &Record) -> Option<String> {
    Some(format!("Building the copy: {}%", record.percent()?))
}

fn scrub_progress(record: &Record) -> Option<String> {
    let can_run = record.health != Health::Unavailable && record.unchecked().next().is_none();
    can_run.then(|| format!("Checking the copies: {}%", record.scrub.percent))
}

impl Claim {
    pub(super) async fn convert(&self, node: Option<&str>) -> Result<(), CliError> {
        let node = node.map(node_name);
        let copy = self.operate(Operation::Convert { node }).await?;
        self.move_into(&copy).await?;
        print::line(&format!(
            "{name} is converted, and its containers can start. Its manifest needs no change.\n\
             The previous data is kept until you run `skiff volume purge --previous {name} -n {}`",
            self.key.namespace,
            name = self.key.name
        ))?;
        self.until_copied().await
    }

    /// Waits until a converted claim has its other copies.
    pub(crate) async fn until_copied(&self) -> Result<(), CliError> {
        self.print_copies(&self.wait(|record| record.health != Health::Rebuilding).await?)
    }

    pub(super) async fn move_copy(&self, node: &str, from: Option<&str>) -> Result<(), CliError> {
        let (node, from) = (node_name(node), from.map(node_name));
        let to = node.clone();
        self.operate(Operation::Move { to, from: from.clone() }).await?;
        let record = self.wait(|record| record.moving_to.as_ref() != Some(&node)).await?;
        let has_stayed = from.is_some_and(|from| record.copies.contains_key(&from));
        if record.state(&node) == CopyState::InSync && !has_stayed {
            self.print_copies(&record)
        } else {
            Err(self.failure(&format!("no copy was moved to {node}")))
        }
    }

    pub(super) async fn promote(&self, node: &str, is_confirmed: bool) -> Result<(), CliError> {
        let (node, record) = (node_name(node), self.record(&self.volume)?);
        let loss = record.promotion_loss(&node).map_err(|why| {
            let Key { name, namespace, .. } = &self.key;
            CliError::Failed(format!("{why}; see `skiff why pvc/{name} -n {namespace}`"))
        })?;
        let others = record.given_up_for(&node);
        print::line(&format!(
            "{loss}\nThe data on {} will be overwritten or deleted as soon as that node is reachable.",
            others.join(" and ")
        ))?;
        if !is_confirmed {
            return Err(CliError::usage("nothing was changed; use --yes to accept this loss"));
        }
        self.operate(Operation::Promote { node: node.clone(), version: record.placement.version })
            .await?;
        let record = self.wait(|record| record.promoting.is_none()).await?;
        if record.placement.primary != node || record.health == Health::Unavailable {
            return Err(self.failure(&format!("the copy on {node} was not promoted")));
        }
        print::line(&format!("{} is served from node {node}", self.key.name))
    }

    pub(super) async fn scrub(&self, keep: Option<&str>) -> Result<(), CliError> {
        let keep = keep.map(node_name);
        let operation = Operation::Scrub { keep: keep.clone() };
        self.operate(operation).await?;
        let is_done = |record: &Record| record.scrub.request.is_none();
        let record = self.follow(is_done, scrub_progress).await?;
        let verb = keep.as_ref().map_or("Repaired", |_| "Rewrote");
        for (node, bytes) in &record.scrub.repaired_bytes {
            print::line(&format!("{verb} {} on {node}", size(*bytes)))?;
        }
        if let Some(problem) = &record.problem {
            print::warning(problem);
        }
        let name = &self.key.name;
        if record.scrub.damaged_bytes > 0 {
            return Err(CliError::Failed(format!(
                "no copy can repair {} of {name}; `skiff why pvc/{name} -n {}` shows what to do",
                size(record.scrub.damaged_bytes),
                self.key.namespace
            )));
        }
        let nodes = record.healthy().collect::<Vec<_>>().join(" and ");
        print::line(&match keep {
            Some(node) => format!(
                "{name} now has the data of {node}, which no checksum has confirmed; have the application check it"
            ),
            None => format!("{name} is intact on {nodes}"),
        })
    }

    async fn operate(&self, operation: Operation) -> Result<String, CliError> {
        Ok(self.post(protocol::VOLUME_REPLICATION, json!(operation)).await?)
    }

    fn record(&self, volume: &Value) -> Result<Record, CliError> {
        Record::of(volume)
            .ok_or_else(|| CliError::Failed(format!("claim {} is not replicated", self.key.name)))
    }

    async fn wait(&self, is_done: impl Fn(&Record) -> bool) -> Result<Record, CliError> {
        self.follow(is_done, rebuild_progress).await
    }

    /// Shows the volume's `progress` until `is_done`.
    async fn follow(
        &self,
        is_done: impl Fn(&Record) -> bool,
        progress: fn(&Record) -> Option<String>,
    ) -> Result<Record, CliError> {
        let (key, mut shown, mut active) = (volume_key(self.volume_name()?), None, Instant::now());
        loop {
            let record = self.record(&self.session.client.get(&key).await?)?;
            if is_done(&record) {
                return Ok(record);
            }
            if let Some(line) = progress(&record) {
                active = Instant::now();
                if shown.as_ref() != Some(&line) {
                    print::note(shown.insert(line));
                }
            } else if active.elapsed() > STALL_MAX {
                return Err(self.failure("there is no progress, but the cluster keeps trying"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn print_copies(&self, record: &Record) -> Result<(), CliError> {
        record.problem.iter().for_each(|problem| print::warning(problem));
        let nodes: Vec<_> = record.healthy().collect();
        if record.wanted_copies == 1 {
            print::note("The cluster has one machine. The other copies follow when more join.");
        }
        print::line(&format!(
            "{} is {} on {}",
            self.key.name,
            record.summary(),
            nodes.join(" and ")
        ))
    }

    fn failure(&self, what: &str) -> CliError {
        let (name, namespace) = (&self.key.name, &self.key.namespace);
        CliError::Failed(format!("{what}; `skiff describe pvc {name} -n {namespace}` shows why"))
    }
}
