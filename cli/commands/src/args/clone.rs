//! Arguments of `skiff clone` and `skiff backup drill`.

use std::time::Duration;

use clap::Args;
use skiff_engine::policy::backup::{contents, drill::Check};

use super::{VersionFormat, parse_duration};

/// The longest accepted period, in seconds: ten years.
const SECONDS_MAX: u64 = 3650 * 24 * 3600;

/// Arguments of `skiff clone`.
#[derive(Clone, Debug, Args)]
pub struct CloneArgs {
    /// Namespace to copy
    #[arg(value_name = "NAMESPACE")]
    pub original: String,
    /// Name of the new namespace
    pub new: String,
    /// Copy the newest backup finished by this time: 2026-03-01T14:00Z, or an age such as 2h [default: the running namespace]
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
    /// Backup schedule for --at [default: the only one]
    #[arg(long, value_name = "NAME", requires = "at")]
    pub schedule: Option<String>,
    /// Delete the clone and its data after this time
    #[arg(long, value_name = "TIME", default_value = "3d", value_parser = period)]
    pub ttl: Duration,
    /// Let the clone's pods connect to everything except the original's pods
    #[arg(long)]
    pub allow_egress: bool,
    /// Serve the clone at NEW.clone.HOST, which anyone can guess [default: at names with a random part]
    #[arg(long)]
    pub publish: bool,
    /// Output format [default: text]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<VersionFormat>,
}

/// Arguments of `skiff backup drill`.
#[derive(Clone, Debug, Args)]
pub struct DrillArgs {
    /// Namespace to test; settings that are not given are those of its scheduled drill [default: show all scheduled drills]
    #[arg(value_name = "NAMESPACE")]
    pub original: Option<String>,
    /// Schedule the drill with this interval, such as 7d, instead of running it here
    #[arg(long, value_name = "TIME", value_parser = period, requires = "original")]
    pub every: Option<Duration>,
    /// Command that must succeed in the clone, as 'deploy/db: COMMAND' [default: all workloads must become ready]
    #[arg(long, value_parser = check, requires = "original")]
    pub check: Option<Check>,
    /// How long the restored clone may take to pass [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = period, requires = "original")]
    pub timeout: Option<Duration>,
    /// Backup schedule whose newest backup to test [default: the only one]
    #[arg(long, value_name = "NAME", requires = "original")]
    pub schedule: Option<String>,
    /// Remove the scheduled drill
    #[arg(long, requires = "original", conflicts_with_all = ["every", "check", "timeout", "schedule"])]
    pub remove: bool,
}

#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("write a duration from 1s to 3650d")]
    Period,
    #[error("write 'KIND/NAME: COMMAND', with a shell command or a JSON array of words")]
    Check,
}

fn period(text: &str) -> Result<Duration, Invalid> {
    let parsed = parse_duration(text).ok();
    parsed.filter(|period| (1..=SECONDS_MAX).contains(&period.as_secs())).ok_or(Invalid::Period)
}

fn check(text: &str) -> Result<Check, Invalid> {
    let (target, script) = text.split_once(':').ok_or(Invalid::Check)?;
    if target.split_whitespace().count() != 1 {
        return Err(Invalid::Check);
    }
    Ok(Check {
        target: target.trim().to_owned(),
        command: contents::command(script).ok_or(Invalid::Check)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_needs_a_target_and_a_command() {
        let cases = [
            ("deploy/db: wget a:80", Some("deploy/db /bin/sh|-c|wget a:80")),
            (r#"db-0:["a", "b"]"#, Some("db-0 a|b")),
            ("wget http://a", None),
            ("deploy/db: ", None),
            (": true", None),
        ];
        for (text, expected) in cases {
            let found =
                check(text).map(|check| format!("{} {}", check.target, check.command.join("|")));
            assert_eq!(found.ok().as_deref(), expected, "{text}");
        }
    }
}
