//! The desired nftables table as comparable data, and the minimal diff between two tables. Pure. A small change to a
//! large table is cheap.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::policies::{self, Policies};
use super::{NodeView, edge, host_ports, services};
use crate::catalog::{Catalog, ServiceKey};

/// What a part of the table belongs to. If two want the same element, the earlier one gets it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    HostPorts,
    Service(ServiceKey),
    Node(Arc<str>),
    /// All network policies together.
    Policies,
}

/// Identifies one element of a set or map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ElementKey {
    pub(super) set: String,
    /// The element's key in nft syntax.
    pub(super) key: String,
}

/// The chains, sets and elements that one owner contributes to the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Fragment {
    /// The owner's chains and their rules.
    pub(super) chains: BTreeMap<String, Vec<String>>,
    /// The owner's sets and their types. A set name always has the same type.
    pub(super) sets: BTreeMap<String, String>,
    /// Elements of sets and maps. The value is empty for a set element.
    pub(super) elements: BTreeMap<ElementKey, String>,
}

impl Fragment {
    /// Adds an element, unless its key is already present.
    pub(super) fn element(&mut self, set: &str, key: String, value: String) {
        let set = set.to_owned();
        self.elements.entry(ElementKey { set, key }).or_insert(value);
    }
}

/// The desired content of a node's table.
#[derive(Clone, Debug, PartialEq)]
pub struct Table {
    pub(super) node: NodeView,
    owners: OrdMap<Owner, Arc<Fragment>>,
    /// For each set or map element, the value that each owner wants. If two services claim the same external address,
    /// the first by name wins, so that all nodes agree.
    elements: OrdMap<ElementKey, BTreeMap<Owner, String>>,
}

impl Table {
    /// A table without services or policies.
    #[must_use]
    pub fn new(node: NodeView) -> Self {
        Self { node, owners: OrdMap::new(), elements: OrdMap::new() }
    }

    /// Updates a service's rules from the catalog. Removes them if the service no longer exists.
    pub fn put_service(&mut self, catalog: &Catalog, key: &ServiceKey) {
        let pieces =
            catalog.service(key).map(|service| services::pieces(catalog, &self.node, service));
        self.put(Owner::Service(key.clone()), pieces.unwrap_or_default());
    }

    /// Updates what is accepted from a node.
    pub fn put_node(&mut self, catalog: &Catalog, name: &Arc<str>) {
        let node = catalog.node(name);
        self.put(
            Owner::Node(Arc::clone(name)),
            node.map(|node| edge::pieces(node)).unwrap_or_default(),
        );
    }

    /// Replaces the rules for network policies and host ports.
    pub fn put_policies(&mut self, policies: &Policies) {
        let pieces = policies::pieces(&self.node, policies);
        self.put(Owner::Policies, pieces);
        self.put(Owner::HostPorts, host_ports::pieces(&self.node, policies));
    }

    pub(super) fn put(&mut self, owner: Owner, pieces: Fragment) {
        let before = self.owners.get(&owner).cloned().unwrap_or_default();
        if *before == pieces {
            return;
        }
        for slot in before.elements.keys() {
            if pieces.elements.contains_key(slot) {
                continue;
            }
            let mut claims = self.elements.remove(slot).unwrap_or_default();
            claims.remove(&owner);
            if !claims.is_empty() {
                self.elements.insert(slot.clone(), claims);
            }
        }
        for (slot, value) in &pieces.elements {
            if before.elements.get(slot) != Some(value) {
                let claims = self.elements.entry(slot.clone()).or_default();
                claims.insert(owner.clone(), value.clone());
            }
        }
        if pieces == Fragment::default() {
            self.owners.remove(&owner);
        } else {
            self.owners.insert(owner, Arc::new(pieces));
        }
    }
}

