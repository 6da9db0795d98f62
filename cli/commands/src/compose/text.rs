//! Parses and escapes strings in Compose files: commands, memory sizes and names.

use crate::output::table::non_empty_or;

/// Splits a command into words as Docker Compose does, without any expansion. The command ends at the first unquoted
/// shell operator, which is returned too. `None` if a quote is not closed.
pub(super) fn split(text: &str) -> Option<(Vec<String>, Option<char>)> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    // The characters that end the open quote, and the open command substitution.
    let (mut quote, mut substitution) = (None, None);
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let is_bare = quote.is_none() && substitution.is_none();
        match c {
            '\\' if quote != Some('\'') => {
                word.get_or_insert_default().push(match chars.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })
            }
            ' ' | '\t' | '\r' | '\n' if is_bare => words.extend(word.take()),
            ';' | '&' | '|' | '<' | '>' if is_bare => {
                let is_descriptor =
                    |word: &String| c == '>' && word.starts_with(|c: char| c.is_ascii_digit());
                words.extend(word.filter(|word| !is_descriptor(word)));
                return Some((words, Some(c)));
            }
            '\'' | '"' if substitution != Some(')') && quote.is_none_or(|open| open == c) => {
                quote = quote.xor(Some(c));
                word.get_or_insert_default();
            }
            _ => {
                let word = word.get_or_insert_default();
                substitution = match c {
                    '`' if is_bare => Some('`'),
                    '(' if is_bare && word.ends_with('$') => Some(')'),
                    _ => substitution.filter(|end| *end != c || quote.is_some()),
                };
                word.push(c);
            }
        }
    }
    words.extend(word);
    (quote.is_none() && substitution.is_none()).then_some((words, None))
}

/// Parses a duration such as `1m30s` or `1.5h`, and rounds it up to whole seconds. A plain number means seconds.
pub(super) fn seconds(text: &str) -> Option<i32> {
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut total) = (text, 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_digit(c)).unwrap_or(rest.len()));
        let (unit, after) = after.split_at(after.find(is_digit).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" | "" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            "w" => 604_800.0,
            _ => return None,
        };
        (rest, total) = (after, total + number.parse::<f64>().ok()? * unit);
    }
    let nanos = std::time::Duration::try_from_secs_f64(total).ok()?.as_nanos();
    nanos.div_ceil(1_000_000_000).try_into().ok()
}

/// Parses a memory size such as `512m`, `1.5gb` or `1048576`. Units are powers of 1024.
pub(super) fn bytes(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let end = text.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let suffix = match unit.trim() {
        "" | "b" => "",
        "k" | "kb" | "kib" => "Ki",
        "m" | "mb" | "mib" => "Mi",
        "g" | "gb" | "gib" => "Gi",
        "t" | "tb" | "tib" => "Ti",
        _ => return None,
    };
    skiff_api::quantity::units(&format!("{number}{suffix}")).ok()
}

/// The names that the given services have in the cluster.
pub(super) fn names(services: &[String]) -> std::collections::BTreeSet<String> {
    services.iter().map(|service| name(service)).collect()
}

/// The text, if it is valid as the name of a namespace.
pub(super) fn namespace(text: &str) -> Option<String> {
    Some(name(text)).filter(|valid| valid == text)
}

/// A size as Compose writes it, such as `20g`, or as Kubernetes does, such as `20Gi`.
pub(super) fn size(text: &str) -> Option<i64> {
    bytes(text).or_else(|| bytes(&format!("{text}b")).filter(|_| text.ends_with('i')))
}

/// Maximum length of a container, Service or volume name.
const NAME_MAX: usize = 63;

/// Converts `text` to a valid Kubernetes name: lowercase letters, digits and inner dashes.
pub(super) fn name(text: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let mut name: String = text.to_ascii_lowercase().chars().map(allowed).collect();
    name.truncate(NAME_MAX);
    non_empty_or(name.trim_matches('-'), "x").to_owned()
}

/// Like [`name`], but a long text ends with its hash, so that it stays distinct.
pub(super) fn distinct_name(text: &str) -> String {
    let mut name = name(text);
    if text.len() > NAME_MAX {
        let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        name.truncate(NAME_MAX - 10);
        name.extend(hex::encode(hash).chars().take(10));
    }
    name
}

/// Whether `text` is valid as a label's value, or as a key without a prefix.
pub(super) fn is_label(text: &str) -> bool {
    let is_inner = |c: char| matches!(c, '-' | '_' | '.');
    (1..=NAME_MAX).contains(&text.len())
        && text.trim_matches(is_inner) == text
        && text.chars().all(|c| c.is_ascii_alphanumeric() || is_inner(c))
}

/// `text` itself if it is valid as a label's value, and otherwise a name derived from it.
pub(super) fn label(text: &str) -> String {
    if is_label(text) { text.to_owned() } else { distinct_name(text) }
}

/// Whether `text` is a domain name that Kubernetes accepts.
pub(super) fn is_domain(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(|label| name(label) == label)
}

/// Escapes `$` so that Kubernetes does not expand `$(NAME)` in a command or environment variable.
pub(super) fn literal(text: String) -> String {
    if text.contains("$(") || text.contains("$$") { text.replace('$', "$$") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_split_like_a_shell() {
        let cases: [(&str, Option<&[&str]>); 9] = [
            ("npm  run start", Some(&["npm", "run", "start"])),
            ("sh -c 'echo \"a b\"; x'", Some(&["sh", "-c", "echo \"a b\"; x"])),
            ("a\"b c\"d ''", Some(&["ab cd", ""])),
            (r#"a\ b "c\"d\n" '\'"#, Some(&["a b", "c\"d\n", "\\"])),
            ("  ", Some(&[])),
            ("line\nend", Some(&["line", "end"])),
            ("--rule=Host(`a`)", Some(&["--rule=Host(`a`)"])),
            ("echo 'open", None),
            ("echo \\", None),
        ];
        for (text, expected) in cases {
            let words = split(text);
            let words: Option<Vec<&str>> =
                words.as_ref().map(|(w, _)| w.iter().map(String::as_str).collect());
            assert_eq!(words.as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn memory_is_counted_in_powers_of_1024() {
        let cases = [
            ("512m", Some(512 << 20)),
            ("1.5GB", Some(1536 << 20)),
            ("64kb", Some(64 << 10)),
            ("1000", Some(1000)),
            ("2x", None),
            ("m", None),
            ("99999999t", None),
        ];
        for (text, expected) in cases {
            assert_eq!(bytes(text), expected, "{text:?}");
        }
    }

    #[test]
    fn names_are_made_to_fit() {
        let long = "a".repeat(80);
        let cases = [("my_DB", "my-db"), ("_", "x"), (".env", "env"), (&long, &long[..63])];
        for (text, expected) in cases {
            assert_eq!(name(text), expected);
        }
    }

    #[test]
    fn literal_text_is_escaped_from_kubernetes_expansion() {
        let cases = [("$HOME", "$HOME"), ("$(date)", "$$(date)"), ("a$$b $c", "a$$$$b $$c")];
        for (text, expected) in cases {
            assert_eq!(literal(text.to_owned()), expected);
        }
    }
}
