//! Detects when another program changes or removes the agent's nftables table. Each of the agent's own transactions
//! carries an increasing stamp, so a transaction without a new stamp is external.

use std::io;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;
use tokio::sync::watch;
use tokio::time::sleep;

use super::text::STAMP;
use crate::netlink::{self, IPV4, Message, NFGENMSG, Socket, attribute, messages};

/// The netlink multicast group for nftables changes, as a bit mask.
const CHANGES: u32 = 1 << 6;
/// The nftables netlink subsystem, and the message types that matter here.
const NFTABLES: u16 = 10;
const NEW_ELEMENT: u16 = 12;
const END_OF_CHANGE: u16 = 15;
/// The attribute with the table name, present in every message about a table's content.
const TABLE: u16 = 1;
/// Attributes of set element messages, from the set name down to an element's key.
const SET: u16 = 2;
const ELEMENTS: u16 = 3;
const ELEMENT: u16 = 1;
const KEY: u16 = 1;
const VALUE: u16 = 1;

/// The request for the ruleset's generation, and its attribute in the response.
const GET_GENERATION: u16 = 16;
const GENERATION: u16 = 1;

/// Delay before subscribing again after a failure.
const RETRY: Duration = Duration::from_secs(5);

/// Identifies one of the agent's own transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    /// Distinguishes this run of the agent from earlier ones.
    pub(super) epoch: u32,
    /// Increases with every transaction.
    pub(super) number: u32,
}

/// A number that changes with every change to any nftables table.
///
/// # Errors
/// If the kernel has no nftables.
pub async fn generation() -> io::Result<u32> {
    let mut socket = Socket::open(Some(NETFILTER), 0)?;
    let kind = NFTABLES << 8 | GET_GENERATION;
    socket.send(&netlink::message(kind, netlink::REQUEST, &NFGENMSG))?;
    let response = messages(socket.receive().await?).find(|message| message.kind >> 8 == NFTABLES);
    let value =
        response.and_then(|message| attribute(message.attributes(NFGENMSG.len()), GENERATION));
    let generation = value.and_then(|value| netlink::u32_at(value, 0));
    generation.ok_or_else(|| io::ErrorKind::Unsupported.into())
}

/// Increments `external_changes` whenever another program changes `table`, until the future is dropped. Lost
/// notifications count as one change.
pub(super) async fn watch(table: String, epoch: u32, external_changes: watch::Sender<u64>) {
    let mut reader = Reader::new(table, epoch);
    let mut failing = false;
    while let Err(error) = listen(&mut reader, &external_changes, &mut failing).await {
        if !std::mem::replace(&mut failing, true) {
            tracing::warn!(%error, "cannot subscribe to nftables changes; will retry");
        }
        sleep(RETRY).await;
        external_changes.send_modify(|count| *count += 1);
    }
}

/// Processes notifications. Returns `Ok` once `external_changes` has no receivers.
async fn listen(
    reader: &mut Reader,
    external_changes: &watch::Sender<u64>,
    failing: &mut bool,
) -> io::Result<()> {
    let mut socket = Socket::open(Some(NETFILTER), CHANGES)?;
    *failing = false;
    loop {
        let found = match socket.receive().await {
            Ok(bytes) => reader.read(bytes),
            // Notifications were lost in a buffer overrun.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOBUFS) => 1,
            Err(error) => return Err(error),
        };
        if found > 0 {
            external_changes.send_modify(|count| *count += found);
        }
        if external_changes.is_closed() {
            return Ok(());
        }
    }
}

/// Groups netlink messages into transactions.
pub(super) struct Reader {
    table: String,
    /// The agent's newest stamp seen so far.
    last: Stamp,
    /// Whether the current transaction has changed the table.
    touched: bool,
    stamp: Option<Stamp>,
}

impl Reader {
    pub(super) fn new(table: String, epoch: u32) -> Self {
        Self { table, last: Stamp { epoch, number: 0 }, touched: false, stamp: None }
    }

