//! Defaults and validation of a CustomResourceDefinition's `spec.conversion`.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_api::Object;
use skiff_api::webhook::REVIEW_VERSIONS;

use crate::kinds::webhooks;
use crate::object::edit::{child, entry, fill, map};
use crate::object::field::{At, Errors};
use crate::object::names;

pub(super) fn default(definition: &mut Value) {
    fill(child(entry(definition, "spec"), "conversion"), "strategy", "None");
    if let Some(service) = definition.pointer_mut("/spec/conversion/webhook/clientConfig/service") {
        fill(map(service), "port", 443);
    }
}

/// Unchanged settings are not checked, because older versions of Skiff stored them without validation.
pub(super) fn validate(old: Option<&Object>, spec: &At<'_, '_>, errors: &mut Errors) {
    let conversion = spec.field("conversion");
    if let Some(mut old) = old.map(Object::to_value) {
        default(&mut old);
        if old.pointer("/spec/conversion") == conversion.value() {
            return;
        }
    }
    let (strategy, webhook) = (conversion.field("strategy"), conversion.field("webhook"));
    let (client, versions) =
        (webhook.field("clientConfig"), webhook.field("conversionReviewVersions"));
    errors.one_of(&strategy, &["None", "Webhook"]);
    if strategy.text() != "Webhook" {
        if client.exists() || versions.len() > 0 {
            errors.forbidden(&webhook, "should not be set when strategy is not set to Webhook");
        }
        return;
    }
    webhooks::client(&client, errors);
    let mut seen = BTreeSet::new();
    for version in versions.each() {
        errors.check(&version, names::dns_1035_label);
        errors.unique(&version, &mut seen);
    }
    if !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        errors.required(&versions, "must include at least one of v1, v1beta1");
    }
}
