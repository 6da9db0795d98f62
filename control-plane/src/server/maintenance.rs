//! Background maintenance of a server: announces name and address changes, rewrites its local files (member record,
//! kubeconfig, join tokens), renews its certificate, applies CA rotation steps and logs its join progress.
//!
//! Each pass checks everything, so a failed step is retried by the next pass.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_api::protocol;
use skiff_engine::State;
use skiff_engine::policy::network::{Settings, floating};
use skiff_engine::policy::pod_security::Level;
use skiff_store::raft::RaftStatus;
use skiff_util::ticks::next_tick;
use skiff_util::{Chain, clock::ClockReading};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::bootstrap::{self, Tokens};
use crate::cluster::members::record::Record;
use crate::cluster::members::roster::Roster;
use crate::cluster::members::{Formats, List, Member, Members, Role, role, urls};
use crate::cluster::{Announcement, Cluster, TokensRequest, upgrade};
use crate::nodes::Nodes;
use crate::util::now;

/// Interval between maintenance passes. Member list and leadership changes trigger a pass earlier.
const INTERVAL: Duration = Duration::from_secs(1);
/// Interval for renewing certificates and deleting expired tokens. Neither is urgent, unless the clock is set.
const RENEWAL: Duration = Duration::from_secs(3600);
/// Warn when the CA expires within this time. A rotation takes about a day and must be scheduled.
const CA_EXPIRY_WARNING: Duration = Duration::from_secs(365 * 24 * 3600);
/// Interval between CA expiry warnings.
const CA_REMINDER: Duration = Duration::from_secs(24 * 3600);
/// Time allowed for new tokens to reach this server's state before they are requested again.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(10);

/// The maintenance loop of a server.
pub(crate) struct Maintenance {
    pub cluster: Cluster,
    /// The connected agents, which are notified of changes to the members and of CA rotation steps.
    pub nodes: Nodes,
    pub roster: Roster,
    /// The data directory.
    pub dir: PathBuf,
    /// This server's own URL, for the kubeconfig.
    pub url: String,
    /// The member entry that this server should have.
    pub me: Member,
    /// The configured network settings, used if the cluster has none yet.
    pub network: Settings,
    /// The configured Pod Security level for namespaces without a label.
    pub pod_security: Option<Level>,
    /// The configured virtual IP.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The initial voters of the Raft group.
    pub founders: Vec<u64>,
}

/// State kept between passes, to avoid repeating writes and log lines.
#[derive(Default)]
struct MaintenanceState {
    /// The member list revision, members and CA rotation step that the local files were last written for.
    written: Option<(u64, Arc<Members>, u64)>,
    error: Option<String>,
    stage: Option<Stage>,
    renewed: Option<ClockReading>,
    /// When the CA expiry warning was last logged.
    reminded: Option<Instant>,
    /// When join tokens were last requested.
    tokens: Option<Instant>,
    /// Whether the certificate already covers the names of the `kubernetes` Service.
    named: bool,
    /// The virtual IP that the certificate covers.
    virtual_ip: Option<Ipv4Addr>,
    /// Whether the configured virtual IP has been the cluster's since this server started. A later change stays.
    virtual_ip_stored: bool,
    /// Whether the system objects were checked since this server became leader.
    ensured: bool,
}

/// How far a server has progressed in joining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Receiving,
    CaughtUp,
    Voter,
    Removed,
}

