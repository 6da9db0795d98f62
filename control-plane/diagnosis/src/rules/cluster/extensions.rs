//! Findings about APIServices whose extension API server does not respond.

use skiff_api::finding::{Cause, Finding};
use skiff_engine::State;
use skiff_engine::policy::extension::{AVAILABLE, ExtensionApi};
use skiff_objects::AnyObject as _;

use crate::problem::warning;
use crate::text::{command, one_line};

pub(super) fn find(state: &State) -> impl Iterator<Item = Finding> {
    ExtensionApi::all(state).filter_map(|api| {
        let (why, key, value) = (api.failure?, api.object.key(), api.object.to_value());
        let since = value.condition(AVAILABLE)?.last_transition_time();
        let waiting =
            if api.stores_objects { ", and the deletion of namespaces waits" } else { "" };
        let evidence = format!("Requests for {}/{} fail{waiting}: {why}", api.group, api.version);
        // Admission does not restrict the names of the Service.
        let describe = one_line(&command("describe", &api.service), 200);
        let remedy = format!(
            "Check its server: {describe}. If that was uninstalled: {}",
            command("delete", key)
        );
        Some(Finding {
            since: since.map(|at| at.rfc3339()),
            ..warning(Cause::ApiServiceUnavailable, key.into(), &evidence, remedy)
        })
    })
}
