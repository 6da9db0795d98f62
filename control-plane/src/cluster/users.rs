//! `POST /skiff/v1/users`: issues a user certificate and returns it in a kubeconfig. The private key is only in the
//! response and is never stored.

use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use http::Extensions;
use serde::Deserialize;
use serde_json::json;
use skiff_api::{Kind, Reason, Status};
use skiff_engine::Write;

use super::{Cluster, ok_response, stamper};
use crate::cluster::members::{self, urls, write_format};
use crate::http::failure::{Failure, read};
use crate::identity::audit::Entry;
use crate::identity::auth::MASTERS;
use crate::identity::authn::users;
use crate::identity::pki::kubeconfig;

/// Maximum certificate lifetime. No CA is valid for longer.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AddUserRequest {
    name: String,
    groups: Vec<String>,
    ttl_seconds: u64,
    /// The server URL to put in the kubeconfig.
    server: String,
}

pub(super) async fn add(
    Shared(cluster): Shared<Cluster>,
    extensions: Extensions,
    body: Bytes,
) -> Result<Response, Failure> {
    cluster.require_leader()?;
    let AddUserRequest {
        name,
        groups,
        ttl_seconds,
        server,
    } = read(&body)?;
    let bad = |why: String| Status::failure(Reason::BadRequest, why);
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let others = groups.iter().copied().filter(|group| *group != MASTERS);
    others
        .chain([&*name])
        .try_for_each(users::check_name)
        .map_err(bad)?;
    let life = Duration::from_secs(ttl_seconds);
    if life.is_zero() || life > LIFETIME_MAX {
        return Err(bad(
            "the certificate lifetime must be between one second and ten years".to_owned(),
        )
        .into());
    }
    let members = members::of(&cluster.store().state());
    if write_format(&members) < Kind::Role.info().since {
        return Err(
            bad("a server is too old to support users; upgrade it first".to_owned()).into(),
        );
    }
    let authorities = cluster.0.pki.authorities();
    let record = users::record(&name, &groups, life, authorities.signing(), &mut stamper());
    let issued = authorities
        .signing()
        .issue_client(&name, &record.key().name, life);
    let (certificate, key) =
        issued.map_err(|err| Status::failure(Reason::InternalError, err.to_string()))?;
    Entry::of(&extensions).remark(format!("user {name:?} with groups {groups:?}"));
    let expires = record.meta().created.after(life).rfc3339();
    cluster.propose(vec![Write::create(record)]).await?;
    let kubeconfig = kubeconfig::render(
        &name,
        &server,
        &urls(&members),
        &authorities.bundle(),
        &certificate,
        &key,
    );
    ok_response(&json!({"kubeconfig": kubeconfig, "expires": expires}))
}
