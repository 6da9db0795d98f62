//! Rebuilds the state at the very end of a stopped member's log: the newest checkpoint plus every later entry,
//! committed or not. Entries not known to be committed are included because they may have been acknowledged.

use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeV2, ConfState, Entry, EntryType};
use raft::{Config, GetEntriesContext, RawNode, Storage as _};
use skiff_api::Millis;
use skiff_engine::Command;

use crate::checkpoint::Mark;
use crate::log::LogView;
use crate::raft::unpack;
use crate::snapshot::StateAt;

/// Entries are read in batches of about this size.
const PORTION_BYTES: u64 = 8 << 20;

/// Why a log cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// raft-rs rejected the log's content.
    #[error("cannot read the raft log")]
    Raft(#[from] raft::Error),
    /// An entry of the log cannot be applied.
    #[error("entry {index} cannot be applied: {why}")]
    Entry {
        /// The entry's index.
        index: u64,
        /// The reason.
        why: String,
    },
}

/// Applies all log entries after `at` and returns the resulting state.
///
/// # Errors
/// [`ReplayError`] if an entry cannot be read.
pub fn replay(member: u64, mut at: StateAt, view: &LogView) -> Result<StateAt, ReplayError> {
    let mut members = Members::new(member, view, at.mark.index)?;
    let last = view.last();
    while at.mark.index < last {
        let (low, high) = (at.mark.index + 1, last + 1);
        let portion = view.entries(low, high, PORTION_BYTES, GetEntriesContext::empty(false))?;
        for entry in portion {
            apply(&mut at, &entry, &mut members)?;
        }
    }
    at.mark.revision = at.state.revision().0;
    Ok(at)
}

/// The membership after the last entry, without applying any command.
///
/// # Errors
/// [`ReplayError`] if an entry cannot be read.
pub fn membership(member: u64, from: &Mark, view: &LogView) -> Result<ConfState, ReplayError> {
    let mut members = Members::new(member, view, from.index)?;
    let (mut group, mut low) = (from.conf_state.clone(), from.index + 1);
    while low <= view.last() {
        let high = view.last() + 1;
        for entry in view.entries(low, high, PORTION_BYTES, GetEntriesContext::empty(false))? {
            if entry.get_entry_type() != EntryType::EntryNormal {
                group = members.change(&entry);
            }
            low = entry.index + 1;
        }
    }
    Ok(group)
}

/// When the log's last command was proposed; `None` if the log holds none.
#[must_use]
pub fn last_written(view: &LogView) -> Option<Millis> {
    (view.base().index + 1..=view.last()).rev().find_map(|index| {
        let entries = view.entries(index, index + 1, None, GetEntriesContext::empty(false)).ok()?;
        let entry = entries.first().filter(|entry| entry.entry_type == EntryType::EntryNormal)?;
        let command = unpack(&entry.data)?.into_iter().last()?;
        Command::decode(command).ok().map(|command| command.at)
    })
}

fn apply(at: &mut StateAt, entry: &Entry, members: &mut Members) -> Result<(), ReplayError> {
    let unusable = |why: String| ReplayError::Entry { index: entry.index, why };
    if entry.index != at.mark.index + 1 {
        return Err(unusable(format!(
            "it does not directly follow the last applied entry {}",
            at.mark.index
        )));
    }
    (at.mark.index, at.mark.term) = (entry.index, entry.term);
    if entry.get_entry_type() != EntryType::EntryNormal {
        at.mark.conf_state = members.change(entry);
        return Ok(());
    }
    let commands =
        unpack(&entry.data).ok_or_else(|| unusable("its data is not a list of commands".into()))?;
    for command in commands {
        let command = Command::decode(command).map_err(|err| unusable(err.to_string()))?;
        at.state.apply(&command);
    }
    Ok(())
}

/// A raft-rs node used only to compute the result of membership changes.
struct Members(RawNode<LogView>);

impl Members {
    fn new(member: u64, view: &LogView, applied: u64) -> Result<Self, ReplayError> {
        let config = Config { id: member, applied, ..Config::default() };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Ok(Self(RawNode::new(&config, view.clone(), &logger)?))
    }

    /// The membership after the change in `entry`. A change that Raft rejects is skipped, as on every member.
    fn change(&mut self, entry: &Entry) -> ConfState {
        let changed = match entry.get_entry_type() {
            EntryType::EntryNormal => None,
            EntryType::EntryConfChange => ConfChange::parse_from_bytes(&entry.data)
                .ok()
                .and_then(|change| self.0.apply_conf_change(&change).ok()),
            EntryType::EntryConfChangeV2 => ConfChangeV2::parse_from_bytes(&entry.data)
                .ok()
                .and_then(|change| self.0.apply_conf_change(&change).ok()),
        };
        changed.unwrap_or_else(|| self.0.raft.prs().conf().to_conf_state())
    }
}
