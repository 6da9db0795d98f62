//! The parser for JSONPath templates and paths.

use serde_json::Value;

use super::{Part, Path, PathError, PathSegment};

/// The maximum nesting depth of `{range}`. Rendering and dropping a template recurse once per level.
const DEPTH_MAX: usize = 32;

pub(super) fn template(text: &str) -> Result<Vec<Part>, PathError> {
    parts(text).map_err(|why| PathError { text: text.to_owned(), why })
}

fn parts(text: &str) -> Result<Vec<Part>, String> {
    // A stack of unfinished part lists: the template itself, then one for each open `{range}`.
    let mut open: Vec<(Path, Vec<Part>)> = vec![(Path::default(), Vec::new())];
    let bare = !text.contains('{');
    let mut rest = text;
    while !rest.is_empty() {
        let inner = if bare {
            std::mem::take(&mut rest)
        } else if rest.starts_with('{') {
            let end = closing(rest).ok_or("unclosed brace")?;
            let inner = rest.get(1..end).unwrap_or_default();
            rest = rest.get(end + 1..).unwrap_or_default();
            inner
        } else {
            let (plain, after) = rest.split_at(rest.find('{').unwrap_or(rest.len()));
            push(&mut open, Part::Text(plain.to_owned()));
            rest = after;
            continue;
        };
        let inner = inner.trim();
        if inner == "end" {
            let range = open.pop().filter(|_| !open.is_empty());
            let (path, parts) = range.ok_or("{end} without {range}")?;
            push(&mut open, Part::Range(path, parts));
        } else if let Some(items) = inner.strip_prefix("range ") {
            if open.len() > DEPTH_MAX {
                return Err("{range} is nested too deeply".to_owned());
            }
            open.push((path(items.trim())?, Vec::new()));
        } else if inner.starts_with(['"', '\'']) {
            push(&mut open, Part::Text(literal(inner)?));
        } else {
            push(&mut open, Part::Path(path(inner)?));
        }
    }
    match open.pop() {
        Some((_, parts)) if open.is_empty() => Ok(parts),
        _ => Err("{range} without {end}".to_owned()),
    }
}

fn push(open: &mut [(Path, Vec<Part>)], part: Part) {
    if let Some((_, parts)) = open.last_mut() {
        parts.push(part);
    }
}

/// The offset of the brace that closes the one at the start of `text`. Quoted braces are ignored.
fn closing(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match quote {
            _ if escaped => escaped = false,
            _ if c == '\\' => escaped = true,
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == '}' => return Some(at),
            None => {}
        }
    }
    None
}

/// Parses a string literal in single or double quotes, with backslash escapes.
fn literal(text: &str) -> Result<String, String> {
    let wrong = || format!("{text} is not a quoted string");
    let inner = text
        .strip_prefix('"')
        .and_then(|t| t.strip_suffix('"'))
        .or_else(|| text.strip_prefix('\'').and_then(|t| t.strip_suffix('\'')))
        .ok_or_else(wrong)?;
    let mut out = String::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        out.push(match (c, if c == '\\' { chars.next() } else { None }) {
            ('\\', Some('n')) => '\n',
            ('\\', Some('t')) => '\t',
            ('\\', Some('r')) => '\r',
            ('\\', Some(other)) => other,
            (c, _) => c,
        });
    }
    Ok(out)
}

