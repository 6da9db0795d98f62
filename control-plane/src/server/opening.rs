//! Startup steps: locks the data directory against a second server, and opens the certificates, the store and the port.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use skiff_api::Revision;
use skiff_engine::State;
use skiff_engine::policy::network::Settings;
use skiff_store::journal::Journal;
use skiff_store::open::{self, Stopped};
use skiff_store::watch::WatchHub;
use skiff_store::{OpenError, StateUpdate, Store, StoreConfig, private, replay};
use tokio::net::TcpListener;

use super::{ServerConfig, ServerError};
use crate::backup::recovery;
use crate::cluster::members::Member;
use crate::cluster::members::record::Record;
use crate::cluster::members::roster::Roster;
use crate::cluster::peers::Peers;
use crate::cluster::{bootstrap, joining, locate, replaced, versions};
use crate::identity::pki::{Pki, ServerNames};

/// File that identifies an agent's data directory.
const AGENT_KEY: &str = "agent.pem";

/// Size of the change history kept for watches, in bytes of objects.
const HISTORY_BYTES: usize = 64 << 20;

/// A store that has been read from disk but not started yet.
pub(super) type Unopened = (StoreConfig, Stopped);

/// Reads or creates the store's files and the certificates. They take most of a first start's time, so they run in
/// parallel.
pub(super) async fn read_files(
    server: &ServerConfig,
    record: &Record,
    names: &ServerNames,
) -> Result<(Arc<Pki>, Unopened), ServerError> {
    let open_pki = || Pki::open(&server.data_dir, names);
    // Verify any existing certificates before creating the Raft log. Once a log exists, this server is permanently
    // treated as the creator of a cluster.
    let found = server.data_dir.join("pki").exists().then(open_pki);
    let found = found.transpose()?;
    let has_log = server.data_dir.join(skiff_store::DIR).exists();
    if let Some(pki) = found.as_ref()
        && has_log
    {
        joining::check_restart(&server.data_dir, &server.join, record, pki).await?;
    }
    let (dir, key) = (server.data_dir.clone(), server.storage_key.clone());
    let (member, founders, limits) = (record.id, record.founders.clone(), server.journal);
    let reading = tokio::task::spawn_blocking(move || {
        let mut config =
            StoreConfig { founders, ..StoreConfig::of_server(&dir, member, key.as_deref())? };
        let stopped = open::read(&mut config)?;
        config.journal = Journal::open(&config.dir, config.key.clone(), limits);
        Ok::<_, OpenError>((config, stopped))
    });
    let pki = found.map_or_else(open_pki, Ok);
    let store = reading.await.map_err(|_| ServerError::StoreThread)?;
    let pki = pki?.with_node_life(server.node_life);
    pki.drop_former_names(&server.tls_sans)?;
    Ok((Arc::new(pki), store?))
}

/// Asks the other servers whether this one may start: it must be no copy, and not too new for them. If it is the only
/// voter, its standby must not have gone on without it.
pub(super) async fn ask_others(
    dir: &Path,
    tls: &Arc<rustls::ClientConfig>,
    (record, me, former): (&Record, &Member, Option<Member>),
    (_, stopped): &mut Unopened,
) -> Result<(), ServerError> {
    locate::check_move(tls, &record.founders, former.as_ref(), me).await?;
    versions::check_servers(tls, &record.members(), record.id).await?;
    if record.members.len() < 2 {
        return Ok(());
    }
    let view = stopped.log.view();
    let group = replay::membership(me.id, &stopped.at.mark, &view)?;
    let is_standby =
        |member: &&Member| group.voters == [me.id] && group.learners.contains(&member.id);
    let standbys: Vec<_> = record.members.iter().filter(is_standby).collect();
    let own = locate::Location::of(me, &record.founders);
    Ok(replaced::ask(dir, tls, &own, &standbys, view.last()).await?)
}

