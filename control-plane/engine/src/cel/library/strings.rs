//! String functions and regular expressions. Indexes count characters, not bytes.

use crate::cel::pattern::Pattern;
use crate::cel::{Budget, Result, Val, failed, no_overload};

pub(super) const SIGNATURES: &str = "
    .contains .startsWith .endsWith .matches matches: string string -> bool
    .find: string string -> string
    .findAll .split: string string -> [string]
    .findAll .split: string string int -> [string]
    .charAt .substring: string int -> string
    .substring: string int int -> string
    .lowerAscii .upperAscii .trim strings.quote jsonpatch.escapeKey: string -> string
    .replace: string string string -> string
    .replace: string string string int -> string";

pub(super) fn call<'a>(name: &str, args: &[Val<'a>], budget: &Budget) -> Result<Val<'a>> {
    let [Val::Str(text), rest @ ..] = args else {
        return Err(no_overload());
    };
    budget.bytes(16 + text.len())?;
    Ok(match (name, rest) {
        ("contains", [Val::Str(part)]) => text.contains(&**part).into(),
        ("startsWith", [Val::Str(part)]) => text.starts_with(&**part).into(),
        ("endsWith", [Val::Str(part)]) => text.ends_with(&**part).into(),
        ("matches" | "find" | "findAll", [Val::Str(source), ..]) => {
            Pattern::compile(source, budget)?.call(name, args, budget)?
        }
        ("lowerAscii", []) => Val::text(text.to_ascii_lowercase()),
        ("upperAscii", []) => Val::text(text.to_ascii_uppercase()),
        ("trim", []) => Val::text(text.trim()),
        ("strings.quote", []) => Val::text(quote(text)),
        ("jsonpatch.escapeKey", []) => Val::text(text.replace('~', "~0").replace('/', "~1")),
        ("reverse", []) => Val::text(text.chars().rev().collect::<String>()),
        ("charAt", [Val::Int(index)]) => {
            Val::text(cut(text, *index)?.1.chars().take(1).collect::<String>())
        }
        ("substring", [Val::Int(start)]) => Val::text(cut(text, *start)?.1),
        ("substring", [Val::Int(start), Val::Int(end)]) => {
            Val::text(cut(cut(text, *end)?.0, *start)?.1)
        }
        ("indexOf", [Val::Str(part)]) => index(text, text.find(&**part)),
        ("indexOf" | "lastIndexOf", [Val::Str(_), Val::Int(start)])
            if *start > 0 && cut(text, *start).is_err() =>
        {
            Val::Int(-1)
        }
        ("indexOf", [Val::Str(part), Val::Int(start)]) => {
            let (before, after) = cut(text, *start)?;
            index(text, after.find(&**part).map(|offset| before.len() + offset))
        }
        ("lastIndexOf", [Val::Str(part)]) => index(text, text.rfind(&**part)),
        ("lastIndexOf", [Val::Str(part), Val::Int(last)]) => {
            let end = cut(text, *last)?.0.len() + part.len();
            let searched = (0..=end.min(text.len())).rev().find_map(|end| text.get(..end));
            index(text, searched.and_then(|searched| searched.rfind(&**part)))
        }
        ("split", [Val::Str(separator), most @ ..]) => {
            split(text, separator, limit(most)?, budget)?
        }
        ("replace", [Val::Str(old), Val::Str(new), most @ ..]) => {
            let count = text.matches(&**old).take(limit(most)?).count();
            budget.bytes(count.saturating_mul(8 + new.len()))?;
            Val::text(text.replacen(&**old, new, count))
        }
        _ => return Err(no_overload()),
    })
}

/// An optional last argument. A negative number means no limit.
fn limit(args: &[Val<'_>]) -> Result<usize> {
    match args {
        [] => Ok(usize::MAX),
        [Val::Int(most)] => Ok(usize::try_from(*most).unwrap_or(usize::MAX)),
        _ => Err(no_overload()),
    }
}

/// Splits before the character at `index`.
fn cut(text: &str, index: i64) -> Result<(&str, &str)> {
    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    let offset = usize::try_from(index).ok().and_then(|index| offsets.nth(index));
    offset
        .map(|offset| text.split_at(offset))
        .ok_or_else(|| failed(format!("index out of range: {index}")))
}

fn index<'a>(text: &str, offset: Option<usize>) -> Val<'a> {
    offset
        .and_then(|offset| text.get(..offset))
        .map_or(Val::Int(-1), |before| before.chars().count().into())
}

fn split<'a>(text: &str, separator: &str, most: usize, budget: &Budget) -> Result<Val<'a>> {
    // An empty separator splits between characters; Rust also matches it at both ends.
    let parts = text
        .splitn(most.saturating_add(separator.is_empty().into()), separator)
        .filter(|part| !separator.is_empty() || !part.is_empty())
        .take(most);
    Val::list(parts.map(|part| budget.items(1).map(|()| Val::text(part))), budget)
}

pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '\x07' => quoted.push_str(r"\a"),
            '\x08' => quoted.push_str(r"\b"),
            '\x0b' => quoted.push_str(r"\v"),
            '\x0c' => quoted.push_str(r"\f"),
            '\n' | '\r' | '\t' | '\\' | '"' => quoted.extend(letter.escape_default()),
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}
