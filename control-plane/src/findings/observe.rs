//! Gathers what findings need beyond the replicated state: the servers' health, disk space and certificate lifetimes. A
//! machine that does not answer in time has no measurement.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::State as Shared;
use axum::response::Response;
use futures_util::future::{join, join_all};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use skiff_api::finding::{DiskSpace, Disks};
use skiff_api::{Key, Kind, Millis, Object, protocol};
use skiff_engine::State;
use skiff_engine::findings::{Observations, Validity, certificate_secrets};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use x509_parser::time::ASN1Time;

use super::Scanner;
use crate::cluster::members::{self, Member, is_active};
use crate::http::response::ok;
use crate::nodes::Caller;
use crate::util::secret_bytes;

/// Timeout for asking all machines for their disk space.
const DISKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of an agent's response, which has four numbers.
const DISKS_BYTES_MAX: usize = 1024;

/// Serves this server's disk space to the leader.
pub(super) async fn own_disks(Shared(scanner): Shared<Scanner>) -> Response {
    ok(&scanner.own_disks())
}

impl Scanner {
    /// Renews the observations that cost nothing.
    pub(super) fn observe_servers(&self, state: &State, observed: &mut Observations) {
        let (members, raft) = (members::of(state), self.cluster.store().status());
        let voters = raft.voters.iter().map(|id| {
            let name = members.get(id).map(|member| member.name.clone());
            (
                name.unwrap_or_else(|| id.to_string()),
                is_active(&raft, *id),
            )
        });
        observed.voters = voters.collect();
        observed
            .address_problems
            .clone_from(&self.address_problems.borrow());
        observed.ca_expires = self.cluster.pki().authorities().signing().expires_at();
    }

    /// Renews the observations that need requests or parsing. A machine that does not answer keeps its last measurement.
    pub(super) async fn measure(&self, state: &State, observed: &mut Observations) {
        let members = members::of(state);
        let nodes = state.list(Kind::Node, None);
        let ready: Vec<&Object> = nodes
            .filter(|one| one.node().is_some_and(|view| view.ready))
            .collect();
        let of_nodes: Vec<_> = ready
            .iter()
            .map(|node| self.node_disks(&node.key().name))
            .collect();
        let of_servers: Vec<_> = members
            .values()
            .map(|member| self.server_disks(member))
            .collect();
        let (of_nodes, of_servers) = join(join_all(of_nodes), join_all(of_servers)).await;
        observed.node_disks.extend(of_nodes.into_iter().flatten());
        observed
            .server_disks
            .extend(of_servers.into_iter().flatten());
        observed
            .node_disks
            .retain(|name, _| state.get(&Key::cluster(Kind::Node, name)).is_some());
        observed
            .server_disks
            .retain(|name, _| members.values().any(|one| one.name == *name));
        Self::read_certificates(state, observed).await;
    }

    pub(super) async fn read_certificates(state: &State, observed: &mut Observations) {
        let state = state.clone();
        let parsed = spawn_blocking(move || {
            let secrets = certificate_secrets(&state);
            secrets
                .filter_map(|one| Some((one.key().clone(), validity(one)?)))
                .collect()
        });
        if let Ok(certificates) = parsed.await {
            observed.certificates = certificates;
        }
    }

    pub(super) async fn node_disks(&self, node: &Arc<str>) -> Option<(Arc<str>, Disks)> {
        let ask = async {
            let response = self.nodes.get(node, Caller::Server, "/disks").await.ok()?;
            let response = response.status().is_success().then_some(response)?;
            let body = to_bytes(response.into_body(), DISKS_BYTES_MAX).await.ok()?;
            serde_json::from_slice::<Disks>(&body).ok()
        };
        Some((Arc::clone(node), timeout(DISKS_TIMEOUT, ask).await.ok()??))
    }

    pub(super) async fn server_disks(&self, member: &Member) -> Option<(String, Disks)> {
        let raft = self.cluster.store().status();
        let disks = if member.id == raft.member {
            self.own_disks()
        } else if is_active(&raft, member.id) {
            let request = self
                .cluster
                .server_request(&member.address, protocol::SERVER_DISKS);
            timeout(DISKS_TIMEOUT, Box::pin(request.get::<Disks>()))
                .await
                .ok()?
                .ok()?
        } else {
            return None;
        };
        Some((member.name.clone(), disks))
    }

    fn own_disks(&self) -> Disks {
        let found = rustix::fs::statvfs(self.data_dir.as_path()).ok();
        Disks {
            data: found.map(|found| DiskSpace {
                total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
                free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            }),
            docker: None,
        }
    }
}

/// The validity of the first certificate in a Secret's `tls.crt`.
fn validity(secret: &Object) -> Option<Validity> {
    let der = CertificateDer::from_pem_slice(&secret_bytes(&secret.to_value(), "tls.crt")?).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
    let millis = |time: ASN1Time| Millis(time.timestamp().saturating_mul(1000));
    Some(Validity {
        not_before: millis(parsed.validity().not_before),
        not_after: millis(parsed.validity().not_after),
    })
}
