//! Parses the output of `nft --json list table`. Pure. What it does not understand becomes an unknown condition or action.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::filter::{Action, Condition, Family, Field, Rule, Table};

/// The hooks that a packet for this machine passes.
const HOOKS: [&str; 3] = ["ingress", "prerouting", "input"];

#[derive(Deserialize)]
struct Listing {
    nftables: Vec<Item>,
}

/// An item has one field.
#[derive(Deserialize)]
struct Item {
    table: Option<TableItem>,
    chain: Option<ChainItem>,
    set: Option<SetItem>,
    rule: Option<RuleItem>,
}

#[derive(Deserialize)]
struct TableItem {
    family: String,
    name: String,
}

#[derive(Deserialize)]
struct ChainItem {
    name: String,
    hook: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    policy: Option<String>,
}

#[derive(Deserialize)]
struct SetItem {
    name: String,
    #[serde(default)]
    elem: Vec<Operand>,
}

#[derive(Deserialize)]
struct RuleItem {
    chain: String,
    expr: Vec<Parsed<Statement>>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Parsed<T> {
    Known(T),
    Unknown(IgnoredAny),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Statement {
    Match {
        op: String,
        left: Parsed<Selector>,
        right: Operand,
    },
    Vmap {
        key: Parsed<Selector>,
        data: VerdictMap,
    },
    Limit(IgnoredAny),
    #[serde(alias = "counter", alias = "log", alias = "mangle", alias = "ct helper")]
    Passive(IgnoredAny),
    Accept(IgnoredAny),
    #[serde(alias = "reject")]
    Drop(IgnoredAny),
    Return(IgnoredAny),
    Jump {
        target: String,
    },
    Goto {
        target: String,
    },
}

#[derive(Deserialize)]
struct VerdictMap {
    set: Vec<(Operand, Statement)>,
}

/// The left side of a comparison.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Selector {
    Meta { key: String },
    Ct { key: String },
    Payload { protocol: String, field: String },
    Fib { result: String, flags: Vec<String> },
}

/// The right side of a comparison.
#[derive(Deserialize)]
#[serde(untagged)]
enum Operand {
    Flag(bool),
    Number(u64),
    Word(String),
    List(Vec<Self>),
    Set { set: Vec<Self> },
    Range { range: (u16, u16) },
    Prefix { prefix: Prefix },
    Unknown(IgnoredAny),
}

#[derive(Deserialize)]
struct Prefix {
    addr: String,
    len: u8,
}

/// The named sets of a table.
type Sets = BTreeMap<String, Vec<Operand>>;

/// `None` if the listing has no table.
pub(super) fn parse(listing: &str) -> Result<Option<Table>, serde_json::Error> {
    let mut table = None;
    let mut chains = Vec::new();
    let mut sets = Sets::new();
    let mut rules = Vec::new();
    for item in serde_json::from_str::<Listing>(listing)?.nftables {
        table = table.or(item.table);
        chains.extend(item.chain);
        sets.extend(item.set.map(|set| (set.name, set.elem)));
        rules.extend(item.rule);
    }
    let Some(TableItem { family, name }) = table else {
        return Ok(None);
    };
    let mut table = Table {
        name,
        family: match family.as_str() {
            "ip" => Some(Family::V4),
            "ip6" => Some(Family::V6),
            _ => None,
        },
        chains: BTreeMap::new(),
    };
    for chain in chains {
        let is_entry = chain.kind.as_deref() == Some("filter")
            && chain.hook.is_some_and(|hook| HOOKS.contains(&&*hook));
        let policy = match chain.policy.as_deref() {
            Some("drop") => Action::Drop,
            Some(_) | None => Action::Accept,
        };
        table.chains.entry(chain.name).or_default().policy = is_entry.then_some(policy);
    }
    for rule in rules {
        let chain = table.chains.entry(rule.chain).or_default();
        chain.rules.extend(translate(&rule.expr, &sets));
    }
    Ok(Some(table))
}

/// One rule for each verdict in the statements.
fn translate(statements: &[Parsed<Statement>], sets: &Sets) -> Vec<Rule> {
    let mut conditions = Vec::new();
    let mut rules = Vec::new();
    for statement in statements {
        match statement {
            Parsed::Known(Statement::Match { op, left, right }) => {
                conditions.extend(compare(left, op, right, sets));
            }
            Parsed::Known(Statement::Limit(_)) => conditions.push(Condition::unknown()),
            Parsed::Known(Statement::Vmap { key, data }) => {
                rules.extend(data.set.iter().map(|(value, verdict)| Rule {
                    conditions: [conditions.clone(), compare(key, "==", value, sets)].concat(),
                    action: verdict.action(),
                }));
            }
            Parsed::Known(other) => {
                rules.push(Rule { conditions: conditions.clone(), action: other.action() })
            }
            Parsed::Unknown(_) => {
                rules.push(Rule { conditions: conditions.clone(), action: Action::Unknown })
            }
        }
    }
    rules
}

impl Statement {
    fn action(&self) -> Action {
        match self {
            Self::Passive(_) => Action::Continue,
            Self::Accept(_) => Action::Accept,
            Self::Drop(_) => Action::Drop,
            Self::Return(_) => Action::Return,
            Self::Jump { target } => Action::Jump(target.clone()),
            Self::Goto { target } => Action::Goto(target.clone()),
            Self::Match { .. } | Self::Vmap { .. } | Self::Limit(_) => Action::Unknown,
        }
    }
}

fn compare(
    left: &Parsed<Selector>,
    operator: &str,
    right: &Operand,
    sets: &Sets,
) -> Vec<Condition> {
    let Parsed::Known(selector) = left else {
        return vec![Condition::unknown()];
    };
    // The reverse path filter, `fib saddr . iif oif missing`, matches only forged packets.
    if let (Selector::Fib { result, .. }, Operand::Flag(false), "==") = (selector, right, operator)
        && result == "oif"
    {
        return vec![Condition::is(Field::State, "invalid")];
    }
    let comparison = match right.values(sets) {
        Some(values) if ["==", "!=", "in"].contains(&operator) => {
            Condition { field: selector.field(), values, is_negated: operator == "!=" }
        }
        Some(_) | None => Condition::unknown(),
    };
    selector.header().into_iter().chain([comparison]).collect()
}

impl Selector {
    fn field(&self) -> Field {
        match self {
            Self::Meta { key } => match key.as_str() {
                "nfproto" => Field::Family,
                "l4proto" => Field::Protocol,
                "iif" | "iifname" => Field::Link,
                _ => Field::Unknown,
            },
            Self::Ct { key } if key == "state" || key == "status" => Field::State,
            Self::Payload { field, .. } => match field.as_str() {
                "protocol" | "nexthdr" => Field::Protocol,
                "saddr" => Field::Source,
                "daddr" => Field::Destination,
                "sport" => Field::SourcePort,
                "dport" => Field::Port,
                _ => Field::Unknown,
            },
            Self::Fib { result, flags } if result == "type" && flags.contains(&"daddr".into()) => {
                Field::DestinationType
            }
            Self::Ct { .. } | Self::Fib { .. } => Field::Unknown,
        }
    }

