//! Prints a campaign's timeline, and keeps its logs in `target/soak/`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use crate::skiff::{self, run};

pub(super) struct Timeline {
    /// The directory of the logs.
    pub directory: PathBuf,
    began: Instant,
}

impl Timeline {
    pub(super) fn start(name: &str) -> Self {
        Self { directory: skiff::root().join("target/soak").join(name), began: Instant::now() }
    }

    /// Adds a line.
    pub(super) fn note(&self, text: &str) {
        let time = run(Command::new("date").arg("+%T")).out;
        let seconds = self.began.elapsed().as_secs();
        println!("{} {seconds:5} s  {text}", time.trim());
    }

    /// Writes a file to the directory of the logs.
    pub(super) fn keep(&self, name: &str, text: &str) {
        fs::create_dir_all(&self.directory).expect("create the directory of the logs");
        fs::write(self.directory.join(name), text).expect("write a log");
    }
}
