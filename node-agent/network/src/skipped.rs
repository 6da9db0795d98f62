//! The objects that this process ignores because it cannot parse them. The agent reports them in a Node condition.
//! The list is global, like the log, because every watch of the agent and of its gateway adds to it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use skiff_api::Kind;
use skiff_client::Event;
use tokio::sync::watch;

use crate::catalog::ServiceKey;

/// How many objects the summary names, and how many characters of each error it quotes.
const NAMED_MAX: usize = 3;
const ERROR_MAX: usize = 200;

/// Each object with the parser's message.
pub type Skipped = BTreeMap<(Kind, ServiceKey), String>;

static SKIPPED: LazyLock<watch::Sender<Skipped>> = LazyLock::new(watch::Sender::default);

/// Logs an object, and adds it to the list.
pub fn record(kind: Kind, name: ServiceKey, error: &str) {
    tracing::error!(%kind, %name, error, "ignoring an object that cannot be parsed");
    let error = error.chars().take(ERROR_MAX).collect();
    SKIPPED.send_modify(|all| drop(all.insert((kind, name), error)));
}

/// Removes the objects that an event replaces or deletes. Call it before the event's objects are parsed.
pub fn forget(kind: Kind, event: &Event) {
    let is_outdated = |name: &ServiceKey| match event {
        Event::Restarted(_) => true,
        Event::Applied(object) | Event::Deleted(object) => ServiceKey::of(object) == *name,
    };
    SKIPPED.send_if_modified(|all| {
        let before = all.len();
        all.retain(|(of, name), _| *of != kind || !is_outdated(name));
        all.len() < before
    });
}

/// Follows the list.
#[must_use]
pub fn watch() -> watch::Receiver<Skipped> {
    SKIPPED.subscribe()
}

/// The message of the Node condition; `None` for an empty list.
#[must_use]
pub fn summary(all: &Skipped) -> Option<String> {
    let named = all
        .iter()
        .take(NAMED_MAX)
        .map(|((kind, name), error)| format!("{kind} {name} ({error})"))
        .collect::<Vec<_>>()
        .join(", ");
    let more = if all.len() > NAMED_MAX { ", and others" } else { "" };
    (!all.is_empty()).then(|| format!("the agent cannot parse {named}{more}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_listed_until_it_is_corrected_or_deleted() {
        let service = |ports| json!({"metadata": {"namespace": "shop", "name": "odd"}, "spec": {"ports": ports}});
        let is_listed = || summary(&watch().borrow()).is_some_and(|text| text.contains("shop/odd"));
        let mut catalog = crate::Catalog::default();
        for ending in [
            Event::Applied(service(json!([]))),
            Event::Deleted(service(json!(1))),
            Event::Restarted(Vec::new()),
        ] {
            catalog.apply(Kind::Service, Event::Applied(service(json!(1))));
            catalog.apply(Kind::Node, Event::Restarted(Vec::new()));
            assert!(is_listed());
            catalog.apply(Kind::Service, ending);
            assert!(!is_listed());
        }
    }
}
