//! Restores from a backup. A project's restore holds its lease, so that it never crosses a release.

use tokio::time::Instant;

use super::project::Project;
use crate::Error;
use crate::data::Repository;
use crate::data::restore::{self, Options, Report, Scope};

/// Restores from a repository. What fails after the first change is in the report.
///
/// # Errors
/// If it is refused before that, or the project stays busy.
pub async fn restore(
    repository: &Repository,
    scope: &Scope,
    options: &Options,
) -> Result<Report, Error> {
    let mut held = None;
    if let Scope::Project { namespace, name } = scope
        && !options.dry_run
    {
        let project = Project {
            client: repository.session.client.clone(),
            namespace: namespace.clone(),
            name: name.clone(),
            format_8_name: name.clone(),
            observer: repository.session.observer.clone(),
        };
        held = match project.hold(Instant::now() + options.timeout).await {
            // Without its namespace, the project has no command at work either.
            Err(Error::Request(error)) if error.is_not_found() => None,
            taken => Some(taken?),
        };
    }
    let report = restore::run(repository, scope, options).await;
    if let Some(held) = held {
        held.free().await;
    }
    report
}
