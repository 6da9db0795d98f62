//! Conversions between types, and to and from optionals.

use crate::cel::{Budget, Result, Val, failed, no_overload};

pub(super) const SIGNATURES: &str = "
    int: int|uint|double|string|timestamp|duration -> int
    uint: int|uint|double|string -> uint
    double: int|uint|double|string -> double
    bool: bool|string -> bool
    bytes: bytes|string -> bytes
    string: string|bool|int|uint|double|bytes|timestamp|duration|IP|CIDR -> string
    dyn: dyn -> dyn
    type: dyn -> type";

pub(super) const OPTIONALS: &str = "
    optional.of optional.ofNonZeroValue: T -> ?T
    optional.none: -> ?dyn
    optional.unwrap .unwrapOpt: [?T] -> [T]
    .hasValue: ?T -> bool
    .value: ?T -> T";

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let [value] = args else {
        return Err(no_overload());
    };
    budget.charge(if name == "string" { 12 } else { 1 })?;
    let converted = match (name, value) {
        ("type", _) => Some(Val::Type(value.type_name())),
        _ if name == "dyn" || name == value.type_name() => Some(value.clone()),
        ("int", _) => whole(value).and_then(|whole| whole.try_into().ok()).map(Val::Int),
        ("uint", _) => whole(value).and_then(|whole| whole.try_into().ok()).map(Val::Uint),
        ("double", Val::Int(value)) => Some(Val::Double(*value as f64)),
        ("double", Val::Uint(value)) => Some(Val::Double(*value as f64)),
        ("double", Val::Str(text)) => text.parse().ok().map(Val::Double),
        ("bool", Val::Str(text)) => match &**text {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true.into()),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false.into()),
            _ => None,
        },
        ("bytes", Val::Str(text)) => Some(Val::Bytes(text.as_bytes().into())),
        ("string", _) => Some(Val::text(to_text(value)?)),
        _ => None,
    };
    converted.ok_or_else(|| {
        failed(format!("type conversion error from '{}' to '{name}'", value.type_name()))
    })
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "the cast saturates, and the caller checks the range"
)]
fn whole(value: &Val<'_>) -> Option<i128> {
    match value {
        Val::Int(value) | Val::Duration(value) => Some((*value).into()),
        Val::Uint(value) => Some((*value).into()),
        Val::Double(value) => value.is_finite().then_some(*value as i128),
        Val::Str(text) => text.parse().ok(),
        Val::Timestamp(time) => Some(time.duration_since(super::time::EPOCH).as_secs().into()),
        _ => None,
    }
}

/// The result of `string()`.
pub(in crate::cel) fn to_text(value: &Val<'_>) -> Result<String> {
    Ok(match value {
        Val::Str(text) => text.to_string(),
        Val::Bool(value) => value.to_string(),
        Val::Int(value) => value.to_string(),
        Val::Uint(value) => value.to_string(),
        Val::Double(value) if *value == 0.0 || (1e-4..1e6).contains(&value.abs()) => {
            value.to_string()
        }
        Val::Double(value) => go_exponent(&format!("{value:e}")),
        Val::Bytes(bytes) => {
            String::from_utf8(bytes.to_vec()).map_err(|_| failed("invalid UTF-8 in bytes"))?
        }
        Val::Duration(nanos) => format!("{}s", *nanos as f64 / 1e9),
        Val::Timestamp(time) => format!("{time}Z"),
        Val::Ip(address) => address.to_string(),
        Val::Cidr(range) => range.to_string(),
        _ => return Err(no_overload()),
    })
}

/// Rewrites `1e6` as `1e+06`.
pub(super) fn go_exponent(number: &str) -> String {
    match number.split_once('e').map(|(digits, power)| (digits, power.parse::<i32>())) {
        Some((digits, Ok(power))) => format!("{digits}e{power:+03}"),
        _ => number.to_owned(),
    }
}

pub(super) fn optionals<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let unwrap = |value: &Val<'a>| match value {
        Val::Optional(inner) => Ok(inner.as_deref().cloned()),
        _ => Err(no_overload()),
    };
    budget.items(1)?;
    match (name, args) {
        ("optional.none", []) => Val::optional(None),
        ("optional.of", [value]) => Val::optional(Some(value.clone())),
        ("optional.ofNonZeroValue", [value]) => {
            Val::optional((!is_zero(value)).then(|| value.clone()))
        }
        ("hasValue", [value]) => Ok(unwrap(value)?.is_some().into()),
        ("value", [value]) => unwrap(value)?.ok_or_else(|| failed("optional.none() dereference")),
        (_, [list]) => Val::list(
            list.items(budget)?.filter_map(|item| item.and_then(|item| unwrap(&item)).transpose()),
            budget,
        ),
        _ => Err(no_overload()),
    }
}

fn is_zero(value: &Val<'_>) -> bool {
    match value {
        Val::Null | Val::Bool(false) | Val::Int(0) | Val::Uint(0) | Val::Duration(0) => true,
        Val::Double(value) => *value == 0.0,
        Val::Str(_) | Val::Bytes(_) => value.byte_count() == 0,
        _ => value.count() == Ok(0),
    }
}
