//! `skiff cluster recover`: offline, makes one surviving server the only member of the cluster. First prints what may
//! be lost.

use std::fs;
use std::path::Path;

use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_control_plane::backup::recovery::{
    self, DataDir, ExaminedStore, Rebuilt, RecoveryError, Survivor, Verdict,
};

use crate::args::{LogArgs, RecoverArgs};
use crate::log;

/// Runs `skiff cluster recover`.
pub(crate) fn run(args: &RecoverArgs) -> Result<(), CliError> {
    log::start(&LogArgs::from_env(), "warn");
    let Some((dir, others)) = args.data_dir.split_first() else {
        return Err(CliError::usage("specify a data directory with --data-dir"));
    };
    let (data, found) = open(dir, args.storage_key_file.as_deref())?;
    if args.report {
        return report(&found.survivor, others.is_empty());
    }
    let mut survivors = vec![found.survivor.clone()];
    for other in others {
        survivors.push(open(other, None)?.1.survivor);
    }
    for file in &args.survivor {
        survivors.push(read_report(file)?);
    }
    let verdict = recovery::judge(&survivors, 0).map_err(|source| {
        CliError::process("cannot compare the Raft logs of the surviving servers", source)
    })?;
    for line in recovery::explain(&survivors, &verdict) {
        print::line(&line)?;
    }
    if verdict.done {
        return Ok(());
    }
    if !args.yes {
        return print::line(&proposal(dir, &verdict));
    }
    if verdict.needs_force() && !args.force {
        let why = "the cluster was not recovered from this server, because the report above shows a safer option; use --force to recover anyway";
        return Err(CliError::usage(why));
    }
    let mut config = data.store().map_err(failed)?;
    let rebuilt = recovery::rebuild(&mut config, found, args.bump_revision).map_err(failed)?;
    print::line(&next_steps(dir, &rebuilt))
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

fn proposal(dir: &Path, verdict: &Verdict) -> String {
    if verdict.needs_force() {
        return "Nothing was changed.".into();
    }
    format!(
        "Nothing was changed. If the other servers are permanently lost, run the same command with --yes; \
             then start the server on {}",
        dir.display()
    )
}

fn next_steps(dir: &Path, rebuilt: &Rebuilt) -> String {
    let (dir, mark) = (dir.display(), &rebuilt.mark);
    format!(
        "Done: this server is now the only member, with {} objects up to log entry {}; resourceVersions \
             continue at {}\nStart it as before:\n  skiff server --data-dir {dir}\nNever start another server \
             with its old data: two clusters would control the same nodes. On each other machine, stop the \
             server, move its data directory away and rejoin:\n  mv DIR DIR.old\n  skiff server --data-dir \
             DIR --join https://HOST:PORT --token-file FILE\nOn this machine, `skiff cluster add` prints that \
             command with a token.",
        rebuilt.objects, mark.index, mark.revision
    )
}
