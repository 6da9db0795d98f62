//! Subscribes to Docker's container events.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::{Stream, StreamExt, TryStreamExt};

use super::error::{Subject, classify};
use super::names::{Owner, UID};
use crate::runtime::{ContainerId, RuntimeError, RuntimeStream, Step, Wake};

/// The Docker events that can change the list of containers or their states.
const EVENTS: [&str; 5] = ["create", "start", "oom", EXIT_EVENT, "destroy"];
/// The event for a container's exit.
const EXIT_EVENT: &str = "die";

/// Yields a [`Wake`] for each event on this node's containers, from now until the connection to Docker ends.
pub(super) fn events(docker: &Docker, owner: &Owner) -> RuntimeStream<Wake> {
    let mut filters: HashMap<&str, Vec<String>> = owner.filter();
    filters.insert("type", vec!["container".to_owned()]);
    filters.insert("event", EVENTS.map(str::to_owned).to_vec());
    let query = EventsOptionsBuilder::default().filters(&filters).build();
    let wakes = docker
        .events(Some(query))
        .map_err(|err| classify(Step::Events, Subject::Daemon, err))
        .try_filter_map(|event| std::future::ready(Ok(wake(event))));
    until_error(wakes)
}

fn wake(event: EventMessage) -> Option<Wake> {
    let actor = event.actor?;
    let ended = event.action.is_some_and(|action| action == EXIT_EVENT);
    Some(Wake {
        pod_uid: actor.attributes?.remove(UID)?.into(),
        ended: actor.id.filter(|_| ended).map(|id| ContainerId(id.into())),
    })
}

/// Ends a stream after its first error.
fn until_error<T: Send + 'static>(
    stream: impl Stream<Item = Result<T, RuntimeError>> + Send + 'static,
) -> RuntimeStream<T> {
    Box::pin(stream.scan(false, |failed, item| {
        let ended = std::mem::replace(failed, item.is_err());
        std::future::ready((!ended).then_some(item))
    }))
}
