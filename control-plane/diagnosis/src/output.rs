//! A container's output, and what its last error complains about. This is the only place where the words of an error
//! are matched: applications have no codes. A complaint alone is never a cause. With a fact that a rule finds in the
//! pod's environment it is one, or else a guess.

use crate::last_error::Messages;

/// How many of the last lines a problem shows.
const SHOWN_LINES: usize = 6;

/// What an error complains about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Complaint {
    NoSpace,
    ReadOnly,
    /// A file's mode or owner does not allow the access, or the operation needs a capability.
    Denied,
    /// A file is missing, or is a directory.
    NoFile,
    Locked,
    AddressInUse,
    Unresolved,
    NoConnection,
    Login,
    /// A server has answered that a request is not allowed.
    Forbidden,
    /// A value or a file cannot be parsed.
    Invalid,
}

impl Complaint {
    /// In lower case, and separated by `|`. Each must begin a word.
    const fn phrases(self) -> &'static str {
        match self {
            Self::NoSpace => "no space left|enospc|disk full|disk is full|disk quota exceeded",
            Self::ReadOnly => "read-only file system|read only file system|erofs",
            Self::Denied => {
                "permission denied|eacces|accessdeniedexception|not permitted|eperm|too open|world access"
            }
            Self::NoFile => "no such file|enoent|nosuchfile|is a directory|eisdir|not a directory",
            Self::Locked => {
                "lock file|lockfile|locked by|unable to lock|can't lock|another process"
            }
            Self::AddressInUse => "address already in use|address in use|eaddrinuse",
            Self::Unresolved => {
                "bad address|no such host|not resolve|name resolution|service not known|enotfound|eai_again|unknownhost|unknown host|nxdomain|host not found|translate host name|getaddrinfo"
            }
            Self::NoConnection => {
                "refused|econnrefused|timed out|timeout|etimedout|unreachable|no route to host|not connect|can't connect|to connect|waiting for"
            }
            Self::Login => {
                "authentication fail|access denied for|unauthorized|wrongpass|invalid password|wrong password"
            }
            Self::Forbidden => "forbidden|403",
            Self::Invalid => "invalid|syntax|unknown|unexpected|malformed|unrecogni",
        }
    }
}

/// The end of a container's output.
#[derive(Clone, Default)]
pub(crate) struct Output {
    pub(crate) tail: Vec<String>,
    messages: Messages,
    /// Its last error, and perhaps one that belongs to it.
    pub(crate) quote: Vec<String>,
}

impl Output {
    pub(crate) fn read(log: &str) -> Self {
        let lines: Vec<_> = log.lines().collect();
        let shown = lines.iter().skip(lines.len().saturating_sub(SHOWN_LINES));
        Self::of(shown.map(ToString::to_string).collect(), Messages::read(log))
    }

    fn of(tail: Vec<String>, messages: Messages) -> Self {
        Self { tail, quote: messages.quote(), messages }
    }

    /// See [`Messages::persistent`].
    pub(crate) fn persistent(&self) -> Self {
        Self::of(self.tail.clone(), self.messages.clone().persistent())
    }

    /// See [`Messages::without`].
    pub(crate) fn without(self, working: &Self) -> Self {
        Self::of(self.tail, self.messages.without(&working.messages))
    }

    /// Also quotes the last message of a program that has ended, which need not look like an error.
    pub(crate) fn ended(mut self) -> Self {
        let last =
            self.last_message().filter(|last| matches!(&self.quote[..], [only] if only != last));
        self.quote.extend(last);
        self
    }

    /// Whether the quotation is an error, and not only a warning.
    pub(crate) fn has_error(&self) -> bool {
        self.messages.has_error()
    }

    pub(crate) fn last_message(&self) -> Option<String> {
        self.messages.last()
    }

    pub(crate) fn last_warning(&self) -> Option<String> {
        self.messages.last_warning()
    }

