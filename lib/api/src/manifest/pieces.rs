//! Parses the long lists of a YAML document piece by piece. The parser holds over 100 bytes for each value of its
//! input until it has read all of it, which is 200 MB for 3 MB of `1,`.
//!
//! Each run of items is cut out of the text and leaves a placeholder item. This module reports no errors: after anything
//! unexpected, the caller parses the document as a whole.

use serde::de::DeserializeSeed as _;
use serde_json::Value;

use super::nesting::{Token, tokens};
use super::value::Reader;

/// The size from which a run of items is cut out.
pub(super) const PIECE_BYTES: usize = 32 << 10;
/// Precedes a piece's number in its placeholder.
const MARK: &str = "skiff-piece-";
/// Below the parser's limit on nesting, which it enforces only within a piece.
const DEPTH_MAX: usize = 100;

/// A YAML list with some items of a longer one.
struct Piece {
    text: Vec<u8>,
    items: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// A list with its dashes in this column.
    Block(usize),
    FlowList,
    FlowMap,
}

/// A collection that has not ended yet.
struct Open {
    style: Style,
    /// Where the current run of items begins in the remaining text.
    start: usize,
    items: usize,
}

struct Cutter {
    piece_bytes: usize,
    /// The text so far, with placeholders.
    rest: Vec<u8>,
    open: Vec<Open>,
    /// A piece is `None` once it has been parsed.
    pieces: Vec<Option<Piece>>,
}

/// The value of a document; `None` if it has no long list, has an alias, or is invalid.
pub(super) fn parse(text: &[u8], piece_bytes: usize) -> Option<Value> {
    if text.len() <= piece_bytes {
        return None;
    }
    let mut cutter = Cutter { piece_bytes, rest: Vec::new(), open: Vec::new(), pieces: Vec::new() };
    let mut copied = 0;
    for token in tokens(text).filter(|token| !token.text.is_empty()) {
        // The anchor may be in another piece.
        if token.text.starts_with(b"*") {
            return None;
        }
        cutter.rest.extend(text.get(copied..token.start)?);
        copied = token.start;
        let next = text.get(token.start + 1);
        let is_dash = token.text == b"-" && next.is_none_or(u8::is_ascii_whitespace);
        cutter.take(&token, is_dash);
    }
    cutter.pieces.first()?;
    cutter.rest.extend(text.get(copied..)?);
    let mut value = parse_whole(&cutter.rest)?;
    expand(&mut value, &mut cutter.pieces, 0)?;
    cutter.pieces.iter().all(Option::is_none).then_some(value)
}

fn parse_whole(text: &[u8]) -> Option<Value> {
    let parser = serde_yaml::Deserializer::from_slice(text);
    Reader::yaml(None).deserialize(parser).ok()
}

impl Cutter {
    /// Handles the token that follows `rest`.
    fn take(&mut self, token: &Token<'_>, is_dash: bool) {
        let has_ended = |open: &mut Open| {
            matches!(open.style, Style::Block(column)
                if token.column < column || (token.column == column && !is_dash))
        };
        while self.open.pop_if(has_ended).is_some() {}
        let current = self.open.last().map(|open| open.style);
        let block = Style::Block(token.column);
        let at = self.rest.len();
        let mut begin = |style, start| {
            self.open.push(Open { style, start, items: 0 });
        };
        match token.text {
            b"[" => begin(Style::FlowList, at + 1),
            b"{" => begin(Style::FlowMap, at + 1),
            b"-" if is_dash && current != Some(block) => begin(block, at),
            b"-" if is_dash => self.end_item(),
            b"," if current == Some(Style::FlowList) => self.end_item(),
            b"]" | b"}" => drop(self.open.pop()),
            _ => {}
        }
    }

