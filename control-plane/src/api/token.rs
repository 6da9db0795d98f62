//! TokenRequest: issues a token for a ServiceAccount.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use serde_json::{Value, json};
use skiff_api::json::text;
use skiff_api::{Key, Kind, Object, Reason, Status};
use skiff_engine::State;
use skiff_engine::admit::webhook::Operation;
use skiff_engine::policy::service_account;
use skiff_objects::{Parse as _, TokenRequest};

use super::access;
use super::request::Call;
use super::store::existing;
use crate::http::response::{self, Refused, bad_request, refuse};
use crate::identity::auth::{AccessRequest, Requester, authorize};
use crate::identity::authn::account::{BINDABLE, Claims, ISSUER};
use crate::util::now;

/// The allowed range of a token's lifetime, and its default. Both match Kubernetes.
const SECONDS: RangeInclusive<i64> = 600..=1 << 32;
const SECONDS_DEFAULT: i64 = 3600;
const API_VERSION: &str = "authentication.k8s.io/v1";

/// Handles a TokenRequest.
///
/// # Errors
/// 404 if the ServiceAccount or the bound object does not exist, 400, 409 or 422 for an invalid spec, 403 if a node may
/// not have this token.
pub(super) async fn issue(call: &Call, body: Body) -> Result<Response, Refused> {
    let mut request =
        access::read_unstored(API_VERSION, "TokenRequest", &call.headers, body).await?;

    let (key, dry_run, state) = (call.key()?, call.dry_run()?, call.api.read().await?);
    let account = existing(&state, &key)?;
    call.review_unstored(&state, Operation::Create, dry_run, &mut request).await?;
    let spec = TokenRequest::of(&request).spec();
    if skiff_api::json::len(spec.attestations(), "") > 0 {
        return Err(refuse(Reason::Invalid, "spec.attestations: not supported by Skiff"));
    }
    let reference = spec.bound_object_ref();
    let bound = (!reference.is_null()).then(|| bound(reference, &key, &state)).transpose()?;
    let mut audiences: Vec<&str> = spec.audiences().iter().collect();
    let access = AccessRequest::Token { account, bound, audiences: &audiences };
    authorize(&Requester::known(&call.who), &access, &state)?;
    if audiences.is_empty() {
        audiences.push(ISSUER);
    }
    let seconds = spec.expiration_seconds_opt().unwrap_or(SECONDS_DEFAULT);
    if !SECONDS.contains(&seconds) {
        let why = "spec.expirationSeconds: may not specify a duration less than 10 minutes or larger than 2^32 seconds";
        return Err(refuse(Reason::Invalid, why));
    }
    let until = now().after(Duration::from_secs(seconds.unsigned_abs()));
    let claims = Claims { account, bound, audiences: &audiences, until: Some(until) };
    let token = claims.sign(call.api.authn.authorities().signing(), &state, now());
    let token = token.ok_or_else(|| {
        refuse(
            Reason::InternalError,
            "cannot sign the token: the cluster CA's key does not support ES256",
        )
    })?;
    let response = json!({
        "apiVersion": API_VERSION,
        "kind": "TokenRequest",
        "metadata": {"name": key.name, "namespace": key.namespace},
        "spec": {"audiences": audiences, "expirationSeconds": seconds, "boundObjectRef": reference},
        "status": {"token": if dry_run { "" } else { &token }, "expirationTimestamp": until.rfc3339()},
    });
    Ok(response::value(StatusCode::CREATED, &response))
}

/// Resolves `boundObjectRef`: the object whose deletion invalidates the token.
fn bound<'a>(reference: &Value, account: &Key, state: &'a State) -> Result<&'a Object, Refused> {
    let [kind, name, uid] = ["/kind", "/name", "/uid"].map(|field| text(reference, field));
    let found = Kind::in_group("", kind).filter(|kind| BINDABLE.contains(kind));
    let kind = found
        .ok_or_else(|| bad_request(format!("cannot bind token to object of type {kind:?}")))?;
    let object = state
        .get(&Key::new(kind, &account.namespace, name))
        .ok_or_else(|| Status::not_found(kind, name))?;
    if !uid.is_empty() && object.meta().uid.as_str() != uid {
        let why = "the UID in the bound object reference does not match the UID in record";
        return Err(Status::conflict(kind, name, why).into());
    }
    if kind == Kind::Pod && service_account::name(&object.parse()) != &*account.name {
        return Err(bad_request(
            "cannot bind token to a pod running with a different serviceaccount",
        ));
    }
    Ok(object)
}
