//! Administrative membership changes: remove a server, promote a learner to voter, and transfer leadership.

use std::time::Duration;

use axum::extract::State as Shared;
use axum::response::Response;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff_api::{Reason, Status, protocol};
use skiff_store::raft::RaftStatus;
use skiff_store::{MemberChange, TransferError};

use super::{Cluster, not_leader, refuse, request_error_status, transfer_error_status};
use crate::cluster::members::{Members, Role, agreement, removal, role};
use crate::http::failure::{ErrorResponse, read};
use crate::http::response::ok;

/// Number of attempts, and the delay between them, when asking a new leader to remove or demote the old one. The new leader
/// accepts requests only after its first entry is committed.
const REMOVE_ATTEMPTS: usize = 20;
const REMOVE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Interval for polling whether the new leader accepts writes.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The server to change, by name or by id.
#[derive(Debug, Serialize, Deserialize)]
struct NamedServer {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<u64>,
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, Deserialize)]
struct TransferRequest {
    #[serde(default)]
    to: Option<String>,
    /// From the former only voter to its successor: the vote to take away.
    #[serde(default)]
    demote: Option<u64>,
}

/// Response body: the server that was changed.
#[derive(Debug, Serialize, Deserialize)]
struct Changed {
    id: u64,
    name: String,
}

pub(super) async fn remove(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let target: NamedServer = read(&body)?;
    cluster.require_leader()?;
    let _changing = cluster.0.changing.lock().await;
    let (list, status) = cluster.view().await?;
    let changed = target.find(&list.members, &status)?;
    let id = changed.id;
    let status = if id == status.member { cluster.share_vote(status, None).await? } else { status };
    removal::check(&list.members, &status, id, target.force).map_err(refuse)?;
    if role(&status, id) == Some(Role::Leader) {
        let moved = cluster.store().transfer_leadership(None).await;
        let leader = moved.map_err(transfer_error_status)?;
        let myself = NamedServer { name: None, id: Some(id), force: target.force };
        return Ok(ok(&cluster.ask_successor(leader, protocol::CLUSTER_REMOVE, &myself).await?));
    }
    if role(&status, id).is_some() {
        cluster.change_members(MemberChange::Remove(id)).await?;
    }
    cluster.drop_entry(id).await?;
    tracing::info!(member = id, name = changed.name, "removed a server");
    Ok(ok(&changed))
}

pub(super) async fn promote(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let target: NamedServer = read(&body)?;
    cluster.require_leader()?;
    let _changing = cluster.0.changing.lock().await;
    let (list, status) = cluster.view().await?;
    let changed = target.find(&list.members, &status)?;
    let change = promotion(&status, &changed, target.force).map_err(refuse)?;
    let Changed { id, name } = &changed;
    cluster.change_members(change).await?;
    tracing::info!(member = id, name, "promoted a server to voter");
    Ok(ok(&changed))
}

pub(super) async fn transfer(
    Shared(cluster): Shared<Cluster>,
    body: Bytes,
) -> Result<Response, ErrorResponse> {
    let request: TransferRequest = read(&body)?;
    cluster.require_leader()?;
    let _changing = cluster.0.changing.lock().await;
    let (list, status) = cluster.view().await?;
    let to = match request.to {
        Some(name) => Some(find(&list.members, &status, &name)?),
        None => None,
    };
    let was_only_voter = status.voters.len() == 1;
    let status = cluster.share_vote(status, to).await?;
    check_transfer(&list.members, &status, to).map_err(refuse)?;
    let leader = match to {
        Some(id) if id == status.member => id,
        _ => {
            let _paused = cluster.write_pause().begin().await;
            let moved = cluster.store().transfer_leadership(to).await;
            moved.map_err(transfer_error_status)?
        }
    };
    if was_only_voter && leader != status.member {
        let rest = TransferRequest { to: Some(leader.to_string()), demote: Some(status.member) };
        cluster.ask_successor(leader, protocol::CLUSTER_TRANSFER, &rest).await?;
    }
    if let Some(id) = request.demote.filter(|id| status.voters.contains(id)) {
        cluster.change_members(MemberChange::Demote(id)).await?;
    }
    Ok(ok(&Changed { id: leader, name: name_of(&list.members, leader) }))
}

