//! The leader's side of fencing: renews the leases of fenced pods, and removes those whose lease is over.
//!
//! A node counts a lease from the sending of a heartbeat, the leader from after its arrival. So the node
//! has killed a pod before the leader removes it, and no two clocks are compared.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fence::{Grant, LEASE, MARGIN};
use skiff_api::{Key, Kind, Millis, NOT_READY, NodeView, Object, Uid};

use super::deletion::{self, Haste};
use super::node_health::UNREADY_PATIENCE;
use super::workload::may_run;
use crate::event::{self, Note, Severity};
use crate::{Stamper, State, Write};

pub(super) fn is_fenced(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.fenced)
}

/// The leases of one term of leadership. A pod that it sees for the first time counts as renewed just
/// then, which covers whatever an earlier leader has granted.
#[derive(Debug, Default)]
pub struct Grantor(BTreeMap<Uid, Lease>);

#[derive(Debug)]
struct Lease {
    /// The heartbeat that was answered last.
    answered: Option<Duration>,
    renewed: Duration,
    /// What an agent that ended in order has added.
    extension: Duration,
}

/// What one pass decided.
#[derive(Debug, Default)]
pub struct Fencing {
    /// To be sent to the nodes of these names.
    pub grants: BTreeMap<Arc<str>, Grant>,
    /// To be proposed in this term, before the next pass.
    pub writes: Vec<Write>,
}

impl Grantor {
    /// One pass. `sent` has the last heartbeat of each node, on that node's clock. The `state` must come
    /// from a linearizable read that began after they arrived. `now` is the leader's monotonic clock.
    pub fn plan(
        &mut self,
        state: &State,
        sent: &BTreeMap<String, Duration>,
        now: Duration,
        stamper: &mut Stamper,
    ) -> Fencing {
        let (mut before, mut fencing) = (std::mem::take(&mut self.0), Fencing::default());
        for pod in state.fenced_pods().filter(|pod| may_run(pod)) {
            let Some((name, node)) = node_of(state, pod) else {
                continue;
            };
            let (uid, extension) = (&pod.meta().uid, node.back_within.unwrap_or_default());
            // The agent that takes an extension back has one more lease to cut it short in.
            let known = before
                .remove(uid)
                .filter(|lease| lease.extension <= extension);
            let mut lease = known.unwrap_or(Lease {
                answered: None,
                renewed: now,
                extension,
            });
            lease.extension = extension;
            let news = sent
                .get(&**name)
                .filter(|sent| lease.answered != Some(**sent));
            let is_stranded = !node.ready
                && pod.meta().controller().is_some()
                && pod.pod().is_some_and(|view| view.stranded);
            let should_leave =
                (is_stranded || is_broken(node, stamper.at())) && has_ready_node(state);
            if let Some(sent) = news.filter(|_| !should_leave) {
                (lease.answered, lease.renewed) = (Some(*sent), now);
                let grant = fencing.grants.entry(Arc::clone(name)).or_default();
                grant.sent = *sent;
                grant.pods.push(uid.clone());
            } else if !node.ready
                && now >= lease.renewed + LEASE + MARGIN + extension
                && has_ready_node(state)
            {
                fencing.writes.extend(remove(state, pod, name, stamper));
            }
            self.0.insert(uid.clone(), lease);
        }
        fencing
    }
}

fn node_of<'a>(state: &'a State, pod: &'a Object) -> Option<(&'a Arc<str>, &'a NodeView)> {
    let name = pod.pod()?.node.as_ref()?;
    Some((name, state.get(&Key::cluster(Kind::Node, name))?.node()?))
}

fn has_ready_node(state: &State) -> bool {
    state
        .list(Kind::Node, None)
        .filter_map(Object::node)
        .any(|node| node.ready)
}

/// Whether a node's agent has said for so long that it is not ready that its pods are better elsewhere.
fn is_broken(node: &NodeView, now: Millis) -> bool {
    let mut since = node
        .taints
        .iter()
        .filter(|taint| &*taint.key == NOT_READY)
        .filter_map(|taint| taint.added);
    !node.ready && since.any(|since| since.after(UNREADY_PATIENCE) <= now)
}

fn remove(state: &State, pod: &Object, node: &str, stamper: &mut Stamper) -> Option<Write> {
    let (reason, message) = (
        "Fenced",
        &format!("Its lease is over, so node {node} does not run it any more"),
    );
    let write = deletion::delete(state, pod, Haste::AtOnce, None, stamper)?;
    let note = Note {
        about: pod,
        severity: Severity::Warning,
        reason,
        message,
        source: "node-controller",
    };
    Some(
        deletion::disrupted(write, reason, message, stamper.at())
            .and(event::record(state, &note, stamper)),
    )
}
