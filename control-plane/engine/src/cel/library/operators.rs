//! Comparison, arithmetic, `in` and `size`.

use std::cmp::Ordering;

use jiff::SignedDuration;

use super::lists;
use crate::cel::compare::{contains, equal, order};
use crate::cel::{Budget, Result, Val, failed, no_overload};

pub(super) const SIGNATURES: &str = "
    _==_ _!=_: T T -> bool
    _<_ _<=_ _>_ _>=_: int|uint|double int|uint|double -> bool
    _<_ _<=_ _>_ _>=_: bool bool -> bool
    _<_ _<=_ _>_ _>=_: string string -> bool
    _<_ _<=_ _>_ _>=_: bytes bytes -> bool
    _<_ _<=_ _>_ _>=_: duration duration -> bool
    _<_ _<=_ _>_ _>=_: timestamp timestamp -> bool
    !_: bool -> bool
    -_: int -> int
    -_: double -> double
    _+_ _-_ _*_ _/_ _%_: int int -> int
    _+_ _-_ _*_ _/_ _%_: uint uint -> uint
    _+_ _-_ _*_ _/_: double double -> double
    _+_ _-_: duration duration -> duration
    _+_ _-_: timestamp duration -> timestamp
    _+_: duration timestamp -> timestamp
    _-_: timestamp timestamp -> duration
    _+_: string string -> string
    _+_: bytes bytes -> bytes
    _+_: [T] [T] -> [T]
    @in: T [T]|{T} -> bool
    size .size: string|bytes|[dyn]|{dyn} -> int";

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let compare = |a, b, test: fn(Ordering) -> bool| order(a, b).map(test).ok_or_else(no_overload);
    Ok(match (name, args) {
        ("_==_", [a, b]) => equal(a, b, budget)?.into(),
        ("_!=_", [a, b]) => (!equal(a, b, budget)?).into(),
        ("!_", [Val::Bool(value)]) => (!value).into(),
        ("_<_", [a, b]) => compare(a, b, Ordering::is_lt)?.into(),
        ("_<=_", [a, b]) => compare(a, b, Ordering::is_le)?.into(),
        ("_>_", [a, b]) => compare(a, b, Ordering::is_gt)?.into(),
        ("_>=_", [a, b]) => compare(a, b, Ordering::is_ge)?.into(),
        ("size", [Val::Str(text)]) => text.chars().count().into(),
        ("size", [Val::Bytes(bytes)]) => bytes.len().into(),
        ("size", [other]) => other.count()?.into(),
        ("@in", [key, map]) if map.is_map() => map.get(key, budget)?.is_some().into(),
        ("@in", [item, list]) => contains(list, item, budget)?.into(),
        ("-_", [Val::Double(value)]) => Val::Double(-value),
        ("-_", [value]) => arithmetic("_-_", &Val::Int(0), value)?,
        ("_+_", [Val::Str(a), Val::Str(b)]) => Val::text([&**a, &**b].concat()),
        ("_+_", [Val::Bytes(a), Val::Bytes(b)]) => Val::Bytes([&**a, &**b].concat().into()),
        ("_+_", [a, b]) if a.is_list() && b.is_list() => lists::concatenate(a, b, budget)?,
        (_, [a, b]) => arithmetic(name, a, b)?,
        _ => return Err(no_overload()),
    })
}

pub(super) fn arithmetic<'a>(name: &str, a: &Val<'a>, b: &Val<'a>) -> Result<Val<'a>> {
    let result = match (name, a, b) {
        ("_/_", _, Val::Int(0) | Val::Uint(0)) => return Err(failed("division by zero")),
        ("_%_", _, Val::Int(0) | Val::Uint(0)) => return Err(failed("modulus by zero")),
        (_, Val::Int(a), Val::Int(b)) => integer(name, *a, *b).map(Val::Int),
        (_, Val::Uint(a), Val::Uint(b)) => integer(name, *a, *b).map(Val::Uint),
        ("_+_", Val::Double(a), Val::Double(b)) => Some(Val::Double(a + b)),
        ("_-_", Val::Double(a), Val::Double(b)) => Some(Val::Double(a - b)),
        ("_*_", Val::Double(a), Val::Double(b)) => Some(Val::Double(a * b)),
        ("_/_", Val::Double(a), Val::Double(b)) => Some(Val::Double(a / b)),
        ("_+_" | "_-_", Val::Duration(a), Val::Duration(b)) => {
            integer(name, *a, *b).map(Val::Duration)
        }
        ("_+_", Val::Timestamp(time), Val::Duration(nanos))
        | ("_+_", Val::Duration(nanos), Val::Timestamp(time)) => {
            time.checked_add(SignedDuration::from_nanos(*nanos)).ok().map(Val::Timestamp)
        }
        ("_-_", Val::Timestamp(time), Val::Duration(nanos)) => {
            time.checked_sub(SignedDuration::from_nanos(*nanos)).ok().map(Val::Timestamp)
        }
        ("_-_", Val::Timestamp(a), Val::Timestamp(b)) => {
            a.duration_since(*b).as_nanos().try_into().ok().map(Val::Duration)
        }
        _ => return Err(no_overload()),
    };
    result.ok_or_else(|| failed("integer overflow"))
}

fn integer<T: Into<i128> + TryFrom<i128>>(name: &str, a: T, b: T) -> Option<T> {
    let (a, b): (i128, i128) = (a.into(), b.into());
    let result = match name {
        "_+_" => a.checked_add(b),
        "_-_" => a.checked_sub(b),
        "_*_" => a.checked_mul(b),
        "_/_" => a.checked_div(b),
        _ => a.checked_rem(b),
    };
    result?.try_into().ok()
}
