//! Finds a backup schedule, runs it, and has a server operate on its repository.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_api::{Key, protocol};
use skiff_backup::wire::{Access, Call, Catalog, Operation, ScheduleView};
use skiff_client::{ClientError, Patch, Request, WriteOptions};
use skiff_engine::policy::backup::catalog::Backup;
use skiff_engine::policy::backup::{self as policy, Run, Status};
use skiff_objects::Secret;
use tokio::time::{Instant, sleep};

use super::{DataFailure, Invalid, Session, WAIT, is_temporary};
use crate::Error;

/// The interval at which a run is asked for its progress.
const POLL: Duration = Duration::from_millis(500);

/// A repository, and the way to it.
pub struct Repository {
    /// The connection.
    pub session: Session,
    /// Its location and password.
    pub access: Access,
    /// The schedule through which it was found.
    pub schedule: Option<String>,
}

impl Repository {
    /// The repository of a schedule, or of the only one. Without a `password`, the schedule's is used.
    ///
    /// # Errors
    /// If there is no such schedule, or no password.
    pub async fn of(
        session: &Session,
        schedule: Option<&str>,
        password: Option<String>,
    ) -> Result<Self, Error> {
        let view = session.schedule(schedule).await?;
        let password = match password {
            Some(password) => password,
            None => session.password(&view.name).await?,
        };
        Ok(Self {
            session: session.clone(),
            access: Access { repository: view.status.repository, password },
            schedule: Some(view.name),
        })
    }

    /// Has a server perform an operation, and returns its result.
    ///
    /// # Errors
    /// If it fails.
    pub async fn call<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, Error> {
        let call = Call { access: self.access.clone(), operation };
        let request = Request::new(Method::POST, protocol::BACKUP_REPOSITORY);
        let request = request.json("application/json", &call)?;
        self.session.perform(request).await
    }
}

/// One backup of a repository.
///
/// # Errors
/// If there is none with that ID.
pub fn by_id<'a>(catalog: &'a Catalog, id: &str) -> Result<&'a Backup, Error> {
    let found = catalog.items.iter().find(|backup| backup.id == id);
    found.ok_or_else(|| DataFailure::NoSuchBackup(id.to_owned()).into())
}

impl Session {
    /// All backup schedules.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn schedules(&self) -> Result<Vec<ScheduleView>, ClientError> {
        let request = Request::get(protocol::BACKUP_SCHEDULES);
        self.client.json(request).await
    }

    /// The schedule with this name, or the only one.
    ///
    /// # Errors
    /// If there is none, or there are several.
    pub async fn schedule(&self, name: Option<&str>) -> Result<ScheduleView, Error> {
        let mut views = self.schedules().await?;
        views.retain(|view| name.is_none_or(|name| view.name == name));
        let names = views.iter().map(|view| view.name.as_str()).collect::<Vec<_>>().join(", ");
        Err(Error::Data(match (views.pop(), name) {
            (Some(view), _) if views.is_empty() => return Ok(view),
            (Some(_), _) => DataFailure::SeveralSchedules(names),
            (None, Some(name)) => DataFailure::NoSuchSchedule(name.to_owned()),
            (None, None) => DataFailure::NoSchedule,
        }))
    }

    /// The stored password of a schedule.
    ///
    /// # Errors
    /// If there is none.
    pub async fn password(&self, schedule: &str) -> Result<String, Error> {
        let key = policy::password_key(schedule);
        let secret: Secret = self.client.get_opt(&key).await?.unwrap_or_default();
        policy::password_in(&secret).map_err(|_| Invalid::NoPassword(schedule.to_owned()).into())
    }

    /// Runs a schedule, and waits for the result. It reports the run's warnings, but not its errors.
    ///
    /// # Errors
    /// If the schedule disappears, or no leader answers.
    pub async fn back_up(&self, schedule: Option<&str>) -> Result<Run, Error> {
        let name = self.schedule(schedule).await?.name;
        let request = Request::new(Method::POST, protocol::BACKUP_NOW);
        let request = request.json("application/json", &json!({"name": name}))?;
        let status: Status = self.client.json(request).await?;
        let run = self.follow_run(&name, status.requested).await?;
        if run.removed_backups > 0 {
            self.note(format!("Expired backups removed: {}", run.removed_backups));
        }
        run.warnings.iter().for_each(|warning| self.warn(warning));
        for (pod, text) in run.hook_output.iter().filter(|(_, text)| !text.is_empty()) {
            self.note(format!("The hook of pod {pod} wrote: {text}"));
        }
        Ok(run)
    }

    /// Reports the progress of a schedule until a run has served the request with this number.
    async fn follow_run(&self, name: &str, request: u64) -> Result<Run, Error> {
        let mut shown = String::new();
        let mut answered = Instant::now();
        loop {
            sleep(POLL).await;
            let view = match self.schedule(Some(name)).await {
                Err(Error::Request(error)) if is_temporary(&error) && answered.elapsed() < WAIT => {
                    continue;
                }
                view => view?,
            };
            answered = Instant::now();
            if view.status.requested < request {
                return Err(DataFailure::ScheduleReplaced(name.to_owned()).into());
            }
            let is_served = view.status.served >= request;
            if let Some(run) = view.status.last_run
                && is_served
            {
                return Ok(run);
            }
            if let Some(step) = view.step.filter(|step| *step != shown) {
                self.note(&step);
                shown = step;
            }
            self.report(&view.progress.unwrap_or_default());
        }
    }

    /// Merges `data` into a ConfigMap or Secret, which is created if necessary.
    ///
    /// # Errors
    /// If the server refuses it.
    pub async fn merge(
        &self,
        key: &Key,
        mut data: Value,
        dry_run: bool,
    ) -> Result<Value, ClientError> {
        let options = WriteOptions { dry_run, ..WriteOptions::default() };
        let patch = Patch::Merge(json!({"data": data}));
        match self.client.patch(key, None, &patch, &options).await {
            Err(error) if error.is_not_found() => {
                if let Some(data) = data.as_object_mut() {
                    data.retain(|_, value| !value.is_null());
                }
                let object = json!({"metadata": {"name": key.name}, "data": data});
                let namespace = Some(&*key.namespace);
                self.client.create(key.kind, namespace, &object, &options).await
            }
            patched => patched,
        }
    }
}
