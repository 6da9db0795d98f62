//! Two supervisors with real volume processes, FUSE and TLS on loopback. The test plays the leader. Needs root.
#![cfg(test)]

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData as _};
use rustix::process::{Pid, Signal};
use skiff_api::volume::replication::{Assignment, Peer, Placement, Report};
use skiff_replication::{Settings, Supervisor};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

/// When this is set, the test binary is the volume process of that directory.
const DIRECTORY: &str = "SKIFF_TEST_VOLUME";
const SIZE: u64 = 16 << 20;
/// Notified whenever a node has reported: on each change, and once a second.
static REPORTED: Notify = Notify::const_new();

struct Node {
    name: &'static str,
    root: tempfile::TempDir,
    key: String,
    peer: Peer,
    agent: Option<(Supervisor, JoinHandle<()>)>,
}

impl Node {
    fn new(name: &'static str, ip: &str) -> Self {
        let key = KeyPair::generate().unwrap();
        let hash = ring::digest::digest(&ring::digest::SHA256, &key.subject_public_key_info());
        let address = std::net::TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap();
        let peer = Peer { address, key_hash: hex::encode(hash) };
        Self {
            name,
            root: tempfile::tempdir().unwrap(),
            key: key.serialize_pem(),
            peer,
            agent: None,
        }
    }

    fn start_agent(&mut self, other: &Self, raft: &watch::Sender<Placement>, build: &str) {
        self.stop_agent();
        let (key, name, raft) = (self.key.clone(), self.name, raft.clone());
        let command = |dir: &Path| {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command.env(DIRECTORY, dir).stdout(Stdio::null());
            command
        };
        let supervisor = Supervisor::start(Settings {
            root: self.root.path().into(),
            node: name.into(),
            listen: self.peer.address,
            key: Arc::new(move || Ok(key.clone())),
            command: Arc::new(command),
            build: build.into(),
        });
        let (polled, peer) = (supervisor.clone(), (other.name.to_owned(), other.peer.clone()));
        let leader = tokio::spawn(async move {
            loop {
                let (placement, peers) = (raft.borrow().clone(), [peer.clone()].into());
                let assignment =
                    Assignment { name: "v".into(), placement, reserve_bytes: 2 * SIZE, peers };
                let reports = polled.exchange(vec![assignment.into()]).await;
                REPORTED.notify_one();
                raft.send_if_modified(|now| {
                    now.after_report(name, &reports["v"]).map(|next| *now = next).is_some()
                });
            }
        });
        self.agent = Some((supervisor, leader));
    }

    fn stop_agent(&mut self) -> Option<Supervisor> {
        let (supervisor, leader) = self.agent.take()?;
        leader.abort();
        Some(supervisor)
    }

    fn supervisor(&self) -> &Supervisor {
        &self.agent.as_ref().unwrap().0
    }

    fn report(&self) -> Report {
        self.supervisor().status("v").unwrap_or_default().report
    }

    fn path(&self, file: &str) -> PathBuf {
        self.root.path().join("v").join(file)
    }

    fn signal(&self, signal: Signal) -> Option<()> {
        let pid = fs::read_to_string(self.path("pid")).ok()?.parse().ok()?;
        rustix::process::kill_process(Pid::from_raw(pid)?, signal).ok()
    }

    async fn open(&self) -> File {
        let opened =
            eventually("the volume opens", async || self.supervisor().open("v").await.ok()).await;
        File::options().read(true).write(true).open(opened.file).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop_agent();
        self.signal(Signal::KILL);
    }
}

