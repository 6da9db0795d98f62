//! A Service's additional DNS names. They exist only below its namespace's domain, and never replace the name of a
//! Service or endpoint.

use std::sync::Arc;

use skiff_api::k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The Service annotation that lists the aliases, separated by commas.
pub const ALIASES: &str = "skiff.io/dns-aliases";

/// Maximum number of aliases of one Service. Every node holds all of them in memory.
pub const ALIASES_MAX: usize = 128;

/// Maximum length of an alias. It leaves space for the namespace's domain in a DNS name.
const LENGTH_MAX: usize = 160;

/// Whether `name` can be an alias. Unlike a Service's name, it may have dots, underscores and capitals.
#[must_use]
pub fn is_alias(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.chars().all(allowed);
    name.len() <= LENGTH_MAX && name.split('.').all(is_label)
}

/// The valid aliases in a Service's annotation, in lower case.
#[must_use]
pub fn read(meta: &ObjectMeta) -> Vec<Arc<str>> {
    let list = meta.annotations.as_ref().and_then(|all| all.get(ALIASES));
    let names = list
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(str::trim)
        .filter(|name| is_alias(name));
    names.take(ALIASES_MAX).map(|name| name.to_ascii_lowercase().into()).collect()
}
