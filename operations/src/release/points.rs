//! Has the server take a release's restore point. The server also does the other steps that need an administrator.

use std::time::Duration;

use http::Method;
use serde::de::DeserializeOwned;
use skiff_api::{Kind, protocol};
use skiff_backup::wire::ReleaseData;
use skiff_client::Request;
use skiff_engine::policy::anonymous;
use skiff_engine::policy::backup::release_points::ReleasePoint;
use tokio::time::{Instant, timeout};

use super::attempt::Attempt;
use super::basis::Basis;
use super::project::Project;
use super::target::{Role, Service, Target};
use super::view::Template;
use crate::data::{DataFailure, Session};
use crate::{Error, Progress};

impl Project {
    /// Its connection and its observer.
    #[must_use]
    pub fn session(&self) -> Session {
        Session { client: self.client.clone(), observer: self.observer.clone() }
    }

    pub(super) async fn on_server<T: DeserializeOwned>(
        &self,
        step: &ReleaseData,
    ) -> Result<T, Error> {
        let request = Request::new(Method::POST, protocol::RELEASE_DATA)
            .query("namespace", &self.namespace)
            .query("project", &self.name);
        let request = request.json("application/json", step)?;
        self.session().perform(request).await
    }

    /// Its restore points, oldest first.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn restore_points(&self) -> Result<Vec<ReleasePoint>, Error> {
        self.on_server(&ReleaseData::List).await
    }
}

impl Basis {
    /// The names of the claims that may have data.
    pub(super) fn claims(&self) -> Vec<String> {
        let claims = self.live.iter().filter(|(key, claim)| {
            key.kind == Kind::PersistentVolumeClaim && !anonymous::is_empty(claim)
        });
        claims.map(|(key, _)| key.name.to_string()).collect()
    }

    /// Whether a target gives another image to a service with files of its own.
    fn opens_data(&self, target: &Target) -> bool {
        target.services.iter().any(|service| {
            let Some(workload) = service.workload().filter(|_| !service.is_scheduled()) else {
                return false;
            };
            let former = super::find(&self.live, &workload.key);
            let former = former.or_else(|| self.object(workload.key.kind, &service.name));
            let new = service.template();
            let is_other = |former| {
                let [new, former] = [&new, &Template::of(former)].map(Template::image);
                new.is_other_than(&former) || new.name == former.name && new.digest != former.digest
            };
            new.is_exclusive(&self.live) && former.is_some_and(is_other)
        })
    }

    /// Whether a target runs a one-time step.
    pub(super) fn migrates(&self, target: &Target) -> bool {
        let runs =
            |service: &Service| service.role != Role::Lasting && service.starts_pods(&self.live);
        target.services.iter().any(runs)
    }
}

impl Attempt {
    /// Takes a restore point if the target may change data. Without one, the release goes on with a warning.
    pub(super) async fn take_point(&mut self, target: &Target, limit: Option<Duration>) {
        self.release.opens_data = self.basis().opens_data(target);
        let claims = self.basis().claims();
        let changes_data = self.release.opens_data || self.basis().migrates(target);
        let has_former = self.basis().record.current().is_some();
        let Some(limit) = limit.filter(|_| changes_data && has_former && !claims.is_empty()) else {
            return;
        };
        let project = self.project();
        project.tell(Progress::Waiting("Taking a restore point...".to_owned()));
        let before = (&self.release).into();
        let step = ReleaseData::Take { before, claims };
        let began = Instant::now();
        let taken =
            timeout(limit, Box::pin(project.on_server::<Option<ReleasePoint>>(&step))).await;
        match taken.unwrap_or_else(|_| Err(DataFailure::Late(limit.as_secs()).into())) {
            Ok(None) => {}
            Ok(Some(point)) => project.tell(Progress::Note(format!(
                "Took a restore point of {} in {:.1}s.",
                point.claims.into_keys().collect::<Vec<_>>().join(", "),
                began.elapsed().as_secs_f32()
            ))),
            Err(error) => project.tell(Progress::Warning(format!(
                "this release has NO restore point, so `skiff rollback --with-data` cannot take it back: {error}"
            ))),
        }
    }
}