impl Cluster {
    /// If this server is the only voter, lets its standby vote too, so that the leadership can go to `to`, or to any
    /// server. If the caller gets no further, the reconcile loop takes one of the votes away again.
    async fn share_vote(&self, status: RaftStatus, to: Option<u64>) -> Result<RaftStatus, Status> {
        let standby = agreement::standby(&status).filter(|id| to.is_none_or(|to| to == *id));
        let Some(id) = standby else {
            return Ok(status);
        };
        self.change_members(MemberChange::Promote(id)).await?;
        Ok(self.store().status())
    }

    /// Asks the server to which this one has just handed the leadership for a change.
    async fn ask_successor(
        &self,
        leader: u64,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<Changed, Status> {
        let members = self.members();
        let leader = members.get(&leader).ok_or_else(|| not_leader(None))?;
        let request = self.server_request(&leader.address, path);
        let mut attempts = 1;
        loop {
            match request.post(body).await {
                Err(err) if err.is_transient() && attempts < REMOVE_ATTEMPTS => attempts += 1,
                asked => return asked.map_err(request_error_status),
            }
            tokio::time::sleep(REMOVE_RETRY_DELAY).await;
        }
    }

    /// Transfers leadership before this server stops. Returns once the new leader accepts writes.
    ///
    /// A membership change needs a quorum of the old voters as well as the new ones (joint consensus), so it may need
    /// this server's vote. The function therefore waits for any change in progress before the transfer, and afterwards
    /// for the new leader's first committed entry.
    ///
    /// # Errors
    /// [`TransferError`]. This may wait forever, so the caller must apply a timeout.
    pub(crate) async fn hand_over(&self) -> Result<u64, TransferError> {
        let _changing = self.0.changing.lock().await;
        let _paused = self.write_pause().begin().await;
        let last = self.store().status().last_index;
        let leader = self.store().transfer_leadership(None).await?;
        let mut ticker = tokio::time::interval(POLL_INTERVAL);
        while self.store().status().commit <= last {
            ticker.tick().await;
        }
        Ok(leader)
    }

    /// Removes a server from the member list. Its tokens go first, or its machine could join again when it boots.
    pub(super) async fn drop_entry(&self, id: u64) -> Result<(), Status> {
        let members = self.members();
        let name = name_of(&members, id);
        // A server that joins again may already have replaced an earlier attempt of the same name.
        let is_reused = members.values().any(|member| member.id != id && member.name == name);
        let tokens = crate::identity::token::revoke_of_server(&self.store().state(), &name);
        if !is_reused && !tokens.is_empty() {
            self.propose(tokens).await?;
        }
        self.change_list(|list, _| {
            let mut members = list.members.clone();
            members.remove(&id);
            Ok((members, ()))
        })
        .await
    }
}

impl NamedServer {
    fn find(&self, members: &Members, status: &RaftStatus) -> Result<Changed, Status> {
        let id = match (&self.name, self.id) {
            (Some(name), None) => find(members, status, name)?,
            (None, Some(id)) => find(members, status, &id.to_string())?,
            (Some(_), Some(_)) | (None, None) => {
                let why = "specify the server by either its name or its id";
                return Err(Status::failure(Reason::BadRequest, why));
            }
        };
        let name = name_of(members, id);
        Ok(Changed { id, name })
    }
}

/// Finds a server by name, or else by id.
fn find(members: &Members, status: &RaftStatus, text: &str) -> Result<u64, Status> {
    let named = members.values().find(|member| member.name == text);
    if let Some(member) = named {
        return Ok(member.id);
    }
    let known = |id: &u64| members.contains_key(id) || role(status, *id).is_some();
    let by_id = text.parse().ok().filter(known);
    by_id.ok_or_else(|| {
        let names: Vec<&str> = members.values().map(|member| member.name.as_str()).collect();
        let why = format!("server {text:?} not found; the servers are {}", names.join(", "));
        Status::failure(Reason::NotFound, why)
    })
}

fn name_of(members: &Members, id: u64) -> String {
    let member = members.get(&id);
    member.map_or_else(|| id.to_string(), |member| member.name.clone())
}

/// The change that makes a server a voter now, if it may be one.
fn promotion(status: &RaftStatus, server: &Changed, force: bool) -> Result<MemberChange, String> {
    let name = &server.name;
    match role(status, server.id) {
        Some(Role::Leader | Role::Voter) => return Err(format!("{name} is already a voter")),
        None => {
            return Err(format!("{name} has not joined the Raft group yet; try again"));
        }
        Some(Role::Learner) => {}
    }
    let follower = status.followers.iter().find(|follower| follower.member == server.id);
    let ready = follower.is_some_and(|follower| agreement::is_caught_up(status, follower));
    if !ready && !force {
        return Err(format!(
            "{name} has not caught up yet, so promoting it could delay writes; wait for that, or use --force"
        ));
    }
    if status.voters.len() > 1 {
        return Ok(MemberChange::Promote(server.id));
    }
    let other = agreement::ready_learners(status).find(|id| *id != server.id).ok_or_else(|| {
        format!(
            "{name} would be the second voter, and the loss of either would then stop the cluster; both vote once a \
             third server has caught up. To move the only vote, run `skiff cluster transfer --to {name}`"
        )
    })?;
    Ok(MemberChange::PromoteBoth(server.id, other))
}

/// Checks whether leadership can be transferred to `to`, or to any other voter if that is `None`.
fn check_transfer(members: &Members, status: &RaftStatus, to: Option<u64>) -> Result<(), String> {
    match to {
        Some(id) if role(status, id) == Some(Role::Learner) => {
            Err(format!("{} is not a voter yet and cannot become leader", name_of(members, id)))
        }
        None if status.voters.len() < 2 => {
            Err("there is no other voter to transfer leadership to".to_owned())
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::tests::{group, members};

    #[test]
    fn servers_are_found_by_name_and_by_id() {
        let (all, status) = (members([1, 2]), group(&[1, 2], &[7], &[]));
        assert_eq!(find(&all, &status, "b").unwrap(), 2);
        assert_eq!(find(&all, &status, "1").unwrap(), 1);
        assert_eq!(find(&all, &status, "7").unwrap(), 7);
        let words = find(&all, &status, "c").unwrap_err().message;
        assert_eq!(words, "server \"c\" not found; the servers are a, b");
    }

    #[test]
    fn promotion_and_leadership_preconditions_are_checked() {
        let (all, status) = (members([1, 2, 3]), group(&[1, 2], &[3, 4], &[4]));
        let server = |id: u64| Changed { id, name: name_of(&all, id) };
        let second = promotion(&group(&[1], &[2], &[]), &server(2), true).err();
        let both = promotion(&group(&[1], &[2, 3], &[]), &server(3), false);
        assert_eq!(both, Ok(MemberChange::PromoteBoth(3, 2)));
        let promotion = |id: u64, force| promotion(&status, &server(id), force).err();
        let cases = [
            ("it would be the second voter", second, Some("transfer --to b")),
            ("it follows", promotion(3, false), None),
            ("it is silent", promotion(4, false), Some("not caught up")),
            ("it is silent, by force", promotion(4, true), None),
            ("it has one", promotion(2, false), Some("already")),
            ("it is nobody", promotion(9, true), Some("not joined")),
            ("a voter", check_transfer(&all, &status, Some(2)).err(), None),
            ("any voter", check_transfer(&all, &status, None).err(), None),
            ("a learner", check_transfer(&all, &status, Some(3)).err(), Some("c is not a voter")),
            (
                "nobody else",
                check_transfer(&all, &group(&[1], &[], &[]), None).err(),
                Some("no other voter"),
            ),
        ];
        for (name, refused, expected) in cases {
            assert_eq!(refused.is_some(), expected.is_some(), "{name}");
            let words = refused.unwrap_or_default();
            assert!(words.contains(expected.unwrap_or("")), "{name}: {words}");
        }
    }
}