impl Maintenance {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        stop.run_until_cancelled(self.run_forever()).await;
    }

    async fn run_forever(&self) {
        let mut members = self.roster.watch();
        let mut leadership = self.cluster.store().leadership();
        let mut memory = MaintenanceState::default();
        loop {
            let error = self.pass(&mut memory).await.err();
            if error.is_some() && error != memory.error {
                tracing::warn!(error, "server maintenance failed; will retry");
            }
            memory.error = error;
            // Wait for the interval or a change. A closed channel means that the server is stopping.
            tokio::select! {
                () = next_tick(INTERVAL) => {}
                changed = members.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn pass(&self, memory: &mut MaintenanceState) -> Result<(), String> {
        let store = self.cluster.store();
        let (state, status) = (store.state(), store.status());
        self.roster.observe(&state);
        self.log_stage(memory, &state, &status);
        self.cluster.apply_ca_rotation().map_err(describe)?;
        self.write_files(memory)?;
        self.cover_virtual_ip(memory, &state)?;
        // This comes before all steps that need other servers, which refuse an invalid certificate.
        self.renew_if_due(memory)?;
        self.announce_if_changed(memory, &state).await?;
        self.sync_network(memory, &state).await?;
        if store.is_leader() {
            let settled = self.cluster.settle_ca_rotation().await;
            settled.map_err(|status| status.message)?;
        }
        self.refresh_tokens(memory, &state).await
    }

    /// Saves the member list to `member.json` for restarts and to the admin kubeconfig for clients, and prompts the
    /// agents to fetch it.
    fn write_files(&self, memory: &mut MaintenanceState) -> Result<(), String> {
        let step = self.cluster.pki().authorities().step();
        let now = (self.roster.revision(), self.roster.members(), step);
        if memory.written.as_ref() == Some(&now) {
            return Ok(());
        }
        let record = Record {
            id: self.me.id,
            name: self.me.name.clone(),
            founders: self.founders.clone(),
            revision: now.0,
            members: now.1.values().cloned().collect(),
        };
        record.save(&self.dir).map_err(describe)?;
        self.write_kubeconfig(&now.1)?;
        if memory.written.is_some() {
            self.nodes.announce_changes();
        }
        memory.written = Some(now);
        Ok(())
    }

    fn write_kubeconfig(&self, members: &Members) -> Result<(), String> {
        let pki = self.cluster.pki();
        let written = pki.write_admin_kubeconfig(&self.dir, &self.url, &urls(members));
        written.map(drop).map_err(describe)
    }

    /// Adds the cluster's virtual IP to the certificate, whichever server was started with it.
    fn cover_virtual_ip(&self, memory: &mut MaintenanceState, state: &State) -> Result<(), String> {
        let found = floating::virtual_ip(state);
        memory.virtual_ip_stored |= found == self.virtual_ip;
        if let Some(ip) = found
            && found != memory.virtual_ip
        {
            let added = self.cluster.pki().add_names(Vec::new(), ip.into());
            added.map_err(describe)?;
            memory.virtual_ip = found;
        }
        Ok(())
    }

    /// Reports this server's name and address to the leader if its entry in the member list is missing or out of date,
    /// or if the cluster lacks the configured virtual IP.
    async fn announce_if_changed(
        &self,
        memory: &mut MaintenanceState,
        state: &State,
    ) -> Result<(), String> {
        let leads = self.cluster.store().is_leader();
        if leads && !memory.ensured {
            self.ensure().await?;
        }
        memory.ensured = leads;
        let list = List::read(state);
        // A follower whose state is stale cannot tell whether its entry is wrong.
        let outdated = !leads && list.revision().0 < self.roster.revision();
        let entry = upgrade::held_back(&self.me, state);
        let virtual_ip = if memory.virtual_ip_stored { None } else { self.virtual_ip };
        if outdated || (list.members.get(&self.me.id) == Some(&entry) && virtual_ip.is_none()) {
            return Ok(());
        }
        let announcement =
            Announcement { member: self.me.clone(), formats: Formats::default(), virtual_ip };
        if leads {
            let announced = self.cluster.announced(&announcement).await;
            return announced.map_err(|status| status.message);
        }
        self.announce(&announcement).await
    }

    /// On the leader, reconciles the system objects. On every server, adds the `kubernetes` Service's names to the
    /// certificate.
    async fn sync_network(
        &self,
        memory: &mut MaintenanceState,
        state: &State,
    ) -> Result<(), String> {
        let store = self.cluster.store();
        if store.is_leader() {
            let kept =
                bootstrap::reconcile_system_objects(store, self.cluster.pki(), &self.network).await;
            kept.map_err(describe)?;
            let kept = bootstrap::reconcile_pod_security(store, self.pod_security).await;
            kept.map_err(describe)?;
        }
        if memory.named {
            return Ok(());
        }
        let Some(settings) = bootstrap::network::settings(state) else {
            return Ok(());
        };
        let (dns, ip) = bootstrap::network::names(&settings);
        let covered = self.cluster.pki().add_names(dns, ip);
        if covered.map_err(describe)? {
            tracing::info!(%ip, "reissued the server's certificate to cover the kubernetes Service");
        }
        memory.named = true;
        Ok(())
    }

    /// Sends this server's name and address to the leader, or else to any other server. After an address change the
    /// leader cannot reach this server, so this server may not know which server is the leader.
    async fn announce(&self, announcement: &Announcement) -> Result<(), String> {
        let members = self.roster.members();
        let leader = self.cluster.store().status().leader;
        let mut others: Vec<&Member> =
            members.values().filter(|member| member.id != self.me.id).collect();
        others.sort_by_key(|member| Some(member.id) != leader);
        let mut error = Ok(());
        for other in others {
            let ask = self.cluster.server_request(&other.address, protocol::SERVER_ANNOUNCE);
            match ask.post::<serde_json::Value>(announcement).await {
                Ok(_) => return Ok(()),
                Err(err) if err.is_transient() => error = Err(describe(err)),
                Err(err) => return Err(describe(err)),
            }
        }
        error
    }

    /// The leader's entry in the latest member list.
    fn leader(&self) -> Option<Member> {
        let leader = self.cluster.store().status().leader?;
        self.roster.members().get(&leader).cloned()
    }

    /// Renews certificates that are not valid yet or in the last third of their lifetime. Also has the leader check the
    /// system objects again, which deletes expired tokens.
    fn renew_if_due(&self, memory: &mut MaintenanceState) -> Result<(), String> {
        let is_current = |last: ClockReading| last.elapsed() < RENEWAL && !last.has_stepped();
        if memory.renewed.is_some_and(is_current) {
            return Ok(());
        }
        let began = ClockReading::now();
        let renewed = self.cluster.pki().renew_if_due(SystemTime::now());
        if renewed.map_err(describe)? {
            tracing::info!("the server's certificate was renewed");
        }
        self.write_kubeconfig(&self.roster.members())?;
        self.warn_if_ca_expires(memory);
        memory.ensured = false;
        memory.renewed = Some(began);
        Ok(())
    }

    /// Logs a warning if the CA expires soon.
    fn warn_if_ca_expires(&self, memory: &mut MaintenanceState) {
        let recent = memory.reminded.is_some_and(|at| at.elapsed() < CA_REMINDER);
        let end = self.cluster.pki().authorities().signing().expires_at();
        let Some(end) = end.filter(|end| !recent && end.since(now()) < CA_EXPIRY_WARNING) else {
            return;
        };
        memory.reminded = Some(Instant::now());
        tracing::warn!(
            end = end.rfc3339(),
            "the cluster's CA expires within a year, which will invalidate all certificates; rotate it: \
             skiff cluster rotate-ca"
        );
    }

    /// Replaces the join tokens in the data directory if they are missing, revoked or about to expire.
    async fn refresh_tokens(
        &self,
        memory: &mut MaintenanceState,
        state: &State,
    ) -> Result<(), String> {
        let store = self.cluster.store();
        // A state that is still catching up may not contain the tokens yet.
        let knows = store.is_leader() || is_caught_up(&store.status());
        let recent = memory.tokens.is_some_and(|at| at.elapsed() < TOKENS_TIMEOUT);
        let now = now();
        if !knows
            || recent
            || bootstrap::has_tokens(&self.dir, &self.cluster.pki().ca_hash(), state, now)
        {
            return Ok(());
        }
        memory.tokens = Some(Instant::now());
        if store.is_leader() {
            return self.ensure().await;
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let body = TokensRequest { server: self.me.name.clone() };
        let ask = self.cluster.server_request(&leader.address, protocol::SERVER_TOKENS);
        let asked = ask.post::<Tokens>(&body).await;
        let tokens = asked.map_err(describe)?;
        tokens.save(&self.dir).map_err(describe)
    }

    /// Creates missing system objects and join tokens. Leader only.
    async fn ensure(&self) -> Result<(), String> {
        let (store, pki) = (self.cluster.store(), self.cluster.pki());
        let ensured = bootstrap::ensure(store, &self.dir, pki, &self.me, &self.network);
        ensured.await.map_err(describe)
    }

    /// Logs this server's join stage whenever it changes.
    fn log_stage(&self, memory: &mut MaintenanceState, state: &State, status: &RaftStatus) {
        let listed = crate::cluster::members::of(state);
        let found = stage(&listed, status, self.me.id);
        // A standby falls behind for a moment with every burst of writes.
        let has_slipped = (memory.stage, found) == (Some(Stage::CaughtUp), Some(Stage::Receiving));
        if found == memory.stage || has_slipped {
            return;
        }
        let member = self.me.id;
        match found {
            Some(Stage::Receiving) => tracing::info!(member, "receiving the cluster's state"),
            Some(Stage::CaughtUp) => tracing::info!(
                member,
                "caught up; this server votes once the cluster has three servers"
            ),
            // Log only a promotion, not that the server was already a voter at startup.
            Some(Stage::Voter) if memory.stage.is_some() => {
                tracing::info!(member, "this server is now a voter")
            }
            Some(Stage::Voter) | None => {}
            Some(Stage::Removed) => tracing::warn!(
                member,
                "this server was removed from the cluster: stop it, and move its data directory \
                 away before it joins again"
            ),
        }
        memory.stage = found;
    }
}

fn describe(err: impl std::error::Error + 'static) -> String {
    Chain(&err).to_string()
}

fn is_caught_up(status: &RaftStatus) -> bool {
    status.leader.is_some() && status.commit > 0 && status.applied >= status.commit
}

/// Determines a server's join stage; `None` if it cannot be determined yet.
fn stage(listed: &Members, status: &RaftStatus, me: u64) -> Option<Stage> {
    match role(status, me) {
        Some(Role::Leader | Role::Voter) => Some(Stage::Voter),
        Some(Role::Learner) if is_caught_up(status) => Some(Stage::CaughtUp),
        Some(Role::Learner) => Some(Stage::Receiving),
        // A server that is not in its own Raft configuration is either still joining or was removed. The member list
        // tells which.
        None if status.commit == 0 || listed.is_empty() => Some(Stage::Receiving),
        None if listed.contains_key(&me) => None,
        None => is_caught_up(status).then_some(Stage::Removed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::members::tests::{group, members};

    #[test]
    fn the_join_stage_follows_the_raft_status() {
        let at = |mut status: RaftStatus, applied| {
            (status.commit, status.applied) = (100, applied);
            status
        };
        let (all, two) = (members([1, 2]), members([1, 3]));
        let cases = [
            ("it leads", &all, at(group(&[1], &[], &[]), 100), 1, Stage::Voter),
            ("it votes", &all, at(group(&[1, 2], &[], &[]), 9), 2, Stage::Voter),
            ("it learns", &all, at(group(&[1], &[2], &[]), 9), 2, Stage::Receiving),
            ("it has learned", &all, at(group(&[1], &[2], &[]), 100), 2, Stage::CaughtUp),
            ("it has nothing", &all, group(&[1], &[], &[]), 2, Stage::Receiving),
            ("it was removed", &two, at(group(&[1, 3], &[], &[]), 100), 2, Stage::Removed),
        ];
        for (name, members, status, me, expected) in cases {
            assert_eq!(stage(members, &status, me), Some(expected), "{name}");
        }
        let unclear = at(group(&[1], &[], &[]), 100);
        assert_eq!(stage(&all, &unclear, 2), None);
        assert_eq!(stage(&two, &at(group(&[1, 3], &[], &[]), 9), 2), None);
    }
}
