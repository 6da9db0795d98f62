//! Finds a program's last error in its output, by the shape of tracebacks, panics, JSON logs and lines with a level.
//! It knows no cause, and never interprets the error.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::text::one_line;

/// The longest quotation, in characters.
const QUOTED_MAX: usize = 300;
/// How many other lines may stand between two errors that belong together.
const GAP_MAX: usize = 3;
/// How many words at the start of a line may be its level.
const LEVEL_WORDS: usize = 10;
/// How many may be its time.
const TIME_WORDS: usize = 5;
/// How many lines after an error may continue its message.
const CONTINUED_MAX: usize = 3;

const ERROR_LEVELS: &str = "error err fatal ftl panic crit critical emerg alert severe";
const WARNING_LEVELS: &str = "warn warning wrn userwarning";
const QUIET_LEVELS: &str = "info inf debug dbg trace notice note deprecated deprecationwarning";
/// What makes a line without a level an error.
const ERROR_PHRASES: &str = "error|fail|fatal|cannot|can't|could not|couldn't|unable|denied|refused|invalid|not found|\
    no such|no space|not set|missing|required|bad |unknown|timed out|not permitted|read-only|already |too open|\
    is a directory|blocked host|must be|out of memory";
/// What a supervisor or a runtime prints after the error that has ended a program.
const AFTERMATH: &str = "failed to boot|exited with code|exit status|shutting down|is shut down|aborting|npm err|\
    command failed|worker exiting|still could not bind|process exited|startup failure|node.js v|\
    during handling of the above|the direct cause of the following|traceback (most recent|stack trace:|\
    exception in worker process|common frames omitted|unhandled 'error' event|error event on|{main}|background on this error|\
    rust_backtrace=|stack backtrace:";
/// The fields of a JSON record that give its level, and those that say nothing about an error.
const LEVEL_FIELDS: [&str; 6] =
    ["level_name", "level", "severity", "levelname", "lvl", "log.level"];
const ROUTINE_FIELDS: &str =
    "time ts timestamp @timestamp datetime asctime pid hostname v caller logger channel thread";

/// How surely a line is an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// An ordinary line.
    Quiet,
    /// It has the level of a warning, but not the words of an error.
    Notice,
    Warning,
    /// It has no level, but the words of an error.
    Worded,
    /// It has the level of an error.
    Level,
    /// It ends a traceback, or begins a stack trace.
    Exception,
}

/// A message: a line, with those that continue it.
#[derive(Clone, Debug)]
struct Message {
    text: String,
    weight: Weight,
}

/// The messages of a program, oldest first, without stack frames and what only reports its end.
#[derive(Clone, Debug, Default)]
pub(crate) struct Messages(Vec<Message>);

fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|part| part.eq_ignore_ascii_case(word))
}

fn has_phrase(line: &str, list: &str) -> bool {
    let line = line.to_lowercase();
    list.split('|').any(|phrase| line.contains(phrase))
}

fn level(word: &str) -> Option<Weight> {
    let levels = [
        (ERROR_LEVELS, Weight::Level),
        (WARNING_LEVELS, Weight::Warning),
        (QUIET_LEVELS, Weight::Quiet),
    ];
    let found = levels.into_iter().find(|(list, _)| is_one_of(word, list));
    found.map(|(_, weight)| weight)
}

/// Removes the escape sequences of colours.
fn plain(line: &str) -> String {
    let mut parts = line.split("\x1b[");
    let first = parts.next();
    let rest = parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text));
    first.into_iter().chain(rest).collect()
}