async fn eventually<T>(what: &str, probe: impl AsyncFn() -> Option<T>) -> T {
    let polling = async {
        loop {
            match probe().await {
                Some(found) => return found,
                None => REPORTED.notified().await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(90), polling).await.expect(what)
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    eventually(what, async || holds().then_some(())).await;
}

fn commit(file: &File, byte: u8, length: usize) -> std::io::Result<()> {
    file.write_all_at(&vec![byte; length], 0)?;
    file.sync_data()
}

fn first_byte(file: &File) -> u8 {
    let mut byte = [0];
    file.read_exact_at(&mut byte, 0).unwrap();
    byte[0]
}

async fn identical(a: &Node, b: &Node, raft: &watch::Sender<Placement>) {
    let is_in_sync = |node: &Node| {
        let (report, placement) = (node.report(), raft.borrow().clone());
        !placement.is_new()
            && placement.can_serve(node.name, &report)
            && report.placement == Some(placement)
    };
    until("both copies are in sync", || is_in_sync(a) && is_in_sync(b)).await;
    assert!(fs::read(a.path("image")).unwrap() == fs::read(b.path("image")).unwrap());
}

#[test]
fn a_volume_survives_the_loss_of_either_copy() {
    if let Some(dir) = std::env::var_os(DIRECTORY) {
        return skiff_replication::run(dir.as_ref()).unwrap();
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (mut a, mut b) = (Node::new("a", "127.0.28.1"), Node::new("b", "127.0.28.2"));
        let raft = watch::Sender::new(Placement::new("a", SIZE).add_copy("b").unwrap());
        a.start_agent(&b, &raft, "1");
        b.start_agent(&a, &raft, "1");
        let file = a.open().await;
        identical(&a, &b, &raft).await;
        commit(&file, 1, 12 << 20).unwrap();
        identical(&a, &b, &raft).await;

        file.write_all_at(b"x", SIZE).unwrap_err();
        raft.send_modify(|now| *now = now.grow(2 * SIZE, |_| b.report().reserved_bytes).unwrap());
        until("the volume grows", || file.metadata().unwrap().len() == 2 * SIZE).await;
        file.write_all_at(b"x", SIZE).unwrap();

        let snapshot =
            eventually("a snapshot", async || b.supervisor().snapshot("v").await.ok()).await;
        commit(&file, 2, 1).unwrap();
        assert_eq!(first_byte(&File::open(&snapshot.file).unwrap()), 1);
        drop(snapshot);

        damage_both(&a, &b, &file).await;
        let file = upgrade(&mut a, &mut b, &raft, file).await;
        lose_the_secondary(&a, &b, &raft, &file).await;

        // The old primary does not learn of the failover, and must not acknowledge anything.
        a.stop_agent();
        raft.send_modify(|now| *now = now.promote("b", &b.report()).unwrap());
        let successor = b.open().await;
        let deposed = tokio::task::spawn_blocking(move || commit(&file, 5, 1));
        let image = File::open(a.path("image")).unwrap();
        until("a has diverged", || first_byte(&image) == 5).await;
        a.start_agent(&b, &raft, "2");
        deposed.await.unwrap().unwrap_err();
        identical(&a, &b, &raft).await;
        assert_eq!(first_byte(&successor), 4);

        b.supervisor().remove("v").await.unwrap_err();
        let supervisor = a.stop_agent().unwrap();
        supervisor.remove("v").await.unwrap();
        assert!(!a.path("").exists());
        until("the port closes", || std::net::TcpStream::connect(a.peer.address).is_err()).await;
    });
}

/// A read repairs its copy, a partial write hides no damage, and data that no copy has is an error.
async fn damage_both(a: &Node, b: &Node, file: &File) {
    const AT: u64 = 5 << 20;
    let damage = |node: &Node| {
        let image = File::options().write(true).open(node.path("image")).unwrap();
        image.write_all_at(b"damage", AT + 2000).unwrap();
    };
    let read = |file: &File| {
        let mut page = vec![0; 4096];
        tokio::task::block_in_place(|| file.read_exact_at(&mut page, AT)).map(|()| page)
    };
    damage(a);
    assert_eq!(read(file).unwrap(), [1; 4096]);
    damage(a);
    file.write_all_at(&[9; 512], AT).unwrap();
    let expected = [[9; 512].as_slice(), &[1; 3584]].concat();
    assert_eq!(read(file).unwrap(), expected);
    file.sync_data().unwrap();

    damage(b);
    let snapshot = b.supervisor().snapshot("v").await.unwrap();
    assert_eq!(read(&File::open(&snapshot.file).unwrap()).unwrap(), expected);
    drop(snapshot);

    damage(a);
    damage(b);
    read(file).unwrap_err();
    let damaged_bytes = || a.report().scrub.map(|scrub| scrub.damaged_bytes);
    until("the damage is reported", || damaged_bytes() == Some(4096)).await;
    file.write_all_at(&expected, AT).unwrap();
    until("a write has ended it", || damaged_bytes() == Some(0)).await;
}

async fn lose_the_secondary(a: &Node, b: &Node, raft: &watch::Sender<Placement>, file: &File) {
    b.signal(Signal::STOP).unwrap();
    commit(file, 4, 1 << 20).unwrap();
    assert_eq!(raft.borrow().in_sync_image("b"), None);
    b.signal(Signal::KILL).unwrap();
    identical(a, b, raft).await;
    let sent = a.report().links["b"].resync_sent_bytes;
    assert!((1..1_100_000).contains(&sent), "{sent}");

    let image = b.report().image;
    fs::remove_file(b.path("image")).unwrap();
    b.signal(Signal::KILL).unwrap();
    until("b has a new image", || ![None, image].contains(&b.report().image)).await;
    identical(a, b, raft).await;
}

/// New agents leave the processes of an open volume alone, and replace them once it is closed.
async fn upgrade(a: &mut Node, b: &mut Node, raft: &watch::Sender<Placement>, file: File) -> File {
    let runs = [a.report().run, b.report().run];
    a.start_agent(b, raft, "2");
    b.start_agent(a, raft, "2");
    commit(&file, 3, 1).unwrap();
    identical(a, b, raft).await;
    assert_eq!([a.report().run, b.report().run], runs);
    drop(file);
    eventually("the volume closes", async || a.supervisor().close("v").await.ok()).await;
    for (node, run) in [&a, &b].into_iter().zip(runs) {
        until("the process is replaced", || ![None, run].contains(&node.report().run)).await;
    }
    let file = a.open().await;
    identical(a, b, raft).await;
    file
}
