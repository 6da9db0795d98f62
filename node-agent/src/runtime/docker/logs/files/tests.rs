//! Tests of reading log files while Docker rotates them.

use std::fs;

use super::*;

fn record(number: usize) -> String {
    let text = format!("{number}\n");
    serde_json::json!({"log": text, "stream": "stdout", "time": "2026-11-23T01:46:02Z"}).to_string()
        + "\n"
}

/// A simulated Docker container log that rotates through at most three files.
struct Log {
    dir: tempfile::TempDir,
    written: usize,
}

impl Log {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("log"), "").unwrap();
        Self { dir, written: 0 }
    }

    fn path(&self, number: usize) -> PathBuf {
        let name = match number {
            0 => "log".to_owned(),
            number => format!("log.{number}"),
        };
        self.dir.path().join(name)
    }

    fn write(&mut self, records: usize) {
        let more = (self.written..self.written + records).map(record);
        let text = fs::read_to_string(self.path(0)).unwrap() + &more.collect::<String>();
        fs::write(self.path(0), text).unwrap();
        self.written += records;
    }

    fn rotate(&self) {
        for number in [1, 0] {
            if self.path(number).exists() {
                fs::rename(self.path(number), self.path(number + 1)).unwrap();
            }
        }
        fs::write(self.path(0), "").unwrap();
    }
}

async fn numbers(files: &mut Files) -> Vec<usize> {
    let mut numbers = Vec::new();
    while let Some(records) = files.next().await.unwrap() {
        for record in records.split_inclusive(|byte| *byte == b'\n') {
            let record: serde_json::Value = serde_json::from_slice(record).unwrap();
            numbers.push(record["log"].as_str().unwrap().trim().parse().unwrap());
        }
    }
    numbers
}

#[tokio::test]
async fn every_record_comes_once_and_in_order_over_many_files() {
    let mut log = Log::new();
    log.write(2);
    log.rotate();
    log.write(2);
    let mut files = Files::open(log.path(0), true).await.unwrap();
    let mut found = Vec::new();
    for turn in 0..10 {
        log.write(3);
        if turn % 3 == 0 {
            found.extend(numbers(&mut files).await);
        }
        // The reader falls behind, so rotation deletes files that it has not read yet.
        log.rotate();
        files.open_rotated().await.unwrap();
    }
    log.write(1);
    found.extend(numbers(&mut files).await);
    assert_eq!(found, (0..log.written).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_read_without_follow_stops_at_the_current_end() {
    let mut log = Log::new();
    log.write(5);
    let mut files = Files::open(log.path(0), false).await.unwrap();
    log.rotate();
    log.write(5);
    files.open_rotated().await.unwrap();
    assert_eq!(numbers(&mut files).await, [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn the_last_lines_are_found_in_whatever_file() {
    let mut log = Log::new();
    log.write(4);
    log.rotate();
    log.write(2);
    for (count, expected) in
        [(0, vec![]), (1, vec![5]), (2, vec![4, 5]), (3, vec![3, 4, 5]), (99, (0..6).collect())]
    {
        let mut files = Files::open(log.path(0), true).await.unwrap();
        files.skip_to_last(count).await.unwrap();
        assert_eq!(numbers(&mut files).await, expected, "{count}");
    }
}
