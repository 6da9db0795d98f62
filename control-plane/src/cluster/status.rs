//! Routes that report the server list and the cluster's status.

use std::time::Duration;

use axum::Extension;
use axum::extract::{RawQuery, State as Shared};
use axum::response::Response;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff_api::{Millis, protocol};
use skiff_store::raft::RaftStatus;
use skiff_upgrade::build;
use tokio::time::timeout;

use super::{Cluster, OptionalIdentity, upgrade};
use crate::cluster::members::{Members, Role, agreement, is_active, role, write_format};
use crate::http::failure::ErrorResponse;
use crate::http::response::ok;

/// Query string that requests only this server's local view, without contacting other servers.
const LOCAL_QUERY: &str = "own";

/// Timeout for querying another server's version and disk state. A healthy server responds immediately.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct Servers<'a> {
    servers: Vec<ServerAddress<'a>>,
    leader: Option<u64>,
    /// Hex SHA-256 hashes of the trusted CAs, the signing CA first. An agent renews its certificate when this list
    /// differs from its own.
    authorities: Vec<String>,
}

#[derive(Serialize)]
struct ServerAddress<'a> {
    id: u64,
    name: &'a str,
    address: &'a str,
}

/// The cluster as one server sees it.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ClusterView {
    /// The current leader, if any.
    leader: Option<u64>,
    /// The server that produced this view.
    answered_by: u64,
    /// The newest format version of Raft commands and snapshots that all servers support.
    format: u16,
    term: u64,
    commit: u64,
    applied: u64,
    /// Whether a membership change is in progress.
    changing: bool,
    /// When the cluster's CA expires.
    #[serde(default)]
    ca_expires: Option<String>,
    /// The version and build id of an upgrade that is not confirmed yet.
    #[serde(default)]
    unconfirmed_upgrade: Option<String>,
    members: Vec<MemberView>,
}

/// Status of one member. Fields that only the leader knows are `None` in a follower's view.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MemberView {
    id: u64,
    name: String,
    address: String,
    format: u16,
    role: Option<Role>,
    active: Option<bool>,
    matched: Option<u64>,
    lag: Option<u64>,
    in_snapshot: Option<bool>,
    /// Whether the member has caught up, and does not vote until there is a third server.
    #[serde(default)]
    standby: bool,
    /// Whether the member's disk is full. Each server knows this only about itself.
    #[serde(default)]
    disk_full: Option<bool>,
    /// The version of Skiff that the member runs. Each server knows this only about itself.
    #[serde(default)]
    version: Option<String>,
    /// The build id of the member's binary.
    #[serde(default)]
    build: Option<String>,
    /// Always true. Without it, a leader of version 0.3.0 grants no fencing lease that is longer than the default.
    #[serde(default)]
    long_leases: Option<bool>,
}

/// Lists the servers. Agents connect to all of them.
pub(super) async fn servers(Shared(cluster): Shared<Cluster>) -> Result<Response, ErrorResponse> {
    let members = cluster.members();
    let servers = members.values().map(|member| ServerAddress {
        id: member.id,
        name: &member.name,
        address: &member.address,
    });
    Ok(ok(&Servers {
        servers: servers.collect(),
        leader: cluster.store().status().leader,
        authorities: cluster.0.pki.authorities().hashes(),
    }))
}

/// Reports the cluster status: the leader's view if the leader is reachable, otherwise the local one.
pub(super) async fn status(
    Shared(cluster): Shared<Cluster>,
    who: OptionalIdentity,
    RawQuery(query): RawQuery,
) -> Result<Response, ErrorResponse> {
    let build = tokio::task::spawn_blocking(build::own).await.ok();
    let own = || {
        let members = cluster.members();
        let end = cluster.0.pki.authorities().signing().expires_at();
        let mut view = ClusterView {
            ca_expires: end.map(Millis::rfc3339),
            unconfirmed_upgrade: upgrade::pending_version(&cluster.store().state()),
            ..view(&members, &cluster.store().status())
        };
        let id = view.answered_by;
        if let Some(itself) = view.members.iter_mut().find(|member| member.id == id) {
            itself.version = Some(build::VERSION.to_owned());
            itself.long_leases = Some(true);
            itself.build = build.map(str::to_owned);
        }
        view
    };
    if query.as_deref() == Some(LOCAL_QUERY) {
        return Ok(ok(&own()));
    }
    // A request from another server has already been forwarded once, so do not forward it again.
    let asked_by_server = who.is_some_and(|Extension(who)| who.is_server());
    let elsewhere = !cluster.store().is_leader() && !asked_by_server;
    if let Some(leader) = cluster.leader()
        && elsewhere
    {
        let request = cluster.server_request(&leader.address, protocol::CLUSTER_STATUS);
        match request.get::<ClusterView>().await {
            Ok(view) => return Ok(ok(&view)),
            Err(err) => {
                tracing::debug!(error = %err, "cannot get the cluster status from the leader")
            }
        }
    }
    let mut view = own();
    let asked = view
        .members
        .iter_mut()
        .filter(|member| member.active == Some(true) && member.disk_full.is_none());
    join_all(asked.map(|member| fetch_own_state(&cluster, member))).await;
    Ok(ok(&view))
}

