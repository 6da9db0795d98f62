//! Tests of encryption at rest: no user data appears in plain text on a server's disk.

use std::fs;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;
use crate::checkpoint::sled_store;
use crate::disk::RealDisk;
use crate::log::tests::plain;

const PASSWORD: &str = "a-password-that-stands-nowhere-else";

fn secret(name: &str) -> Vec<Write> {
    let value = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": name, "namespace": "default", "annotations": {"note": PASSWORD}},
        "data": {"password": STANDARD.encode(PASSWORD)}});
    vec![Write::create(Object::from_value(value).unwrap())]
}

/// Byte patterns that reveal the password: the plain text, and its base64 encoding at each of the three alignments.
fn traces() -> Vec<Vec<u8>> {
    let encoded = (0..3).map(|before| {
        let text = STANDARD.encode([&"x".repeat(before), PASSWORD].concat());
        // Drop the first and last base64 group, which depend on the neighboring bytes.
        text.as_bytes()[4..text.len() - 4].to_vec()
    });
    encoded.chain([PASSWORD.as_bytes().to_vec()]).collect()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = match fs::read_dir(dir) {
        // A running store may have just deleted this checkpoint.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Vec::new(),
        entries => entries.unwrap().map(|entry| entry.unwrap().path()),
    };
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The files under `dir` that contain the password.
fn telling(dir: &Path) -> Vec<PathBuf> {
    let traces = traces();
    let tells = |path: &PathBuf| {
        // A checkpoint may have been replaced since it was listed.
        let mut bytes = fs::read(path).unwrap_or_default();
        // Skip the trailing zeros, which make up most of a log segment.
        let end = bytes.iter().rposition(|byte| *byte != 0);
        bytes.truncate(end.map_or(0, |last| last + 1));
        let found = |trace: &Vec<u8>| bytes.windows(trace.len()).any(|part| part == trace);
        traces.iter().any(found)
    };
    files(dir).into_iter().filter(tells).collect()
}

fn config(dir: &Path) -> StoreConfig {
    StoreConfig { checkpoint_bytes: 20_000, ..StoreConfig::new(dir, 1, StorageKey::simulated(1)) }
}

/// Polls until `fact` returns true.
async fn until(fact: impl Fn() -> bool) {
    while !fact() {
        tokio::task::yield_now().await;
    }
}

#[test]
fn no_file_contains_a_plaintext_secret() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        for life in 0..2 {
            let store = Store::open(config(dir.path()), ignore()).unwrap();
            for n in 0..40 {
                let written = store.propose(secret(&format!("s{life}-{n}"))).await;
                assert!(matches!(written.unwrap()[..], [Outcome::Done(_)]));
                store.propose(create(&format!("c{life}-{n}"), 3000)).await.unwrap();
            }
            store.shutdown().await;
            let found = files(dir.path());
            assert!(found.iter().any(|path| path.ends_with("db")), "no checkpoint: {found:?}");
            assert_eq!(telling(dir.path()), Vec::<PathBuf>::new());
        }
        let store = Store::open(config(dir.path()), ignore()).unwrap();
        assert_eq!(store.state().len(), 160);
        store.shutdown().await;
    });
}

#[test]
fn a_legacy_store_is_encrypted_by_its_next_start() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(config(dir.path()), ignore()).unwrap();
        for n in 0..40 {
            store.propose(secret(&format!("s{n}"))).await.unwrap();
            store.propose(create(&format!("c{n}"), 3000)).await.unwrap();
        }
        store.shutdown().await;
        let key = StorageKey::simulated(1);
        plain::unseal(&RealDisk, &dir.path().join("log"), &key);
        sled_store::unseal(&dir.path().join("checkpoints"), &key);
        let before = telling(dir.path());
        assert!(before.iter().any(|path| path.ends_with("db")), "{before:?}");
        assert!(before.iter().any(|path| !path.ends_with("db")), "{before:?}");

        // The plain-text files must disappear even without any new writes.
        let large = || StoreConfig { checkpoint_bytes: u64::MAX, ..config(dir.path()) };
        let store = Store::open(large(), ignore()).unwrap();
        assert_eq!(store.state().len(), 80);
        until(|| telling(dir.path()).is_empty()).await;
        store.shutdown().await;
        let store = Store::open(large(), ignore()).unwrap();
        assert_eq!(store.state().len(), 80);
        store.shutdown().await;
    });
}
