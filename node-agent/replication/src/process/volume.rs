//! Shares the state machine between the threads for FUSE, the network and fsync, and performs its actions. Never waits
//! for a peer or a sync while it holds the lock.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};

use fuser::{Errno, ReplyEmpty, ReplyWrite};
use skiff_api::volume::history::History;
use tokio::runtime::Handle;

use super::image::Image;
use super::link::{self, Link};
use super::record::SharedRecord;
use super::snapshot::Snapshot;
use super::tls::Credentials;
use crate::protocol::{Action, Area, LinkId, Replica, RequestId, TICK};

/// A FUSE request that waits for the state machine.
pub(super) enum Reply {
    Write(ReplyWrite, u32),
    Flush(ReplyEmpty),
}

pub(super) struct Core {
    pub(super) replica: Replica<Image>,
    pub(super) credentials: Credentials,
    pub(super) links: BTreeMap<LinkId, Link>,
    /// The id under which the volume is open.
    pub(super) opened: Option<u64>,
    replies: BTreeMap<RequestId, Reply>,
    requests: u64,
    syncs: mpsc::Sender<&'static [Area]>,
    intent_syncs: mpsc::Sender<&'static [Area]>,
    stores: mpsc::Sender<History>,
    runtime: Handle,
}

#[derive(Clone)]
pub(super) struct Volume(Arc<Mutex<Core>>);

impl Volume {
    /// Starts the threads that sync and the task that ticks.
    pub(super) fn start(
        mut replica: Replica<Image>,
        record: Arc<SharedRecord>,
    ) -> io::Result<Self> {
        let files = Arc::clone(&replica.disk().files);
        let (stores, requested_stores) = mpsc::channel();
        let (syncs, requested_syncs) = mpsc::channel();
        let (intent_syncs, requested_intent_syncs) = mpsc::channel();
        let volume = Self(Arc::new(Mutex::new(Core {
            replica,
            credentials: Credentials::default(),
            links: BTreeMap::new(),
            opened: None,
            replies: BTreeMap::new(),
            requests: 0,
            syncs,
            intent_syncs,
            stores,
            runtime: Handle::current(),
        })));
        let sync = move |areas: &'static [Area]| files.sync(areas);
        volume.start_syncing(requested_syncs, sync.clone(), Replica::synced)?;
        volume.start_syncing(requested_intent_syncs, sync, Replica::marked)?;
        let store = move |history| record.change(|record| record.history = history);
        volume.start_syncing(requested_stores, store, Replica::stored)?;
        let ticking = volume.clone();
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(TICK).await;
                ticking.with(|core| core.replica.tick());
            }
        });
        Ok(volume)
    }

    fn start_syncing<T: Send + 'static>(
        &self,
        requests: mpsc::Receiver<T>,
        sync: impl Fn(T) -> io::Result<()> + Send + 'static,
        done: fn(&mut Replica<Image>),
    ) -> io::Result<()> {
        let volume = self.clone();
        let thread = std::thread::Builder::new().name("fsync".into());
        thread.spawn(move || {
            for request in requests {
                let outcome = sync(request);
                volume.with(|core| match outcome {
                    Ok(()) => done(&mut core.replica),
                    Err(error) => core.replica.fail(&error),
                });
            }
        })?;
        Ok(())
    }

    /// Runs `work`, and then the actions that result from it.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Core) -> T) -> T {
        // After a panic the state is unknown, and a restart is always safe.
        let mut core = self.0.lock().unwrap_or_else(|_| std::process::abort());
        let outcome = work(&mut core);
        while let Some(action) = core.replica.next_action() {
            self.perform(action, &mut core);
        }
        core.opened = core.replica.is_open().then(|| core.opened.unwrap_or_else(rand::random));
        outcome
    }

    fn perform(&self, action: Action, core: &mut Core) {
        match action {
            Action::Connect(id, node) => {
                let (link, queue) = Link::new();
                core.links.insert(id, link);
                core.runtime.spawn(link::connect(id, node, queue, self.clone()));
            }
            Action::Send(id, message) => {
                if core.links.get_mut(&id).is_some_and(|link| !link.send(message)) {
                    // Nothing may follow a message that was dropped.
                    core.links.remove(&id);
                    core.replica.disconnected(id, "the node does not read its connection");
                }
            }
            Action::Disconnect(id) => drop(core.links.remove(&id)),
            Action::Sync(areas) => drop(core.syncs.send(areas)),
            Action::SyncIntents => drop(core.intent_syncs.send(&[Area::Intents])),
            Action::Store(history) => drop(core.stores.send(history)),
            Action::Complete(request) => match core.replies.remove(&request) {
                Some(Reply::Write(reply, length)) => reply.written(length),
                Some(Reply::Flush(reply)) => reply.ok(),
                None => {}
            },
            Action::Fail(request) => match core.replies.remove(&request) {
                Some(Reply::Write(reply, _)) => reply.error(Errno::EIO),
                Some(Reply::Flush(reply)) => reply.error(Errno::EIO),
                None => {}
            },
        }
    }
}

impl Core {
    pub(super) fn request(&mut self, reply: Reply) -> RequestId {
        self.requests += 1;
        self.replies.insert(RequestId(self.requests), reply);
        RequestId(self.requests)
    }

    /// The size of a FUSE file that is still valid.
    pub(super) fn size_of(&mut self, id: u64) -> Option<u64> {
        let open = (self.opened == Some(id)).then(|| self.replica.placement().size_bytes);
        open.or_else(|| self.snapshot(id).map(|snapshot| snapshot.size_bytes))
    }

    pub(super) fn snapshot(&mut self, id: u64) -> Option<&mut Snapshot> {
        self.replica.disk().snapshot.as_mut().filter(|snapshot| snapshot.id == id)
    }

    /// Takes, keeps or releases the snapshot. Any point in an in-sync copy's stream is one that a power cut could leave.
    pub(super) fn hold_snapshot(&mut self, wanted: Option<u64>, dir: &Path) -> io::Result<()> {
        let (is_in_sync, size_bytes) =
            (self.replica.is_in_sync(), self.replica.placement().size_bytes);
        let image = self.replica.disk();
        image.snapshot.take_if(|snapshot| Some(snapshot.id) != wanted);
        if let (Some(id), None) = (wanted, &image.snapshot) {
            if !is_in_sync {
                return Err(io::Error::other("the copy on this node is not in sync"));
            }
            image.snapshot = Some(Snapshot::new(id, Arc::clone(&image.files), size_bytes, dir)?);
        }
        Ok(())
    }
}
