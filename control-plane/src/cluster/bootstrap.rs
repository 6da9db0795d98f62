//! Creates the initial objects of a cluster: system namespaces, join tokens for agents and servers, the member list,
//! built-in roles and the network settings.

pub(crate) mod network;

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use skiff_api::{Key, Kind, Millis};
use skiff_engine::policy::network::Settings;
use skiff_engine::policy::pod_security::{self, Level};
use skiff_engine::policy::{replicated, service_account};
use skiff_engine::{Draft, Outcome, Stamper, State, Write};
use skiff_store::private::write_secret;
use skiff_store::{ProposeError, Store};

use crate::cluster::members::{List, Member, write_format};
use crate::identity::instance;
use crate::identity::pki::{Pki, PkiError};
use crate::identity::token::{self, Token, TokenTerms, Usage, expiry};
use crate::util::stamper;

const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];
/// A join token file in the data directory is replaced when only this much of the token's lifetime remains, which
/// happens once a day. A token read from that file is therefore always valid for hours.
const TOKEN_LEFT: Duration = Duration::from_secs(12 * 3600);
const TOKEN_LIFE: Duration = Duration::from_secs(36 * 3600);

/// Why the cluster could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The write failed.
    #[error("cannot write the system objects")]
    Propose(#[source] ProposeError),
    /// A token's file cannot be read or written.
    #[error("cannot write the join token files")]
    TokenFile(#[source] PkiError),
}

/// One agent join token and one server join token.
#[derive(Clone, Serialize, Deserialize)]
pub struct Tokens {
    agent: String,
    server: String,
}

impl Tokens {
    /// Writes the tokens to the data directory.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save(&self, dir: &Path) -> Result<(), PkiError> {
        save(dir, Usage::Agent, &self.agent)?;
        save(dir, Usage::Server, &self.server)
    }
}

/// Generates join tokens for a server's data directory, and the writes that register them in the cluster.
pub(crate) fn new_tokens(
    server: &str,
    ca_hash: &str,
    now: Millis,
    stamper: &mut Stamper,
) -> (Tokens, Vec<Write>) {
    let mut writes = Vec::new();
    let [agent, server] = [Usage::Agent, Usage::Server].map(|usage| {
        let token = Token::generate(ca_hash);
        let terms = TokenTerms {
            usage,
            expires: Some(now.after(TOKEN_LIFE)),
            description: token::of_server(server, usage),
        };
        writes.push(token.draft(&terms, stamper).create());
        token.text()
    });
    (Tokens { agent, server }, writes)
}

/// Whether the data directory has both join tokens, and they are registered and not about to expire.
pub(crate) fn has_tokens(dir: &Path, ca_hash: &str, state: &State, now: Millis) -> bool {
    [Usage::Agent, Usage::Server]
        .into_iter()
        .all(|usage| has_valid_token(dir, usage, ca_hash, state, now))
}

/// Creates the initial objects that are missing. Runs on the leader. Idempotent: a conflict only means that another
/// writer was first.
///
/// # Errors
/// [`BootstrapError`] for the step that failed.
pub async fn ensure(
    store: &Store,
    dir: &Path,
    pki: &Pki,
    me: &Member,
    given: &Settings,
) -> Result<(), BootstrapError> {
    let ca_hash = &pki.ca_hash();
    let mut stamper = stamper();
    let (now, state) = (stamper.at(), store.state());
    let missing =
        NAMESPACES.iter().filter(|name| state.get(&Key::cluster(Kind::Namespace, name)).is_none());
    let mut writes: Vec<Write> =
        missing.map(|name| namespace(name, &mut stamper).create()).collect();
    if !has_tokens(dir, ca_hash, &state, now) {
        let (tokens, known) = new_tokens(&me.name, ca_hash, now, &mut stamper);
        writes.extend(known);
        tokens.save(dir).map_err(BootstrapError::TokenFile)?;
    }
    writes.extend(instance::ensure_stored(&state, ca_hash, &mut stamper));
    let list = List::read(&state);
    writes.extend(network::writes(&state, given, &list.members, &mut stamper));
    if !list.members.contains_key(&me.id) {
        let mut members = list.members.clone();
        members.insert(me.id, me.clone());
        writes.extend(list.replace_by(&members, &mut stamper));
    }
    writes.extend(token::sweep(&state, now));
    writes.extend(access(&state, pki, &mut stamper));
    propose(store, writes).await
}

