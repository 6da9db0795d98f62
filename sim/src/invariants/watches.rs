//! Checks what watches deliver against the log of applied changes.

use skiff_api::{Object, Revision};
use skiff_engine::Change;
use skiff_store::watch::Interest;

use super::{CheckResult, Log};

/// The invariant's name, as printed on a violation.
pub const SENTENCE: &str = "a watch shows every change once, in order";

/// One delivery to the reader of a watch.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    /// The reader's name, for error messages.
    pub reader: &'a str,
    /// The watch's filter.
    pub interest: &'a Interest,
    /// The revision up to which the reader had seen everything.
    pub last: Revision,
    /// The item that is delivered now.
    pub shown: DeliveredItem<'a>,
}

/// An item delivered to a reader.
#[derive(Clone, Copy, Debug)]
pub enum DeliveredItem<'a> {
    /// The next change.
    Change(&'a Change),
    /// A bookmark: there were no matching changes up to this revision.
    Bookmark(Revision),
    /// A new list at this revision.
    List(Revision),
}

/// Checks that a delivery is in order, matches the log, and skips no matching change.
pub(super) fn check(log: &Log, seen: &Delivery<'_>) -> CheckResult {
    let Delivery { reader, interest, last, shown } = *seen;
    let up_to = match shown {
        DeliveredItem::Change(change) if change.revision <= last => {
            let revision = change.revision;
            return Err(format!(
                "the watch of {reader} delivered revision {revision} after revision {last}"
            ));
        }
        DeliveredItem::List(revision) if revision < last => {
            return Err(format!("{reader} received a list at revision {revision} after {last}"));
        }
        DeliveredItem::List(_) => return Ok(()),
        DeliveredItem::Change(change) => Revision(change.revision.0 - 1),
        DeliveredItem::Bookmark(revision) => revision,
    };
    if let DeliveredItem::Change(change) = shown {
        same(log, reader, change)?;
    }
    let mut missed = log.between(last, up_to).filter(|change| concerns(interest, change));
    match missed.next() {
        None => Ok(()),
        Some(change) => Err(format!(
            "{reader}, watching {interest:?}, missed revision {} of {} between {last} and {up_to}",
            change.revision,
            change.key()
        )),
    }
}

fn same(log: &Log, reader: &str, change: &Change) -> CheckResult {
    match log.at(change.revision) {
        Some(known) if known.key() == change.key() && known.now == change.now => Ok(()),
        Some(_) | None => Err(format!(
            "{reader} received a change at revision {} that no server applied",
            change.revision
        )),
    }
}

/// Whether a change matches a watch's filter.
fn concerns(interest: &Interest, change: &Change) -> bool {
    let key = change.key();
    match interest {
        Interest::All => true,
        Interest::Kind(kind) => key.kind == *kind,
        Interest::Namespace(kind, namespace) => key.kind == *kind && key.namespace == *namespace,
        Interest::Object(object) => key == object,
        Interest::Node(node) => {
            [&change.was, &change.now].into_iter().flatten().any(|side| on(side, node))
        }
    }
}

fn on(object: &Object, node: &str) -> bool {
    object.pod().is_some_and(|view| view.node.as_deref() == Some(node))
}
