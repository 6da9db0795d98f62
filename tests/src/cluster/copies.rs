//! Finds an agent's volume processes and mounts, which are designed to outlive it, and removes them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use ring::digest::{SHA256, digest};
use rustix::process::{Pid, Signal, kill_process};

use super::resolvers;
use crate::skiff::run;

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn mount_root(data_dir: &Path) -> PathBuf {
    let hash = hex::encode(digest(&SHA256, data_dir.as_os_str().as_encoded_bytes()));
    format!("/run/skiff-volumes-{hash:.12}").into()
}

/// The mount points of an agent's replicated volumes.
#[must_use]
pub fn mounts(data_dir: &Path) -> Vec<PathBuf> {
    entries(&mount_root(data_dir))
}

/// An agent's volume processes.
#[must_use]
pub fn processes(data_dir: &Path) -> Vec<Pid> {
    entries(&data_dir.join("replicated")).iter().filter_map(|dir| resolvers::running(dir)).collect()
}

/// Sends a signal to an agent's volume processes.
pub fn signal(data_dir: &Path, signal: Signal) {
    for pid in processes(data_dir) {
        kill_process(pid, signal).unwrap_or_default();
    }
}

/// Kills a stopped agent's volume processes and unmounts their volumes, as a power cut does. The kernel removes each
/// loop device with the last container that uses it.
pub fn kill(data_dir: &Path) {
    signal(data_dir, Signal::KILL);
    for mount in mounts(data_dir) {
        run(Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&mount));
        fs::remove_dir(mount).unwrap_or_default();
    }
    fs::remove_dir(mount_root(data_dir)).unwrap_or_default();
}

/// Calls [`kill`] for all agents in a cluster's directory.
pub(crate) fn kill_all(folder: &Path) {
    for parent in ["", "agents", "dev/agents"] {
        entries(&folder.join(parent)).iter().for_each(|dir| kill(dir));
    }
}

/// Makes a closed copy compute its checksums from what its image holds now, as after an upgrade.
pub fn forget_checksums(data_dir: &Path, image: &Path) {
    let marks = image.with_file_name("intents");
    fs::remove_file(&marks).expect("delete the write-intent marks");
    signal(data_dir, Signal::KILL);
    let limit = crate::storage_hosts::RECOVERY_MAX;
    crate::wait::until("the volume process restarts", limit, || {
        marks.exists().then_some(()).ok_or("no marks".to_owned())
    });
}
