use std::sync::LazyLock;

use http_body_util::BodyExt as _;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use rcgen::KeyPair;
use skiff_api::Object;
use skiff_backup::file::{BackupError, ChecksumsOnly};
use skiff_damage::Cases;
use skiff_engine::Write;
use skiff_store::StoreConfig;
use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::seal::StorageKey;

use super::*;
use crate::identity::auth::guard;
use crate::identity::pki::ServerNames;

fn config_map(name: &str, len: usize) -> Write {
    let value = serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default"}, "data": {"k": "x".repeat(len)}});
    Write::create(Object::from_value(value).unwrap())
}

fn header(keys: bool) -> Header {
    Header { ca_hash: "ab".repeat(32), time: "2026-01-02T03:04:05Z".into(), keys, sealed: None }
}

/// Fake CA material, identical on every call. The private key is valid, but the certificate is a placeholder.
fn keys() -> Keys {
    static KEY: LazyLock<String> = LazyLock::new(|| KeyPair::generate().unwrap().serialize_pem());
    Keys { ca_cert: "certificate".into(), ca_key: KEY.clone() }
}

async fn store(writes: Vec<Write>) -> Store {
    let config = StoreConfig {
        disk: Arc::new(MemoryDisk::new(1)),
        checkpoints: Box::new(MemoryCheckpoints::default()),
        ..StoreConfig::new(std::path::Path::new("/store"), 1, StorageKey::simulated(1))
    };
    let store = Store::open(config, Box::new(|_, _| ())).unwrap();
    store.propose(writes).await.unwrap();
    store
}

/// All backup variants: with or without the CA keys, and plain or encrypted.
const KINDS: [(bool, Form); 4] =
    [(false, Form::Plain), (true, Form::Plain), (false, Form::Sealed), (true, Form::Sealed)];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Form {
    /// The unencrypted format that older versions wrote.
    Plain,
    Sealed,
}

async fn sample(with_keys: bool, form: Form) -> (Vec<u8>, StateAt) {
    let writes = (0..20).map(|number| config_map(&format!("c{number}"), 40));
    let store = store(writes.collect()).await;
    let at = store.state_at();
    let (header, keys_in) = (header(with_keys), with_keys.then(keys));
    if form == Form::Sealed {
        let secret = sealed::secret(&keys().ca_key).unwrap();
        let pieces = sealed::pieces(header, keys_in.as_ref(), &secret, &at).unwrap();
        return (pieces.flat_map(|piece| piece.to_vec()).collect(), at);
    }
    let head = file::head(&header, keys_in.as_ref());
    let frames = at.frames().flat_map(|frame| frame.to_vec());
    (head.into_iter().chain(frames).collect(), at)
}

fn read(bytes: &[u8], cut: usize) -> Result<Backup, BackupError> {
    read_with(Some(&keys()), bytes, cut)
}

fn read_with(keys: Option<&Keys>, bytes: &[u8], cut: usize) -> Result<Backup, BackupError> {
    let mut reader = Reader::with(keys);
    for piece in bytes.chunks(cut.max(1)) {
        reader.push(piece)?;
    }
    reader.finish()
}

fn bodies(at: &StateAt) -> Vec<(u64, Vec<u8>)> {
    let objects = at.state.objects();
    objects.map(|object| (object.revision().0, object.body().to_vec())).collect()
}

#[tokio::test]
async fn a_backup_round_trips_with_any_chunking() {
    for (with_keys, form) in KINDS {
        let (bytes, at) = sample(with_keys, form).await;
        for cut in [1, 13, 1000, bytes.len()] {
            let backup = read(&bytes, cut).unwrap();
            let found = backup.at.unwrap();
            assert_eq!(backup.header.time, header(with_keys).time);
            assert_eq!(backup.keys, with_keys.then(keys));
            assert_eq!(found.mark, at.mark);
            assert_eq!(bodies(&found), bodies(&at));
            assert_eq!(backup.bytes, bytes.len() as u64);
        }
    }
}

