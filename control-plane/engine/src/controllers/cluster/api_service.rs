//! Computes the status of an APIService from the result of the leader's discovery request.

use serde_json::Value;
use skiff_api::json::{flag, items, text, texts};
use skiff_api::{Millis, Object};
use skiff_objects::{Parse as _, Service};

use crate::object::condition::{self, Condition};
use crate::object::names;
use crate::policy::backends::backends;
use crate::policy::extension::{AVAILABLE, ExtensionApi, STORES_OBJECTS};
use crate::{Draft, State, Write};

/// The write that marks an APIService as served by Skiff itself.
#[must_use]
pub fn local(object: &Object, now: Millis) -> Option<Write> {
    let mut draft = Draft::of(object);
    let message = "Local APIServices are always available";
    let available = Condition { kind: AVAILABLE, status: "True", reason: "Local", message };
    condition::set(draft.status_mut(), &available, now);
    condition::remove(draft.status_mut(), STORES_OBJECTS);
    draft.write()
}

/// The write that records a check. `discovered` is the API's `APIResourceList`, or why it could not be read.
#[must_use]
pub fn checked(
    state: &State,
    api: &ExtensionApi,
    discovered: &Result<Value, String>,
    now: Millis,
) -> Option<Write> {
    let (status, reason, message) = match discovered {
        Ok(_) => ("True", "Passed", "all checks passed"),
        Err(why) => ("False", failure_reason(state, api), why.as_str()),
    };
    let mut draft = Draft::of(&api.object);
    let stored = draft.status_mut();
    condition::set(stored, &Condition { kind: AVAILABLE, status, reason, message }, now);
    match discovered {
        Ok(list) if deletable(list).next().is_some() => {
            let message = "the deletion of a namespace waits for this API";
            condition::set(
                stored,
                &Condition { kind: STORES_OBJECTS, status, reason: "Discovered", message },
                now,
            );
        }
        Ok(_) => condition::remove(stored, STORES_OBJECTS),
        Err(_) => {}
    }
    draft.write()
}

fn failure_reason(state: &State, api: &ExtensionApi) -> &'static str {
    let Some(service) = state.get(&api.service).map(Object::parse::<Service>) else {
        return "ServiceNotFound";
    };
    let has_port = service.spec().ports().iter().any(|port| *port.port_json() == api.port);
    match backends(state, &api.service, api.port) {
        Ok(_) => "FailedDiscoveryCheck",
        Err(_) if has_port => "MissingEndpoints",
        Err(_) => "ServicePortError",
    }
}

/// The names of the resources in an `APIResourceList` whose objects are deleted with their namespace.
pub fn deletable(list: &Value) -> impl Iterator<Item = &str> {
    let has = |resource: &Value, verb: &str| texts(resource, "/verbs").any(|other| other == verb);
    items(list, "/resources")
        .iter()
        .filter(move |resource| {
            flag(resource, "/namespaced") && has(resource, "list") && has(resource, "delete")
        })
        .map(|resource| text(resource, "/name"))
        .filter(|name| names::dns_subdomain(name).is_empty())
}
