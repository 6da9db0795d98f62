//! Rejects YAML that would take minutes to parse. Parse time is quadratic in the nesting depth of `[` and `{`, and in
//! the number of directives. Deep nesting without brackets takes hundreds of megabytes.
//!
//! Brackets in strings and comments must not be counted, so this module mirrors libyaml's scanner closely enough to
//! find where each token begins. Where libyaml would stop with an error, this scanner continues. That is harmless,
//! because such a text is rejected either way.

/// The maximum nesting depth of lists and maps. The YAML parser has the same limit, but enforces it only after scanning
/// the whole text.
const DEPTH_MAX: usize = 128;
/// The limit on `%YAML` and `%TAG` lines. Real manifests have none.
const DIRECTIVES_MAX: usize = 16;

/// Why a YAML text is rejected before parsing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Costly {
    /// Lists and maps are nested too deeply.
    #[error("line {line}: lists and maps are nested more than {DEPTH_MAX} deep")]
    Nested {
        /// The line number, starting at 1.
        line: usize,
    },
    /// Too many directives.
    #[error("line {line}: the document has more than {DIRECTIVES_MAX} YAML directives")]
    Directives {
        /// The line number, starting at 1.
        line: usize,
    },
}

/// Checks that a YAML text is cheap enough to parse. Takes a few milliseconds per megabyte.
///
/// # Errors
/// [`Costly`] if parsing could be slow.
pub fn check_cost(text: &[u8]) -> Result<(), Costly> {
    let mut scanner = Scanner::new(text);
    while scanner.token() {
        let line = scanner.line;
        if scanner.depth.max(scanner.indents.len()) > DEPTH_MAX {
            return Err(Costly::Nested { line });
        }
        if scanner.directives > DIRECTIVES_MAX {
            return Err(Costly::Directives { line });
        }
    }
    Ok(())
}

/// A token. Quoted and block scalars include their indicators.
pub(super) struct Token<'a> {
    pub(super) text: &'a [u8],
    /// The offset in bytes.
    pub(super) start: usize,
    /// Starts at 1.
    pub(super) line: usize,
    /// Starts at 0.
    pub(super) column: usize,
}

/// The tokens of a YAML text.
pub(super) fn tokens(text: &[u8]) -> impl Iterator<Item = Token<'_>> {
    let mut scanner = Scanner::new(text);
    std::iter::from_fn(move || {
        scanner.skip_space();
        let Scanner { at: start, line, column, .. } = scanner;
        if !scanner.token() {
            return None;
        }
        Some(Token { text: text.get(start..scanner.at)?.trim_ascii_end(), start, line, column })
    })
}

/// The start of a token that may turn out to be a mapping key.
#[derive(Clone, Copy)]
struct Key {
    line: usize,
    column: usize,
    index: usize,
}

/// The maximum distance from the start of a key to its colon, in characters.
const KEY_MAX: usize = 1024;

