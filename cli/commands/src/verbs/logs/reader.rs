//! Follows one run of one container to its end. After a lost connection, it continues at the next line.

use std::time::Duration;

use skiff_api::{Millis, Reason};
use skiff_client::{Client, Request};
use skiff_operations::objects::logs::{current_run, gap};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::position::{self, Position};
use super::{ContainerLog, since, tail};
use crate::args::LogsArgs;
use crate::output::error::CliError;
use crate::output::print;

/// Delay before a log is requested again after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// How long an unreachable log is waited for once its pod has ended: enough for an agent to restart.
const ENDED_WAIT_MAX: Duration = Duration::from_secs(30);

/// One run of a container.
pub(super) struct Run {
    pub(super) source: ContainerLog,
    pub(super) uid: String,
    pub(super) restart_count: i64,
    /// When the command started, if the run had a log by then. `--tail` and `--since` apply only to such runs.
    pub(super) initial: Option<Instant>,
    /// The pod was deleted before it reported a start, so there may be no such run.
    pub(super) is_unconfirmed: bool,
    /// Cancelled when the pod has ended or was deleted.
    pub(super) pod_ended: CancellationToken,
    /// Cancelled when the pod's status no longer shows this run as running.
    pub(super) ended: CancellationToken,
}

/// Copies a run's log to the output in whole lines. A slow terminal applies backpressure.
pub(super) struct Reader {
    pub(super) run: Run,
    /// Shared by all runs of the container.
    pub(super) position: Position,
    client: Client,
    args: LogsArgs,
    has_opened: bool,
    /// The number of this run's lines that have been printed.
    printed: u64,
}

impl Reader {
    pub(super) fn new(client: Client, args: LogsArgs, run: Run, position: Position) -> Self {
        Self { run, position, client, args, has_opened: false, printed: 0 }
    }

    /// Prints the log until the run has ended.
    pub(super) async fn follow(&mut self) -> Result<(), CliError> {
        let (mut has_ended, mut failures, mut deadline) = (false, 0_u64, None);
        loop {
            let before = self.printed;
            let result = self.copy().await;
            let has_news = self.printed > before;
            if has_news {
                (has_ended, failures, deadline) = (false, 0, None);
            }
            let error = match result {
                // A log without timestamps cannot be resumed.
                Ok(()) if has_news && self.position.resume_at().is_none() => return Ok(()),
                // A response also ends when its server stops or the permission is withdrawn. The log is complete only
                // if a second response has no new lines, and the pod's status agrees.
                Ok(()) if has_ended => match timeout(RETRY, self.run.ended.cancelled()).await {
                    Ok(()) => return Ok(()),
                    Err(_) => {
                        has_ended = false;
                        continue;
                    }
                },
                Ok(()) => {
                    has_ended = true;
                    continue;
                }
                Err(CliError::Client(error)) => error,
                Err(error) => return Err(error),
            };
            if self.run.pod_ended.is_cancelled() {
                deadline = deadline.or(Some(Instant::now() + ENDED_WAIT_MAX));
            }
            let is_lost = error.is_not_found() || deadline.is_some_and(|at| at < Instant::now());
            if is_lost && (has_ended || self.run.is_unconfirmed) {
                return Ok(());
            }
            if error.is_not_found() {
                self.warn("the log was removed before all of it was read");
                return Ok(());
            }
            let permanent = [Reason::Unauthorized, Reason::Forbidden, Reason::BadRequest];
            if is_lost || permanent.into_iter().any(|reason| error.is(reason)) {
                return Err(error.into());
            }
            failures += 1;
            if failures == 2 {
                self.warn(&format!("{}; retrying", CliError::from(error)));
            }
            sleep(RETRY).await;
        }
    }

    /// Requests the log once, and prints the lines that are new.
    async fn copy(&mut self) -> Result<(), CliError> {
        if self.run.initial.is_some() && !self.has_opened && tail(&self.args) == Some(0) {
            self.skip_existing().await?;
        }
        let mut lines = self.client.stream(self.request()).await?.lines();
        self.has_opened = true;
        let (mut overlap, mut is_repeat) = (self.position.overlap(), false);
        let mut expects_repeat = self.printed > 0;
        while let Some(line) = lines.next().await? {
            if self.printed == 0
                && let Some(gap) = gap(&line)
            {
                self.warn(&gap);
                continue;
            }
            let (stamp, text) = position::split(&line);
            is_repeat = stamp.map_or(is_repeat, |stamp| overlap.repeats(stamp));
            if std::mem::take(&mut expects_repeat) && !is_repeat {
                self.warn(
                    "lines may be missing: the node removed them while the connection was lost",
                );
            }
            if is_repeat {
                continue;
            }
            self.print(if self.args.timestamps { &line } else { text })?;
            self.printed += 1;
            if let Some(stamp) = stamp {
                self.position.advance(stamp);
            }
        }
        Ok(())
    }

    /// Moves the position to the current end of the log. With `tailLines=0` there would be no line to resume at.
    async fn skip_existing(&mut self) -> Result<(), CliError> {
        let request = self.base_request().query("tailLines", "1");
        if let (Some(stamp), _) = position::split(&self.client.bytes(request).await?) {
            self.position.advance(stamp);
        }
        self.has_opened = true;
        Ok(())
    }

    fn base_request(&self) -> Request {
        current_run(&self.run.source.pod, &self.run.source.container)
            .query("uid", self.run.uid.clone())
            .query("node", self.run.source.node.clone())
            .query("restartCount", self.run.restart_count.to_string())
            .query("timestamps", "true")
    }

    fn request(&self) -> Request {
        let request = self.base_request().query("follow", "true");
        match (self.position.resume_at(), self.run.initial) {
            (Some(at), _) => request.query("sinceTime", Millis::from(at).rfc3339()),
            (None, Some(began)) => {
                // If an earlier response had no line, then every line is new.
                let tail = if self.has_opened { None } else { tail(&self.args) };
                let has_start = self.args.since.is_some() && !self.has_opened;
                since(request, self.args.since, began.elapsed())
                    .query_opt("tailLines", tail.map(|lines| lines.to_string()))
                    .query_opt("gaps", has_start.then_some("true"))
            }
            (None, None) => request,
        }
    }

    /// Prints a line. A workload's log is copied unchanged, like that of a single pod.
    fn print(&self, line: &[u8]) -> Result<(), CliError> {
        if !self.args.prefix && self.args.selector.is_none() {
            return print::bytes(&[line, b"\n"].concat());
        }
        let prefix = self.args.prefix.then(|| self.run.source.prefix());
        let text = String::from_utf8_lossy(line);
        print::line(&format!("{}{text}", prefix.unwrap_or_default()))
    }

    fn warn(&self, text: &str) {
        print::warning(&format!("{}{text}", self.run.source.prefix()));
    }
}
