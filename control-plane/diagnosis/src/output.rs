//! Reads a container's output for the errors of the operating system and of common libraries. This is the only place
//! where text is matched: applications have no codes. A complaint alone is never a cause; a rule must find the fact in
//! the pod's environment that explains it.

use std::collections::BTreeSet;

/// How many of the last lines a problem shows.
const SHOWN_LINES: usize = 6;
/// The part of a line that is read, in characters.
const READ_MAX: usize = 1000;

/// What a line of output complains about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Complaint {
    NoSpace,
    SharedMemory,
    ReadOnly,
    /// A file's mode or owner does not allow the access.
    Denied,
    /// The operation needs root or a capability.
    Unprivileged,
    /// A private file is readable by others.
    TooOpen,
    /// A file is missing, or is a directory.
    NoFile,
    IsDirectory,
    Locked,
    AddressInUse,
    WrongFormat,
    Unresolved,
    NoConnection,
    Login,
    Unset,
    /// A value or a file cannot be parsed.
    Invalid,
    /// Any of the above, or another error.
    Any,
}

/// The phrases for each complaint, in lower case and separated by `|`.
#[rustfmt::skip]
const PHRASES: [(Complaint, &str); 17] = [
    (Complaint::IsDirectory, "is a directory|eisdir|not a file|not a regular file"),
    (Complaint::SharedMemory, "shared memory|/dev/shm"),
    (Complaint::NoSpace, "no space left|enospc|disk full|disk is full|disk quota exceeded"),
    (Complaint::ReadOnly, "read-only file system|read only file system|erofs|readonly database"),
    (Complaint::Denied, "permission denied|eacces|accessdeniedexception|not writable|not readable"),
    (Complaint::Unprivileged, "not permitted|eperm|are you root|must be root|run as root"),
    (Complaint::TooOpen, "too open|group or world access|bad permissions|world-writable|invalid permissions"),
    (Complaint::NoFile, "no such file|enoent|not found|notfound|nosuchfile|not exist|nonexistent|t find|t open|to open|t read|t load|missing|is a directory|eisdir|not a directory|not a file"),
    (Complaint::Locked, "lock file|lockfile| locked|to lock|t lock|e lock|n lock|flock|already running|another process"),
    (Complaint::AddressInUse, "address already in use|address in use|eaddrinuse|is already in use|was already in use"),
    (Complaint::WrongFormat, "exec format error"),
    (Complaint::Unresolved, "bad address|no such host|not resolve|t resolve|to resolve|name resolution|not known|enotfound|eai_again|unknownhost|unknown host|nxdomain|host not found|translate host name|no servers could be reached"),
    (Complaint::NoConnection, "refused|timed out|timeout|etimedout|unreachable|no route to host|t connect|to connect|t reach|waiting for|deadline exceeded|connection fail|connection error"),
    (Complaint::Login, "authentication fail|access denied for|unauthorized|wrongpass|noauth|invalid password|wrong password|bad password|invalid credentials|login failed|invalid token|invalid api key|auth fail"),
    (Complaint::Unset, "not set|unset|be set|required|missing|undefined|not defined|keyerror|unbound variable|is empty|not specified|must specify|not found|resolve placeholder"),
    (Complaint::Invalid, "invalid|syntax|pars|unknown|unexpected|malformed|illegal|bad |unsupported|unrecogni|not a valid|formatexception|must be|not allowed"),
    (Complaint::Any, "error|fatal|fail|panic|exception|cannot|can't|unable|emerg"),
];

/// Words at the start of a line that mark its complaint as harmless.
const TOLERATED: [&str; 8] = [
    "debug", "info", "notice", "warn", "warning", "optional", "ignoring", "skipping",
];

/// The last lines of a container's output.
#[derive(Clone, Default)]
pub(crate) struct Output {
    lines: Vec<(String, Vec<Complaint>)>,
    /// Whether it could not be read, which is different from a silent program.
    pub(crate) is_missing: bool,
}

