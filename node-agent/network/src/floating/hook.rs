//! Runs the administrator's command that routes a floating address to this machine, on a network where ARP cannot.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::task::JoinSet;

/// Timeout for one run. Some providers' APIs take a minute to move an address.
const RUN_MAX: Duration = Duration::from_secs(120);
/// Delay after the first failure. It doubles, because some providers allow only 50 requests an hour.
const RETRY: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// The runs of the hook for one address. Dropping this kills a running command.
#[derive(Debug, Default)]
pub(super) struct Hook {
    running: JoinSet<Result<(), String>>,
    /// When the command must run next; `None` if the address is routed here.
    due: Option<Duration>,
    /// The delay after the last run, if that has failed.
    delay: Duration,
    /// Why the last run failed.
    pub(super) failure: Option<String>,
}

impl Hook {
    /// Asks for a run, because the address may have been elsewhere.
    pub(super) fn request(&mut self, now: Duration) {
        self.due.get_or_insert(now);
    }

    fn record(&mut self, failure: Option<String>, now: Duration) {
        self.failure = failure;
        if self.failure.is_some() {
            self.delay = (self.delay * 2).clamp(RETRY, RETRY_MAX);
            self.due = Some(now + self.delay);
        } else {
            self.delay = Duration::ZERO;
        }
    }

    /// Collects the result of a run, and starts the next one if it is due.
    pub(super) fn step(&mut self, program: &Path, address: Ipv4Addr, node: &str, now: Duration) {
        if let Some(ended) = self.running.try_join_next() {
            self.record(ended.unwrap_or_else(|error| Err(error.to_string())).err(), now);
        }
        if self.running.is_empty() && self.due.take_if(|due| *due <= now).is_some() {
            let mut command = skiff_util::systemd::command(program);
            // The output goes to the agent's log, and never to an Event: it may contain the provider's credentials.
            command.arg(address.to_string()).arg(node).stdin(Stdio::null());
            command.env_remove("SKIFF_TOKEN").kill_on_drop(true);
            self.running.spawn(run(command));
        }
    }
}

async fn run(mut command: Command) -> Result<(), String> {
    let why = match tokio::time::timeout(RUN_MAX, command.status()).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("failed with {status}; its output is in the agent's log"),
        Ok(Err(error)) => format!("cannot be started: {error}"),
        Err(_) => format!("did not finish within {RUN_MAX:?}"),
    };
    Err(format!("the command in --address-hook {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_hook_backs_off_until_it_succeeds() {
        let mut hook = Hook::default();
        let fail = |hook: &mut Hook| {
            hook.record(Some(String::new()), Duration::ZERO);
            hook.request(Duration::ZERO);
            hook.due.take().unwrap().as_secs()
        };
        assert_eq!([(); 8].map(|()| fail(&mut hook)), [5, 10, 20, 40, 80, 160, 300, 300]);
        hook.record(None, Duration::ZERO);
        assert_eq!(fail(&mut hook), 5);
    }
}
