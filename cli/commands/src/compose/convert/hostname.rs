//! Gives a service with one replica a hostname that outlasts its pods, if its file names none. Programs such as RabbitMQ
//! file their data under it.

use skiff_records::release::DEFAULT_HOSTNAME;

use super::build::ObjectBuilder;
use super::{Context, Draft, text};

/// The hostname of a service whose file names none.
pub(super) struct DefaultHostname {
    pub name: String,
    /// Whether the service has had it before.
    is_recorded: bool,
}

impl DefaultHostname {
    /// `None` if the file names a hostname, or the service has that of its machine.
    pub(super) fn of(draft: &Draft<'_>, context: &Context<'_>) -> Option<Self> {
        let fields = &draft.fields;
        let is_named = fields.peek("hostname").is_some_and(|name| name != "");
        if is_named || fields.peek("network_mode").is_some_and(|mode| mode == "host") {
            return None;
        }
        let recorded = context.target.hostnames.get(&draft.name);
        let container =
            || text::distinct_name(&format!("{}-{}-1", context.project.name, draft.own_name));
        Some(Self {
            name: recorded.cloned().unwrap_or_else(container),
            is_recorded: recorded.is_some(),
        })
    }

    /// Writes it to a pod template. With several replicas it is only kept, for when there is one again.
    pub(super) fn write(
        self,
        has_replicas: bool,
        meta: &mut ObjectBuilder,
        pod: &mut ObjectBuilder,
    ) {
        if !has_replicas {
            pod.set("hostname", self.name.as_str());
        }
        if !has_replicas || self.is_recorded {
            meta.put_in("annotations", DEFAULT_HOSTNAME, self.name);
        }
    }
}
