//! The warnings that the API server returns when an Ingress is written. They come from the code that builds the routes.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::Value;
use skiff_api::observation::IngressReview;

use super::{Parsed, backend};
use crate::route::{IngressRef, Pattern, is_ours};

/// Maximum number of expressions compiled for one write. The gateways report any further ones as Events.
const PATTERNS_MAX: usize = 32;
/// Maximum characters of a warning, which is sent as a header.
const LENGTH_MAX: usize = 400;

/// What the gateway would not honour in an Ingress. Empty if another controller serves it.
#[must_use]
pub fn warnings(ingress: &Value, classes: &[Value]) -> IngressReview {
    let classes: Vec<IngressClass> =
        classes.iter().filter_map(|class| skiff_api::typed(class).ok()).collect();
    let ingress =
        skiff_api::typed::<Ingress>(ingress).ok().filter(|ingress| is_ours(ingress, &classes));
    let Some(parsed) =
        ingress.as_ref().and_then(|ingress| Parsed::read((ingress, IngressRef::of(ingress))))
    else {
        return IngressReview::default();
    };
    let patterns = parsed.rules().filter(|rule| parsed.read.special.is_pattern(rule.path));
    let paths = patterns.take(PATTERNS_MAX).filter_map(|rule| Pattern::parse(rule.path).err());
    let backend =
        parsed.rules().chain(parsed.defaults()).find_map(|rule| backend("", rule.backend).err());
    let all =
        parsed.read.faults.iter().cloned().chain(paths).chain(backend.map(|why| why.to_string()));
    IngressReview {
        warnings: all.map(|text| text.chars().take(LENGTH_MAX).collect()).collect(),
        is_refused: parsed.read.refused.is_some(),
    }
}