    pub(crate) fn has_last_error_of(&self, other: &Self) -> bool {
        self.messages.has_last_error_of(&other.messages)
    }

    /// The quoted line that has a complaint.
    pub(crate) fn about(&self, complaint: Complaint) -> Option<&str> {
        self.quote.iter().map(String::as_str).find(|line| {
            let line = line.to_lowercase();
            let begins_word = |(start, _): (usize, &str)| {
                line.get(..start).is_some_and(|before| !before.ends_with(char::is_alphanumeric))
            };
            complaint.phrases().split('|').any(|phrase| line.match_indices(phrase).any(begins_word))
        })
    }

    pub(crate) fn has(&self, complaint: Complaint) -> bool {
        self.about(complaint).is_some()
    }

    /// The words of the quotation that could be names of variables.
    pub(crate) fn identifiers(&self) -> impl Iterator<Item = &str> {
        let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
        self.quote.iter().flat_map(move |line| line.split(is_separator))
    }

    /// Whether the quotation has a text as whole words.
    pub(crate) fn names(&self, text: &str) -> bool {
        let is_inner = |character: char| character.is_alphanumeric() || "_-".contains(character);
        let is_whole = |line: &str, start: usize| {
            let before = line.get(..start).unwrap_or_default();
            let after = line.get(start + text.len()..).unwrap_or_default();
            !before.ends_with(is_inner) && !after.starts_with(is_inner)
        };
        let has_it =
            |line: &String| line.match_indices(text).any(|(start, _)| is_whole(line, start));
        text.len() > 1 && self.quote.iter().any(has_it)
    }

    /// The runtime's report that it could not execute the program, which is then the only line.
    pub(crate) fn exec_failure(&self) -> Option<&str> {
        crate::text::only(&self.tail)?.strip_prefix("exec ")
    }
}

pub(crate) const fn is_host_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '.')
}

/// The absolute paths in a line, last first: a message starts with the program's own name. One with the number of a
/// line is where the error was raised, and is left out.
pub(crate) fn paths(line: &str) -> impl Iterator<Item = &str> {
    let words = line
        .rsplit(|character: char| !character.is_alphanumeric() && !"/._-+@".contains(character));
    let is_source = move |word: &str| {
        let after = line.split_once(word).map_or("", |(_, rest)| rest);
        after.starts_with(" on line")
            || after.strip_prefix(':').is_some_and(|rest| rest.starts_with(char::is_numeric))
    };
    let words = words.map(|word| word.trim_end_matches(['.', '/']));
    words.filter(move |word| word.starts_with('/') && !word.starts_with("//") && !is_source(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_words_of_the_last_error_are_a_complaint() {
        let far = format!("Error: connection refused\n\n{}KeyError: 'x'", "1 ok\n".repeat(9));
        for (log, complaint, expected) in [
            ("ModuleNotFoundError: No module named 'stripe'", Complaint::Unresolved, false),
            ("Error: getaddrinfo ENOTFOUND db", Complaint::Unresolved, true),
            ("DatabaseAccessError", Complaint::Denied, false),
            ("failed: Errno::EACCES (/data)", Complaint::Denied, true),
            (&far, Complaint::NoConnection, false),
        ] {
            assert_eq!(Output::read(log).has(complaint), expected, "{log}");
        }
    }

    #[test]
    fn only_a_complaint_that_repeats_to_the_end_is_persistent() {
        for (log, expected) in [
            ("1 refused\n2 refused\n", true),
            ("refused\nok\n", false),
            (&format!("{}{}", "refused\nok\nok\nok\n".repeat(4), "ok\n".repeat(3)), true),
            (&format!("refused\nrefused\n{}", "\"GET /up HTTP/1.1\" 200\n".repeat(9)), true),
            ("refused\nrefused\nok\nok\nok\nok\n", false),
        ] {
            let output = Output::read(log).persistent();
            assert_eq!(output.has(Complaint::NoConnection), expected, "{log}");
        }
    }
}
