//! The ResourceQuota controller: reports usage in a quota's status. The limits are enforced by the `quota` module.

use skiff_api::{Key, Kind, Object};

use crate::controllers::workloads::workload::has_ended;
use crate::controllers::{Controller, Reconciliation, all, keys_of};
use crate::policy::quota::Quota;
use crate::{Change, State};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "resource_quota",
    wakes,
    resync: |state| all(state, Kind::ResourceQuota),
    reconcile: |state, key, _| {
        let report =
            state.get(key).and_then(|quota| Quota::read(state, quota, &|_| true).report().write());
        Reconciliation { writes: report.into_iter().collect(), requeue_at: None }
    },
};

fn wakes(state: &State, change: &Change) -> Vec<Key> {
    let key = change.key();
    let weight = |pod: &Object| {
        let lost = pod.pod().map(|view| view.lost);
        (has_ended(pod), lost, pod.meta().generation)
    };
    let matters = match (key.kind, &change.was, &change.now) {
        (Kind::Event, ..) => false,
        (Kind::Pod, Some(was), Some(now)) => weight(was) != weight(now),
        (Kind::ResourceQuota | Kind::Service | Kind::PersistentVolumeClaim, ..) => true,
        (_, was, now) => was.is_none() || now.is_none(),
    };
    if !matters {
        return Vec::new();
    }
    keys_of(state.list(Kind::ResourceQuota, Some(&key.namespace)))
}
