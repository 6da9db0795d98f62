//! The table of a project's releases.

use maud::{Markup, html};
use skiff_api::{Kind, Reason};
use skiff_diagnosis::applications::{Application, COMPOSE};
use skiff_engine::policy::release::{self, Outcome, Release, Standing};
use skiff_operations::Error;
use skiff_operations::release::Project;

use crate::action::Action;
use crate::api::Fetched;
use crate::view::View;
use crate::widgets::table::Table;
use crate::widgets::{offer, when};

/// `None` if the application has no releases that the user may read.
pub(super) async fn render(view: View<'_>, application: &Application) -> Fetched<Option<Markup>> {
    if application.origin != COMPOSE {
        return Ok(None);
    }
    let project = view.api.project(&application.namespace, &application.name);
    let read = async {
        let record = project.releases().await?;
        Ok((project.standing(&record).await?, record))
    };
    let (standing, record) = match Box::pin(read).await {
        Ok((_, record)) if record.items.is_empty() => return Ok(None),
        Ok(found) => found,
        Err(Error::Request(error)) if error.is(Reason::Forbidden) => return Ok(None),
        Err(Error::Request(error)) => return Err(error),
        Err(error) => return Ok(Some(html! { p.notice.warn { (error.to_string()) } })),
    };
    let current = record.current().map(|release| release.number);
    let mut table = Table::new(&["Release", "Commit", "By", "When", "Outcome", ""]);
    for release in record.items.iter().rev() {
        let standing = (Some(release.number) == current).then_some(standing);
        table.row(
            release.number,
            [
                html! { (release.number) },
                html! { code title=(release.source.commit) { (release.source.short()) } },
                html! { (release.user) },
                when(&release.time),
                outcome(release, standing),
                button(view, &project, release, standing),
            ],
        );
    }
    Ok(Some(table.card("Releases")))
}

fn outcome(release: &Release, standing: Option<Standing>) -> Markup {
    let tone = match (release.outcome, standing) {
        (Outcome::Succeeded, Some(Standing::Current)) => "good",
        (Outcome::Succeeded, None) => "plain",
        (Outcome::Succeeded | Outcome::Running, _) => "warn",
        (Outcome::Failed | Outcome::TakenBack | Outcome::Interrupted, _) => "bad",
    };
    crate::widgets::table::wrap(&html! {
        span.badge.(tone) { (release.describe(standing)) }
        @if !release.message.is_empty() { div.muted { (release.message) } }
        @for migration in &release.migrations {
            details { summary { (migration.describe()) } pre { (migration.output) } }
        }
    })
}

fn button(
    view: View<'_>,
    project: &Project,
    release: &Release,
    standing: Option<Standing>,
) -> Markup {
    if release.outcome != Outcome::Succeeded || standing == Some(Standing::Current) {
        return html! {};
    }
    let key = release::key(Kind::ConfigMap, &project.namespace, &project.name);
    let number = release.number.to_string();
    let fields = [("project", project.name.as_str()), ("release", &number)];
    offer(view, Action::Rollback, &key, &fields)
}
