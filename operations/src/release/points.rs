//! Asks the server for the steps of a release that need an administrator, such as taking its restore point.

use http::Method;
use serde::de::DeserializeOwned;
use skiff_api::protocol;
use skiff_backup::wire::ReleaseData;
use skiff_client::Request;
use skiff_records::points::ReleasePoint;
use skiff_records::release::Record;

use super::basis::KEPT;
use super::project::Project;
use crate::Error;
use crate::data::Session;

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

    /// The restore points of its releases, and then the daily ones, each oldest first.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn restore_points(&self) -> Result<Vec<ReleasePoint>, Error> {
        self.on_server(&ReleaseData::List).await
    }

    /// Marks the releases whose code the daily points need, if a command may prune the record: it adds at most two good
    /// releases. If the server does not tell, the marks stay.
    pub(super) async fn mark_daily_points(&self, record: &mut Record) {
        if record.good().count() + 2 <= KEPT {
            return;
        }
        let Ok(points) = self.restore_points().await else {
            return;
        };
        let daily = points.iter().filter(|point| point.is_daily);
        let needed: Vec<_> =
            daily.filter_map(|point| Some(point.release_in(record)?.number)).collect();
        for release in &mut record.items {
            release.has_daily_point = needed.contains(&release.number);
        }
    }
}
