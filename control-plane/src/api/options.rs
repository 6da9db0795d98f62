//! List and watch options, validated as Kubernetes validates `metav1.ListOptions`.

use std::time::Duration;

use skiff_api::{Reason, Revision};

use super::pages::Token;
use crate::http::query::Query;
use crate::http::response::{Refused, bad_request, refuse};

/// How recent the state that serves a read must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Includes every write acknowledged before the request arrived.
    Latest,
    /// This server's current state, which may be stale.
    Any,
    /// This revision or a later one.
    NotOlderThan(Revision),
    /// Exactly this revision.
    Exact(Revision),
}

/// The options of a list request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListOptions {
    pub(crate) freshness: Freshness,
    /// Maximum number of objects in the response; `None` for no limit.
    pub(crate) limit: Option<usize>,
    /// The continue token from the previous page.
    pub(crate) page: Option<Token>,
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// With an ADDED event for every existing object.
    Everything(Freshness),
    /// Like `Everything`, followed by a bookmark that marks the end of the initial events.
    Marked(Freshness),
    /// With the first change after a revision.
    Behind(Revision),
    /// With the next change.
    Now,
}

/// The options of a watch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WatchOptions {
    pub(crate) start: Start,
    pub(crate) bookmarks: bool,
    /// Duration of the watch, if the client set `timeoutSeconds`.
    pub(crate) timeout: Option<Duration>,
}

/// Upper limit on a watch's `timeoutSeconds`. Ending a watch early is harmless, because the client restarts it.
const TIMEOUT_SECONDS_MAX: u64 = 24 * 60 * 60;
const MATCH: &str = "resourceVersionMatch";

/// Parses the `resourceVersion` parameter; `None` if it is absent.
///
/// # Errors
/// 400 if it is not a number.
pub(crate) fn revision(query: &Query) -> Result<Option<Revision>, Refused> {
    query.get("resourceVersion").map(parse_revision).transpose()
}

fn parse_revision(text: &str) -> Result<Revision, Refused> {
    text.parse().map(Revision).map_err(|_| {
        let message = format!(
            "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: \
             invalid syntax"
        );
        bad_request(message)
    })
}

/// The freshness that a GET of a single object requires.
///
/// # Errors
/// 400 if its `resourceVersion` is not a number.
pub(crate) fn freshness_of_get(query: &Query) -> Result<Freshness, Refused> {
    Ok(not_older(revision(query)?))
}

fn not_older(revision: Option<Revision>) -> Freshness {
    match revision {
        None => Freshness::Latest,
        Some(Revision(0)) => Freshness::Any,
        Some(revision) => Freshness::NotOlderThan(revision),
    }
}

impl ListOptions {
    /// Parses the query of a list request.
    ///
    /// # Errors
    /// 400 for malformed values, 422 for incompatible options.
    pub(crate) fn parse(query: &Query) -> Result<Self, Refused> {
        if query.maybe_flag("sendInitialEvents").is_some() {
            return Err(forbidden("sendInitialEvents", "is forbidden for list"));
        }
        let limit = query.number("limit")?.unwrap_or(0);
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0);
        let page = query.get("continue").map(Token::parse).transpose()?;
        let revision = revision(query)?;
        if page.is_some() && revision.is_some_and(|revision| revision != Revision(0)) {
            let message = "specifying resource version is not allowed when using continue";
            return Err(bad_request(message));
        }
        let freshness = match query.get(MATCH) {
            None => match revision {
                // Without `resourceVersionMatch`, the legacy rule applies: a request with both `resourceVersion` and
                // `limit` reads exactly that revision.
                Some(exact) if limit.is_some() && exact != Revision(0) => Freshness::Exact(exact),
                _ => not_older(revision),
            },
            Some(word) => matching(word, revision, page.is_some())?,
        };
        Ok(Self { freshness, limit, page })
    }
}

fn matching(word: &str, revision: Option<Revision>, paged: bool) -> Result<Freshness, Refused> {
    if paged {
        return Err(forbidden(MATCH, "is forbidden for continue"));
    }
    let Some(revision) = revision else {
        return Err(forbidden(MATCH, "is forbidden unless resourceVersion is provided"));
    };
    match word {
        "NotOlderThan" => Ok(not_older(Some(revision))),
        "Exact" if revision == Revision(0) => {
            let why = "\"exact\" is forbidden for resourceVersion \"0\"";
            Err(forbidden(MATCH, why))
        }
        "Exact" => Ok(Freshness::Exact(revision)),
        _ => Err(unsupported_match(word)),
    }
}

