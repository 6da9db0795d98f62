//! Follows admission webhooks to their backends.

use serde_json::Value;
use skiff_api::finding::Reference;
use skiff_api::json::{items, text};
use skiff_api::{Key, Kind, Object};

use super::services::Client;
use super::{Problem, Why};
use crate::findings::command;

impl Why<'_> {
    pub(super) fn webhook_named(&self, name: &str) -> Vec<Problem> {
        self.state
            .webhook_configurations()
            .flat_map(|one| self.visit(one, || self.webhooks(one, Some(name))))
            .collect()
    }

    /// Checks the backends of all webhooks, or of one that is known to fail.
    pub(super) fn webhooks(&self, configuration: &Object, failing: Option<&str>) -> Vec<Problem> {
        let (key, value) = (configuration.key(), configuration.to_value());
        let hooks = items(&value, "/webhooks")
            .iter()
            .enumerate()
            .filter(|(_, hook)| failing.is_none_or(|name| hook["name"] == name));
        let check = |(index, hook): (usize, &Value)| {
            let (name, reference) = (text(hook, "/name"), &hook["clientConfig"]["service"]);
            let service = reference["name"]
                .as_str()
                .map(|name| Key::new(Kind::Service, text(reference, "/namespace"), name));
            let own = |field: &str, summary: String| {
                Problem::new(
                    "WebhookUnavailable",
                    key,
                    &format!("webhooks[{index}].clientConfig{field}"),
                    summary,
                )
                .fix(format!(
                    "Repair its backend, or remove it: {}",
                    command("delete", key)
                ))
            };
            if let Some(service) = service.as_ref().filter(|key| self.is_missing(key)) {
                return Some(
                    own(
                        ".service",
                        format!(
                            "The webhook {name} has no backend: {} does not exist.",
                            Reference::from(service)
                        ),
                    )
                    .involving(service),
                );
            }
            let behind = service.and_then(|key| self.get(&key)).and_then(|one| {
                self.visit(one, || self.service(one, None, &Client::Any))
                    .pop()
            });
            let behind = behind.map(|problem| {
                problem.seen(format!("The webhook {name} therefore has no backend."))
            });
            behind.or_else(|| {
                failing.map(|_| own("", format!("The webhook {name} cannot be called.")))
            })
        };
        hooks.filter_map(check).collect()
    }
}