/// Whether a line begins with a class such as `KeyError:`, or as the panics of Go and Rust and Ruby's exceptions do.
fn is_exception(line: &str) -> bool {
    let rest = line.trim_start().strip_prefix("Caused by: ");
    let rest = rest.or(line.trim_start().strip_prefix("[cause]: "));
    let first = line.split([':', ' ']).next().unwrap_or_default();
    let is_class = first.ends_with("Error") || first.ends_with("Exception");
    let starts = ["panic: ", "fatal error: ", "Exception in thread "];
    rest.is_some()
        || is_class
        || (line.starts_with("thread '") && line.contains(" panicked at "))
        || starts.iter().any(|start| line.starts_with(start))
        || (line.contains(":in ") && line.ends_with(')') && !line.starts_with(char::is_whitespace))
}

/// Whether a line has no words, or is a part of a stack trace. Go names a function in the line before its file.
fn is_frame(line: &str, next: Option<&String>) -> bool {
    let text = line.trim();
    let starts = ["at ", "File \"", "from ", "... ", "^", "/"];
    let is_indented =
        line.starts_with(char::is_whitespace) && starts.iter().any(|start| text.starts_with(start));
    let is_of_go = line.starts_with("goroutine ")
        || next.is_some_and(|next| next.starts_with('\t') && next.contains(".go:"));
    let is_of_php = line.starts_with('#') && line.contains(".php(");
    let is_of_ruby = line.contains(":in ") && text.ends_with('\'');
    let is_native = text.split_once(": ").is_some_and(|(number, rest)| {
        number.len() < 4
            && number.parse::<u16>().is_ok()
            && (rest.starts_with("0x") || line.starts_with(' '))
    });
    let is_of_runtime = is_of_go || is_of_php || is_of_ruby || is_native;
    !text.contains(char::is_alphanumeric) || is_indented || is_of_runtime
}

fn from_text(line: &str) -> Message {
    let weight = weigh(line);
    // Ruby's message follows the place where it was raised.
    let after_place = line.split_once(":in ").and_then(|(_, rest)| rest.split_once("': "));
    let message = if weight == Weight::Exception { after_place } else { None };
    let text = message.map_or(line, |(_, text)| text).trim().to_owned();
    Message { text, weight }
}

/// Whether a line belongs to an access log, which has whatever words a visitor has sent.
fn is_request(line: &str) -> bool {
    let has_request = [" HTTP/", " \"GET /", " \"POST /"].iter().any(|part| line.contains(part));
    has_request && line.contains("\" ") && !line.contains("request: ")
}

/// A message as it is shown: without the time at its start, and the process's number after that.
fn quoted(message: &Message) -> String {
    let is_time = |word: &&str| {
        let is_clock =
            |part: &[u8]| matches!(part, [b'0'..=b'9', b':', _, _, b':', b'0'..=b'5', _]);
        word.as_bytes().windows(7).any(is_clock)
    };
    let words: Vec<_> = message.text.split(' ').collect();
    let start = words.iter().take(TIME_WORDS).position(is_time).filter(|at| {
        let is_date = |word: &&str| word.contains(char::is_numeric) || word.len() <= 3;
        words.iter().take(*at).all(is_date)
    });
    let is_rest =
        |word: &&str| start.is_some() && (*word == "UTC" || !word.contains(char::is_alphabetic));
    let kept = words.iter().copied().skip(start.map_or(0, |at| at + 1)).skip_while(is_rest);
    one_line(&kept.collect::<Vec<_>>().join(" "), QUOTED_MAX)
}

fn weigh(line: &str) -> Weight {
    let mut words = line
        .split(|character: char| !character.is_ascii_alphanumeric())
        .filter(|word| word.starts_with(char::is_alphabetic));
    let own = words.by_ref().take(LEVEL_WORDS).find_map(level);
    match own {
        _ if is_exception(line) => Weight::Exception,
        _ if is_request(line) => Weight::Quiet,
        // Job queues log a failed job as a warning.
        Some(Weight::Warning) if line.contains("Error: ") || line.contains("Exception: ") => {
            Weight::Worded
        }
        // PostgreSQL's level for routine messages, and for the details of a bad setting.
        None if line.contains(" LOG:  ") && has_phrase(line, ERROR_PHRASES) => Weight::Warning,
        Some(Weight::Warning) if !has_phrase(line, ERROR_PHRASES) => Weight::Notice,
        Some(weight) => weight,
        None if has_phrase(line, ERROR_PHRASES) => Weight::Worded,
        None => Weight::Quiet,
    }
}

