//! Runs the agent's and the worker's code against each other and a directory. The `restic` program is the judge.

mod buckets;
mod changes;
mod faults;
mod round_trip;
mod untrusted;

use std::cell::RefCell;
use std::fs;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use skiff_api::Millis;

use crate::format::Time;
use crate::repository::{Repository, unlock};
use crate::storage::{Access, Directory, Fetch, Kind, Name, Storage};
use crate::volume::{self, Memory, Reader, Seed, Space};
use crate::worker::{Job, Operation, perform};
use crate::{MasterKey, NewSnapshot, Pruned, Snapshot, Verified};

const PASSWORD: &str = "pass wörd";
const PATH: &str = "/volumes/shop/data";

/// Called before each access, and can make it fail.
type Hook = Box<dyn FnMut(Access) -> io::Result<()>>;

/// A repository in `repository/` and a volume in `volume/`.
struct Fixture {
    dir: std::rc::Rc<tempfile::TempDir>,
    key: Option<MasterKey>,
    hook: RefCell<Option<Hook>>,
    /// The kind and the number of the reads of each batch.
    batches: RefCell<Vec<(Kind, usize)>>,
}

impl Storage for Fixture {
    fn access(&self, access: Access, body: &[u8]) -> io::Result<Vec<u8>> {
        self.hook.borrow_mut().as_mut().map_or(Ok(()), |hook| hook(access))?;
        Directory(self.path("repository")).access(access, body)
    }

    fn fetch(&self, batch: &[Fetch]) -> io::Result<Vec<io::Result<Vec<u8>>>> {
        self.batches.borrow_mut().push((batch[0].kind, batch.len()));
        let get = |fetch: &Fetch| self.access(Access::Get(fetch.name(), fetch.part()), &[]);
        Ok(batch.iter().map(get).collect())
    }

    fn report(&self, _: u64, _: Option<u64>) -> io::Result<()> {
        Ok(())
    }
}

