//! Formats and compares the text in a diagnosis.

use std::time::Duration;

use skiff_api::Labels;
use skiff_api::observation::RouteRequests;
use skiff_engine::kinds::age;
pub(crate) use skiff_engine::object::advice::command;

/// The longest line, in characters. Nodes and users supply parts of each.
pub(crate) const LINE_MAX: usize = 600;
/// Longer texts are not compared for typing errors, which takes quadratic time.
const COMPARED_MAX: usize = 128;
/// A line that is shortened within a word loses that word, unless it has more bytes than this.
const WORD_MAX: usize = 40;

/// Shortens untrusted text, and replaces its line breaks and other control characters.
pub(crate) fn one_line(text: &str, characters_max: usize) -> String {
    let is_break =
        |character: char| character.is_control() || matches!(character, '\u{2028}' | '\u{2029}');
    let mut rest = text.trim_end().chars();
    let kept = rest.by_ref().take(characters_max);
    let mut line: String =
        kept.map(|character| if is_break(character) { ' ' } else { character }).collect();
    if let Some(next) = rest.next() {
        let last_space = line.rfind(' ').filter(|at| line.len() - at <= WORD_MAX);
        if let Some(at) = last_space
            && !next.is_whitespace()
        {
            line.truncate(at);
        }
        line.push('…');
    }
    line
}

/// Formats a duration as kubectl formats ages.
pub(crate) fn human(duration: Duration) -> String {
    age::human(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
}

/// A short time, such as `40 ms` or `2.5 s`.
#[must_use]
pub fn response_time(millis: u64) -> String {
    if millis < 1000 {
        format!("{millis} ms")
    } else {
        format!("{}.{} s", millis / 1000, millis % 1000 / 100)
    }
}

/// A route's latest requests by their status, with their times and their age.
#[must_use]
pub fn latest_requests(route: &RouteRequests) -> String {
    let statuses = route.statuses.iter().map(|(status, count)| format!("{count} got {status}"));
    format!(
        "{}; median {}, slowest {}; the last one {} ago",
        if route.statuses.is_empty() { "none was answered".to_owned() } else { listed(statuses) },
        response_time(route.median_millis),
        response_time(route.slowest_millis),
        human(Duration::from_millis(route.last_millis_ago))
    )
}

/// `part` as a percentage of `whole`, rounded down; zero if `whole` is zero.
pub(crate) fn percent(part: u64, whole: u64) -> u128 {
    let hundredfold = u128::from(part) * 100;
    hundredfold.checked_div(whole.into()).unwrap_or(0)
}

/// A JSON pointer in the notation of Kubernetes' errors: `spec.containers[0].image`.
pub(crate) fn field_of(pointer: &str) -> String {
    let steps = pointer.split('/').skip(1).map(|step| {
        if step.parse::<usize>().is_ok() {
            format!("[{step}]")
        } else {
            format!(".{}", unescaped(step))
        }
    });
    steps.collect::<String>().trim_start_matches('.').to_owned()
}

/// The first few items, separated by commas.
pub(crate) fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    const SHOWN: usize = 6;
    let mut items = items.into_iter();
    let shown =
        items.by_ref().take(SHOWN).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 if shown.is_empty() => "none".into(),
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// A map's key as one step of a JSON pointer.
pub(crate) fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// The inverse of [`escaped`].
pub(crate) fn unescaped(step: &str) -> String {
    step.replace("~1", "/").replace("~0", "~")
}

/// Labels as a selector, such as `app=web,tier=front`.
pub(crate) fn pairs(labels: &Labels) -> String {
    labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// Whether two names differ by no more than case, separators or a typing error.
pub(crate) fn resembles(first: &str, other: &str) -> bool {
    if first.len().max(other.len()) > COMPARED_MAX {
        return false;
    }
    let [entry, other] =
        [first, other].map(|name| name.to_lowercase().replace(['-', '_', '.'], ""));
    let allowed = match entry.len().max(other.len()) {
        0..2 => 0,
        2..8 => 1,
        8.. => 2,
    };
    strsim::osa_distance(&entry, &other) <= allowed
}

/// The only candidate that [`resembles`] a name, or else the only one that extends or shortens it.
pub(crate) fn intended<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let mut all: Vec<_> = candidates.into_iter().filter(|candidate| *candidate != name).collect();
    all.sort_unstable();
    all.dedup();
    let extends = |long: &str, short: &str| {
        let [long, short] = [long, short].map(str::to_lowercase);
        short.len() > 1 && (long.starts_with(&short) || long.ends_with(&short))
    };
    let all = all.into_iter();
    only(all.clone().filter(|candidate| resembles(name, candidate))).or_else(|| {
        only(all.filter(|candidate| extends(name, candidate) || extends(candidate, name)))
    })
}

/// The item, if there is exactly one.
pub(crate) fn only<T>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut items = items.into_iter();
    items.next().filter(|_| items.next().is_none())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_long_line_ends_after_a_word() {
        let hash = format!("a {}", "f".repeat(64));
        for (text, characters_max, expected) in [
            ("no such host", 12, "no such host"),
            ("no such host", 10, "no such…"),
            ("no such\nhost", 7, "no such…"),
            ("größer", 3, "grö…"),
            (&hash, 60, &format!("{}…", &hash[..60])),
        ] {
            assert_eq!(super::one_line(text, characters_max), expected);
        }
    }

    #[test]
    fn a_name_is_corrected_only_if_one_candidate_is_close() {
        for (name, candidates, expected) in [
            ("wbe", "web db", Some("web")),
            ("DB_URL", "db-url mode", Some("db-url")),
            ("redis", "redis-master web", Some("redis-master")),
            ("redis", "redis-master redis-replica", None),
            ("db1", "db2 db3", None),
            ("web", "web cache", None),
        ] {
            assert_eq!(super::intended(name, candidates.split(' ')), expected, "{name}");
        }
    }
}
