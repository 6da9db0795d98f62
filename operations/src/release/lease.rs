//! The lease by which one command at a time works on a project. The server refuses each write of a command that has
//! lost it. Times are the server's, because the clocks of laptops differ.

use std::time::{Duration, UNIX_EPOCH};

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Millis, Reason, protocol};
use skiff_client::{Client, ClientError, DeleteOptions, Patch, Request, WriteOptions};
use skiff_records::lease::{LEASE_DURATION, LEASE_PARAMETER, Lease, LeaseId};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::project::Project;
use crate::objects::{POLL_INTERVAL, with_retries};
use crate::{Error, Progress};

/// Several renewals may fail before the lease expires.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
const WHO_AM_I: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";

/// The server's clock.
#[derive(Clone, Copy)]
pub(super) struct Clock {
    time: Millis,
    read_at: Instant,
}

/// A lease that is renewed until this is dropped.
pub(super) struct Held {
    /// The project, with a client whose writes depend on the lease.
    pub(super) project: Project,
    pub(super) id: LeaseId,
    pub(super) user: String,
    pub(super) clock: Clock,
    /// The cluster's revision when the lease was taken.
    pub(super) revision: u64,
    renewal: AbortOnDropHandle<()>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Answer {
    time: String,
    metadata: Metadata,
    status: Review,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Review {
    user_info: UserInfo,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct UserInfo {
    username: String,
}

impl Clock {
    /// A server from before the journal does not tell its time. This machine's then stands for it.
    pub(super) async fn read(client: &Client) -> Result<Self, ClientError> {
        let answer: Answer =
            match with_retries(|| client.json(Request::get(protocol::JOURNAL_TIME))).await {
                Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => {
                    Answer::default()
                }
                answer => answer?,
            };
        let own = || Millis(0).after(UNIX_EPOCH.elapsed().unwrap_or_default());
        Ok(Self { time: Millis::parse(&answer.time).unwrap_or_else(own), read_at: Instant::now() })
    }

    pub(super) fn now(self) -> Millis {
        self.time.after(self.read_at.elapsed())
    }
}

fn object(key: &Key, holder: &str, now: Millis) -> Value {
    let spec = json!({
        "holderIdentity": holder,
        "leaseDurationSeconds": LEASE_DURATION.as_secs(),
        "renewTime": now.rfc3339_micro(),
    });
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": key.name}, "spec": spec})
}

impl Project {
    /// The server's time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn now(&self) -> Result<Millis, Error> {
        Ok(Clock::read(&self.client).await?.now())
    }

    /// Whether a command is at work on the project. To a user who may not read leases, one always is.
    pub(super) async fn is_held(&self) -> Result<bool, ClientError> {
        match self.client.get_opt::<Lease>(&self.own_key(Kind::Lease)).await {
            Ok(Some(lease)) => Ok(lease.is_live(Clock::read(&self.client).await?.now())),
            Ok(None) => Ok(false),
            Err(error) if error.is(Reason::Forbidden) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Takes the lease, and waits until the deadline if another command has it.
    pub(super) async fn hold(&self, deadline: Instant) -> Result<Held, Error> {
        let clock = Clock::read(&self.client).await?;
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let request = Request::new(Method::POST, WHO_AM_I).json("application/json", &review)?;
        let answer: Answer = with_retries(|| self.client.json(request.clone())).await?;
        let user = answer.status.user_info.username;
        let holder = format!("{user}#{:016x}", rand::random::<u64>());
        let key = self.own_key(Kind::Lease);
        let revision = loop {
            let other = match with_retries(|| take(&self.client, &key, &holder, clock)).await {
                Ok(Outcome::Taken { revision }) => break revision,
                Ok(Outcome::Busy { user }) => user,
                Err(error) if error.is(Reason::Conflict) || error.is(Reason::AlreadyExists) => {
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            if Instant::now() >= deadline {
                return Err(Error::Busy(other));
            }
            let waiting = format!("Waiting for a command of {other} to end...");
            self.tell(Progress::Waiting(waiting));
            sleep(POLL_INTERVAL).await;
        };
        let id = LeaseId { namespace: self.namespace.clone(), name: key.name.to_string(), holder };
        let client = self.client.with_query(LEASE_PARAMETER, id.parameter());
        let renewal = tokio::spawn(renew(client.clone(), key, id.holder.clone()));
        Ok(Held {
            project: Self { client, ..self.clone() },
            id,
            user,
            clock,
            revision,
            renewal: AbortOnDropHandle::new(renewal),
        })
    }
}

/// The result of one attempt to take the lease.
enum Outcome {
    Taken { revision: u64 },
    Busy { user: String },
}

async fn take(
    client: &Client,
    key: &Key,
    holder: &str,
    clock: Clock,
) -> Result<Outcome, ClientError> {
    let options = WriteOptions::default();
    let mut wanted = object(key, holder, clock.now());
    let taken: Answer = match client.get_opt::<Value>(key).await? {
        None => {
            let created = client.create(key.kind, Some(&key.namespace), &wanted, &options);
            created.await?
        }
        Some(stored) => {
            let lease = Lease::deserialize(&stored).unwrap_or_default();
            if lease.holder() != holder && lease.is_live(clock.now()) {
                let (user, _) = lease.holder().rsplit_once('#').unwrap_or_default();
                let user = user.to_owned();
                return Ok(Outcome::Busy { user });
            }
            let read = Answer::deserialize(&stored).unwrap_or_default().metadata;
            if let Some(metadata) = skiff_api::json::map_at(&mut wanted, "metadata") {
                metadata.insert("resourceVersion".into(), read.resource_version.into());
            }
            client.replace(key, None, &wanted, &options).await?
        }
    };
    let revision = serde_json::from_str(&taken.metadata.resource_version);
    let revision = revision.map_err(ClientError::Decode)?;
    Ok(Outcome::Taken { revision })
}

/// Asks for the time anew, because this machine's monotonic clock stops while it sleeps.
async fn renew(client: Client, key: Key, holder: String) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let Ok(clock) = Clock::read(&client).await else {
            continue;
        };
        let patch = Patch::Json(json!([
            {"op": "test", "path": "/spec/holderIdentity", "value": holder},
            {"op": "replace", "path": "/spec/renewTime", "value": clock.now().rfc3339_micro()},
        ]));
        let options = WriteOptions::default();
        let renewed = client.patch::<Value>(&key, None, &patch, &options).await;
        if renewed.is_err_and(|error| error.is(Reason::Expired)) {
            return;
        }
    }
}

impl Held {
    /// Whether the server has said that another command has the lease.
    pub(super) fn is_lost(&self) -> bool {
        self.renewal.is_finished()
    }

    /// Frees the lease. If that fails, it expires.
    pub(super) async fn free(self) {
        drop(self.renewal);
        let key = self.project.own_key(Kind::Lease);
        let options = DeleteOptions::default();
        drop(self.project.client.delete(&key, &options).await);
    }
}