impl Fixture {
    fn empty() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("volume")).unwrap();
        Self { dir: dir.into(), key: None, batches: RefCell::default(), hook: RefCell::default() }
    }

    fn new() -> Self {
        Self::empty().unlocked()
    }

    fn unlocked(self) -> Self {
        Self { key: Some(unlock(&self, PASSWORD, true).unwrap()), ..self }
    }

    /// Another client of the same repository.
    fn with(&self, hook: impl FnMut(Access) -> io::Result<()> + 'static) -> Self {
        Self {
            dir: self.dir.clone(),
            key: self.key.clone(),
            batches: RefCell::default(),
            hook: RefCell::new(Some(Box::new(hook))),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn open(&self) -> Repository<'_> {
        Repository::open(self, self.key.as_ref().unwrap(), self.dir.path()).unwrap()
    }

    /// The files of a kind, largest first.
    fn files(&self, kind: Kind) -> Vec<PathBuf> {
        let mut files = self.list(kind).unwrap();
        files.sort_by_key(|(_, size)| !size);
        files
            .into_iter()
            .map(|(id, _)| self.path(&format!("repository/{}", Name::File(kind, id))))
            .collect()
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.path("volume").join(name), content).unwrap();
    }

    /// Runs a script that must succeed. restic finds the repository by itself.
    #[track_caller]
    fn sh(&self, script: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(self.dir.path());
        command.env("RESTIC_REPOSITORY", self.path("repository")).env("RESTIC_PASSWORD", PASSWORD);
        let output = command.env("RESTIC_CACHE_DIR", self.path("restic-cache")).output().unwrap();
        let text =
            [output.stdout, output.stderr].concat().escape_ascii().to_string().replace("\\n", "\n");
        assert!(output.status.success(), "{script}: {text}");
        text
    }

    fn run(
        &self,
        operation: Operation,
        body: &[u8],
        agent: impl FnOnce(&mut dyn Read, &mut dyn Write) -> io::Result<()> + Send,
    ) -> io::Result<Vec<u8>> {
        let job = Job::Perform(self.key.clone().unwrap(), self.path("cache"), operation);
        std::thread::scope(|scope| {
            let (ours, theirs) = UnixStream::pair()?;
            scope.spawn(move || {
                let to = &mut BufWriter::new(&theirs);
                agent(&mut BufReader::new(&theirs), to)
                    .or_else(|error| volume::fail(to, error.to_string()))
            });
            perform(self, job, body, &ours)
        })
    }

    fn ask<T: DeserializeOwned>(&self, operation: Operation) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.run(operation, &[], |_, _| Ok(()))?)?)
    }

    /// Makes a backup in two passes, and calls `between` with the volume after the first.
    fn back_up_with(&self, between: impl FnOnce(&Path) + Send) -> io::Result<Snapshot> {
        self.back_up_around(&mut None, between, |_| ())
    }

    /// Also uses and renews `memory`, and calls `after` at the end of the pause.
    fn back_up_around(
        &self,
        memory: &mut Option<Memory>,
        between: impl FnOnce(&Path) + Send,
        after: impl FnOnce(&Path) + Send,
    ) -> io::Result<Snapshot> {
        let (dir, scratch) = (self.path("volume"), self.path(""));
        let result = self.run(Operation::BackUp(described(PATH)), &[], |from, to| {
            let mut reader = Reader::start(&dir, &scratch, memory.take(), from)?;
            reader.prepare(to)?;
            between(&dir);
            let capture = reader.capture(Instant::now() + Duration::from_secs(600))?;
            after(&dir);
            reader.send(capture, to)?;
            reader.finish(Some(Duration::from_millis(7)), to).map(|kept| *memory = kept)
        });
        Ok(serde_json::from_slice(&result?)?)
    }

    fn back_up(&self) -> io::Result<Snapshot> {
        let (dir, scratch) = (self.path("volume"), self.path(""));
        let result = self.run(Operation::BackUp(described(PATH)), &[], |from, to| {
            let mut reader = Reader::start(&dir, &scratch, None, from)?;
            reader.send_all(to)?;
            reader.finish(None, to).map(drop)
        });
        Ok(serde_json::from_slice(&result?)?)
    }

    /// Restores into `restored/`.
    fn restore(&self, snapshot: &Snapshot) -> io::Result<()> {
        self.restore_beside(snapshot, None)
    }

    fn restore_beside(&self, snapshot: &Snapshot, seed: Option<&str>) -> io::Result<()> {
        let dir = self.path("restored");
        drop(fs::remove_dir_all(&dir));
        fs::create_dir(&dir)?;
        let seed = seed.map(|name| fs::File::open(self.path(name)).ok());
        let operation = Operation::Restore { id: snapshot.id.parse()?, has_seed: seed.is_some() };
        let agent = |from: &mut dyn Read, to: &mut dyn Write| {
            let seed = seed.map(|dir| Seed { dir, to: &mut *to });
            volume::unpack(from, &dir, Space::Shared, seed).and_then(|()| volume::confirm(to))
        };
        self.run(operation, &[], agent).map(drop)
    }

    /// Asserts that the snapshot has what is in the volume now.
    #[track_caller]
    fn assert_current(&self, snapshot: &Snapshot) {
        self.restore(snapshot).unwrap();
        self.sh("diff -r --no-dereference volume restored");
    }

    fn forget(&self, snapshot: &Snapshot) {
        self.run(Operation::Forget(vec![snapshot.id.parse().unwrap()]), &[], |_, _| Ok(()))
            .unwrap();
    }

    fn prune(&self) -> io::Result<Pruned> {
        self.ask(Operation::Prune)
    }

    fn verify(&self) -> Verified {
        self.ask(Operation::Verify { reads_data: true }).unwrap()
    }

    #[track_caller]
    fn assert_intact(&self) {
        assert_eq!(self.verify().problems, [""; 0]);
    }

    /// Asserts that restic finds neither an error nor a leftover file.
    #[track_caller]
    fn assert_restic_accepts(&self) {
        let report = self.sh("restic check --read-data --no-cache");
        assert!(
            report.contains("no errors were found") && !report.contains("non-critical"),
            "{report}"
        );
    }
}

fn described(path: &str) -> NewSnapshot {
    NewSnapshot {
        time: Millis(Time::now().0.as_millisecond()),
        path: path.into(),
        labels: [("claim".into(), "a=b".into())].into(),
    }
}

/// Reproducible bytes that cannot be compressed.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let words = std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    });
    words.flatten().take(length).collect()
}

#[track_caller]
fn assert_fails<T>(result: io::Result<T>, text: &str) -> io::ErrorKind {
    let error = result.map(drop).expect_err(text);
    assert!(error.to_string().contains(text), "{error}");
    error.kind()
}