/// The phrases that are error codes. Each also occurs inside other words, as in `ModuleNotFoundError`.
const CODES: [&str; 7] = [
    "eacces",
    "eisdir",
    "enoent",
    "enospc",
    "enotfound",
    "eperm",
    "erofs",
];

fn has_phrase(line: &str, phrase: &str) -> bool {
    if !CODES.contains(&phrase) {
        return line.contains(phrase);
    }
    let mut words = line.split(|one: char| !one.is_ascii_alphanumeric());
    words.any(|word| word == phrase)
}

fn complaints_in(line: &str) -> Vec<Complaint> {
    let line = line.to_lowercase();
    let matching = PHRASES
        .iter()
        .filter(|(_, phrases)| phrases.split('|').any(|one| has_phrase(&line, one)));
    let mut found = Vec::from_iter(matching.map(|(complaint, _)| *complaint));
    // A program goes on after a warning, but it may wait for a connection that it has warned about.
    if line
        .split([' ', ':', '=', '"', '[', ']'])
        .filter(|word| !word.is_empty())
        .take(6)
        .any(|word| TOLERATED.contains(&word))
        && !line.contains("error")
    {
        found.retain(|one| {
            matches!(
                one,
                Complaint::Unresolved
                    | Complaint::NoConnection
                    | Complaint::Login
                    | Complaint::TooOpen
            )
        });
    }
    if !found.is_empty() {
        found.push(Complaint::Any);
    }
    found
}

impl Output {
    pub(crate) const MISSING: Self = Self {
        lines: Vec::new(),
        is_missing: true,
    };

    pub(crate) fn read(log: &str) -> Self {
        let lines = log.split_terminator('\n').map(|line| {
            let line = String::from_iter(line.chars().take(READ_MAX));
            let complaints = complaints_in(&line);
            (line, complaints)
        });
        Self {
            lines: lines.collect(),
            is_missing: false,
        }
    }

    /// Keeps only complaints that repeat, up to the last lines. A program that lives on has got past any others.
    pub(crate) fn persistent(mut self) -> Self {
        const LAST_LINES: usize = 4;
        let letters = |line: &str| line.replace(|one: char| !one.is_alphabetic(), "");
        let shapes = Vec::from_iter(self.lines.iter().map(|(line, _)| letters(line)));
        for (age, ((_, complaints), shape)) in self.lines.iter_mut().zip(&shapes).rev().enumerate()
        {
            if age >= LAST_LINES || shapes.iter().filter(|other| *other == shape).count() < 2 {
                complaints.clear();
            }
        }
        self
    }

    /// Only the last line that has a complaint.
    pub(crate) fn last_complaint(&self) -> Self {
        let last = self.lines.iter().rfind(|(_, all)| !all.is_empty());
        Self {
            lines: last.cloned().into_iter().collect(),
            is_missing: self.is_missing,
        }
    }

    /// The lines with a complaint, newest first.
    pub(crate) fn about(&self, complaint: Complaint) -> impl Iterator<Item = &str> {
        let lines = self.lines.iter().rev();
        lines
            .filter(move |(_, all)| all.contains(&complaint))
            .map(|(line, _)| line.as_str())
    }

    pub(crate) fn mentions(&self, word: &str) -> bool {
        self.lines
            .iter()
            .any(|(line, _)| line.to_lowercase().contains(word))
    }

    pub(crate) fn has(&self, complaint: Complaint) -> bool {
        self.about(complaint).next().is_some()
    }

    /// The host names, addresses and numbers in the lines with a complaint.
    pub(crate) fn hosts(&self, complaint: Complaint) -> BTreeSet<&str> {
        let words = self
            .about(complaint)
            .flat_map(|line| line.split(|one| !is_host_character(one)));
        words.map(|word| word.trim_matches('.')).collect()
    }

