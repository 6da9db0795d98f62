//! Takes a project's daily restore point. It never makes a command wait: it gives way, and begins again afterwards.

use std::io;
use std::time::Duration;

use skiff_api::Key;
use skiff_backup::space::DAILY_RESERVE_PERCENT;
use skiff_engine::State;
use tokio::time::sleep;

use super::points::Project;
use super::policy::daily::{self, Covered, Failure};
use super::policy::release_points::{Points, ReleaseId, ReleasePoint};
use super::{Backups, UNRECORDED_DELAY, shorten};
use crate::http::progress::Progress;
use crate::util::now;

/// The interval at which a point in progress looks for a command.
const WATCH_EVERY: Duration = Duration::from_millis(250);
/// The longest attempt. The projects share one queue, so a node that hangs must not keep it.
const ATTEMPT_MAX: Duration = Duration::from_secs(3 * 3600);

/// Whether no command has touched the project since a point began, and none is about to.
fn is_undisturbed(covered: &Covered, state: &State) -> bool {
    !covered.is_busy(state, now()) && Covered::of(state, &covered.record).as_ref() == Some(covered)
}

impl Backups {
    /// Takes the point of the project with this record if it is still due, and returns the delay after which it may run again.
    pub(super) async fn take_daily_point(&self, record: &Key) -> Duration {
        let store = &self.transfer.store;
        let _turn = self.turns.take(&record.namespace).await;
        let Some(covered) = daily::due(&store.state(), record, now()) else {
            return Duration::ZERO;
        };
        let project = Project {
            backups: self.clone(),
            namespace: record.namespace.to_string(),
            name: covered.project.clone(),
            progress: Progress::new(),
        };
        let disturbed = async {
            while is_undisturbed(&covered, &store.state()) {
                sleep(WATCH_EVERY).await;
            }
        };
        let taken = tokio::select! {
            taken = Box::pin(project.take_daily(&covered)) => taken,
            () = sleep(ATTEMPT_MAX) => Err(io::ErrorKind::TimedOut.into()),
            () = disturbed => Ok(()),
        };
        if let Err(error) = taken
            && is_undisturbed(&covered, &store.state())
        {
            project.note_failure(&error).await;
        }
        // There may have been nothing to save, or no way to record the result.
        daily::due(&store.state(), record, now()).map_or(Duration::ZERO, |_| UNRECORDED_DELAY)
    }
}

impl Project {
    async fn take_daily(&self, covered: &Covered) -> io::Result<()> {
        let before = ReleaseId { number: covered.next_number, revision: self.state().revision().0 };
        let subjects = self.subjects(covered.claims.keys().collect()).await;
        if subjects.is_empty() {
            return Ok(());
        }
        self.check_room(&subjects, DAILY_RESERVE_PERCENT).await?;
        let point = ReleasePoint { before, is_daily: true, ..ReleasePoint::default() };
        self.fill(point, &subjects, None, |state| is_undisturbed(covered, state)).await.map(drop)
    }

    async fn note_failure(&self, error: &io::Error) {
        let message = shorten(&error.to_string());
        let note = |points: &mut Points| {
            points.daily_failure =
                Some(Failure::after(points.daily_failure.as_ref(), &message, now()));
            Vec::new()
        };
        let is_recorded = self.change(note).await.is_ok();
        let Self { namespace, name: project, .. } = self;
        tracing::warn!(namespace, project, %error, is_recorded, "cannot take a daily restore point");
    }
}
