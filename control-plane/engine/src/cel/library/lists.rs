//! Functions on lists, and on lists as sets.

use std::cmp::Ordering;

use super::operators::arithmetic;
use super::strings;
use crate::cel::compare::{contains, order, position, sorted};
use crate::cel::types::ListType;
use crate::cel::{Budget, Result, Type, Val, failed, no_overload};

pub(super) const SIGNATURES: &str = "
    .isSorted: [T] -> bool
    .sum .min .max: [T] -> T
    .first .last: [T] -> ?T
    .indexOf .lastIndexOf: [T] T -> int
    .indexOf .lastIndexOf: string string -> int
    .indexOf .lastIndexOf: string string int -> int
    .reverse: string -> string
    .reverse .sort .distinct: [T] -> [T]
    .slice: [T] int int -> [T]
    .flatten: [dyn] -> [dyn]
    .flatten: [dyn] int -> [dyn]
    .join: [string] -> string
    .join: [string] string -> string
    lists.range: int -> [int]
    sets.contains sets.equivalent sets.intersects: [T] [T] -> bool";

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let (list, rest) = match args {
        [Val::Str(_), ..] => return strings::call(name, args, budget),
        [Val::Int(end)] if name == "lists.range" => {
            return Val::list((0..*end).map(|index| Ok(Val::Int(index))), budget);
        }
        [list, rest @ ..] if list.is_list() => (list, rest),
        _ => return Err(no_overload()),
    };
    let (mut items, count) = (list.items(budget)?, list.count()?);
    let index = |found: Option<usize>| Ok(found.map_or(Val::Int(-1), Val::from));
    match (name, rest) {
        ("first", []) => Val::optional(items.next().transpose()?),
        ("last", []) => Val::optional(items.next_back().transpose()?),
        ("indexOf", [wanted]) => index(position(items, wanted, budget)?),
        ("lastIndexOf", [wanted]) => {
            index(position(items.rev(), wanted, budget)?.map(|back| count - 1 - back))
        }
        ("reverse", []) => Val::list(items.rev(), budget),
        ("sort", []) => {
            budget.items(2 * count)?;
            sorted(
                items.map(|item| item.map(|item| (item.clone(), item))).collect::<Result<_>>()?,
                budget,
            )
        }
        ("distinct", []) => {
            Val::list_of(merge(items, |item| Ok(item.clone()), budget)?, &Type::Dyn)
        }
        ("isSorted" | "sum" | "min" | "max", []) => reduce(name, list, budget),
        ("slice", [Val::Int(start), Val::Int(end)]) => {
            match (usize::try_from(*start), usize::try_from(*end)) {
                (Ok(start), Ok(end)) if start <= end && end <= count => {
                    Val::list(items.take(end).skip(start), budget)
                }
                _ => Err(failed(format!("cannot slice({start}, {end}) a list of {count} items"))),
            }
        }
        ("flatten", []) => Val::list_of(flatten(list, 1, Vec::new(), budget)?, &Type::Dyn),
        ("flatten", [Val::Int(levels @ 0..)]) => {
            Val::list_of(flatten(list, *levels, Vec::new(), budget)?, &Type::Dyn)
        }
        ("join", []) => join(list, "", budget),
        ("join", [Val::Str(separator)]) => join(list, separator, budget),
        (_, [other]) => sets(name, list, other, budget).map(Val::Bool),
        _ => Err(no_overload()),
    }
}

fn reduce<'a>(name: &str, list: &Val<'a>, budget: &Budget) -> Result<Val<'a>> {
    let mut items = list.items(budget)?;
    let Some(mut result) = items.next().transpose()? else {
        return match name {
            "isSorted" => Ok(true.into()),
            "sum" => Ok(zero(list)),
            _ => Err(failed(format!("{name} called on empty list"))),
        };
    };
    for item in items {
        let item = item?;
        result = match (name, compare(&item, &result, budget)?) {
            ("sum", _) => arithmetic("_+_", &result, &item)?,
            ("isSorted", Ordering::Less) => return Ok(false.into()),
            ("isSorted", _) | ("min", Ordering::Less) | ("max", Ordering::Greater) => item,
            _ => result,
        };
    }
    Ok(if name == "isSorted" { true.into() } else { result })
}

