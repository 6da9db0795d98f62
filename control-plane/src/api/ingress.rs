//! Warns the client that writes an Ingress about everything in it that the gateway would not honour.

use serde_json::Value;
use skiff_api::{Kind, Object};
use skiff_engine::State;

use super::Api;
use super::request::{Call, Verb};

/// Returns the warnings about an Ingress, given all IngressClasses. The binary supplies the gateway's own parser, on
/// which this crate does not depend.
pub type IngressCheck = fn(&Value, &[Value]) -> skiff_api::observation::IngressReview;

impl Api {
    pub(crate) fn with_ingress_check(mut self, check: Option<IngressCheck>) -> Self {
        self.ingress_check = check;
        self
    }
}

/// Adds the warnings about an admitted object, if the request creates or updates an Ingress.
pub(super) fn warn(call: &Call, state: &State, object: &Object) {
    if let Some(check) = call.api.ingress_check
        && object.kind() == Kind::Ingress
        && call.target.subresource.is_none()
        && matches!(call.verb, Verb::Create | Verb::Update | Verb::Patch)
    {
        let classes = state.list(Kind::IngressClass, None).map(Object::to_value);
        call.warn(check(&object.to_value(), &classes.into_iter().collect::<Vec<_>>()).warnings);
    }
}
