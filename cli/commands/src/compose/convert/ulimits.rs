//! Converts a service's `ulimits`. A node sets a limit that protects it only for a container with the matching
//! capability.

use serde_json::Value;
use skiff_node_contract::compose::Options;
use skiff_node_contract::ulimit::{Requirement, requirement};

use super::item::{Fields, Item};

/// This capability grants no more than its limit does, so `memlock` implies it.
const IMPLIED: &str = "IPC_LOCK";

/// The soft and the hard value, of which -1 is the highest.
fn values(item: &Item<'_>) -> Option<(i64, i64)> {
    let number = |item: &Item<'_>| {
        let read = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= -1);
        item.read("a number, or -1 for no limit", read)
    };
    if !item.value.is_object() {
        return number(item).map(|both| (both, both));
    }
    let mut fields = item.clone().fields();
    let given = fields.take("soft").zip(fields.take("hard"));
    fields.finish();
    let Some((soft, hard)) = given else {
        item.error("give both soft and hard");
        return None;
    };
    let (soft, hard) = number(&soft).zip(number(&hard))?;
    if soft.cast_unsigned() > hard.cast_unsigned() {
        item.error("soft is higher than hard");
    }
    Some((soft, hard))
}

/// Whether a service is privileged, or adds the capability.
fn has_capability(service: &Fields<'_>, needed: &str) -> bool {
    let added = service.peek("cap_add").unwrap_or(&Value::Null);
    let is_it = |name: &str| name.to_ascii_uppercase().trim_start_matches("CAP_") == needed;
    let privileged = service.peek("privileged");
    crate::json::texts(added, "").any(is_it)
        || privileged.is_some_and(|value| value == true || value == "true")
}

pub(super) fn take(service: &mut Fields<'_>, options: &mut Options) {
    for (name, item) in service.take_fields("ulimits").into_items() {
        match requirement(&name) {
            None => item.error("Docker has no limit of this name"),
            Some(Requirement::Capability(needed))
                if needed != IMPLIED && !has_capability(service, needed) =>
            {
                item.warn(format!("left out; this limit needs `cap_add: [{needed}]`"));
            }
            Some(_) => options.ulimits.extend(values(&item).map(|values| (name, values))),
        }
    }
}

/// The capability that the limits need beyond those that are `added`.
pub(super) fn implied_capability(options: &Options, added: &[String]) -> Option<String> {
    let needs = |name: &String| requirement(name) == Some(Requirement::Capability(IMPLIED));
    let is_needed =
        options.ulimits.keys().any(needs) && added.iter().all(|capability| capability != IMPLIED);
    is_needed.then(|| IMPLIED.to_owned())
}
