//! Names what has the host port of a pod that would stay pending.

use skiff_api::{Key, Object};
use skiff_engine::State;
use skiff_engine::object::owners;
use skiff_engine::policy::network::port_table::{Holder, PortTable};
use skiff_engine::schedule::{self, Unfit};

use super::Remark;

/// `None` unless the holder is something else than a pod of the same workload.
pub(super) fn taken(state: &State, workload: &Key, pod: &Object) -> Option<Remark> {
    pod.pod().filter(|view| !view.host_ports.is_empty())?;
    let mut verdicts = schedule::explain(state, pod).ok()?;
    verdicts.retain(|verdict| verdict.unfit.contains(&Unfit::Ports));
    let table = PortTable::read(state);
    let mut holders = Vec::new();
    for node in verdicts.iter().map(|verdict| &verdict.node) {
        let (port, mut holder) = table.holder(node, pod)?;
        if let Holder::Object(key) = &mut holder {
            *key = owners::top(state, state.get(key)?).key().clone();
        }
        if holder == Holder::Object(workload.clone()) {
            return None;
        }
        holders.push((node, port, holder));
    }
    let (node, port, holder) = holders.first()?;
    let holder = holder.seen_from(&workload.namespace);
    Some(Remark { object: workload.into(), message: format!("{holder} has port {port} on {node}") })
}