    /// The names that the program says it cannot resolve.
    pub(crate) fn unresolved(&self) -> impl Iterator<Item = &str> {
        const BEFORE: [&str; 8] = [
            "lookup ",
            "ENOTFOUND ",
            "Exception: ",
            "resolve host: ",
            "t find ",
            "upstream \"",
            " '",
            " \"",
        ];
        self.about(Complaint::Unresolved).filter_map(|line| {
            let (_, rest) = BEFORE.iter().find_map(|mark| line.split_once(mark))?;
            let rest = rest.split_once("://").map_or(rest, |(_, after)| after);
            let word = rest
                .split([' ', '\'', '"'])
                .next()
                .filter(|word| !word.contains('@'))?;
            word.split([':', '/'])
                .next()
                .filter(|host| host.chars().all(|one| one == '_' || is_host_character(one)))
        })
    }

    /// Whether the only line is the runtime's report that it could not execute the program.
    pub(crate) fn is_exec_failure(&self) -> bool {
        matches!(&self.lines[..], [(line, _)] if line.starts_with("exec "))
    }

    pub(crate) fn tail(&self) -> Vec<String> {
        let skipped = self.lines.len().saturating_sub(SHOWN_LINES);
        self.lines
            .iter()
            .skip(skipped)
            .map(|(line, _)| line.clone())
            .collect()
    }
}

pub(crate) const fn is_host_character(one: char) -> bool {
    one.is_ascii_alphanumeric() || matches!(one, '-' | '.')
}

/// The words of a line that could be names of variables.
pub(crate) fn identifiers(line: &str) -> impl Iterator<Item = &str> {
    line.split(|one: char| !one.is_ascii_alphanumeric() && one != '_')
}

/// The words of a line that could be file names, last first: a message starts with the program's own name.
pub(crate) fn paths(line: &str) -> impl Iterator<Item = &str> {
    // A shell starts with the name of its script.
    let line = line.split_once(": line ").map_or(line, |(_, rest)| rest);
    let words = line.rsplit(|one: char| !one.is_alphanumeric() && !"/._-+@".contains(one));
    words
        .map(|word| word.trim_end_matches(['.', '/']))
        .filter(|word| {
            word.contains(['/', '.'])
                && !word.starts_with("//")
                && !word.starts_with(|one: char| one.is_ascii_digit())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresolved_name_is_found_in_the_words_of_common_runtimes() {
        for line in [
            "wget: bad address 'db:5432'",
            "Get \"http://db/\": dial tcp: lookup db on 10.0.0.1:53: no such host",
            "Error: getaddrinfo ENOTFOUND db",
            "java.net.UnknownHostException: db",
            "curl: (6) Could not resolve host: db",
            "could not translate host name \"db\" to address",
            "nginx: [emerg] host not found in upstream \"db:80\" in /etc/nginx/a.conf:3",
        ] {
            assert_eq!(
                Vec::from_iter(Output::read(line).unresolved()),
                ["db"],
                "{line}"
            );
        }
    }

    #[test]
    fn an_error_code_counts_only_as_a_whole_word() {
        for (line, complaint, expected) in [
            (
                "ModuleNotFoundError: No module named 'stripe'",
                Complaint::Unresolved,
                false,
            ),
            (
                "TemplateNotFound: 'index.html'",
                Complaint::Unresolved,
                false,
            ),
            (
                "RolePermission is deprecated",
                Complaint::Unprivileged,
                false,
            ),
            ("DatabaseAccessError", Complaint::Denied, false),
            ("Errno::EACCES (/data)", Complaint::Denied, true),
        ] {
            assert_eq!(Output::read(line).has(complaint), expected, "{line}");
        }
    }

    #[test]
    fn only_a_complaint_that_repeats_to_the_end_is_persistent() {
        for (log, expected) in [
            ("1 refused\n2 refused\n", true),
            ("refused\nok\n", false),
            ("refused\nrefused\nok\nok\nok\nok\n", false),
        ] {
            let output = Output::read(log).persistent();
            assert_eq!(output.has(Complaint::NoConnection), expected, "{log}");
        }
    }
}
