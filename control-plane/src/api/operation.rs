//! The query parameters by which a write says that it is a step of an operation, such as a release.

use skiff_api::{Reason, Revision};
use skiff_engine::State;
use skiff_engine::policy::release::{UNDOES_PARAMETER, lease_of};
use skiff_records::lease::{LEASE_PARAMETER, LeaseId};

use super::Call;
use crate::http::response::{Refused, refuse};

impl Call {
    /// The command that this write helps to undo.
    pub(super) fn undoes(&self) -> Option<Revision> {
        self.query.get(UNDOES_PARAMETER)?.parse().ok().map(Revision)
    }

    /// Refuses the write of an operation that has lost its lease, or that may not undo the command that it names.
    pub(super) async fn check_operation(&self, state: &State) -> Result<(), Refused> {
        // An object outside namespaces, such as the volume of a staged copy, belongs to no project.
        if let Some(namespace) = self.target.namespace.as_deref()
            && let Some(parameter) = self.query.get(LEASE_PARAMETER)
            && lease_of(state, &LeaseId::from_parameter(namespace, parameter)).is_none()
        {
            let message = "another command has taken over the project";
            return Err(refuse(Reason::Expired, message));
        }
        let Some(id) = self.undoes().filter(|_| self.author().is_some()) else {
            return Ok(());
        };
        let viewer = self.who.viewer(state.clone());
        let found = self.api.analyze(&viewer, move |past| past.command(id));
        Box::pin(found).await??;
        Ok(())
    }
}
