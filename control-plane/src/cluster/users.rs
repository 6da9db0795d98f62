//! `POST /skiff/v1/users`: issues a user certificate and returns it in a kubeconfig. The private key is only in the
//! response and is never stored.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use http::Extensions;
use serde::Deserialize;
use serde_json::json;
use skiff_api::{Reason, Status};
use skiff_engine::Write;
use skiff_engine::policy::built_in_roles::READERS;
use skiff_engine::policy::network::floating;
use skiff_util::dial::host_of;

use super::Cluster;
use crate::cluster::members::urls;
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;
use crate::identity::audit::Entry;
use crate::identity::auth::MASTERS;
use crate::identity::authn::users;
use crate::identity::pki::kubeconfig;
use crate::util::stamper;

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
    /// Whether to replace a loopback URL in `server` with one that other machines can reach.
    #[serde(default)]
    replace_loopback: bool,
}

pub(super) async fn add(
    Shared(cluster): Shared<Cluster>,
    extensions: Extensions,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    cluster.require_leader()?;
    let AddUserRequest { name, groups, ttl_seconds, mut server, replace_loopback } = read(&body)?;
    let bad = |why: String| Status::failure(Reason::BadRequest, why);
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    groups
        .iter()
        .copied()
        .filter(|group| ![MASTERS, READERS].contains(group))
        .chain([&*name])
        .try_for_each(users::check_name)
        .map_err(bad)?;
    let life = Duration::from_secs(ttl_seconds);
    if life.is_zero() || life > LIFETIME_MAX {
        let why = "the certificate lifetime must be between one second and ten years";
        return Err(bad(why.into()).into());
    }
    let members = cluster.members();
    let authorities = cluster.0.pki.authorities();
    let ca = authorities.signing();
    let record = users::record(&name, &groups, life, ca, &mut stamper());
    let issued = ca.issue_client(&name, &record.key().name, life);
    let (certificate, key) =
        issued.map_err(|err| Status::failure(Reason::InternalError, err.to_string()))?;
    Entry::of(&extensions).remark(format!("user {name:?} with groups {groups:?}"));
    let expires = record.meta().created.after(life).rfc3339();
    cluster.propose(vec![Write::create(record)]).await?;
    let (servers, trusted) = (urls(&members), authorities.bundle());
    if replace_loopback {
        // The leader comes first, because it is known to run.
        let leader = cluster.leader();
        let advertised =
            leader.iter().chain(members.values()).map(|member| member.address.as_str());
        let virtual_ip = floating::virtual_ip(&cluster.store().state());
        server = reachable_url(&server, advertised, virtual_ip).unwrap_or(server);
    }
    let kubeconfig = kubeconfig::render(&name, &server, &servers, &trusted, &certificate, &key);
    Ok(ok(&json!({"kubeconfig": kubeconfig, "expires": expires})))
}

/// The replacement for a loopback `url`: the virtual IP, or else the first `advertised` address that is not on loopback.
fn reachable_url<'a>(
    url: &str,
    mut advertised: impl Iterator<Item = &'a str>,
    virtual_ip: Option<Ipv4Addr>,
) -> Option<String> {
    if !is_loopback(url.strip_prefix("https://")?) {
        return None;
    }
    let address = advertised.find(|address| !is_loopback(address))?;
    let (_, port) = address.rsplit_once(':')?;
    Some(match virtual_ip {
        Some(ip) => format!("https://{ip}:{port}"),
        None => format!("https://{address}"),
    })
}

fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_url_is_replaced_and_only_with_a_reachable_one() {
        let (local, own) = ("https://127.0.0.1:6443", "127.0.0.1:6443");
        let (other, shared) = ("10.0.0.2:7443", Some(Ipv4Addr::new(10, 0, 0, 100)));
        let cases = [
            (local, other, None, Some("https://10.0.0.2:7443")),
            (local, other, shared, Some("https://10.0.0.100:7443")),
            ("https://[::1]:6443", "a:1", None, Some("https://a:1")),
            (local, "localhost:7443", shared, None),
            ("https://localhost.example:6443", other, shared, None),
        ];
        for (url, second, virtual_ip, expected) in cases {
            let found = reachable_url(url, [own, second].into_iter(), virtual_ip);
            assert_eq!(found.as_deref(), expected, "{url} {second}");
        }
    }
}
