//! The ClusterRole aggregation controller: sets the rules of a ClusterRole with an `aggregationRule` to those of the
//! ClusterRoles that it selects. Only the rules of non-aggregated roles count, so roles that select each other cannot
//! keep a removed rule alive.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_api::json::items;
use skiff_api::{Key, Kind, LabelSelector};

use crate::controllers::{Controller, Reconciliation, all};
use crate::state::rbac::Rule;
use crate::{Draft, Stamper, State};

pub(crate) const CONTROLLER: Controller = Controller {
    name: "aggregation",
    wakes: |state, change| match change.key().kind {
        Kind::ClusterRole => all(state, Kind::ClusterRole),
        _ => Vec::new(),
    },
    resync: |state| all(state, Kind::ClusterRole),
    reconcile,
};

fn reconcile(state: &State, key: &Key, _: &mut Stamper) -> Reconciliation {
    let mut result = Reconciliation::default();
    let draft = state.get(key).map(Draft::of);
    let Some(draft) = draft.filter(|draft| !draft.value["aggregationRule"].is_null()) else {
        return result;
    };
    let (mut seen, mut open) = (BTreeSet::from([key]), vec![draft.value.clone()]);
    let mut rules = BTreeSet::new();
    while let Some(role) = open.pop() {
        if role["aggregationRule"].is_null() {
            rules.extend(Rule::all(&role));
        }
        let selectors = items(&role, "/aggregationRule/clusterRoleSelectors").iter();
        for selector in selectors.flat_map(LabelSelector::from_json) {
            for part in state.list(Kind::ClusterRole, None) {
                if selector.matches(&part.meta().labels) && seen.insert(part.key()) {
                    open.push(part.to_value());
                }
            }
        }
    }
    if !rules.iter().eq(&Rule::all(&draft.value)) {
        result.change(draft.with("rules", json!(rules)));
    }
    result
}
