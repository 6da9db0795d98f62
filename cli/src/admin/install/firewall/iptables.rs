//! Parses the output of `iptables-save` and `ip6tables-save`, of either back end. Pure.

use std::collections::BTreeMap;

use super::filter::{Action, Chain, Condition, Family, Field, Rule, Table};

/// Targets after which a packet goes on to the next rule.
const PASSIVE_TARGETS: [&str; 10] =
    ["AUDIT", "CHECKSUM", "CONNMARK", "DSCP", "LOG", "MARK", "NFLOG", "SET", "TCPMSS", "TOS"];
/// Match extensions that test nothing but their options.
const PLAIN_MATCHES: [&str; 7] =
    ["addrtype", "comment", "conntrack", "multiport", "state", "tcp", "udp"];

/// The tables of a dump. The table `nat` has no entry point, because it cannot drop.
pub(super) fn parse(dump: &str, family: Family) -> Vec<Table> {
    let mut tables: Vec<Table> = Vec::new();
    for line in dump.lines() {
        if let Some(name) = line.strip_prefix('*') {
            tables.push(Table {
                name: name.to_owned(),
                family: Some(family),
                chains: BTreeMap::new(),
            });
        } else if let Some(table) = tables.last_mut() {
            add_line(table, line);
        }
    }
    tables
}

fn add_line(table: &mut Table, line: &str) {
    match words(line).as_slice() {
        ["-A", name, options @ ..] => {
            let rule = rule(options, table);
            let chain = table.chains.entry((*name).to_owned()).or_default();
            chain.rules.push(rule);
        }
        [declaration, policy, ..] => {
            if let Some(name) = declaration.strip_prefix(':') {
                let is_entry = ["INPUT", "PREROUTING"].contains(&name) && table.name != "nat";
                let chain = Chain { policy: is_entry.then(|| action(policy)), rules: Vec::new() };
                table.chains.insert(name.to_owned(), chain);
            }
        }
        [] | [_] => {}
    }
}

/// Splits a line at the spaces outside quotes. A quoted word keeps its quotes, so it is never taken for an option.
fn words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |character: char| {
        is_quoted ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        character == ' ' && !is_quoted
    };
    line.split(is_separator).collect()
}

fn action(target: &str) -> Action {
    match target {
        "ACCEPT" => Action::Accept,
        "DROP" | "REJECT" => Action::Drop,
        "RETURN" => Action::Return,
        _ if PASSIVE_TARGETS.contains(&target) => Action::Continue,
        _ => Action::Unknown,
    }
}

fn rule(options: &[&str], table: &Table) -> Rule {
    let mut rule = Rule::default();
    let mut words = options.iter().copied().peekable();
    while words.peek().is_some() {
        let is_negated = words.next_if_eq(&"!").is_some();
        let option = words.next().unwrap_or_default();
        let is_value = |word: &&str| option == "--comment" || !word.starts_with(['-', '!']);
        let value = words.next_if(is_value).unwrap_or_default();
        let field = match option {
            // The remaining words are the target's options.
            "-j" | "-g" => {
                rule.action = match option {
                    "-g" => Action::Goto(value.to_owned()),
                    _ if table.chains.contains_key(value) => Action::Jump(value.to_owned()),
                    _ => action(value),
                };
                break;
            }
            "--comment" => continue,
            "-m" if PLAIN_MATCHES.contains(&value) => continue,
            // ufw drops packets with an IPv6 routing header, which an ordinary client does not send.
            "-m" if value == "rt" => {
                rule.conditions.push(Condition::is(Field::State, "invalid"));
                continue;
            }
            "-p" => Field::Protocol,
            "-i" => Field::Link,
            "-s" => Field::Source,
            "-d" => Field::Destination,
            "--sport" | "--sports" => Field::SourcePort,
            "--dport" | "--dports" => Field::Port,
            "--state" | "--ctstate" => Field::State,
            "--dst-type" => Field::DestinationType,
            _ => Field::Unknown,
        };
        rule.conditions.push(Condition {
            field,
            values: value.split(',').map(str::to_owned).collect(),
            is_negated,
        });
    }
    rule
}
