//! The leader's side of fencing, which lets a pod run only while its node holds a lease for it. Renews these leases,
//! and deletes pods whose lease has expired.
//!
//! A node starts a lease's timer when it sends a heartbeat; the leader starts its own timer after receiving that
//! heartbeat. So the node always kills a pod before the leader deletes it, and their clocks are never compared.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skiff_api::fence::{Grant, LEASE, MARGIN};
use skiff_api::{Key, Kind, Millis, NOT_READY, NodeView, Object, Uid};

use super::node_health::UNREADY_TIMEOUT;
use crate::admit::deletion::{self, DeletionMode};
use crate::controllers::warning;
use crate::controllers::workloads::workload::may_run;
use crate::kinds::pod::fencing::lease_length;
use crate::object::event;
use crate::{Stamper, State, Write};

pub(crate) fn is_fenced(pod: &Object) -> bool {
    pod.pod().is_some_and(|view| view.fenced)
}

/// The fencing leases that the leader has granted in its current term. The lease of a pod seen for the first time
/// counts as just renewed, so it outlasts any lease granted by an earlier leader.
#[derive(Debug, Default)]
pub struct LeaseGrantor {
    leases: BTreeMap<Uid, Lease>,
}

#[derive(Debug)]
struct Lease {
    /// The send time of the last heartbeat that renewed the lease.
    answered: Option<Duration>,
    renewed: Duration,
    /// Extra lease time: the restart grace period that the node's agent announced when it was stopped cleanly.
    extension: Duration,
    /// The length that the pod asks for.
    length: Duration,
}

impl Lease {
    /// When the node has certainly killed the pod. The margin grows with the lease, as clock drift does.
    fn stopped_by(&self) -> Duration {
        let margin = MARGIN.mul_f64(self.length.div_duration_f64(LEASE));
        self.renewed + self.length + margin + self.extension
    }
}

/// The result of one fencing pass.
#[derive(Debug, Default)]
pub struct FencingPass {
    /// The lease grants to send, by node name.
    pub grants: BTreeMap<Arc<str>, Grant>,
    /// The writes that delete pods with expired leases. They must be proposed in this leader term and before the next
    /// pass.
    pub writes: Vec<Write>,
}

impl LeaseGrantor {
    /// Runs one pass. `sent` holds the send time of each node's last heartbeat, on that node's clock. `state` must come
    /// from a linearizable read that began after those heartbeats arrived. `now` is the leader's monotonic clock.
    pub fn reconcile(
        &mut self,
        state: &State,
        sent: &BTreeMap<String, Duration>,
        now: Duration,
        stamper: &mut Stamper,
    ) -> FencingPass {
        let mut before = std::mem::take(&mut self.leases);
        let mut fencing = FencingPass::default();
        for pod in state.fenced_pods().filter(|pod| may_run(pod)) {
            let Some((name, node)) = node_of(state, pod) else {
                continue;
            };
            let (uid, extension) = (&pod.meta().uid, node.back_within.unwrap_or_default());
            // If the node has reduced the lease's extension (its restart grace period), restart the lease. The agent
            // then has one more lease period to shorten its own deadline.
            let known = before.remove(uid).filter(|lease| lease.extension <= extension);
            let mut lease = known.unwrap_or_else(|| Lease {
                answered: None,
                renewed: now,
                extension,
                length: lease_length(pod),
            });
            lease.extension = extension;
            let new_heartbeat = sent.get(&**name).filter(|sent| lease.answered != Some(**sent));
            let is_stranded = (!node.ready || (node.disk_pressure && has_node_with_space(state)))
                && pod.meta().controller().is_some()
                && pod.pod().is_some_and(|view| view.stranded);
            let should_leave =
                (is_stranded || is_broken(node, stamper.at())) && has_ready_node(state);
            if let Some(sent) = new_heartbeat
                && !should_leave
            {
                (lease.answered, lease.renewed) = (Some(*sent), now);
                let grant = fencing.grants.entry(Arc::clone(name)).or_default();
                grant.sent = *sent;
                grant.add(uid, lease.length);
            } else if (!node.ready || is_stranded)
                && now >= lease.stopped_by()
                && has_ready_node(state)
            {
                fencing.writes.extend(remove(state, pod, name, stamper));
            }
            self.leases.insert(uid.clone(), lease);
        }
        fencing
    }
}

fn node_of<'a>(state: &'a State, pod: &'a Object) -> Option<(&'a Arc<str>, &'a NodeView)> {
    let name = pod.pod()?.node.as_ref()?;
    Some((name, state.get(&Key::cluster(Kind::Node, name))?.node()?))
}

fn has_ready_node(state: &State) -> bool {
    state.list(Kind::Node, None).filter_map(Object::node).any(|node| node.ready)
}

fn has_node_with_space(state: &State) -> bool {
    let mut nodes = state.list(Kind::Node, None).filter_map(Object::node);
    nodes.any(|node| node.ready && !node.disk_pressure)
}

/// Whether a node has reported not ready for so long that its pods should move to another node.
fn is_broken(node: &NodeView, now: Millis) -> bool {
    let taints = node.taints.iter().filter(|taint| &*taint.key == NOT_READY);
    let mut since = taints.filter_map(|taint| taint.added);
    !node.ready && since.any(|since| since.after(UNREADY_TIMEOUT) <= now)
}

fn remove(state: &State, pod: &Object, node: &str, stamper: &mut Stamper) -> Option<Write> {
    let message = format!("The pod's fencing lease has expired, so node {node} no longer runs it");
    let write = deletion::delete(state, pod, DeletionMode::Immediate, None, stamper)?;
    let note = warning(pod, "node-controller", "Fenced", &message);
    let write = deletion::disrupted(write, note.reason, &message, stamper.at());
    Some(write.and(event::record(state, &note, stamper)))
}
