//! The dialogs that change something: a form if the action needs one, then what it would do, and only then the change.

mod commands;
mod drain;
mod editor;
mod rollback;
mod writes;

use maud::{Markup, html};
use skiff_api::finding::Reference;
use tokio::sync::watch;

pub use self::writes::to_request;
use crate::action::{Action, Write};
use crate::api::Api;
use crate::link::Link;

type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A mistake in a form.
#[derive(Debug, thiserror::Error)]
enum Invalid {
    #[error("the link names no object")]
    NoObject,
    #[error("the new claim needs a name")]
    NoName,
    #[error("write a time such as 4h or 3d")]
    Period,
    #[error("the replicas must be a whole number")]
    Replicas,
    #[error("the text must be exactly one object")]
    NotOneObject,
    #[error("the text has no object")]
    Empty,
    #[error("someone else has changed {0} meanwhile")]
    Changed(String),
    #[error("this fix is no longer offered")]
    FixGone,
    #[error("{place}: the cluster has no kind {kind:?} in {version:?}")]
    UnknownKind { place: String, kind: String, version: String },
    #[error("stringData.{0} must be text; put its value in quotes")]
    NotText(String),
}

/// An open dialog.
struct Dialog<'a> {
    api: &'a Api,
    action: Action,
    /// Its fields.
    form: Link,
    browser: &'a watch::Sender<Markup>,
}

/// Takes the step that `form` names. Its page is the action.
pub(crate) async fn respond(api: &Api, form: &Link, browser: &watch::Sender<Markup>) {
    let Some(action) = Action::by_path(&form.page) else {
        browser.send_replace(
            html! { p.error { "There is no such action." } footer { (close("Close")) } },
        );
        return;
    };
    let mut dialog = Dialog { api, action, form: form.clone(), browser };
    let outcome = match (form.get("step"), action) {
        ("" | "back", _) if !dialog.inputs().0.is_empty() => {
            dialog.open(form.get("step").is_empty()).await
        }
        (_, Action::Rollback) => Box::pin(dialog.roll_back()).await,
        (_, Action::Write(Write::Undo)) => Box::pin(dialog.undo()).await,
        ("apply", Action::Write(write)) => Box::pin(dialog.apply(write)).await,
        ("apply", Action::Command(command)) => dialog.run(command).await,
        (_, Action::Write(write)) => Box::pin(dialog.forecast(write)).await,
        (_, Action::Command(command)) => dialog.preview(command).await,
    };
    if form.get("step") == "apply" {
        api.memo.clear();
    }
    if let Err(error) = outcome {
        dialog.show_form(
            &html! { p.error role="alert" { (skiff_util::Chain(&*error).to_string()) } },
        );
    }
}

fn close(label: &str) -> Markup {
    html! { button type="button" data-close { (label) } }
}

impl Dialog<'_> {
    /// A client whose writes are one command in the journal.
    fn client(&self) -> skiff_client::Client {
        let program = format!("skiff ui {}", self.action.path());
        self.api.client.for_command(&program)
    }

    fn inputs(&self) -> Markup {
        match self.action {
            Action::Write(write) => writes::inputs(write, &self.form),
            Action::Command(command) => commands::inputs(command, &self.form),
            Action::Rollback => html! {},
        }
    }

    async fn open(&mut self, is_new: bool) -> Outcome<()> {
        if let Action::Write(write) = self.action
            && is_new
        {
            self.form = writes::prefill(self.api, write, &self.form).await?;
        }
        self.show_form(&html! {});
        Ok(())
    }

    fn show_form(&self, above: &Markup) {
        self.show(&html! {
            (above) (self.inputs())
            footer { (close("Cancel")) @if !self.inputs().0.is_empty() { button.primary name="step" value="plan" { "Show plan" } } }
        });
    }

    /// Shows what would happen. Without a `label` there is nothing to confirm.
    fn ask(&self, content: &Markup, label: Option<&str>, is_dangerous: bool) {
        self.show(&html! {
            (content)
            footer {
                (close("Cancel"))
                @if !self.inputs().0.is_empty() { button name="step" value="back" { "Back" } }
                @if let Some(label) = label { button.primary.danger[is_dangerous] name="step" value="apply" { (label) } }
            }
        });
    }

    /// A visible field overrides the hidden one of its name.
    fn show(&self, content: &Markup) {
        let form = &self.form;
        self.browser.send_replace(html! {
            form data-target={ "/" (form.page) } {
                h2 #dialog-title { (self.action.label()) @if let Some(key) = form.key() { ": " (Reference::from(&key)) } @else if !form.get("id").is_empty() { ": " (form.get("id")) } }
                @for (name, value) in form.parameters().filter(|(name, _)| *name != "step") { input type="hidden" name=(name) value=(value); }
                (content)
            }
        });
    }
}
