//! `skiff cluster recover`: offline, makes one surviving server the only member of the cluster. First prints what may
//! be lost. Without a data directory it takes the installed server, which it stops meanwhile.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;
use skiff_api::{json, protocol};
use skiff_client::Request;
use skiff_commands::client::connect;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_control_plane::backup::recovery::{
    self, DataDir, ExaminedStore, Rebuilt, RecoveryError, Survivor, Verdict,
};

use super::install::service::StoppedServer;
use crate::args::{LogArgs, RecoverArgs};
use crate::log;

/// Time limit for asking the installed server, which may be stopped or hung, for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `skiff cluster recover`.
pub(crate) async fn run(args: RecoverArgs) -> Result<(), CliError> {
    log::start(&LogArgs::from_env(), "warn");
    if let Some(dir) = args.data_dir.first() {
        if recover(&args, dir, args.storage_key_file.as_deref()).await? {
            print::line(&format!(
                "Start it as before:\n  skiff server --data-dir {}",
                dir.display()
            ))?;
        }
        return Ok(());
    }
    if has_leader().await {
        return Err(CliError::usage(
            "the cluster has a leader, so there is nothing to recover; see `skiff cluster status`",
        ));
    }
    let server = StoppedServer::stop().await?;
    let key = args.storage_key_file.as_ref().or(server.args.storage_key_file.as_ref());
    let recovered = recover(&args, &server.args.data_dir, key.map(AsRef::as_ref)).await;
    // A recovered server runs at once. Any other is left as it was found.
    let started = if server.was_running || matches!(recovered, Ok(true)) {
        server.start().await
    } else {
        Ok(())
    };
    recovered.and(started)
}

/// Whether the installed server knows a leader. Stopping it could then be an outage.
async fn has_leader() -> bool {
    let Ok(cluster) = connect::installed() else {
        return false;
    };
    cluster.client.set_servers(cluster.client.servers().into_iter().take(1).collect());
    let asked = cluster.client.json::<Value>(Request::get(protocol::SERVERS));
    let servers = tokio::time::timeout(LEADER_TIMEOUT, asked).await;
    matches!(servers, Ok(Ok(servers)) if json::at(&servers, "/leader").is_u64())
}

/// Returns whether the server in `dir` is now the only member, and was meant to be.
async fn recover(args: &RecoverArgs, dir: &Path, key: Option<&Path>) -> Result<bool, CliError> {
    let (data, found) = open(dir, key)?;
    if args.report {
        return report(&found.survivor, args.data_dir.len() < 2).map(|()| false);
    }
    let mut survivors = vec![found.survivor.clone()];
    for other in args.data_dir.iter().skip(1) {
        survivors.push(open(other, None)?.1.survivor);
    }
    for file in &args.survivor {
        survivors.push(read_report(file)?);
    }
    let verdict = recovery::judge(&survivors, 0).map_err(|source| {
        CliError::process("cannot compare the Raft logs of the surviving servers", source)
    })?;
    let mut lines = recovery::explain(&survivors, &verdict);
    if verdict.may_have_lost {
        lines.extend(found.missing_writes());
    }
    lines.iter().try_for_each(|line| print::line(line))?;
    if verdict.done {
        return Ok(args.yes);
    }
    if !args.yes {
        return print::line(proposal(&verdict)).map(|()| false);
    }
    if verdict.needs_force() && !args.force {
        let why = "the cluster was not recovered from this server, because the report above shows a safer option; use --force to recover anyway";
        return Err(CliError::usage(why));
    }
    data.check_off(found.other_voters()).await.map_err(failed)?;
    let rebuilt = data.recover(found, args.bump_revision).map_err(failed)?;
    print::line(&next_steps(&rebuilt)).map(|()| true)
}

fn open(dir: &Path, key: Option<&Path>) -> Result<(DataDir, ExaminedStore), CliError> {
    let data = DataDir::open(dir).map_err(failed)?;
    let data = data.with_storage_key(key.map(Path::to_owned));
    let found = data.examine().map_err(failed)?;
    Ok((data, found))
}

fn failed(source: RecoveryError) -> CliError {
    CliError::process("cannot recover the server", source)
}

fn report(survivor: &Survivor, alone: bool) -> Result<(), CliError> {
    if !alone {
        let message = "--report describes one server: specify exactly one --data-dir";
        return Err(CliError::usage(message));
    }
    let text = serde_json::to_string_pretty(survivor)
        .map_err(|source| CliError::process("cannot write the report", source))?;
    print::line(&text)
}

fn read_report(path: &Path) -> Result<Survivor, CliError> {
    let text = fs::read(path).map_err(CliError::file("read", path))?;
    serde_json::from_slice(&text).map_err(|source| {
        let doing = format!("{} is not a report from `recover --report`", path.display());
        CliError::process(doing, source)
    })
}

const fn proposal(verdict: &Verdict) -> &'static str {
    if verdict.needs_force() {
        return "Nothing was changed.";
    }
    "Nothing was changed. If the other servers are off, and will not be back in time, run the same command with --yes"
}

fn next_steps(rebuilt: &Rebuilt) -> String {
    let mark = &rebuilt.mark;
    format!(
        "Done: this server is now the only member, with {} objects up to log entry {}; resourceVersions \
             continue at {}\nNever start another server with its old data: two clusters would control the same \
             nodes. On each other machine, stop the server and move its data directory away. Then add it again from \
             this machine:\n  skiff node add USER@HOST --server-role    # or: skiff cluster add",
        rebuilt.objects, mark.index, mark.revision
    )
}
