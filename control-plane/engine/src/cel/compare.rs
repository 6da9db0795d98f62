//! Equality and order of values. Numbers of different types compare by value.

use std::cmp::Ordering;

use super::types::ListType;
use super::value::Entry;
use super::{Budget, Result, Type, Val, no_overload};

pub(super) fn equal<'a>(a: &Val<'a>, b: &Val<'a>, budget: &Budget) -> Result<bool> {
    budget.charge(1 + a.byte_count().min(b.byte_count()) / 32)?;
    Ok(match (a, b) {
        (Val::Str(a), Val::Str(b)) | (Val::Url(a), Val::Url(b)) => **a == **b,
        (Val::Null, Val::Null) | (Val::Optional(None), Val::Optional(None)) => true,
        (Val::Optional(Some(a)), Val::Optional(Some(b))) => equal(a, b, budget)?,
        (Val::Type(a), Val::Type(b)) | (Val::Format(a), Val::Format(b)) => a == b,
        (Val::Ip(a), Val::Ip(b)) => a == b,
        (Val::Cidr(a), Val::Cidr(b)) => a == b,
        _ if a.is_list() && b.is_list() => a.count() == b.count() && same_items(a, b, budget)?,
        _ if a.is_map() && b.is_map() => a.count() == b.count() && same_entries(a, b, budget)?,
        _ => order(a, b) == Some(Ordering::Equal),
    })
}

/// Lists of the types `set` and `map` have no order.
fn same_items<'a>(a: &Val<'a>, b: &Val<'a>, budget: &Budget) -> Result<bool> {
    let is_ordered = !matches!(a, Val::JsonList(_, Type::List(_, kind)) | Val::List(_, Type::List(_, kind)) if *kind != ListType::Atomic);
    for (own, other) in a.items(budget)?.zip(b.items(budget)?) {
        let own = own?;
        if !equal(&own, &other?, budget)? && (is_ordered || !contains(b, &own, budget)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Both forms of a map list their entries in the order of their keys.
fn same_entries<'a>(a: &Val<'a>, b: &Val<'a>, budget: &Budget) -> Result<bool> {
    for (own, other) in a.entries(budget)?.zip(b.entries(budget)?) {
        let (own, other) = (own?, other?);
        if !equal(&own.0, &other.0, budget)? || !equal(&own.1, &other.1, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(super) fn contains<'a>(list: &Val<'a>, wanted: &Val<'a>, budget: &Budget) -> Result<bool> {
    Ok(position(list.items(budget)?, wanted, budget)?.is_some())
}

pub(super) fn position<'a>(
    items: impl Iterator<Item = Result<Val<'a>>>,
    wanted: &Val<'a>,
    budget: &Budget,
) -> Result<Option<usize>> {
    for (index, item) in items.enumerate() {
        if equal(wanted, &item?, budget)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// `None` if the values have no order.
pub(super) fn order(a: &Val<'_>, b: &Val<'_>) -> Option<Ordering> {
    Some(match (a, b) {
        (Val::Int(a), Val::Int(b)) | (Val::Duration(a), Val::Duration(b)) => a.cmp(b),
        (Val::Uint(a), Val::Uint(b)) => a.cmp(b),
        (Val::Int(a), Val::Uint(b)) => i128::from(*a).cmp(&i128::from(*b)),
        (Val::Double(a), Val::Double(b)) => a.partial_cmp(b)?,
        (Val::Double(a), Val::Int(b)) => a.partial_cmp(&(*b as f64))?,
        (Val::Double(a), Val::Uint(b)) => a.partial_cmp(&(*b as f64))?,
        (Val::Int(_) | Val::Uint(_), Val::Double(_) | Val::Int(_)) => order(b, a)?.reverse(),
        (Val::Bool(a), Val::Bool(b)) => a.cmp(b),
        (Val::Str(a), Val::Str(b)) => str::cmp(a, b),
        (Val::Bytes(a), Val::Bytes(b)) => a.cmp(b),
        (Val::Timestamp(a), Val::Timestamp(b)) => a.cmp(b),
        (Val::Quantity(a), Val::Quantity(b)) => a.cmp(b),
        (Val::Semver(a), Val::Semver(b)) => a.cmp_precedence(b),
        _ => return None,
    })
}

/// A total order of map keys: booleans, numbers, strings.
pub(super) fn key_order(a: &Val<'_>, b: &Val<'_>) -> Ordering {
    let rank = |key: &Val<'_>| (matches!(key, Val::Str(_)), key.type_name());
    order(a, b).unwrap_or_else(|| rank(a).cmp(&rank(b)))
}

/// Sorts entries whose keys are map keys, or have one type.
pub(super) fn sort_by_key(entries: &mut [Entry<'_>], budget: &Budget) -> Result<()> {
    let one_pass: usize = entries.iter().map(|(key, _)| 1 + key.byte_count() / 32).sum();
    budget.charge(one_pass.saturating_mul((entries.len() + 1).ilog2() as usize))?;
    entries.sort_by(|a, b| key_order(&a.0, &b.0));
    Ok(())
}

/// The list of the entries' values, in the order of their keys.
pub(super) fn sorted<'a>(mut entries: Vec<Entry<'a>>, budget: &Budget) -> Result<Val<'a>> {
    let of = entries.first().map(|(key, _)| key.type_name());
    for (key, _) in &entries {
        budget.bytes(key.byte_count())?;
        if Some(key.type_name()) != of || order(key, key).is_none() {
            return Err(no_overload());
        }
    }
    sort_by_key(&mut entries, budget)?;
    Val::list(entries.into_iter().map(|(_, value)| Ok(value)), budget)
}
