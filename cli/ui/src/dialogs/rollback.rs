//! The dialogs that return a project to an earlier release: *Roll back*, and *Undo* of a release.

use std::sync::Arc;
use std::time::Duration;

use maud::html;
use skiff_operations::release::{Goal, Project, Return, RollbackOptions, Undo};
use skiff_operations::{Observer, Progress};
use skiff_util::Chain;

use super::{Dialog, Invalid, Outcome, close, writes};
use crate::action::Write;
use crate::widgets::reports;

/// How long the services may take to become ready, as for `skiff rollback`.
const TIMEOUT: Duration = Duration::from_secs(300);

impl Dialog<'_> {
    pub(super) async fn roll_back(&self) -> Outcome<()> {
        let key = self.form.key().ok_or(Invalid::NoObject)?;
        let number = self.form.get("release").parse().map_err(|_| Invalid::NoObject)?;
        let project = self.api.project(&key.namespace, self.form.get("project"));
        let project = Project { client: self.client(), observer: self.observer(), ..project };
        Box::pin(self.return_to(project, Goal::Number(number))).await
    }

    pub(super) async fn undo(&self) -> Outcome<()> {
        let client = self.client();
        let answer = client.json(writes::undo(&self.form)?.query("dryRun", "All")).await;
        match Box::pin(Undo::of(&client, &answer, self.observer())).await? {
            Undo::Release { project, goal, .. } => Box::pin(self.return_to(project, goal)).await,
            _ if self.form.get("step") == "apply" => Box::pin(self.apply(Write::Undo)).await,
            Undo::Journal | Undo::Refused => Box::pin(self.forecast(Write::Undo)).await,
        }
    }

    /// Shows what the operation waits for.
    fn observer(&self) -> Observer {
        let browser = self.browser.clone();
        let title = self.action.label();
        Arc::new(move |progress| {
            if let Progress::Waiting(why) = progress {
                browser.send_replace(html! {
                    form { h2 #dialog-title { (title) } p role="status" { (why) } footer { (close("Close")) } }
                });
            }
        })
    }

    async fn return_to(&self, project: Project, goal: Goal) -> Outcome<()> {
        let rollback = Box::pin(project.plan_rollback(goal)).await?;
        let decision = rollback.decision;
        if self.form.get("step") != "apply" {
            let content =
                html! { p { (decision.question(&project.name)) } (reports::plan(&rollback.plan)) };
            let label = (decision.to != Return::Nothing).then_some("Confirm");
            self.ask(&content, label, reports::is_dangerous(&rollback.plan));
            return Ok(());
        }
        // A task of its own, so that closing the dialog does not interrupt the release.
        let work = tokio::spawn(async move {
            Box::pin(project.carry_out(decision, RollbackOptions::new(TIMEOUT))).await
        });
        self.show(&html! {
            @match work.await? {
                Ok((_, result)) => p.result role="status" { (result) },
                Err(failure) => {
                    p.error role="alert" { (Chain(&failure.error).to_string()) }
                    @for line in failure.advice() { p { (line) } }
                }
            }
            footer { (close("Close")) }
        });
        Ok(())
    }
}
