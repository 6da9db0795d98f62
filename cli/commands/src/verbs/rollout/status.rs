//! `skiff rollout status`: watches a rollout and reports which pod is blocking it.

use serde_json::Value;
use skiff_api::Key;
use skiff_operations::objects::blocking;
use skiff_operations::objects::rollout::{self, State};
use tokio::time::{Instant, sleep};

use super::{POLL_INTERVAL, workloads};
use crate::args::StatusArgs;
use crate::client::connect::Cluster;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;

pub(super) async fn run(cluster: &Cluster, args: &StatusArgs) -> Result<(), CliError> {
    let deadline = (!args.timeout.is_zero()).then(|| Instant::now() + args.timeout);
    for key in workloads(cluster, &args.target.resources)? {
        follow(cluster, &key, args.watch, deadline).await?;
    }
    Ok(())
}

async fn follow(
    cluster: &Cluster,
    key: &Key,
    watch: bool,
    deadline: Option<Instant>,
) -> Result<(), CliError> {
    let mut told = None;
    let mut problem = None;
    let mut next_question = Instant::now();
    loop {
        let workload: Value = cluster.client.get(key).await?;
        let waiting = match rollout::evaluate(key.kind, &workload) {
            State::Done(text) => return print::line(&text),
            State::Failed(why) => {
                return Err(CliError::Failed(
                    blocking::explained(&cluster.client, key, &why).await,
                ));
            }
            State::Waiting(text) => text,
        };
        if next_question <= Instant::now() {
            problem =
                blocking::first(&cluster.client, key).await.filter(|problem| !problem.is_passing());
            next_question = Instant::now() + blocking::INTERVAL;
        }
        // A problem's text has times and counts, which are no news.
        let news = Some((waiting.clone(), problem.as_ref().map(|problem| problem.cause)));
        if news != told {
            let cause = problem.as_ref().map(|problem| format!(" ({})", blocking::line(problem)));
            print::line(&format!("{waiting}{}", cause.unwrap_or_default()))?;
            told = news;
        }
        if !watch {
            return Ok(());
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let kind = key.kind.info().singular;
            let why = blocking::explained(&cluster.client, key, &waiting).await;
            return Err(CliError::Timeout {
                message: format!("timed out waiting for {kind} {:?}: {why}", key.name),
                code: EXIT_TIMEOUT,
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