fn sets<'a>(name: &str, a: &Val<'a>, b: &Val<'a>, budget: &Budget) -> Result<bool> {
    let any = |items: &Val<'a>, is_member: bool, of: &Val<'a>| -> Result<bool> {
        for item in items.items(budget)? {
            if contains(of, &item?, budget)? == is_member {
                return Ok(true);
            }
        }
        Ok(false)
    };
    match name {
        "sets.contains" => Ok(!any(b, false, a)?),
        "sets.equivalent" => Ok(!any(b, false, a)? && !any(a, false, b)?),
        "sets.intersects" => any(a, true, b),
        _ => Err(no_overload()),
    }
}

fn compare(a: &Val<'_>, b: &Val<'_>, budget: &Budget) -> Result<Ordering> {
    budget.bytes(8 + a.byte_count())?;
    order(a, b).ok_or_else(no_overload)
}

fn type_of<'a>(list: &Val<'a>) -> &'a Type {
    match list {
        Val::JsonList(_, of) | Val::List(_, of) => of,
        _ => &Type::Dyn,
    }
}

/// The sum of an empty list.
fn zero<'a>(list: &Val<'a>) -> Val<'a> {
    match type_of(list).item() {
        Type::Double => Val::Double(0.0),
        Type::Duration => Val::Duration(0),
        _ => Val::Int(0),
    }
}

fn flatten<'a>(
    list: &Val<'a>,
    levels: i64,
    mut out: Vec<Val<'a>>,
    budget: &Budget,
) -> Result<Vec<Val<'a>>> {
    for item in list.items(budget)? {
        match budget.items(1).and(item)? {
            inner if levels > 0 && inner.is_list() => {
                out = flatten(&inner, levels - 1, out, budget)?
            }
            item => out.push(item),
        }
    }
    Ok(out)
}

fn join<'a>(list: &Val<'a>, separator: &str, budget: &Budget) -> Result<Val<'a>> {
    let mut out = String::new();
    for (index, item) in list.items(budget)?.enumerate() {
        let Val::Str(text) = item? else {
            return Err(no_overload());
        };
        budget.bytes(8 + separator.len() + text.len())?;
        out.extend([if index > 0 { separator } else { "" }, &text]);
    }
    Ok(Val::text(out))
}

/// `a + b`: a union if `a` has the list type `set`, and a merge by key if it has the list type `map`.
pub(super) fn concatenate<'a>(a: &Val<'a>, b: &Val<'a>, budget: &Budget) -> Result<Val<'a>> {
    let (items, of) = (a.items(budget)?.chain(b.items(budget)?), type_of(a));
    match of {
        Type::List(_, ListType::Set) => {
            Val::list_of(merge(items, |item| Ok(item.clone()), budget)?, of)
        }
        Type::List(_, ListType::Map(names)) => {
            let key = |item: &Val<'a>| {
                Val::list(
                    names.iter().map(|name| {
                        Ok(item.get(&name.as_str().into(), budget)?.unwrap_or(Val::Null))
                    }),
                    budget,
                )
            };
            Val::list_of(merge(items, key, budget)?, of)
        }
        _ => Val::list(items, budget),
    }
}

/// Keeps the last item with each key, at the position of the first.
fn merge<'a>(
    items: impl Iterator<Item = Result<Val<'a>>>,
    key: impl Fn(&Val<'a>) -> Result<Val<'a>>,
    budget: &Budget,
) -> Result<Vec<Val<'a>>> {
    let (mut keys, mut merged) = (Vec::new(), Vec::new());
    for item in items {
        let item = budget.items(2).and(item)?;
        let key = key(&item)?;
        match position(keys.iter().cloned().map(Ok), &key, budget)?
            .and_then(|index| merged.get_mut(index))
        {
            Some(earlier) => *earlier = item,
            None => {
                keys.push(key);
                merged.push(item);
            }
        }
    }
    Ok(merged)
}