/// Asks a server for its version and whether its disk is full. Leaves the fields unset on a failure or timeout.
async fn fetch_own_state(cluster: &Cluster, member: &mut MemberView) {
    let path = format!("{}?{LOCAL_QUERY}", protocol::CLUSTER_STATUS);
    let ask = cluster.server_request(&member.address, &path);
    let Ok(Ok(theirs)) = timeout(PEER_TIMEOUT, ask.get::<ClusterView>()).await else {
        return;
    };
    if let Some(itself) = theirs.members.into_iter().find(|member_view| member_view.id == member.id)
    {
        member.disk_full = itself.disk_full;
        member.long_leases = itself.long_leases;
        (member.version, member.build) = (itself.version, itself.build);
    }
}

fn view(members: &Members, status: &RaftStatus) -> ClusterView {
    let leads = status.leader == Some(status.member);
    let listed = members.values().map(|member| {
        let mut view = follower(status, member.id, leads);
        view.name.clone_from(&member.name);
        view.address.clone_from(&member.address);
        view.format = member.format;
        view
    });
    let group = status.voters.iter().chain(&status.learners);
    let unlisted =
        group.filter(|id| !members.contains_key(id)).map(|id| follower(status, *id, leads));
    ClusterView {
        leader: status.leader,
        answered_by: status.member,
        format: write_format(members),
        term: status.term,
        commit: status.commit,
        applied: status.applied,
        changing: status.changing,
        ca_expires: None,
        unconfirmed_upgrade: None,
        members: listed.chain(unlisted).collect(),
    }
}

fn follower(status: &RaftStatus, id: u64, leads: bool) -> MemberView {
    let follower =
        if leads { status.followers.iter().find(|follower| follower.member == id) } else { None };
    let own = leads && id == status.member;
    MemberView {
        id,
        name: String::new(),
        address: String::new(),
        format: 0,
        role: role(status, id),
        active: leads.then(|| is_active(status, id)),
        matched: follower.map(|follower| follower.matched).or(own.then_some(status.last_index)),
        lag: follower.map(|follower| agreement::lag(status, follower)).or(own.then_some(0)),
        in_snapshot: follower.map(|follower| follower.in_snapshot).or(own.then_some(false)),
        standby: agreement::standby(status) == Some(id),
        disk_full: (id == status.member).then_some(status.disk_full),
        version: None,
        build: None,
        long_leases: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::tests::{group, members};

    #[test]
    fn the_leaders_view_includes_activity_and_lag() {
        let mut status = group(&[1, 2], &[3], &[2]);
        status.last_index = 105;
        let seen = view(&members([1, 2, 3, 4]), &status);
        let rows = seen.members.iter().map(|member| {
            let MemberView { role, active, lag, .. } = member;
            (member.name.as_str(), *role, *active, *lag)
        });
        let expected = [
            ("a", Some(Role::Leader), Some(true), Some(0)),
            ("b", Some(Role::Voter), Some(false), Some(5)),
            ("c", Some(Role::Learner), Some(true), Some(5)),
            ("d", None, Some(false), None),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        status.disk_full = true;
        status.leader = Some(2);
        let seen = view(&members([1, 2]), &status);
        assert_eq!(seen.members[1].role, Some(Role::Leader));
        assert!(seen.members.iter().all(|member| member.active.is_none()));
        let disks = seen.members.iter().map(|member| member.disk_full);
        assert_eq!(disks.collect::<Vec<_>>(), [Some(true), None, None]);
        let unlisted = &seen.members[2];
        assert_eq!((unlisted.id, unlisted.role), (3, Some(Role::Learner)));
    }
}
