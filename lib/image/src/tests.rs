//! Takes archives apart and puts them together again.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};

use serde_json::json;
use skiff_api::image::record::Record;

use super::*;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// An archive with a plain layer, a compressed one and a link to the first.
fn archive(top: &str) -> Vec<u8> {
    named_archive(top, &["web:1"])
}

fn named_archive(top: &str, names: &[&str]) -> Vec<u8> {
    let layers = ["base", top, "base"].map(|text| digest(text.as_bytes()));
    let config = json!({"os": "linux", "architecture": "amd64", "rootfs": {"diff_ids": layers}});
    let manifest = json!([{"Config": "c", "RepoTags": names, "Layers": ["0/l", "1/l", "2/l"]}]);
    let mut tar = tar::Builder::new(Vec::new());
    let mut link = tar::Header::new_gnu();
    link.set_entry_type(tar::EntryType::Symlink);
    link.set_size(0);
    tar.append_link(&mut link, "2/l", "../0/l").unwrap();
    for (path, bytes) in [
        ("manifest.json", manifest.to_string().into_bytes()),
        ("c", config.to_string().into_bytes()),
        ("0/l", b"base".to_vec()),
        ("1/l", gzip(top.as_bytes())),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, path, &*bytes).unwrap();
    }
    tar.into_inner().unwrap()
}

fn open(bytes: &[u8]) -> io::Result<Saved> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    Saved::open(file, &std::env::temp_dir(), &BTreeMap::new())
}

fn stored(store: &Store, top: &str) -> Record {
    let mut saved = open(&archive(top)).unwrap();
    let record = saved.records.remove(0);
    for blob in record.blobs() {
        store.put(blob, &mut saved.compressed(&blob.digest).unwrap()).unwrap();
    }
    store.add(&record).unwrap();
    record
}

fn assemble(store: &Store, record: &Record) -> (Vec<u8>, bool) {
    let mut bytes = Vec::new();
    let read =
        layout::archive(record, 0, &|blob| store.open(blob)).unwrap().read_to_end(&mut bytes);
    (bytes, read.is_ok())
}

#[test]
fn every_form_of_an_archive_gives_the_same_record() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store(dir.path().into());
    let record = stored(&store, "top");
    assert_eq!(record.layers.iter().map(|blob| blob.size).collect::<Vec<_>>(), [4, 3, 4]);
    let plain = archive("top");
    for form in [gzip(&plain), zstd::encode_all(&*plain, 1).unwrap(), assemble(&store, &record).0] {
        assert_eq!(open(&form).unwrap().records[0], record);
    }
    for length in (0..plain.len() - 1530).step_by(97) {
        assert!(open(&plain[..length]).is_err(), "{length}");
    }
}

#[test]
fn wrong_bytes_are_neither_stored_nor_named() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store(dir.path().into());
    for wrong in ["tap", "to", "topp"] {
        let record = stored(&store, "top");
        let top = &record.layers[1];
        let bytes = zstd::encode_all(wrong.as_bytes(), 1).unwrap();
        assert!(store.put(top, &mut &*bytes).is_err());
        assert!(store.scrub(top).unwrap());
        std::fs::write(dir.path().join(format!("blobs/{}", top.digest)), bytes).unwrap();
        let (sent, is_whole) = assemble(&store, &record);
        assert!(!is_whole && !String::from_utf8_lossy(&sent).contains("web:1"));
        assert!(!store.scrub(top).unwrap());
        assert_eq!(store.images().unwrap(), []);
    }
}

#[test]
fn removing_an_image_keeps_shared_layers() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store(dir.path().into());
    let [old, new] = ["old", "new"].map(|top| stored(&store, top));
    store.remove(&old).unwrap();
    assert_eq!(store.images().unwrap(), [new]);
    assert_eq!(store.blobs().unwrap().len(), 3);
}

#[test]
fn an_archive_has_a_limited_number_of_names() {
    open(&named_archive("top", &["web:1"; 1000])).unwrap();
    let refusal = open(&named_archive("top", &["web:1"; 1001])).map(drop).unwrap_err();
    assert!(refusal.to_string().contains("1000 names"), "{refusal}");
}