/// Starts the store, and passes every applied change to the watch hub and to this server's copy of the member list
/// (`Roster`).
pub(super) async fn open_store(
    (mut config, stopped): Unopened,
    roster: &Roster,
    peers: &Peers,
) -> Result<(Store, WatchHub), ServerError> {
    config.outbound = Arc::new(peers.clone());
    let (roster, listener) = (roster.clone(), roster.clone());
    let opening = tokio::task::spawn_blocking(move || {
        let hub = WatchHub::new(Revision(0), HISTORY_BYTES);
        let publisher = hub.clone();
        let on_applied = Box::new(move |state: &State, news: StateUpdate<'_>| {
            listener.on_applied(state, news);
            publisher.take(state, news);
        });
        let store = Store::resume(config, stopped, on_applied)?;
        hub.begin_at(store.state().revision());
        // After a recovery, the member record still lists the lost servers, which must not be listened to.
        roster.observe(&store.state());
        Ok::<_, OpenError>((store, hub))
    });
    Ok(opening.await.map_err(|_| ServerError::StoreThread)??)
}

/// On the leader, creates the cluster's initial objects, such as system namespaces, join tokens and built-in roles.
/// Also warns if `--pod-cidr` or `--service-cidr` differs from the existing cluster's range.
pub(super) async fn set_up(
    config: &ServerConfig,
    store: &Store,
    pki: &Pki,
    me: &Member,
    network: &Settings,
) -> Result<(), ServerError> {
    if store.is_leader() {
        bootstrap::ensure(store, &config.data_dir, pki, me, network).await?;
    }
    config.compare_network(bootstrap::network::settings(&store.state()));
    Ok(())
}

/// Binds the listening socket; port 0 picks a free port.
pub(super) fn listen(config: &ServerConfig) -> Result<(Vec<TcpListener>, SocketAddr), ServerError> {
    let wanted = config.listen;
    let failed = |source| ServerError::Listen { address: wanted, source };
    let listener = skiff_util::systemd::listen(wanted, skiff_conn_limit::listen).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let mut listeners = vec![listener];
    if let Some(address) = config.listen_v6 {
        match skiff_util::systemd::listen(address, skiff_conn_limit::listen_v6_only) {
            Ok(listener) => listeners.push(listener),
            Err(error) => tracing::warn!(%error, %address, "the API serves only IPv4"),
        }
    }
    Ok((listeners, address))
}

/// Checks that a server may use the data directory, and locks it.
pub(super) fn take_data_dir(dir: &Path) -> Result<File, ServerError> {
    // Older versions allowed a server and an agent to share a directory; such a server must still start.
    if dir.join(AGENT_KEY).exists() && !joining::holds_cluster(dir) {
        let path = dir.to_owned();
        return Err(ServerError::AgentDir { path });
    }
    let path = || dir.to_owned();
    let lock = private::lock_dir(dir)
        .map_err(|source| ServerError::DataDir { path: path(), source })?
        .ok_or_else(|| ServerError::Locked { path: path() })?;
    recovery::refuse_unfinished(dir)?;
    replaced::check_marker(dir)?;
    Ok(lock)
}

/// Writes the journal in the background until `stop` is cancelled.
pub(super) async fn write_journal(store: Store, stop: tokio_util::sync::CancellationToken) {
    let journal = store.journal();
    let both =
        async { tokio::join!(journal.write_forever(), journal.erase_forever(|| store.state())) };
    stop.run_until_cancelled(both).await;
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::PathBuf;

    use super::*;
    use crate::server::Server;

    /// Everything below a directory, and the directory itself.
    fn tree(dir: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(dir).unwrap();
        let below = entries.flat_map(|entry| {
            let path = entry.unwrap().path();
            if path.is_dir() { tree(&path) } else { vec![path] }
        });
        below.chain([dir.to_owned()]).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_legacy_data_directory_is_made_private() {
        let above = tempfile::tempdir().unwrap();
        let dir = above.path().join("data");
        fs::create_dir_all(dir.join("db/log")).unwrap();
        for dir in tree(&dir) {
            fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
        }
        let config = ServerConfig::new(dir.clone(), "127.0.0.1:0".parse().unwrap());
        Server::start(config).await.unwrap().stop().await;
        let found = tree(&dir);
        assert!(found.iter().any(|path| path.ends_with("log/FORMAT")));
        for path in found {
            let mode = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{}", path.display());
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_start_with_unusable_certificates_founds_no_cluster() {
        for files in [&["server.crt"][..], &["ca.crt", "ca.key"]] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("pki")).unwrap();
            for file in files {
                fs::write(dir.path().join("pki").join(file), "").unwrap();
            }
            let config = ServerConfig::new(dir.path().into(), "127.0.0.1:0".parse().unwrap());
            assert!(Server::start(config).await.is_err(), "{files:?}");
            assert!(!dir.path().join("db").exists(), "{files:?}");
        }
    }
}