/// One nftables operation. [`diff`] returns them in dependency order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates a set: name and type.
    AddSet(String, String),
    /// Creates an empty chain.
    AddChain(String),
    /// Empties a chain.
    FlushChain(String),
    /// Adds a rule at the end of a chain.
    AddRule(String, String),
    /// Removes an element from a set or map: set name and key.
    RemoveElement(String, String),
    /// Adds an element: set name, key, and a value that is empty unless it is a map.
    AddElement(String, String, String),
    /// Deletes an empty, unreferenced chain.
    DeleteChain(String),
    /// Deletes an unreferenced set.
    DeleteSet(String),
}

/// The changes that turn `before` into `after`. Both must be tables of the same node.
#[must_use]
pub fn diff(before: &Table, after: &Table) -> Vec<Change> {
    let (old, new) = changed_owners(before, after);
    let mut changes = Vec::new();
    let added = new.sets.iter().filter(|set| !old.sets.contains_key(set.0));
    changes.extend(added.map(|(name, of)| Change::AddSet(name.clone(), of.clone())));
    let added = new.chains.keys().filter(|name| !old.chains.contains_key(*name));
    changes.extend(added.map(|name| Change::AddChain(name.clone())));
    for (name, rules) in &new.chains {
        match old.chains.get(name) {
            Some(same) if same == rules => continue,
            Some(_) => changes.push(Change::FlushChain(name.clone())),
            None => {}
        }
        let add = |rule: &String| Change::AddRule(name.clone(), rule.clone());
        changes.extend(rules.iter().map(add));
    }
    changes.extend(elements(before, after));
    let removed = old.chains.keys().filter(|name| !new.chains.contains_key(*name));
    // Flush all removed chains before deleting any, because they may refer to each other.
    changes.extend(removed.clone().cloned().map(Change::FlushChain));
    changes.extend(removed.cloned().map(Change::DeleteChain));
    let removed = old.sets.keys().filter(|name| !new.sets.contains_key(*name));
    changes.extend(removed.map(|name| Change::DeleteSet(name.clone())));
    changes
}

/// The merged chains and sets of all changed owners (services or policies), before and after the change. Chain and set
/// names include their owner, so merging causes no collisions.
fn changed_owners(before: &Table, after: &Table) -> (Fragment, Fragment) {
    let (mut old, mut new) = (Fragment::default(), Fragment::default());
    let take = |into: &mut Fragment, from: &Fragment| {
        into.chains.extend(from.chains.clone());
        into.sets.extend(from.sets.clone());
    };
    for item in before.owners.diff(&after.owners) {
        match item {
            DiffItem::Add(_, pieces) => take(&mut new, pieces),
            DiffItem::Remove(_, pieces) => take(&mut old, pieces),
            DiffItem::Update { old: (_, left), new: (_, right) } => {
                take(&mut old, left);
                take(&mut new, right);
            }
        }
    }
    (old, new)
}

/// The element changes, removals first: nftables can change a value only by removing and re-adding its key.
fn elements(before: &Table, after: &Table) -> Vec<Change> {
    let (mut removed, mut added) = (Vec::new(), Vec::new());
    let mut remove =
        |slot: &ElementKey| removed.push(Change::RemoveElement(slot.set.clone(), slot.key.clone()));
    let mut add = |slot: &ElementKey, value: &str| {
        let (set, key) = (slot.set.clone(), slot.key.clone());
        added.push(Change::AddElement(set, key, value.to_owned()));
    };
    for item in before.elements.diff(&after.elements) {
        match item {
            DiffItem::Add(slot, claims) => add(slot, winner(claims)),
            DiffItem::Remove(slot, _) => remove(slot),
            DiffItem::Update { old: (slot, left), new: (_, right) } => {
                if winner(left) != winner(right) {
                    remove(slot);
                    add(slot, winner(right));
                }
            }
        }
    }
    removed.extend(added);
    removed
}

fn winner(claims: &BTreeMap<Owner, String>) -> &str {
    claims.values().next().map_or("", String::as_str)
}