#[tokio::test]
async fn a_stolen_backup_gives_nothing_away_and_can_be_checked() {
    let (bytes, at) = sample(false, Form::Sealed).await;
    let tells = |bytes: &[u8], word: &[u8]| bytes.windows(word.len()).any(|part| part == word);
    let (plain, _) = sample(false, Form::Plain).await;
    for word in [b"ConfigMap".as_slice(), &[b'x'; 40]] {
        assert!(tells(&plain, word) && !tells(&bytes, word));
    }
    let backup = read_with(None, &bytes, 1000).unwrap();
    assert!(backup.at.is_none());
    let sealed = backup.header.sealed.unwrap();
    assert_eq!((sealed.revision, sealed.objects), (at.mark.revision, 20));

    let other = Keys { ca_key: KeyPair::generate().unwrap().serialize_pem(), ..keys() };
    let err = read_with(Some(&other), &bytes, 1000).unwrap_err();
    assert!(matches!(err, BackupError::Key), "{err}");
}

#[tokio::test]
async fn no_flipped_bit_goes_unnoticed() {
    // The encrypted backup with keys is omitted: checksums do not depend on the key, and parsing it for every flipped
    // bit would take a minute.
    let kinds = [(false, Form::Plain), (true, Form::Plain), (false, Form::Sealed)];
    for (with_keys, form) in kinds {
        let (bytes, _) = sample(with_keys, form).await;
        for at in 0..bytes.len() {
            for bit in [0, 3, 7] {
                let mut bytes = bytes.clone();
                bytes[at] ^= 1 << bit;
                let read = read_with(None, &bytes, usize::MAX);
                assert!(read.is_err(), "byte {at}, bit {bit}");
            }
        }
    }
}

#[tokio::test]
async fn a_truncated_or_extended_backup_is_refused() {
    for form in [Form::Plain, Form::Sealed] {
        let (bytes, _) = sample(form == Form::Plain, form).await;
        for end in 0..bytes.len() {
            let read = read_with(None, &bytes[..end], usize::MAX);
            assert!(read.is_err(), "cut at {end}");
        }
        for extra in [vec![0], vec![0; 100], bytes.clone()] {
            let longer = [bytes.clone(), extra].concat();
            assert!(read_with(None, &longer, usize::MAX).is_err());
        }
    }
}

#[test]
fn foreign_newer_and_damaged_files_are_distinguished() {
    let good = file::head(&header(false), None).to_vec();
    let newer = [b"skiffbak\x03\0\0\0".as_slice(), &good[12..]].concat();
    let mut damaged = good.clone();
    damaged[30] ^= 1;
    let cases: [(&str, &[u8], &str); 6] = [
        ("nothing", b"", "not a Skiff backup"),
        ("a part of the letters", b"skiff", "not a Skiff backup"),
        ("another file", b"PK\x03\x04", "not a Skiff backup"),
        (
            "a newer one",
            &newer,
            "the backup has format 3, but this version of Skiff only reads formats up to 2",
        ),
        (
            "a damaged one",
            &damaged,
            "the backup is damaged: its header cannot be read; use another one",
        ),
        ("one without a state", &good, "the backup is damaged or truncated; use another one"),
    ];
    for (name, bytes, expected) in cases {
        let err = read(bytes, usize::MAX).unwrap_err();
        assert_eq!(err.to_string(), expected, "{name}");
    }
}

#[test]
fn keys_are_not_shown_when_they_are_printed() {
    assert!(!format!("{:?}", keys()).contains("key\""));
}

#[tokio::test]
async fn a_damaged_backup_is_refused_or_holds_the_original_state() {
    for (with_keys, form) in KINDS {
        let (bytes, at) = sample(with_keys, form).await;
        // Parsing the key makes an encrypted backup slow to read.
        let count = if form == Form::Sealed { 40 } else { 200 };
        let cases = Cases { count, deep_percent: 60 };
        cases.bytes(&bytes, |damaged| {
            let [whole, in_chunks] = [usize::MAX, 61].map(|chunk| read(damaged, chunk));
            assert_eq!(whole.is_ok(), in_chunks.is_ok());
            match whole {
                Ok(backup) => {
                    assert_eq!(backup.keys, with_keys.then(keys));
                    assert_eq!(bodies(&backup.at.unwrap()), bodies(&at));
                    true
                }
                Err(error) => matches!(error, BackupError::State(_)),
            }
        });
    }
}

/// The backup routes over a store with some objects, called directly without a listener.
struct Server {
    store: Store,
    pki: Arc<Pki>,
    service: TowerToHyperService<Router>,
    _dir: tempfile::TempDir,
}