    /// Processes messages, and returns how many external changes to the table they complete.
    pub(super) fn read(&mut self, bytes: &[u8]) -> u64 {
        let mut external_changes = 0;
        for message in messages(bytes).filter(|message| message.kind >> 8 == NFTABLES) {
            if message.kind & 0xff == END_OF_CHANGE {
                external_changes += u64::from(self.end());
            } else {
                self.take(message);
            }
        }
        external_changes
    }

    /// Ends the current transaction. Returns whether it was an external change to the table.
    fn end(&mut self) -> bool {
        let stamp = self.stamp.take();
        if !std::mem::take(&mut self.touched) {
            return false;
        }
        match stamp {
            Some(stamp) if stamp.epoch == self.last.epoch && stamp.number > self.last.number => {
                self.last = stamp;
                false
            }
            // An old stamp means that a saved copy of the ruleset was restored.
            Some(_) | None => true,
        }
    }

    fn take(&mut self, message: Message<'_>) {
        let table = attribute(message.attributes(NFGENMSG.len()), TABLE);
        if message.family() != Some(IPV4) || table.map(text) != Some(self.table.as_bytes()) {
            return;
        }
        self.touched = true;
        if message.kind & 0xff == NEW_ELEMENT {
            self.stamp = stamp(message).or(self.stamp);
        }
    }
}

/// Extracts the stamp, if the message adds an element to the stamp set.
fn stamp(message: Message<'_>) -> Option<Stamp> {
    let all = message.attributes(NFGENMSG.len());
    if text(attribute(all, SET)?) != STAMP.as_bytes() {
        return None;
    }
    let element = attribute(attribute(all, ELEMENTS)?, ELEMENT)?;
    let value = attribute(attribute(element, KEY)?, VALUE)?;
    Some(Stamp { epoch: netlink::u32_at(value, 0)?, number: netlink::u32_at(value, 4)? })
}

/// Strips the NUL terminator of a netlink string.
fn text(value: &[u8]) -> &[u8] {
    value.strip_suffix(&[0]).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::{
        ELEMENT, ELEMENTS, END_OF_CHANGE, KEY, NEW_ELEMENT, NFTABLES, Reader, SET, STAMP, TABLE,
        VALUE,
    };
    use crate::netlink::{NFGENMSG, message, put};

    /// Builds a netlink notification of type `of` for an object in the given nftables table.
    fn about(table: &str, of: u16, more: &[u8]) -> Vec<u8> {
        let mut body = NFGENMSG.to_vec();
        put(&mut body, TABLE, false, format!("{table}\0").as_bytes());
        body.extend(more);
        message(NFTABLES << 8 | of, 0, &body)
    }

    fn stamped(epoch: u32, number: u32) -> Vec<u8> {
        let key = [epoch.to_ne_bytes(), number.to_ne_bytes()].concat();
        let nest = |kind, inner: &[u8]| {
            let mut outer = Vec::new();
            put(&mut outer, kind, true, inner);
            outer
        };
        let element = nest(ELEMENT, &nest(KEY, &nest(VALUE, &key)));
        let mut more = Vec::new();
        put(&mut more, SET, false, format!("{STAMP}\0").as_bytes());
        put(&mut more, ELEMENTS, true, &element);
        about("skiff-n1", NEW_ELEMENT, &more)
    }

    #[test]
    fn a_change_without_a_new_stamp_is_foreign() {
        let ours = || about("skiff-n1", 0, &[]);
        let cases = [
            ("our first change", [ours(), stamped(7, 1)].concat(), 0),
            ("another table", about("skiff-n2", 0, &[]), 0),
            ("ours without a stamp", ours(), 1),
            ("our next change", [stamped(7, 2), ours()].concat(), 0),
            ("a copy of the one before", [ours(), stamped(7, 2)].concat(), 1),
            ("a stamp of another syncer", stamped(8, 9), 1),
            ("after all that, ours again", stamped(7, 3), 0),
            ("a message that was cut off", stamped(7, 4)[..30].to_vec(), 0),
        ];
        let mut reader = Reader::new("skiff-n1".to_owned(), 7);
        for (case, bytes, expected) in cases {
            let end = message(NFTABLES << 8 | END_OF_CHANGE, 0, &NFGENMSG);
            assert_eq!(reader.read(&[bytes, end].concat()), expected, "{case}");
        }
    }
}