/// A record's fields as text, its message first. Of a stack trace, only the error remains.
fn render(fields: &Map<String, Value>) -> String {
    let mut all: Vec<_> = fields.into_iter().collect();
    all.retain(|(name, _)| {
        !LEVEL_FIELDS.contains(&name.as_str()) && !is_one_of(name, ROUTINE_FIELDS)
    });
    all.sort_by_key(|(name, _)| (!is_one_of(name, "msg message event"), !name.starts_with('e')));
    let parts = all.into_iter().filter_map(|(name, value)| {
        let text = match value {
            Value::String(text) if text.contains('\n') => {
                Messages::read(text).quote().into_iter().next()?
            }
            Value::String(text) => text.clone(),
            Value::Object(inner) => render(inner),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) => value.to_string(),
            Value::Null => return None,
        };
        let is_message = is_one_of(name, "msg message event");
        Some(if is_message { text } else { format!("{name}={text}") })
    });
    parts.into_iter().collect::<Vec<_>>().join(" ")
}

fn from_json(line: &str) -> Option<Message> {
    let fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    let text = render(&fields);
    let stated = LEVEL_FIELDS.iter().find_map(|name| fields.get(*name));
    // pino and bunyan number their levels.
    let weight = match (stated.and_then(Value::as_u64), stated.and_then(Value::as_str)) {
        (Some(50..), _) => Weight::Level,
        (Some(_), _) => Weight::Quiet,
        (None, word) => word.and_then(level).unwrap_or_else(|| weigh(&text)),
    };
    Some(Message { text, weight })
}

/// Whether an exception's message is in the next line, as that of a panic in Rust is.
fn is_announcement(message: &Message) -> bool {
    message.weight == Weight::Exception
        && message.text.ends_with(':')
        && !message.text.contains(" | ")
}

/// What repeats in a message whose times and counters change.
fn shape(message: &Message) -> String {
    let words = message.text.split(|character: char| !character.is_alphanumeric());
    words.filter(|word| !word.contains(char::is_numeric)).collect()
}

impl Messages {
    pub(crate) fn read(log: &str) -> Self {
        let mut all: Vec<Message> = Vec::new();
        let mut is_in_traceback = false;
        let mut continuable = 0;
        let mut lines = log.lines().map(plain).peekable();
        while let Some(line) = lines.next() {
            let is_indented = line.starts_with(char::is_whitespace) && !is_exception(&line);
            let is_aftermath = has_phrase(&line, AFTERMATH) && line.len() < QUOTED_MAX / 2;
            let ends_traceback = is_in_traceback && !is_indented && !line.is_empty();
            is_in_traceback = line.starts_with("  File \"") || (is_in_traceback && !ends_traceback);
            if is_frame(&line, lines.peek()) || is_aftermath || (is_indented && continuable == 0) {
                continuable = 0;
                continue;
            }
            let mut message = from_json(&line).unwrap_or_else(|| from_text(&line));
            if ends_traceback {
                message.weight = Weight::Exception;
            }
            let is_stamped = line
                .starts_with(|character: char| character.is_numeric() || "[{".contains(character))
                || line.contains("level=")
                || is_request(&line);
            let rest = match line.find("DETAIL: ") {
                Some(start) => line.get(start..),
                None => (is_indented
                    || (message.weight <= Weight::Worded && !is_stamped)
                    || all.last().is_some_and(is_announcement))
                .then_some(line.trim()),
            };
            if let Some((last, rest)) = all.last_mut().zip(rest)
                && continuable > 0
            {
                last.text.extend([" | ", rest]);
                continuable -= 1;
            } else {
                continuable = CONTINUED_MAX * usize::from(message.weight >= Weight::Level);
                all.push(message);
            }
        }
        Self(all)
    }

