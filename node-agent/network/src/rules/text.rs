//! Renders the table and its changes in nft syntax. Pure.

use super::base;
use super::events::Stamp;
use super::table::{Change, Table, diff};

/// Verdict map for service addresses, keyed by address, protocol and port.
pub(super) const SERVICES: &str = "services";
/// Maps the address of a Compose service's replica to its pod.
pub(super) const REPLICAS: &str = "replicas";
/// Set of the keys of [`REPLICAS`]. Older kernels cannot test a map for a key.
pub(super) const SERVED_REPLICAS: &str = "served-replicas";
/// Verdict map for node ports, keyed by protocol and port.
pub(super) const NODE_PORTS: &str = "node-ports";
/// Verdict map that rejects or drops service traffic that no table has translated.
pub(super) const UNSERVED: &str = "unserved";
/// Verdict map that rejects or drops node port traffic for which no table found an endpoint.
pub(super) const UNSERVED_NODE_PORTS: &str = "unserved-node-ports";
/// Set of this node's pods that may reach themselves through a service.
pub(super) const HAIRPIN: &str = "hairpin";
/// Set of the nodes' addresses, and of the first addresses of their pod ranges.
pub(super) const NODES: &str = "nodes";
/// Set of the endpoints whose connections are being reset. Its elements expire, because addresses are used again.
pub(super) const GONE: &str = "gone";
/// The set of the replica addresses at which new connections are not refused for now.
pub(super) const AWAITED: &str = "awaited";
/// Maps each pod with restricted egress to its policy chain.
pub(super) const EGRESS: &str = "egress";
/// Maps each pod with restricted ingress to its policy chain.
pub(super) const INGRESS: &str = "ingress";
/// The chain that rejects a packet with a TCP reset or an ICMP error.
pub(super) const REFUSAL: &str = "refusal";
/// The chain that drops a connection's first packet, so that the client sends it again.
pub(super) const RETRY: &str = "retry";
/// The set that holds the ID ([`Stamp`]) of the agent's last nftables transaction. The ID distinguishes the agent's own
/// changes from those of other programs.
pub(super) const STAMP: &str = "stamp";

/// Maximum elements per statement, which keeps netlink messages well below the size limit.
const ELEMENTS_AT_ONCE: usize = 512;

/// Whether `text` is safe in a chain name: it has only characters that Kubernetes allows in object names.
pub(super) fn is_name(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    !text.is_empty() && text.chars().all(allowed)
}

/// Renders a map from indexes to items, such as `{ 0 : a, 1 : b }`.
pub(super) fn numbered<T>(items: &[T], render: impl Fn(&T) -> String) -> String {
    let items: Vec<String> = items
        .iter()
        .enumerate()
        .map(|(number, item)| format!("{number} : {}", render(item)))
        .collect();
    format!("{{ {} }}", items.join(", "))
}

/// The name of a node's table.
pub(super) fn bare_name(node: &str) -> String {
    format!("skiff-{node}")
}

/// The name of a node's table, with its family.
fn table_name(node: &str) -> String {
    format!("ip {}", bare_name(node))
}

/// The nft script that atomically creates or replaces the whole table.
#[must_use]
pub fn replace_table(table: &Table) -> String {
    let name = table_name(&table.node.table);
    let mut text = format!("add table {name}\ndelete table {name}\nadd table {name}\n");
    base::write(&mut text, &name, &table.node);
    let empty = Table::new(table.node.clone());
    text.push_str(&transaction(&table.node.table, &diff(&empty, table)));
    text
}

/// The nft script that removes a node's table. It succeeds even if the table does not exist.
pub(super) fn removal(node: &str) -> String {
    let name = table_name(node);
    format!("add table {name}\ndelete table {name}\n")
}

/// The nft statements that store `stamp` in the table.
pub(super) fn stamp(node: &str, stamp: Stamp) -> String {
    let name = table_name(node);
    let Stamp { epoch, number } = stamp;
    format!(
        "flush set {name} {STAMP}\nadd element {name} {STAMP} {{ {epoch:#010x} . {number:#010x} }}\n"
    )
}

/// The nft script that applies `changes` atomically.
#[must_use]
pub fn transaction(node: &str, changes: &[Change]) -> String {
    let table = table_name(node);
    let mut text = String::new();
    let mut rest = changes;
    while let Some((change, after)) = rest.split_first() {
        let (statement, left) = match change {
            Change::AddSet(name, of) => (format!("add set {table} {name} {{ {of} }}"), after),
            Change::AddChain(name) => (format!("add chain {table} {name}"), after),
            Change::FlushChain(name) => (format!("flush chain {table} {name}"), after),
            Change::AddRule(chain, rule) => (format!("add rule {table} {chain} {rule}"), after),
            Change::DeleteChain(name) => (format!("delete chain {table} {name}"), after),
            Change::DeleteSet(name) => (format!("delete set {table} {name}"), after),
            Change::RemoveElement(set, _) => {
                let (keys, left) = batch(rest, |change| removed(change, set));
                (format!("delete element {table} {set} {{ {keys} }}"), left)
            }
            Change::AddElement(set, ..) => {
                let (elements, left) = batch(rest, |change| added(change, set));
                (format!("add element {table} {set} {{ {elements} }}"), left)
            }
        };
        text.push_str(&statement);
        text.push('\n');
        rest = left;
    }
    text
}

/// Joins the leading changes that fit into one element statement. Returns the element list and the remaining changes.
fn batch(changes: &[Change], render: impl Fn(&Change) -> Option<String>) -> (String, &[Change]) {
    let rendered: Vec<String> = changes.iter().take(ELEMENTS_AT_ONCE).map_while(render).collect();
    let left = changes.get(rendered.len()..).unwrap_or_default();
    (rendered.join(", "), left)
}

fn removed(change: &Change, set: &str) -> Option<String> {
    let Change::RemoveElement(of, key) = change else {
        return None;
    };
    (of == set).then(|| key.clone())
}

fn added(change: &Change, set: &str) -> Option<String> {
    let Change::AddElement(of, key, value) = change else {
        return None;
    };
    let value = match value.as_str() {
        "" => String::new(),
        value => format!(" : {value}"),
    };
    (of == set).then(|| format!("{key}{value}"))
}