/// Parses a path such as `.a.b[0]['c']`, with an optional leading `$` or `@`.
fn path(text: &str) -> Result<Path, String> {
    let mut steps = Vec::new();
    let mut rest = text.strip_prefix(['$', '@']).unwrap_or(text);
    if !rest.is_empty() && !rest.starts_with(['.', '[']) {
        return Err(format!("invalid path {text:?}: must begin with a dot"));
    }
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix("..") {
            if steps.last() == Some(&PathSegment::Descend) {
                return Err("recursive descent (..) is repeated".to_owned());
            }
            steps.push(PathSegment::Descend);
            // In `..name`, the second dot also starts the field.
            let is_field = !after.is_empty() && !after.starts_with(['.', '[']);
            rest = rest.get(1..).filter(|_| is_field).unwrap_or(after);
            continue;
        }
        if let Some(after) = rest.strip_prefix('[') {
            let end = bracket(after).ok_or("unclosed bracket")?;
            let inner = after.get(..end).unwrap_or_default();
            steps.push(bracketed(inner.trim())?);
            rest = after.get(end + 1..).unwrap_or_default();
            continue;
        }
        let after = rest.strip_prefix('.').ok_or_else(|| format!("unexpected {rest:?}"))?;
        let (name, next) = field(after);
        match name.as_str() {
            "" if next.is_empty() && steps.is_empty() => {}
            "" if next.starts_with('[') => {}
            "" => return Err("empty field name".to_owned()),
            "*" => steps.push(PathSegment::All),
            _ => steps.push(PathSegment::Field(name)),
        }
        rest = next;
    }
    Ok(Path(steps))
}

/// Splits off a field name and returns it with the remaining text. `\.` is a literal dot.
fn field(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut escaped = false;
    for (at, c) in text.char_indices() {
        match c {
            _ if escaped => {
                escaped = false;
                name.push(c);
            }
            '\\' => escaped = true,
            '.' | '[' => return (name, text.get(at..).unwrap_or_default()),
            c => name.push(c),
        }
    }
    (name, "")
}

/// The offset of the closing bracket. Quoted and nested brackets are skipped.
fn bracket(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut depth = 0usize;
    for (at, c) in text.char_indices() {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '"' || c == '\'' => quote = Some(c),
            None if c == '[' => depth += 1,
            None if c == ']' && depth == 0 => return Some(at),
            None if c == ']' => depth -= 1,
            None => {}
        }
    }
    None
}

fn bracketed(inner: &str) -> Result<PathSegment, String> {
    if inner == "*" {
        return Ok(PathSegment::All);
    }
    if let Ok(index) = inner.parse() {
        return Ok(PathSegment::Index(index));
    }
    let bound = |text: &str, absent| match text {
        "" => Ok(absent),
        _ => text.parse(),
    };
    if let Some((from, to)) = inner.split_once(':').or(inner.is_empty().then_some(("0", "1")))
        && let (Ok(from), Ok(to)) = (bound(from, 0), bound(to, isize::MAX))
    {
        return Ok(PathSegment::Slice(from, to));
    }
    if let Some(condition) = inner.strip_prefix("?(").and_then(|rest| rest.strip_suffix(')')) {
        return filter(condition.trim());
    }
    let quoted = inner.len() > 1 && inner.starts_with(['"', '\'']) && !inner.contains(',');
    if quoted {
        return literal(inner).map(PathSegment::Field);
    }
    Err(format!("[{inner}] is not supported"))
}

/// Parses a filter: a comparison such as `@.type=="Ready"`, or an existence test such as `@.type`.
fn filter(condition: &str) -> Result<PathSegment, String> {
    let (at, equal) = match (condition.find("=="), condition.find("!=")) {
        (Some(at), None) => (at, true),
        (None, Some(at)) => (at, false),
        (None, None) if !condition.contains(['<', '>', '&', '|', '=', '(']) => {
            return path(condition).map(PathSegment::Has);
        }
        _ => return Err("filters support only == and !=".to_owned()),
    };
    let left = condition.get(..at).unwrap_or_default().trim();
    let right = condition.get(at + 2..).unwrap_or_default().trim();
    let wanted = if right.starts_with(['"', '\'']) {
        Value::String(literal(right)?)
    } else {
        serde_json::from_str(right).map_err(|_| format!("invalid value {right:?} in filter"))?
    };
    let path = path(left)?;
    Ok(PathSegment::Where { path, equal, wanted })
}