/// Writes for the built-in roles and PriorityClasses, the StorageClasses, and the CAs that pods and extension
/// API servers trust.
fn access(state: &State, pki: &Pki, stamper: &mut Stamper) -> Vec<Write> {
    let mut writes = skiff_engine::policy::built_in_roles::built_in(state, stamper);
    writes.extend(skiff_engine::policy::priority::built_in(state, stamper));
    writes.extend(skiff_engine::policy::volume::first_class(state, stamper));
    // During an upgrade, skip objects whose kind some servers do not support yet.
    let written = write_format(&crate::cluster::members::of(state));
    writes.retain(|write| write.format() <= written);
    writes.extend(replicated::built_in_class(state, stamper));
    let bundle = pki.authorities().bundle();
    writes.extend(service_account::publish_trust(state, &bundle, stamper));
    writes.extend(pki.authorities().for_extensions().publish(state, stamper));
    writes
}

/// Reconciles the `kubernetes` Service, the built-in roles and the published CA bundle. Runs on the leader.
///
/// # Errors
/// [`BootstrapError::Propose`].
pub(crate) async fn reconcile_system_objects(
    store: &Store,
    pki: &Pki,
    given: &Settings,
) -> Result<(), BootstrapError> {
    let mut stamper = stamper();
    let state = store.state();
    let members = crate::cluster::members::of(&state);
    let mut writes = network::writes(&state, given, &members, &mut stamper);
    writes.extend(access(&state, pki, &mut stamper));
    propose(store, writes).await
}

/// Stores this server's configured Pod Security level as the default for unlabeled namespaces. Runs on the leader.
///
/// # Errors
/// [`BootstrapError::Propose`].
pub(crate) async fn reconcile_pod_security(
    store: &Store,
    given: Option<Level>,
) -> Result<(), BootstrapError> {
    let Some(level) = given else { return Ok(()) };
    let write = pod_security::set_default(&store.state(), level, &mut stamper());
    propose(store, write.into_iter().collect()).await
}

async fn propose(store: &Store, writes: Vec<Write>) -> Result<(), BootstrapError> {
    if writes.is_empty() {
        return Ok(());
    }
    let outcomes = store.propose(writes).await.map_err(BootstrapError::Propose)?;
    let is_done = |outcome: &&Outcome| matches!(outcome, Outcome::Done(_));
    let written = outcomes.iter().filter(is_done).count();
    tracing::info!(written, "wrote the system objects");
    Ok(())
}

fn namespace(name: &str, stamper: &mut Stamper) -> Draft {
    Draft::new(Kind::Namespace, "", name, stamper)
        .with_meta("labels", json!({"kubernetes.io/metadata.name": name}))
        .with("spec", json!({"finalizers": ["kubernetes"]}))
        .with("status", json!({"phase": "Active"}))
}

fn save(dir: &Path, usage: Usage, text: &str) -> Result<(), PkiError> {
    let path = dir.join(usage.file());
    Ok(write_secret(&path, format!("{text}\n").as_bytes())?)
}

/// Whether the token file holds a registered token with more than `TOKEN_LEFT` of its lifetime remaining.
fn has_valid_token(dir: &Path, usage: Usage, ca_hash: &str, state: &State, now: Millis) -> bool {
    let text = std::fs::read_to_string(dir.join(usage.file()));
    let Some(token) = text.ok().and_then(|text| Token::parse(&text)) else {
        return false;
    };
    let left = state.get(&token.key()).and_then(expiry);
    left.is_some_and(|at| at.since(now) > TOKEN_LEFT)
        && token.ca_hash() == ca_hash
        && token.verify(usage, state, now).is_ok()
}
