//! Boots a follower from a snapshot of its disk. No protocol survives that while the server holds the only other copy of
//! an entry, or has voted since, so the fault is left out then.

use std::time::Duration;

use skiff_store::checkpoint::MemoryCheckpoints;
use skiff_store::disk::MemoryDisk;
use skiff_store::raft::RaftStatus;

use super::Server;
use crate::context::Context;
use crate::event::Event;

/// A server's disk at one instant.
#[derive(Debug)]
pub(super) struct Snapshot {
    disk: MemoryDisk,
    checkpoints: MemoryCheckpoints,
    status: RaftStatus,
}

impl Server {
    /// Takes a snapshot, unless the server's vote in this term may not be on its disk yet.
    pub(crate) fn take_snapshot(&mut self) {
        let status = self.member().map(|member| member.status());
        self.snapshot = status.filter(|status| status.leader.is_some()).map(|status| Snapshot {
            disk: self.disk.snapshot(),
            checkpoints: self.checkpoints.snapshot(),
            status,
        });
    }

    /// Restarts the server from its snapshot, if the leader and all others have what it will forget.
    pub(crate) fn roll_back(&mut self, context: &mut Context, leader: &RaftStatus) {
        let own = self.member().map(|member| member.status());
        let Some((snapshot, own)) = self.snapshot.take().zip(own) else {
            return;
        };
        let is_same_group = [&snapshot.status, &own].into_iter().all(|status| {
            status.member == self.id && status.term == leader.term && status.voters == leader.voters
        });
        let mut others = leader.followers.iter().filter(|follower| follower.member != self.id);
        let is_held = leader.applied >= own.last_index
            && others.all(|follower| follower.matched >= own.last_index);
        if !is_same_group || !is_held || leader.member == self.id {
            return;
        }
        self.crash(context);
        self.disk = snapshot.disk;
        self.checkpoints = snapshot.checkpoints;
        context.log(format_args!("s{} returns to its snapshot", self.index + 1));
        context.after(Duration::ZERO, Event::StartServer(self.index));
    }
}
