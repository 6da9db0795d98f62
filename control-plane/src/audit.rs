//! The audit log: one line of JSON for each change and each refused request, in the form of Kubernetes' audit
//! events. The server that answers a request writes its line. A request never waits for the disk.

mod difference;
mod event;
mod files;
pub(crate) mod history;
mod policy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::Request;
use axum::response::Response;
use http::header::USER_AGENT;
use http::{Extensions, HeaderValue, Method, Uri};
use skiff_api::{Key, Object};
use skiff_engine::rbac::Action;

use crate::auth::{Change, Identity, Origin};
use crate::handler::Gate;
pub(crate) use event::DRY_RUN;
use files::Log;
use policy::Policy;

/// What a server records, and how much of it is kept.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// An `audit.k8s.io/v1` Policy, in the place of the default rules.
    pub policy_file: Option<PathBuf>,
    /// The size at which a file is rotated.
    pub file_bytes: u64,
    /// Rotated files that are kept of each log.
    pub backups: u32,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            policy_file: None,
            file_bytes: 20 << 20,
            backups: 4,
        }
    }
}

/// A server's audit logs.
pub(crate) struct Audit {
    policy: Option<Policy>,
    allowed: Arc<Log>,
    /// A log of its own: anybody can be refused, and must not push changes out by that.
    refused: Arc<Log>,
}

impl Audit {
    /// The logs in `audit/` of a data directory.
    ///
    /// # Errors
    /// What is wrong with the policy.
    pub(crate) fn new(data_dir: &Path, config: &AuditConfig) -> Result<Arc<Self>, String> {
        let policy = config
            .policy_file
            .as_deref()
            .map(Policy::read)
            .transpose()?;
        let [allowed, refused] = ["audit/audit.log", "audit/refused.log"]
            .map(|name| Log::new(data_dir.join(name), config));
        Ok(Arc::new(Self {
            policy,
            allowed,
            refused,
        }))
    }

    /// Writes what waits. Blocks.
    pub(crate) fn flush(&self) {
        self.allowed.flush();
        self.refused.flush();
    }
}

/// What is found out about a request on its way. It is written when the last handle goes, so also when the client
/// has left before the answer.
#[derive(Clone, Default)]
pub(crate) struct Entry(Option<Arc<Mutex<Record>>>);

struct Record {
    audit: Arc<Audit>,
    method: Method,
    uri: Uri,
    agent: Option<HeaderValue>,
    origin: Option<Origin>,
    user: Option<Identity>,
    acting: Option<Identity>,
    about: Option<About>,
    is_allowed: bool,
    /// Nothing is left to write: the line is written, or the leader writes it.
    is_done: bool,
    /// What each object was, and what it is to become.
    changes: BTreeMap<Key, [Option<Object>; 2]>,
    remark: Option<String>,
}

/// What a request about objects asks for.
pub(crate) struct About {
    /// Without a name.
    pub(crate) action: Action<'static>,
    pub(crate) namespace: Option<String>,
    pub(crate) name: Option<String>,
}

/// The words of a 401 or a 403, as an extension of the answer.
#[derive(Clone)]
pub(crate) struct Denial(pub(crate) String);

impl Gate for Arc<Audit> {
    type Held = Entry;

    async fn pass(&self, mut request: Request) -> Result<(Request, Entry), Response> {
        let record = Record {
            audit: Arc::clone(self),
            method: request.method().clone(),
            uri: request.uri().clone(),
            agent: request.headers().get(USER_AGENT).cloned(),
            origin: request.extensions().get().copied(),
            user: request.extensions().get().cloned(),
            acting: None,
            about: None,
            is_allowed: false,
            is_done: false,
            changes: BTreeMap::new(),
            remark: None,
        };
        let entry = Entry(Some(Arc::new(Mutex::new(record))));
        request.extensions_mut().insert(entry.clone());
        Ok((request, entry))
    }

    fn answered(entry: Entry, response: &mut Response) {
        if let Some(Denial(why)) = response.extensions_mut().remove() {
            entry.remark(why);
        }
        entry.with(|record| record.finish(response.status().as_u16()));
    }
}

impl Entry {
    /// The entry of a request.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    fn with(&self, note: impl FnOnce(&mut Record)) {
        if let Some(record) = &self.0 {
            note(&mut record.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Notes who has sent the request.
    pub(crate) fn sent_by(&self, user: &Identity) {
        self.with(|record| record.user = Some(user.clone()));
    }

    /// Notes whom they impersonate.
    pub(crate) fn acting_as(&self, user: &Identity) {
        self.with(|record| record.acting = Some(user.clone()));
    }

    /// Notes what is asked for.
    pub(crate) fn about(&self, about: About) {
        self.with(|record| record.about = Some(about));
    }

    /// Notes that the head of the request is authorized.
    pub(crate) fn allowed(&self) {
        self.with(|record| record.is_allowed = true);
    }

    /// Notes whether another server answers the request.
    pub(crate) fn passed_on(&self, is_so: bool) {
        self.with(|record| record.is_done = is_so);
    }

    /// Notes words about the answer.
    pub(crate) fn remark(&self, words: String) {
        self.with(|record| record.remark = Some(words));
    }

    /// Notes a change that is about to be written.
    pub(crate) fn change(&self, change: Change<'_>) {
        self.with(|record| {
            let sides = match change {
                Change::Create(new) => {
                    // An earlier try had a name that was taken.
                    record.changes.clear();
                    [None, Some(new)]
                }
                Change::Update(old, new) => [Some(old), Some(new)],
                Change::Delete(old) => [Some(old), None],
            };
            record
                .changes
                .insert(change.key().clone(), sides.map(Option::<&Object>::cloned));
        });
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.finish(event::CLIENT_LEFT);
    }
}