    /// Drops the errors that a working pod prints too, unless no other one is left.
    pub(crate) fn without(mut self, working: &Self) -> Self {
        let known: BTreeSet<_> = working.0.iter().map(shape).collect();
        let is_new = |message: &Message| !known.contains(&shape(message));
        if self.0.iter().any(|message| message.weight >= Weight::Worded && is_new(message)) {
            self.0.retain(is_new);
        }
        self
    }

    /// Keeps only what repeats up to the end, at its own pace. A program that lives on has got past any other error.
    pub(crate) fn persistent(mut self) -> Self {
        // Health checks go on after the last visitor.
        self.0.retain(|message| !is_request(&message.text));
        let shapes: Vec<_> = self.0.iter().map(shape).collect();
        for (message, own) in self.0.iter_mut().zip(&shapes) {
            let ages = shapes.iter().rev().enumerate().filter(|(_, other)| *other == own);
            let ages: Vec<_> = ages.map(|(age, _)| age).collect();
            let lasts = match ages[..] {
                [newest, _] => newest <= GAP_MAX,
                [newest, .., oldest] => newest <= GAP_MAX.max(3 * (oldest - newest) / ages.len()),
                [] | [_] => false,
            };
            if !lasts {
                message.weight = Weight::Quiet;
            }
        }
        self
    }

    /// The errors at the end that stand close together, newest first. Warnings count only if no error is a sure one.
    fn last_errors(&self) -> Vec<&Message> {
        let is_sure = self.0.iter().any(|message| message.weight >= Weight::Level);
        let least = if is_sure { Weight::Worded } else { Weight::Warning };
        let errors = self.0.iter().rev().enumerate().filter(|(_, message)| message.weight >= least);
        let mut found = Vec::new();
        let mut shapes = BTreeSet::new();
        let mut previous = None;
        for (age, message) in errors {
            let is_apart = previous.replace(age).is_some_and(|newer| age - newer > GAP_MAX + 1);
            if is_apart || !shapes.insert(shape(message)) {
                break;
            }
            found.push(message);
        }
        found
    }

    pub(crate) fn has_error(&self) -> bool {
        self.0.iter().any(|message| message.weight >= Weight::Worded)
    }

    /// The surest of the last errors, and a second one that may explain it: the newest of their group, or else the
    /// oldest. Without an error or a warning, it is empty.
    pub(crate) fn quote(&self) -> Vec<String> {
        let errors = self.last_errors();
        // Of several that are equally sure, this is the newest.
        let Some(main) = errors.iter().copied().rev().max_by_key(|message| message.weight) else {
            return Vec::new();
        };
        let is_other = |message: &&Message| !std::ptr::eq(*message, main);
        let newest = errors.first().copied().filter(is_other);
        let second = newest.or(errors.last().copied().filter(is_other));
        [main].into_iter().chain(second).map(quoted).collect()
    }

    /// The last message that is not a request.
    pub(crate) fn last(&self) -> Option<String> {
        let is_other = |Message { text, .. }: &&Message| {
            !is_request(text) && !text.starts_with("GET /") && !text.contains("method=")
        };
        let last = self.0.iter().rfind(is_other)?;
        Some(quoted(last))
    }

    /// The last message with the level of a warning, whatever its words.
    pub(crate) fn last_warning(&self) -> Option<String> {
        self.0.iter().rfind(|message| message.weight >= Weight::Notice).map(quoted)
    }

    /// Whether it has the last error of another output.
    pub(crate) fn has_last_error_of(&self, other: &Self) -> bool {
        let wanted = other.last_errors().first().copied().map(shape);
        self.0.iter().any(|message| Some(shape(message)) == wanted)
    }
}

#[cfg(test)]
mod tests;