    /// Counts an item of the innermost list, and cuts out its run if that is long enough.
    fn end_item(&mut self) {
        let Some(open) = self.open.last_mut() else {
            return;
        };
        open.items += 1;
        if self.rest.len() < open.start + self.piece_bytes {
            return;
        }
        let run = self.rest.split_off(open.start);
        let placeholder = format!("{MARK}{}", self.pieces.len());
        let text = if let Style::Block(column) = open.style {
            let indent = " ".repeat(column);
            self.rest.extend(format!("- {placeholder}\n{indent}").bytes());
            open.start = self.rest.len();
            let run = run.strip_suffix(indent.as_bytes()).unwrap_or(&run);
            [indent.as_bytes(), run].concat()
        } else {
            self.rest.extend(placeholder.bytes());
            open.start = self.rest.len() + 1;
            [b"[", run.as_slice(), b"]"].concat()
        };
        let items = std::mem::take(&mut open.items);
        self.pieces.push(Some(Piece { text, items }));
    }
}

fn number(placeholder: &Value) -> Option<usize> {
    placeholder.as_str()?.strip_prefix(MARK)?.parse().ok()
}

/// Replaces each placeholder with the items of its piece.
fn expand(value: &mut Value, pieces: &mut [Option<Piece>], depth: usize) -> Option<()> {
    let below = Some(depth + 1).filter(|below| *below <= DEPTH_MAX)?;
    if let Value::Object(fields) = value {
        return fields.values_mut().try_for_each(|value| expand(value, pieces, below));
    }
    let Value::Array(items) = value else {
        return Some(());
    };
    if items.first().and_then(number).is_some() {
        let count = |item| number(item).and_then(|at| Some(pieces.get(at)?.as_ref()?.items));
        let mut all = Vec::with_capacity(items.iter().map(|item| count(item).unwrap_or(1)).sum());
        for item in items.drain(..) {
            let Some(at) = number(&item) else {
                all.push(item);
                continue;
            };
            let piece = pieces.get_mut(at)?.take()?;
            let mut list = parse_whole(&piece.text)?;
            all.append(list.as_array_mut().filter(|list| list.len() == piece.items)?);
        }
        *items = all;
    }
    items.iter_mut().try_for_each(|item| expand(item, pieces, below))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::manifest::tests::any_value;
    use crate::manifest::to_yaml;

    #[test]
    fn pieces_have_the_value_of_the_whole() {
        let texts = [
            "a: [1, 'b,c', {d: 1, e: [2, 3]}, f: g, h\n  i, # j, k\n  l,]",
            "a:\n- 1\n-\n- - 2\n  - 3\n- b: 1\n  c:\n  - 4\n  - 5\n  d: 6\n# e\n- 7\nf:\n- 8\n- 9",
            "  - |+\n    a\n\n  - >2\n      b\n    - c\n  - |+\n  - d\n    - e\n  - [1,\n2]",
            "- &a 1\r\n- !!str 2\r\n- -: 3\r\n- 4\r\n",
        ];
        for text in texts {
            let whole = parse_whole(text.as_bytes());
            assert!(whole.is_some(), "{text}");
            for piece_bytes in [1, 4] {
                assert_eq!(parse(text.as_bytes(), piece_bytes), whole, "{text}");
            }
        }
    }

    #[test]
    fn anything_unexpected_is_left_to_the_parser() {
        let deep = format!("{}1, 2{}", "[".repeat(120), "]".repeat(120));
        let texts = [
            "[&a 1, 2, *a]",
            "[1,, 2]",
            "[skiff-piece-0, 2, [skiff-piece-0, 3]]",
            "[{a: 1, a: 2}, 3]",
            "- 1\n- 2\n---\n- 3\n- 4",
            &deep,
        ];
        for text in texts {
            let found = parse(text.as_bytes(), 1);
            assert!(found.is_none() || text.contains(MARK), "{text}");
            assert!(found.is_none() || found == parse_whole(text.as_bytes()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_list_is_read_in_pieces(first in any_value(), other in any_value()) {
            let value = Value::from(vec![first, other]);
            for text in [to_yaml(&value), value.to_string()] {
                prop_assert_eq!(parse(text.as_bytes(), 1), parse_whole(text.as_bytes()), "{}", text);
            }
        }
    }
}
