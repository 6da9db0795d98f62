//! Holds a little space and some inodes in a data directory, and releases them when the disk is full. The process can
//! then still record what frees the disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::ticks::next_tick;

/// The directory's name. It holds no data, and may be deleted at any time.
pub const DIRECTORY: &str = "ballast";

const FILES: u64 = 256;
const BYTES: u64 = 32 << 20;
const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until dropped.
pub async fn maintain(data_dir: PathBuf) {
    loop {
        next_tick(INTERVAL).await;
        let data_dir = data_dir.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || adjust(&data_dir)).await {
            tracing::debug!(%error, "cannot adjust the ballast");
        }
    }
}

fn adjust(data_dir: &Path) -> io::Result<()> {
    let disk = statvfs(data_dir)?;
    // The blocks that are reserved for root serve it as a ballast already.
    let blocks = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
    let inodes = if disk.f_files == 0 { u64::MAX } else { disk.f_ffree };
    // How many more ballasts would fit.
    let room = (blocks.saturating_mul(disk.f_frsize) / BYTES).min(inodes / FILES);
    let ballast = data_dir.join(DIRECTORY);
    if room == 0 && ballast.exists() {
        tracing::warn!(directory = %data_dir.display(), "the disk is full; releasing the ballast");
        fs::remove_dir_all(ballast)?;
    } else if room >= 8 && !ballast.join(FILES.to_string()).exists() {
        // If this fails for another reason than an unfinished ballast, so does the next step.
        fs::create_dir(&ballast).ok();
        for number in 1..=FILES {
            let file = File::create(ballast.join(number.to_string()))?;
            // Some file systems cannot reserve space.
            fallocate(file, FallocateFlags::KEEP_SIZE, 0, BYTES / FILES).ok();
        }
    }
    Ok(())
}
