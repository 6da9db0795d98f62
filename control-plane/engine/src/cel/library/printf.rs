//! `'%s has %d'.format([a, b])`.

use super::convert::{go_exponent, to_text};
use super::strings::quote;
use crate::cel::{Budget, Result, Val, failed, no_overload};

pub(super) const SIGNATURES: &str = ".format: string [dyn] -> string";

pub(super) fn call<'a>(_: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let [Val::Str(template), values] = args else {
        return Err(no_overload());
    };
    budget.charge(template.len() / 2)?;
    let (mut out, mut rest, mut values) = (String::new(), &**template, values.items(budget)?);
    while let Some((before, clause)) = rest.split_once('%') {
        out.push_str(before);
        let start =
            clause.find(|letter: char| letter != '.' && !letter.is_ascii_digit()).unwrap_or(0);
        let (precision, after) = clause.split_at(start);
        let verb;
        (verb, rest) =
            after.split_at_checked(1).ok_or_else(|| failed("could not parse formatting clause"))?;
        if verb == "%" {
            out.push('%');
            continue;
        }
        let precision = precision.strip_prefix('.').map_or(Ok(6), str::parse::<u8>);
        let precision = usize::from(precision.map_err(|_| failed("invalid precision"))?);
        let value = values.next().ok_or_else(|| failed("too few arguments for the format"))??;
        if verb == "s" {
            write(&value, false, &mut out, budget)?;
        } else {
            budget.charge(value.byte_count())?;
            let number = number(verb, precision, &value)
                .ok_or_else(|| failed(format!("%{verb} cannot format a {}", value.type_name())))?;
            budget.charge(10 + 4 * number.len())?;
            out.push_str(&number);
        }
    }
    Ok(Val::text(out + rest))
}

fn number(verb: &str, precision: usize, value: &Val<'_>) -> Option<String> {
    let hex = |bytes: &[u8]| {
        let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.map(|digit| char::from_digit(digit.into(), 16)).collect()
    };
    let (sign, magnitude) = match (verb, value) {
        ("X", _) => return Some(number("x", precision, value)?.to_ascii_uppercase()),
        ("x", Val::Str(text)) => return hex(text.as_bytes()),
        ("x", Val::Bytes(bytes)) => return hex(bytes),
        ("f", Val::Double(value)) => return Some(format!("{value:.precision$}")),
        ("e", Val::Double(value)) => return Some(go_exponent(&format!("{value:.precision$e}"))),
        ("b", Val::Bool(value)) => ("", u64::from(*value)),
        (_, Val::Int(value)) => (if *value < 0 { "-" } else { "" }, value.unsigned_abs()),
        (_, Val::Uint(value)) => ("", *value),
        _ => return None,
    };
    match verb {
        "d" => Some(format!("{sign}{magnitude}")),
        "b" => Some(format!("{sign}{magnitude:b}")),
        "o" => Some(format!("{sign}{magnitude:o}")),
        "x" => Some(format!("{sign}{magnitude:x}")),
        _ => None,
    }
}

/// `%s`. Strings inside a list or map are quoted.
fn write(value: &Val<'_>, is_nested: bool, out: &mut String, budget: &Budget) -> Result<()> {
    budget.charge(10 + value.byte_count() / 4)?;
    match value {
        Val::Null => out.push_str("null"),
        Val::Type(name) => out.push_str(name),
        Val::Str(text) if is_nested => out.push_str(&quote(text)),
        _ if value.is_list() || value.is_map() => {
            out.push(if value.is_map() { '{' } else { '[' });
            for (index, entry) in value.entries(budget)?.enumerate() {
                let (key, item) = entry?;
                out.push_str(if index > 0 { ", " } else { "" });
                if value.is_map() {
                    write(&key, true, out, budget)?;
                    out.push(':');
                }
                write(&item, true, out, budget)?;
            }
            out.push(if value.is_map() { '}' } else { ']' });
        }
        _ => out.push_str(&to_text(value)?),
    }
    Ok(())
}
