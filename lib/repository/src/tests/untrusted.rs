//! Bad input from a pod, an agent or a snapshot stays within its volume.

use serde_json::{Value, json};

use super::*;
use crate::format::Id;
use crate::format::key::KeyFile;
use crate::wire;

fn frame(message: &Value, body: &[u8]) -> Vec<u8> {
    [&wire::head(message, body).unwrap(), body].concat()
}

fn entry(name: &str, kind: &str, inner: &[&[u8]]) -> Vec<u8> {
    let (time, uid, gid) = (
        "2020-01-01T00:00:00Z",
        rustix::process::getuid().as_raw(),
        rustix::process::getgid().as_raw(),
    );
    let node = json!({"name": name, "type": kind, "mode": 0o777, "mtime": time, "atime": time, "uid": uid, "gid": gid, "linktarget": "../outside"});
    [frame(&json!({"Begin": node}), &[]), inner.concat(), frame(&json!("End"), &[])].concat()
}

#[test]
fn an_agent_can_neither_refer_to_other_data_nor_store_a_malformed_tree() {
    let fixture = Fixture::new();
    fixture
        .run(Operation::StoreFile(described("/objects"), "all".into()), b"secret", |_, _| Ok(()))
        .unwrap();
    let ids = |content: &[u8]| frame(&json!("Ids"), &Id::of(content).0);
    let (file, end) = (entry("b", "file", &[]), frame(&json!("End"), &[]));
    let cases = [
        ("data of another snapshot", entry("a", "file", &[&ids(b"secret")]), "has not sent"),
        ("unknown data", entry("a", "file", &[&ids(b"guess")]), "has not sent"),
        ("a path", entry(r"..\x2fa", "file", &[]), "not a file name"),
        ("a name twice", file.repeat(2), "unexpected"),
        ("an entry in a symlink", entry("a", "symlink", &[&file]), "unexpected"),
        ("a device", entry("a", "dev", &[]), "unexpected"),
        ("an entry beside the root", [end, entry("z", "dir", &[])].concat(), "unexpected"),
        ("a huge frame", vec![0xff; 8], "exceeds"),
        ("no confirmation", file, "interrupted"),
    ];
    for (name, inner, expected) in cases {
        let result = fixture.run(Operation::BackUp(described(PATH)), &[], |from, to| {
            assert!(volume::receive(from)?.1.is_empty(), "it learns no ids");
            to.write_all(&entry("root", "dir", &[&inner]))
        });
        let error = result.unwrap_err().to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
    assert_eq!(fixture.files(Kind::Snapshot).len(), 1);
}

#[test]
fn a_restore_never_writes_through_a_symlink() {
    let fixture = Fixture::empty();
    let (link, file) = (entry("a", "symlink", &[]), entry("a", "file", &[]));
    let cases = [
        ([&*link, &entry("a", "dir", &[&file])].concat(), "exists"),
        ([&*link, &file].concat(), "exists"),
        (entry("a", "symlink", &[&file]), "unexpected"),
        (entry("..", "dir", &[&file]), "not a file name"),
    ];
    for (inner, expected) in cases {
        fixture.sh("rm -rf volume outside; mkdir -m 700 volume outside");
        assert_fails(
            volume::unpack(
                &mut &*entry("root", "dir", &[&inner]),
                &fixture.path("volume"),
                Space::Shared,
                None,
            ),
            expected,
        );
        assert_eq!(fixture.sh("find outside -printf %m"), "700");
    }
}

#[test]
fn a_directory_that_is_swapped_with_a_symlink_is_not_followed() {
    use std::sync::atomic::{AtomicBool, Ordering};
    let (fixture, is_done) = (Fixture::empty(), AtomicBool::new(false));
    fixture.sh("mkdir outside volume/a; echo secret > outside/f; echo own > volume/a/f; ln -s ../outside volume/b");
    let (dir, mut sent) = (fixture.path("volume"), Vec::new());
    let mut reader =
        Reader::start(&dir, &dir, None, &mut &*frame(&json!({"Start": {"chunk_bytes": 0}}), &[]))
            .unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let dir = fs::File::open(&dir).unwrap();
            while !is_done.load(Ordering::Relaxed) {
                rustix::fs::renameat_with(&dir, "a", &dir, "b", rustix::fs::RenameFlags::EXCHANGE)
                    .unwrap();
            }
        });
        let result = (0..2000).try_for_each(|_| reader.send_all(&mut sent));
        is_done.store(true, Ordering::Relaxed);
        result.unwrap();
    });
    let sent = String::from_utf8_lossy(&sent);
    assert!(sent.contains("own\n") && !sent.contains("secret"));
}

#[test]
fn a_key_file_cannot_demand_unlimited_work() {
    for (n, r, p) in
        [(1_u32 << 31, 8_u32, 1_u32), (2, u32::MAX, 1), (2, 1, 1 << 20), (0, 1, 1), (2, 0, 0)]
    {
        let file = json!({"kdf": "scrypt", "N": n, "r": r, "p": p, "salt": "", "data": ""});
        assert_fails(serde_json::from_value::<KeyFile>(file).unwrap().open(PASSWORD), "parameters");
    }
}
