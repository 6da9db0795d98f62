//! The ClusterRole aggregation controller: sets the rules of a ClusterRole with an `aggregationRule` to those of the
//! ClusterRoles that it selects. Only the rules of non-aggregated roles count, so roles that select each other cannot
//! keep a removed rule alive.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_api::{Key, Kind, LabelSelector};
use skiff_objects::Role;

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
    let Some(draft) = draft.filter(|draft| draft.get::<Role>().has_aggregation_rule()) else {
        return result;
    };
    let (mut seen, mut open) = (BTreeSet::from([key]), vec![draft.value.clone()]);
    let mut rules = BTreeSet::new();
    while let Some(role) = open.pop() {
        let role = Role::of(&role);
        if !role.has_aggregation_rule() {
            rules.extend(Rule::all(role));
        }
        let selectors = role.aggregation_rule().cluster_role_selectors().iter();
        for selector in selectors.flat_map(|selector| LabelSelector::from_json(selector)) {
            for part in state.list(Kind::ClusterRole, None) {
                if selector.matches(&part.meta().labels) && seen.insert(part.key()) {
                    open.push(part.to_value());
                }
            }
        }
    }
    if !rules.iter().eq(&Rule::all(draft.get())) {
        result.change(draft.with("rules", json!(rules)));
    }
    result
}
