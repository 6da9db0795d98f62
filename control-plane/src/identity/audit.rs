//! The audit log: one JSON line, in Kubernetes' audit event format, for each change and each rejected request. The
//! server that handles a request logs it. A request never waits for the disk.

mod difference;
pub(crate) mod event;
mod files;
mod policy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::response::Response;
use http::header::USER_AGENT;
use http::{Extensions, HeaderValue, Method, Uri};
use skiff_api::{Key, Object};
use skiff_engine::rbac::Action;

use crate::http::handler::Gate;
use crate::http::response::Denial;
use crate::identity::auth::{Change, Identity, Origin};
use crate::util::lock;
pub(crate) use event::DRY_RUN;
pub(crate) use files::Log;
use policy::Policy;

/// Which requests a server audits, and how much of the log it retains.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    /// An `audit.k8s.io/v1` Policy that replaces the default rules.
    pub policy_file: Option<PathBuf>,
    /// The size at which a file is rotated.
    pub file_bytes: u64,
    /// Number of rotated files to keep for each log.
    pub backups: u32,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self { policy_file: None, file_bytes: 20 << 20, backups: 4 }
    }
}

/// A server's audit logs.
pub(crate) struct Audit {
    policy: Option<Policy>,
    pub(crate) allowed: Arc<Log>,
    /// The log of rejected requests. It is separate so that a flood of anonymous requests cannot push the records of
    /// changes out of the rotated files.
    refused: Arc<Log>,
}

impl Audit {
    /// Sets up the logs under `audit/` in the data directory.
    ///
    /// # Errors
    /// If the policy file is unreadable or invalid.
    pub(crate) fn new(data_dir: &Path, config: &AuditConfig) -> Result<Arc<Self>, String> {
        let policy = config.policy_file.as_deref().map(Policy::read).transpose()?;
        let [allowed, refused] = ["audit/audit.log", "audit/refused.log"]
            .map(|name| Log::new(data_dir.join(name), config));
        Ok(Arc::new(Self { policy, allowed, refused }))
    }

    /// Writes all buffered lines to disk. Blocks.
    pub(crate) fn flush(&self) {
        self.allowed.flush();
        self.refused.flush();
    }
}

/// Handle to the audit record of a request, filled in while the request is processed. If the client disconnects before
/// the response, the record is logged when the last handle is dropped.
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
    about: Option<AuditTarget>,
    /// The group, resource and subresource of a request to an extension API. They replace those in `about`.
    extension: Option<Box<[String; 3]>>,
    is_allowed: bool,
    /// Set if this server must not log the request: it was logged already, or the leader logs it.
    is_done: bool,
    /// The old and new version of each changed object.
    changes: BTreeMap<Key, [Option<Object>; 2]>,
    remark: Option<String>,
    /// The annotations from admission policies.
    annotations: BTreeMap<String, String>,
}

/// The verb and target of a resource request.
pub(crate) struct AuditTarget {
    /// The action, with its `name` unset.
    pub(crate) action: Action<'static>,
    pub(crate) namespace: Option<String>,
    pub(crate) name: Option<String>,
}

impl Gate for Arc<Audit> {
    type Kept = Entry;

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
            extension: None,
            is_allowed: false,
            is_done: false,
            changes: BTreeMap::new(),
            remark: None,
            annotations: BTreeMap::new(),
        };
        let entry = Entry(Some(Arc::new(Mutex::new(record))));
        request.extensions_mut().insert(entry.clone());
        Ok((request, entry))
    }

    fn on_response(entry: Entry, response: &mut Response) {
        if let Some(Denial(why)) = response.extensions_mut().remove() {
            entry.remark(why);
        }
        entry.with(|record| record.finish(response.status().as_u16()));
    }
}

impl Entry {
    /// Returns the audit entry attached to a request.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    fn with(&self, note: impl FnOnce(&mut Record)) {
        if let Some(record) = &self.0 {
            note(&mut lock(record));
        }
    }

    /// Records the authenticated user.
    pub(crate) fn sent_by(&self, user: &Identity) {
        self.with(|record| record.user = Some(user.clone()));
    }

    /// Records the impersonated user.
    pub(crate) fn acting_as(&self, user: &Identity) {
        self.with(|record| record.acting = Some(user.clone()));
    }

    /// Records the verb and target of the request.
    pub(crate) fn about(&self, about: AuditTarget) {
        self.with(|record| record.about = Some(about));
    }

    /// Records the verb and target of a request to an extension API.
    pub(crate) fn about_extension(&self, verb: &'static str, namespace: &str, action: &Action<'_>) {
        self.about(AuditTarget {
            action: Action::new(verb, "", "", None),
            namespace: Some(namespace.to_owned()),
            name: action.name.map(str::to_owned),
        });
        let names = [action.group, action.resource, action.subresource]
            .map(|name| event::truncate(name).to_owned());
        self.with(|record| record.extension = Some(Box::new(names)));
    }

    /// Records that the request passed the first authorization check, before its body was read.
    pub(crate) fn allowed(&self) {
        self.with(|record| record.is_allowed = true);
    }

    /// Records whether the request was forwarded to another server, which then logs it.
    pub(crate) fn set_forwarded(&self, is_so: bool) {
        self.with(|record| record.is_done = is_so);
    }

    /// Records the message for `responseStatus`.
    pub(crate) fn remark(&self, words: String) {
        self.with(|record| record.remark = Some(words));
    }

    /// Records an annotation of the audit event.
    pub(crate) fn annotate(&self, key: String, value: String) {
        self.with(|record| drop(record.annotations.insert(key, value)));
    }

    /// Records a change that is about to be written.
    pub(crate) fn change(&self, change: Change<'_>) {
        self.with(|record| {
            let sides = match change {
                Change::Create(new) => {
                    // Discard the changes recorded by earlier attempts, which failed because their generated name was
                    // taken.
                    record.changes.clear();
                    [None, Some(new)]
                }
                Change::Update(old, new) => [Some(old), Some(new)],
                Change::Delete(old) => [Some(old), None],
            };
            record.changes.insert(change.key().clone(), sides.map(Option::<&Object>::cloned));
        });
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        self.finish(event::CLIENT_LEFT);
    }
}