    /// The condition that the packet has the header which this reads. nft adds it, but does not print it.
    fn header(&self) -> Option<Condition> {
        let Self::Payload { protocol, .. } = self else {
            return None;
        };
        match protocol.as_str() {
            "th" => None,
            "ip" => Some(Condition::is(Field::Family, "ipv4")),
            "ip6" => Some(Condition::is(Field::Family, "ipv6")),
            "tcp" | "udp" | "icmp" | "icmpv6" | "igmp" | "sctp" | "dccp" | "esp" | "ah" => {
                Some(Condition::is(Field::Protocol, protocol))
            }
            _ => Some(Condition::unknown()),
        }
    }
}

impl Operand {
    /// In the notation of [`Condition::values`]; `None` if a part is not understood.
    fn values(&self, sets: &Sets) -> Option<Vec<String>> {
        let each = |all: &[Self], sets: &Sets| {
            let values: Option<Vec<_>> = all.iter().map(|item| item.values(sets)).collect();
            Some(values?.concat())
        };
        match self {
            Self::Number(number) => Some(vec![number.to_string()]),
            Self::Word(word) => match word.strip_prefix('@') {
                Some(name) => each(sets.get(name)?, &Sets::new()),
                None => Some(vec![word.clone()]),
            },
            Self::List(all) | Self::Set { set: all } => each(all, sets),
            Self::Range { range: (first, last) } => Some(vec![format!("{first}:{last}")]),
            Self::Prefix { prefix } => Some(vec![format!("{}/{}", prefix.addr, prefix.len)]),
            Self::Flag(_) | Self::Unknown(_) => None,
        }
    }
}