impl WatchOptions {
    /// Parses the query of a watch request.
    ///
    /// # Errors
    /// 400 for malformed values, 422 for incompatible options.
    pub(crate) fn parse(query: &Query) -> Result<Self, Refused> {
        let initial = query.maybe_flag("sendInitialEvents");
        let revision = revision(query)?;
        match (initial, query.get(MATCH)) {
            (None, Some(_)) => {
                let why = "is forbidden for watch unless sendInitialEvents is provided";
                return Err(forbidden(MATCH, why));
            }
            (Some(_), None) => {
                let why = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
                return Err(forbidden(MATCH, why));
            }
            (Some(_), Some(word)) if word != "NotOlderThan" => return Err(unsupported_match(word)),
            (None, None) | (Some(_), Some(_)) => {}
        }
        let bookmarks = query.flag("allowWatchBookmarks");
        let fresh = not_older(revision);
        let start = match (initial, revision) {
            (Some(true), _) if bookmarks => Start::Marked(fresh),
            (Some(true), _) | (None, None | Some(Revision(0))) => Start::Everything(fresh),
            (Some(false), None | Some(Revision(0))) => Start::Now,
            (Some(false) | None, Some(revision)) => Start::Behind(revision),
        };
        let timeout = query.number("timeoutSeconds")?.and_then(|seconds| {
            let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0)?;
            Some(Duration::from_secs(seconds.min(TIMEOUT_SECONDS_MAX)))
        });
        Ok(Self { start, bookmarks, timeout })
    }
}

fn unsupported_match(word: &str) -> Refused {
    let message = format!(
        "ListOptions.meta.k8s.io \"\" is invalid: resourceVersionMatch: \
         Unsupported value: {word:?}: supported values: \"Exact\", \"NotOlderThan\", \"\""
    );
    refuse(Reason::Invalid, message)
}

fn forbidden(field: &str, why: &str) -> Refused {
    let message =
        format!("ListOptions.meta.k8s.io \"\" is invalid: {field}: Forbidden: {field} {why}");
    refuse(Reason::Invalid, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::parse(Some(text)).unwrap()
    }

    #[test]
    fn list_options_select_the_read_consistency() {
        use Freshness::{Any, Exact, Latest, NotOlderThan};
        let cases = [
            ("", Ok(Latest)),
            ("limit=5", Ok(Latest)),
            ("resourceVersion=0", Ok(Any)),
            ("resourceVersion=0&limit=5", Ok(Any)),
            ("resourceVersion=7", Ok(NotOlderThan(Revision(7)))),
            ("resourceVersion=7&limit=5", Ok(Exact(Revision(7)))),
            (
                "resourceVersion=7&limit=5&resourceVersionMatch=NotOlderThan",
                Ok(NotOlderThan(Revision(7))),
            ),
            ("resourceVersion=7&resourceVersionMatch=Exact", Ok(Exact(Revision(7)))),
            ("resourceVersion=0&resourceVersionMatch=Exact", Err(422)),
            ("resourceVersion=7&resourceVersionMatch=Near", Err(422)),
            ("resourceVersionMatch=Exact", Err(422)),
            ("sendInitialEvents=true", Err(422)),
            ("resourceVersion=new", Err(400)),
            ("limit=many", Err(400)),
            ("continue=nonsense", Err(400)),
        ];
        for (text, expected) in cases {
            let found = ListOptions::parse(&query(text));
            let found = found.map(|options| options.freshness).map_err(|status| status.code);
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn watch_options_select_the_start_revision() {
        use Freshness::{Any, Latest, NotOlderThan};
        let initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let marked = format!("{initial}&allowWatchBookmarks=true&resourceVersion=7");
        let none = "sendInitialEvents=false&resourceVersionMatch=NotOlderThan";
        let cases = [
            ("", Ok(Start::Everything(Latest))),
            ("resourceVersion=0", Ok(Start::Everything(Any))),
            ("resourceVersion=7", Ok(Start::Behind(Revision(7)))),
            (initial, Ok(Start::Everything(Latest))),
            (marked.as_str(), Ok(Start::Marked(NotOlderThan(Revision(7))))),
            (none, Ok(Start::Now)),
            ("sendInitialEvents=true", Err(422)),
            ("resourceVersionMatch=NotOlderThan", Err(422)),
            ("sendInitialEvents=true&resourceVersionMatch=Exact", Err(422)),
        ];
        for (text, expected) in cases {
            let found = WatchOptions::parse(&query(text));
            let found = found.map(|options| options.start).map_err(|status| status.code);
            assert_eq!(found, expected, "{text}");
        }
        let timeout = |text| WatchOptions::parse(&query(text)).unwrap().timeout;
        assert_eq!(timeout("timeoutSeconds=5"), Some(Duration::from_secs(5)));
        assert_eq!(timeout("timeoutSeconds=0"), None);
    }
}