impl Server {
    async fn new() -> Self {
        let writes = (0..300).map(|number| config_map(&format!("c{number}"), 4000));
        let store = store(writes.collect()).await;
        let dir = tempfile::tempdir().unwrap();
        let pki = Arc::new(Pki::open(dir.path(), &ServerNames::default()).unwrap());
        let service =
            TowerToHyperService::new(guard(router(store.clone(), pki.clone()), store.clone()));
        Self { store, pki, service, _dir: dir }
    }

    async fn get(&self, query: &str, group: Option<&str>) -> Response {
        let uri = format!("/skiff/v1/cluster/backup{query}");
        let mut request = http::Request::get(uri).body(Body::empty()).unwrap();
        if let Some(group) = group {
            let who = Identity { user: "somebody".into(), groups: vec![group.into()].into() };
            request.extensions_mut().insert(who);
        }
        self.service.call(request).await.unwrap()
    }
}

#[tokio::test]
async fn the_stream_is_one_state_though_writes_go_on() {
    let server = Server::new().await;
    let before = bodies(&server.store.state_at());
    let mut body = server.get("", Some("system:masters")).await.into_body();
    let mut bytes = body.frame().await.unwrap().unwrap().into_data().unwrap().to_vec();
    let later = (0..50).map(|number| config_map(&format!("later{number}"), 10));
    server.store.propose(later.collect()).await.unwrap();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.unwrap().into_data().unwrap());
    }
    let keys = Keys { ca_cert: server.pki.ca_pem(), ca_key: server.pki.ca_key_pem() };
    let backup = read_with(Some(&keys), &bytes, 1000).unwrap();
    let at = backup.at.unwrap();
    assert_eq!(bodies(&at), before);
    assert_eq!(at.mark.revision, at.state.revision().0);
    assert_eq!(backup.header.ca_hash, server.pki.ca_hash());
    assert_eq!(backup.keys, None);
}

#[tokio::test]
async fn the_keys_come_only_when_asked_for_and_fit() {
    let server = Server::new().await;
    let body = server.get("?keys=true", Some("system:masters")).await.into_body();
    let bytes = body.collect().await.unwrap().to_bytes();
    let keys = read(&bytes, usize::MAX).unwrap().keys.unwrap();
    recovery::check_keys(&keys, &server.pki.ca_hash()).unwrap();
    let other = recovery::check_keys(&keys, &"00".repeat(32)).unwrap_err().to_string();
    assert!(other.contains("a different CA"), "{other}");
}

#[tokio::test]
async fn backups_are_for_administrators_only_and_limited_in_concurrency() {
    let server = Server::new().await;
    let masters = Some("system:masters");
    let refused = [
        ("", None, 401),
        ("", Some("system:nodes"), 403),
        ("", Some("system:servers"), 403),
        ("?keys=yes", masters, 400),
        ("?what", masters, 400),
    ];
    for (query, group, code) in refused {
        let answer = server.get(query, group).await;
        assert_eq!(answer.status().as_u16(), code, "{query} {group:?}");
    }
    let mut open = Vec::new();
    for _ in 0..STREAMS_MAX {
        open.push(server.get("", masters).await);
    }
    let refused = server.get("", masters).await;
    assert_eq!(refused.status().as_u16(), 429);
    assert!(refused.headers().contains_key("retry-after"));
    open.pop();
    assert_eq!(server.get("", masters).await.status().as_u16(), 200);
}

#[tokio::test]
async fn a_client_without_the_store_detects_any_damage() {
    let verify = |bytes: &[u8]| {
        let mut reader = file::Reader::<ChecksumsOnly>::default();
        reader.push(bytes)?;
        reader.finish()
    };
    let (good, at) = sample(true, Form::Sealed).await;
    let sealed = verify(&good).unwrap().header.sealed.unwrap();
    assert_eq!(sealed.revision, at.mark.revision);
    for offset in 0..good.len() {
        assert!(verify(&good[..offset]).is_err(), "cut at {offset}");
        let mut changed = good.clone();
        changed[offset] ^= 0x40;
        assert!(verify(&changed).is_err(), "changed at {offset}");
    }
    let (plain, _) = sample(false, Form::Plain).await;
    assert!(matches!(verify(&plain), Err(BackupError::Unencrypted)));
}
