//! Calls the parser of the `cel` crate. That parser limits nested brackets, but not chains such as `a + b + …`, and it
//! copies the operands of every call. So the source is measured first.

use ::cel::common::ast::IdedExpr;
use ::cel::parser::PrattParser;

use super::{Budget, Result, failed};

/// The length of an expression in bytes, as in Kubernetes.
const SOURCE_MAX: usize = 100_000;
/// Nested brackets. Each level takes several of the parser's stack frames.
const BRACKETS_MAX: usize = 32;
/// The estimated depth of the syntax tree, which is copied and dropped recursively.
const DEPTH_MAX: usize = 250;

pub(super) fn parse(source: &str, budget: &Budget) -> Result<IdedExpr> {
    if source.len() > SOURCE_MAX {
        return Err(failed(format!("the expression is longer than {SOURCE_MAX} bytes")));
    }
    budget.charge(100 + source.len())?;
    let (depth, tokens) = measure(source.as_bytes())?;
    budget.charge(tokens * (10 + depth))?;
    let parser =
        PrattParser::new().enable_optional_syntax(true).enable_variadic_operator_asts(true);
    // Stop at the first error: after it, the parser may disagree with `measure` on where strings end.
    parser.error_recovery_limit(0).parse(source).map_err(|all| {
        let first = all.errors.iter().find(|error| error.pos.0 > 0).or(all.errors.first());
        failed(first.map_or_else(String::new, |error| {
            format!("<input>:{}:{}: {}", error.pos.0, error.pos.1, super::excerpt(&error.msg))
        }))
    })
}

/// What has been seen inside one pair of brackets.
#[derive(Default)]
struct Level {
    /// The operators of the current operand of `&&`, `||` or a comma.
    operators: usize,
    /// The depth of the deepest brackets in that operand.
    inner: usize,
    /// The depth of the deepest earlier operand.
    earlier: usize,
    conditionals: usize,
}

impl Level {
    fn depth(&self) -> usize {
        self.earlier.max(self.operators + self.inner) + self.conditionals + 2
    }

    fn end_operand(&mut self) {
        self.earlier = self.earlier.max(self.operators + self.inner);
        (self.operators, self.inner) = (0, 0);
    }
}

/// An upper bound of the syntax tree's depth, and the number of tokens.
fn measure(mut rest: &[u8]) -> Result<(usize, usize)> {
    let (mut level, mut outer, mut tokens) = (Level::default(), Vec::<Level>::new(), 0);
    let mut previous: &[u8] = &[];
    let mut deepest = 0;
    while !rest.is_empty() {
        let token;
        (token, rest) = rest.split_at(token_length(rest, previous).min(rest.len()));
        match token {
            b"`" => return Err(failed("unsupported syntax: '`'")),
            b"(" | b"[" | b"{" => {
                level.operators += 1;
                outer.push(std::mem::take(&mut level));
            }
            b")" | b"]" | b"}" => {
                let depth = level.depth();
                level = outer.pop().unwrap_or_default();
                level.inner = level.inner.max(depth);
            }
            b"," | b"&" | b"|" | b":" => level.end_operand(),
            b"?" if !matches!(previous, b"." | b"[") => level.conditionals += 1,
            b"in" | [b'.' | b'+' | b'-' | b'*' | b'/' | b'%' | b'!' | b'<' | b'>' | b'='] => {
                level.operators += 1
            }
            _ => {}
        }
        let around: usize = outer.iter().map(|level| level.operators + level.conditionals).sum();
        deepest = deepest.max(around + level.depth());
        if outer.len() > BRACKETS_MAX || deepest > DEPTH_MAX {
            return Err(failed(format!(
                "the expression nests more than {BRACKETS_MAX} brackets or {DEPTH_MAX} operations"
            )));
        }
        tokens += usize::from(!token.trim_ascii().is_empty());
        previous = token;
    }
    Ok((deepest, tokens))
}

/// The length of the string, comment, word or other character at the start of `rest`.
fn token_length(rest: &[u8], previous: &[u8]) -> usize {
    let run = |fits: fn(&u8) -> bool| rest.iter().take_while(|byte| fits(byte)).count();
    match rest {
        [quote @ (b'"' | b'\''), ..] => {
            let is_raw = ["r", "rb", "br"]
                .iter()
                .any(|prefix| previous.eq_ignore_ascii_case(prefix.as_bytes()));
            let (single, triple) = ([*quote], [*quote; 3]);
            let end: &[u8] = if rest.starts_with(&triple) { &triple } else { &single };
            let mut length = end.len();
            while let Some(tail) = rest.get(length..).filter(|tail| !tail.starts_with(end)) {
                length += if !is_raw && tail.starts_with(b"\\") { 2 } else { 1 };
            }
            length + end.len()
        }
        [b'/', b'/', ..] => run(|byte| *byte != b'\n'),
        [b'0'..=b'9', ..] => run(|byte| byte.is_ascii_hexdigit() || b"xXuU".contains(byte)),
        _ => run(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').max(1),
    }
}
