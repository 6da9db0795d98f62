//! Subscribes to Docker's container events.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};

use super::error::{Subject, classify};
use super::names::{Owner, UID};
use crate::runtime::{ContainerId, RuntimeError, RuntimeOperation, RuntimeStream, Wake};

/// The Docker events that can change the list of containers or their states.
const EVENTS: [&str; 5] = ["create", "start", "oom", EXIT_EVENT, "destroy"];
/// The event for a container's exit.
const EXIT_EVENT: &str = "die";

/// Yields a [`Wake`] for each event on this node's containers, from now until the connection to Docker ends. Calls
/// `on_end` before it yields that end.
pub(super) fn events(
    docker: &Docker,
    owner: &Owner,
    on_end: impl Fn() + Send + 'static,
) -> RuntimeStream<Wake> {
    let mut filters: HashMap<&str, Vec<String>> = owner.filter();
    filters.insert("type", vec!["container".to_owned()]);
    filters.insert("event", EVENTS.map(str::to_owned).to_vec());
    let query = EventsOptionsBuilder::default().filters(&filters).build();
    let wakes = docker
        .events(Some(query))
        .map_err(|err| classify(RuntimeOperation::Events, Subject::Daemon, err))
        .try_filter_map(|event| std::future::ready(Ok(wake(event))));
    until_error(wakes, on_end)
}

fn wake(event: EventMessage) -> Option<Wake> {
    let actor = event.actor?;
    let ended = event.action.is_some_and(|action| action == EXIT_EVENT);
    Some(Wake {
        pod_uid: actor.attributes?.remove(UID)?.into(),
        ended: actor.id.filter(|_| ended).map(|id| ContainerId(id.into())),
    })
}

/// Ends a stream after its first error. Calls `on_end` before it yields that error, or the stream's own end.
fn until_error<T: Send + 'static>(
    stream: impl Stream<Item = Result<T, RuntimeError>> + Send + 'static,
    on_end: impl Fn() + Send + 'static,
) -> RuntimeStream<T> {
    let with_end = stream.map(Some).chain(stream::iter([None]));
    Box::pin(with_end.scan(false, move |has_ended, item| {
        if *has_ended {
            return std::future::ready(None);
        }
        *has_ended = !matches!(item, Some(Ok(_)));
        if *has_ended {
            on_end();
        }
        std::future::ready(item)
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn the_end_is_announced_before_it_is_yielded() {
        for last in [None, Some(Err(RuntimeError::NoNetwork))] {
            let (sender, ends) = mpsc::channel();
            let items = stream::iter([Ok(())].into_iter().chain(last));
            let mut events = until_error(items, move || sender.send(()).unwrap());
            assert!(matches!(events.next().await, Some(Ok(()))));
            assert_eq!(ends.try_iter().count(), 0);
            assert!(!matches!(events.next().await, Some(Ok(()))));
            assert_eq!(ends.try_iter().count(), 1);
        }
    }
}
