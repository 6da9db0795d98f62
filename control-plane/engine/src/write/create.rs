//! The write path for a new object.

use serde_json::Value;
use skiff_api::{Key, Kind, Reason, Status, json};
use skiff_objects::Pod;

use super::webhooks::Reviewed;
use super::{Admitted, Change, Phase, Request, WriteProgress};
use crate::admit::ownership::Writer;
use crate::admit::webhook::Operation;
use crate::policy::{defects, service_account};
use crate::{Write, admit, kinds};

pub(super) fn create<'a>(
    request: &'a Request<'a>,
    namespace: &'a str,
    mut value: Value,
) -> Result<WriteProgress<'a>, Status> {
    // Skip the check for malformed values if a Skiff controller is the writer: controllers copy pod templates, which
    // an older version may have stored with such values.
    if request.writer != Writer::Skiff {
        defects::check(request.of, None, &value)?;
    }
    if request.of.is_ending() {
        let why = "create not allowed while custom resource definition is terminating";
        return Err(Status::failure(Reason::MethodNotAllowed, why));
    }
    let reviewed = Reviewed::of(request, Operation::Create, namespace, "");
    if request.of.kind() == Kind::Pod && reviewed.is_some_and(Reviewed::may_mutate) {
        // Sidecar injectors copy the token volume's mount.
        service_account::complete(request.state, namespace, Pod::of_mut(&mut value));
    }
    let is_from_template = request.writer == Writer::Skiff
        && request.of.kind() == Kind::Pod
        && json::controller(&value).is_some();
    let built = is_from_template.then(|| value.clone());
    let next = move |value| after_mutation(request, namespace, reviewed, built.as_ref(), value);
    match reviewed {
        Some(reviewed) => reviewed.call(Phase::Mutate, Value::Null, value, next),
        None => next(value),
    }
}

fn after_mutation<'a>(
    request: &'a Request<'a>,
    namespace: &str,
    reviewed: Option<Reviewed<'a>>,
    built: Option<&Value>,
    mut value: Value,
) -> Result<WriteProgress<'a>, Status> {
    let (kind, state) = (request.of.kind(), request.state);
    set_requestor(request, &mut value);
    request.confine(namespace, &mut value)?;
    let duplicates = kinds::metadata::remove_duplicate_owners(&mut value);
    request.requester.warn(duplicates.into_iter().collect::<Vec<_>>());
    request.requester.warn(kinds::warnings(kind, &value));
    kinds::validate_events_v1(request.of, None, &value)?;
    let object = admit::create_from(built, kind, namespace, value, &request.admission())?;
    request.authorize(Change::Create(&object))?;
    if state.get(object.key()).is_some() {
        return Err(Status::already_exists(kind, &object.key().name));
    }
    let Some(reviewed) = reviewed else {
        return Ok(Admitted::create(request, object, None));
    };
    // The namespace may be deleted while slow webhooks run, so make the write conditional on the namespace being
    // unchanged.
    let guard = state
        .get(&Key::cluster(Kind::Namespace, namespace))
        .filter(|_| reviewed.has_webhooks)
        .map(Write::unchanged);
    let new = request.of.internal().read(&object);
    let next = move |_| Ok(Admitted::create(request, object, guard));
    reviewed.call(Phase::Validate, Value::Null, new, next)
}

/// Sets the requesting user on a CertificateSigningRequest, overwriting any that the client supplied.
fn set_requestor(request: &Request<'_>, value: &mut Value) {
    if request.of.kind() == Kind::CertificateSigningRequest
        && let Some(Value::Object(spec)) = value.get_mut("spec")
        && let Value::Object(user) = request.requester.user_info()
    {
        spec.retain(|field, _| field != "uid" && field != "extra");
        spec.extend(user);
    }
}
