//! Moves pods of opted-in Deployments to nodes that have just joined. The scheduler chooses the pod.

use skiff_api::{Key, Kind};

use crate::controllers::{Controller, Reconciliation};
use crate::schedule::rebalance::{MOVE_INTERVAL, next_move};
use crate::{Stamper, State};

/// The rebalancing controller. It has a single key for the whole cluster.
pub(crate) const CONTROLLER: Controller = Controller {
    name: "rebalance",
    wakes: |_, change| {
        let has_joined = change.key().kind == Kind::Node && change.was.is_none();
        has_joined.then(Key::least).into_iter().collect()
    },
    resync: |_| vec![Key::least()],
    reconcile,
};

fn reconcile(state: &State, _: &Key, stamper: &mut Stamper) -> Reconciliation {
    let writes = next_move(state, stamper);
    Reconciliation {
        requeue_at: writes.is_some().then(|| stamper.at().after(MOVE_INTERVAL)),
        writes: writes.unwrap_or_default(),
    }
}