#[derive(Default)]
struct Scanner<'a> {
    text: &'a [u8],
    at: usize,
    /// The number of characters consumed.
    index: usize,
    line: usize,
    column: usize,
    /// The number of open brackets.
    depth: usize,
    directives: usize,
    /// The columns of the open block collections, innermost last.
    indents: Vec<usize>,
    /// Whether a mapping key may begin at the current position. Used only outside brackets.
    key_may_begin: bool,
    /// The most recent token outside brackets that may be a mapping key.
    key: Option<Key>,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a [u8]) -> Self {
        Self { text, line: 1, key_may_begin: true, ..Self::default() }
    }

    /// Consumes one token. Returns false at the end of the text.
    fn token(&mut self) -> bool {
        self.skip_space();
        self.close_blocks(self.column);
        let is_word = !self.is_blank_or_end(1);
        let in_block = self.depth == 0;
        match self.byte(0) {
            0 => return false,
            b'%' if self.column == 0 => {
                self.directives += 1;
                self.end_of_document();
                self.skip_line();
                self.skip_break();
            }
            b'-' | b'.' if self.is_document_end() => {
                self.end_of_document();
                self.skip(3);
            }
            b'[' | b'{' => {
                self.save_key();
                self.depth += 1;
                self.key_may_begin = true;
                self.skip(1);
            }
            b']' | b'}' => {
                if in_block {
                    self.key = None;
                }
                self.depth = self.depth.saturating_sub(1);
                self.key_may_begin = false;
                self.skip(1);
            }
            b',' => self.indicator(true),
            b'-' if !is_word => {
                self.open_block(self.column);
                self.indicator(true);
            }
            b'?' if !in_block || !is_word => {
                self.open_block(self.column);
                self.indicator(in_block);
            }
            b':' if !in_block || !is_word => self.colon(),
            b'*' | b'&' => {
                self.property(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            }
            b'!' if self.byte(1) == b'<' => self.property(|byte| byte != b'>'),
            b'!' if in_block => self.property(|_| true),
            b'!' => self.property(|byte| byte != b','),
            b'|' | b'>' if in_block => self.block_text(),
            quote @ (b'\'' | b'"') => self.quoted(quote),
            _ => self.plain(),
        }
        true
    }

    /// Consumes an indicator character such as `-` or `,`, and records whether a key may follow it.
    fn indicator(&mut self, key_may_begin: bool) {
        if self.depth == 0 {
            self.key = None;
        }
        self.key_may_begin = key_may_begin;
        self.skip(1);
    }

    fn colon(&mut self) {
        let near = |key: &Key| key.line == self.line && self.index <= key.index + KEY_MAX;
        let key = self.key.filter(|key| self.depth == 0 && near(key));
        self.open_block(key.map_or(self.column, |key| key.column));
        self.indicator(self.depth == 0 && key.is_none());
    }

    /// Consumes an anchor, alias or tag: its first character, then the following characters for which `belongs` returns
    /// true.
    fn property(&mut self, belongs: impl Fn(u8) -> bool) {
        self.save_key();
        self.key_may_begin = false;
        self.skip(1);
        while !self.is_blank_or_end(0) && belongs(self.byte(0)) {
            self.skip(1);
        }
        if self.byte(0) == b'>' {
            self.skip(1);
        }
    }

    /// Consumes a block scalar: the `|` or `>` header and all lines that are indented further.
    fn block_text(&mut self) {
        self.indicator(true);
        let mut given = 0;
        while matches!(self.byte(0), b'+' | b'-' | b'0'..=b'9') {
            if self.byte(0).is_ascii_digit() {
                given = usize::from(self.byte(0) - b'0');
            }
            self.skip(1);
        }
        self.skip_line();
        self.skip_break();
        let parent = self.indents.last().copied();
        let least = parent.map_or(1, |column| column + 1);
        let mut indent = (given > 0).then(|| parent.unwrap_or(0) + given);
        loop {
            let mut widest = 0;
            loop {
                while self.byte(0) == b' ' && indent.is_none_or(|indent| self.column < indent) {
                    self.skip(1);
                }
                widest = widest.max(self.column);
                if !self.skip_break() {
                    break;
                }
            }
            let indent = *indent.get_or_insert(widest.max(least));
            if self.column != indent || self.byte(0) == 0 {
                return;
            }
            self.skip_line();
            self.skip_break();
        }
    }

    fn quoted(&mut self, quote: u8) {
        self.save_key();
        self.key_may_begin = false;
        self.skip(1);
        loop {
            match self.byte(0) {
                0 => return,
                b'\\' if quote == b'"' => {
                    self.skip(1);
                    self.skip_break_or_character();
                }
                byte if byte == quote => {
                    self.skip(1);
                    if quote == b'"' || self.byte(0) != quote {
                        return;
                    }
                    self.skip(1);
                }
                _ => self.skip_break_or_character(),
            }
        }
    }

    /// Consumes an unquoted scalar, which continues on the next line if that line is indented further.
    fn plain(&mut self) {
        self.save_key();
        self.key_may_begin = false;
        let indent = self.indents.last().map_or(0, |column| column + 1);
        // Always consume the first character, so that the scanner makes progress.
        self.skip(1);
        loop {
            while !self.is_blank_or_end(0) {
                let ends = match self.byte(0) {
                    b':' => self.is_blank_or_end(1),
                    b',' | b'[' | b']' | b'{' | b'}' => self.depth > 0,
                    _ => false,
                };
                if ends {
                    break;
                }
                self.skip(1);
            }
            let line = self.line;
            let goes_on = self.skip_blanks();
            self.key_may_begin = self.line > line;
            let is_outside = self.depth == 0 && self.column < indent;
            if !goes_on || is_outside || self.is_document_end() || self.byte(0) == b'#' {
                return;
            }
        }
    }

    fn save_key(&mut self) {
        if self.depth == 0 && self.key_may_begin {
            self.key = Some(Key { line: self.line, column: self.column, index: self.index });
        }
    }

    fn open_block(&mut self, column: usize) {
        if self.depth == 0 && self.indents.last().is_none_or(|indent| *indent < column) {
            self.indents.push(column);
        }
    }

    fn close_blocks(&mut self, column: usize) {
        while self.depth == 0 && self.indents.last().is_some_and(|indent| *indent > column) {
            self.indents.pop();
        }
    }

    fn end_of_document(&mut self) {
        if self.depth == 0 {
            self.indents.clear();
            self.key = None;
        }
        self.key_may_begin = false;
    }

    fn is_document_end(&self) -> bool {
        let mark = self.text.get(self.at..self.at + 3);
        self.column == 0 && matches!(mark, Some(b"---" | b"...")) && self.is_blank_or_end(3)
    }

    /// Skips the spaces, line breaks and comments between tokens.
    fn skip_space(&mut self) {
        loop {
            if self.column == 0 && self.text.get(self.at..self.at + 3) == Some(b"\xEF\xBB\xBF") {
                self.skip(1);
            }
            let tabs = self.depth > 0 || !self.key_may_begin;
            while self.byte(0) == b' ' || tabs && self.byte(0) == b'\t' {
                self.skip(1);
            }
            if self.byte(0) == b'#' {
                self.skip_line();
            }
            if !self.skip_break() {
                return;
            }
            if self.depth == 0 {
                self.key_may_begin = true;
            }
        }
    }

    /// Skips spaces, tabs and line breaks. Returns whether there were any.
    fn skip_blanks(&mut self) -> bool {
        let begun = self.at;
        while matches!(self.byte(0), b' ' | b'\t') || self.width_of_break(0) > 0 {
            self.skip_break_or_character();
        }
        self.at > begun
    }

    fn skip_break_or_character(&mut self) {
        if !self.skip_break() {
            self.skip(1);
        }
    }

    /// Skips the rest of the line, up to but excluding the line break.
    fn skip_line(&mut self) {
        while self.byte(0) != 0 && self.width_of_break(0) == 0 {
            self.skip(1);
        }
    }

    fn skip_break(&mut self) -> bool {
        let width = self.width_of_break(0);
        if width > 0 {
            self.at += width;
            self.index += 1;
            self.line += 1;
            self.column = 0;
        }
        width > 0
    }

    /// Skips the given number of UTF-8 characters.
    fn skip(&mut self, characters: usize) {
        for _ in 0..characters {
            self.at += 1;
            while self.byte(0) & 0xC0 == 0x80 {
                self.at += 1;
            }
            self.index += 1;
            self.column += 1;
        }
    }

    /// The byte at `offset` from the current position; 0 past the end, as in libyaml.
    fn byte(&self, offset: usize) -> u8 {
        self.text.get(self.at + offset).copied().unwrap_or(0)
    }

    fn is_blank_or_end(&self, offset: usize) -> bool {
        matches!(self.byte(offset), b' ' | b'\t' | 0) || self.width_of_break(offset) > 0
    }

    /// The length in bytes of the line break at `offset`; 0 if there is none.
    fn width_of_break(&self, offset: usize) -> usize {
        let byte = |ahead: usize| self.byte(offset + ahead);
        match (byte(0), byte(1), byte(2)) {
            (b'\r', b'\n', _) | (0xC2, 0x85, _) => 2,
            (b'\r' | b'\n', ..) => 1,
            (0xE2, 0x80, 0xA8 | 0xA9) => 3,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests;
