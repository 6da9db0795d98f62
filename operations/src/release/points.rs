//! Asks the server for the steps of a release that need an administrator, such as taking its restore point.

use http::Method;
use serde::de::DeserializeOwned;
use skiff_api::protocol;
use skiff_backup::wire::ReleaseData;
use skiff_client::Request;
use skiff_records::points::ReleasePoint;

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

    /// Its restore points, oldest first.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn restore_points(&self) -> Result<Vec<ReleasePoint>, Error> {
        self.on_server(&ReleaseData::List).await
    }
}
