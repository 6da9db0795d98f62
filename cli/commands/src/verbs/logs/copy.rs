//! Copies logs to standard output, each with one request.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use skiff_api::Millis;
use skiff_client::{ByteStream, Request};
use skiff_operations::objects::logs::gap;
use tokio::time::timeout;

use super::{ContainerLog, period, position, report_error, tail};
use crate::args::LogsArgs;
use crate::client::connect::Cluster;
use crate::output::error::CliError;
use crate::output::print;

/// The logs of a node that takes longer to answer are printed after those of the others.
const PATIENCE: Duration = Duration::from_secs(1);

/// Prints logs one after the other.
pub(super) async fn print_each(
    cluster: &Cluster,
    args: &LogsArgs,
    logs: Vec<(ContainerLog, Request)>,
) -> Result<(), CliError> {
    if let ([(source, request)], false) = (logs.as_slice(), args.prefix) {
        let mut stream = cluster.client.stream(request.clone()).await?;
        if period(args).is_bounded() {
            return lines(stream, args, source).await;
        }
        // The log may be binary.
        while let Some(data) = stream.next().await? {
            print::bytes(&data)?;
        }
        return Ok(());
    }
    let mut slow_nodes = BTreeSet::new();
    let mut postponed = Vec::new();
    let mut outcome = Ok(());
    for (source, request) in &logs {
        if !slow_nodes.contains(&source.node)
            && let Ok(opened) = timeout(PATIENCE, cluster.client.stream(request.clone())).await
        {
            let copied = async { lines(opened?, args, source).await }.await;
            copied.or_else(|error| report_error(error, source, &mut outcome))?;
        } else {
            slow_nodes.insert(&source.node);
            postponed.push((source, request));
        }
    }
    for (source, request) in postponed {
        let copied =
            async { lines(cluster.client.stream(request.clone()).await?, args, source).await };
        copied.await.or_else(|error| report_error(error, source, &mut outcome))?;
    }
    outcome
}

/// Copies a log line by line, up to the end of the period.
pub(super) async fn lines(
    log: ByteStream,
    args: &LogsArgs,
    source: &ContainerLog,
) -> Result<(), CliError> {
    let prefix = if args.prefix { source.prefix() } else { String::new() };
    let period = period(args);
    let mut lines = log.lines();
    let mut is_first = true;
    // A node counts the last lines from the end of the log, and not from that of the period.
    let count = args.until.and(tail(args)).and_then(|count| usize::try_from(count).ok());
    let mut last = VecDeque::new();
    while let Some(line) = lines.next().await? {
        let mut shown = &*line;
        if period.is_bounded() {
            if std::mem::take(&mut is_first)
                && let Some(gap) = gap(&line)
            {
                print::warning(&format!("{}{gap}", source.prefix()));
                continue;
            }
            let (stamp, text) = position::split(&line);
            if stamp.is_some_and(|stamp| period.ends_before(Millis::from(stamp))) {
                break;
            }
            if !args.timestamps {
                shown = text;
            }
        }
        let shown = format!("{prefix}{}", String::from_utf8_lossy(shown));
        if let Some(count) = count {
            last.push_back(shown);
            last.drain(..last.len().saturating_sub(count));
        } else {
            print::line(&shown)?;
        }
    }
    last.iter().try_for_each(|line| print::line(line))
}
