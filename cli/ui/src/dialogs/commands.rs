//! The actions on data: backups, restores, clones and drills. Each runs an operation, and shows what it reports.

use std::collections::VecDeque;
use std::sync::Arc;

use maud::{Markup, html};
use skiff_api::{Key, Kind, Millis};
use skiff_objects::settings;
use skiff_operations::data::drill::{self, Runner};
use skiff_operations::data::recover::{self, Recovery};
use skiff_operations::data::restore::clone;
use skiff_operations::data::restore::{Options, Report, Scope};
use skiff_operations::data::{Repository, Session};
use skiff_operations::{Error, Progress, release};
use skiff_util::Chain;
use tokio::sync::mpsc;

use super::{Dialog, Invalid, Outcome, close};
use crate::action::Command;
use crate::link::Link;

/// How many of the last lines of output are shown.
const LINES_MAX: usize = 200;

/// What a form asks for.
#[derive(Debug)]
enum Task {
    /// The schedule.
    Backup(String),
    /// The schedule, and what to restore from it.
    Restore(Option<String>, Scope, Options),
    Clone(clone::Request),
    /// The namespace and the schedule.
    Drill(String, Option<String>),
    /// The claim, the location of its data, and whether its pods are replaced.
    Recover(Key, String, bool),
    /// The PersistentVolume.
    Purge(String),
}

fn choice(form: &Link, options: [(&str, &str); 2]) -> Markup {
    html! { @for (index, (value, label)) in options.into_iter().enumerate() {
        label { input type="radio" name="mode" value=(value) checked[form.get("mode") == value || (index == 0 && form.get("mode").is_empty())]; " " (label) }
    } }
}

/// The patterns and descriptions by which the browser checks a field before the command does.
const NAME: [&str; 2] =
    [r"[a-z0-9]([a-z0-9.\-]*[a-z0-9])?", "Lower-case letters, digits and dashes"];
const PERIOD: [&str; 2] = ["[1-9][0-9]*[smhd]", "Such as 4h or 3d"];

fn field(form: &Link, label: &str, name: &str, [pattern, hint]: [&str; 2]) -> Markup {
    html! { label { (label) " " input name=(name) required pattern=(pattern) title=(hint) spellcheck="false" value=(form.get(name)); } }
}

pub(super) fn inputs(command: Command, form: &Link) -> Markup {
    html! { @match command {
        Command::Clone => { (field(form, "New namespace", "new", NAME)) (field(form, "Delete it after", "ttl", PERIOD)) }
        Command::Restore if given(form, "project").is_some() => {
            (choice(form, [("project", "Return this project's code and data to this backup"), ("replace", "Return the whole namespace to it")]))
        }
        Command::Restore if form.kind() == Some(Kind::Namespace) => {
            (choice(form, [("replace", "Return the objects and the data to this backup, and restart the pods"), ("missing", "Restore only what is missing")]))
        }
        Command::Restore => {
            (choice(form, [("copy", "Restore as a new claim"), ("replace", "Replace this claim's data, and restart its pods")]))
            (field(form, "Name of the new claim", "new", NAME))
        }
        Command::Recover => {
            (choice(form, [("restart", "Restart the pods that use the claim"), ("refuse", "Only if no pod uses the claim")]))
        }
        Command::Backup | Command::Drill | Command::Purge => {}
    } }
}

fn given(form: &Link, name: &str) -> Option<String> {
    Some(form.get(name).to_owned()).filter(|text| !text.is_empty())
}

fn restore(key: Key, form: &Link) -> Result<Task, Invalid> {
    let project = given(form, "project").filter(|_| form.get("mode") == "project");
    let replaces = form.get("mode") == "replace" || project.is_some();
    let scope = if let Some(name) = project {
        let namespace = key.name.to_string();
        Scope::Project { namespace, name }
    } else if key.kind == Kind::Namespace {
        let from = key.name.to_string();
        Scope::Namespace { to: from.clone(), from }
    } else if replaces {
        Scope::Claim { to: key.clone(), from: key }
    } else {
        let new = given(form, "new").filter(|new| **new != *key.name);
        let to = Key::new(key.kind, &key.namespace, &new.ok_or(Invalid::NoName)?);
        Scope::Claim { from: key, to }
    };
    let options = Options {
        id: given(form, "id"),
        overwrite: replaces,
        restarts_pods: replaces,
        ..Options::default()
    };
    Ok(Task::Restore(given(form, "schedule"), scope, options))
}

impl Task {
    fn of(command: Command, form: &Link) -> Result<Self, Invalid> {
        let key = || form.key().ok_or(Invalid::NoObject);
        Ok(match command {
            Command::Backup => Self::Backup(form.get("id").to_owned()),
            Command::Restore => restore(key()?, form)?,
            Command::Clone => {
                let at = given(form, "at").map(|at| Millis::parse(&at).ok_or(Invalid::NoObject));
                let ttl = settings::CLONE_TTL.parse(form.get("ttl")).filter(|ttl| !ttl.is_zero());
                Self::Clone(clone::Request {
                    original: key()?.name.to_string(),
                    new: form.get("new").to_owned(),
                    at: at.transpose()?,
                    schedule: given(form, "schedule"),
                    ttl: ttl.ok_or(Invalid::Period)?,
                    ..clone::Request::default()
                })
            }
            Command::Drill => Self::Drill(key()?.name.to_string(), given(form, "schedule")),
            Command::Recover => {
                Self::Recover(key()?, form.get("from").to_owned(), form.get("mode") == "restart")
            }
            Command::Purge => {
                let volume = form.get("from").strip_prefix("pv/");
                Self::Purge(volume.ok_or(Invalid::NoObject)?.to_owned())
            }
        })
    }

    const fn effect(&self) -> &'static str {
        match self {
            Self::Backup(_) => {
                "Runs the schedule now. Containers that write to a local claim are paused briefly."
            }
            Self::Restore(_, Scope::Claim { .. }, Options { overwrite: true, .. }) => {
                "Replaces the claim's data, and restarts the pods that use it. The present data is kept as a copy."
            }
            Self::Restore(_, Scope::Claim { .. }, _) => {
                "Creates a new claim with the data of this backup."
            }
            Self::Restore(_, _, Options { overwrite: true, .. }) => {
                "Replaces existing objects, and keeps no copy of them. Replaces the data of all claims at once, and restarts their pods. The present data is kept as a copy."
            }
            Self::Restore(..) => {
                "Creates the objects and claims that are missing. Existing ones stay as they are, with their present data."
            }
            Self::Clone(_) => {
                "Copies the namespace with its data into a new, isolated namespace. The original stays as it is."
            }
            Self::Drill(..) => {
                "Restores the newest backup in a temporary clone, checks it, and deletes the clone."
            }
            Self::Recover(..) => {
                "Gives the claim this data. Its present data is kept, as a copy or in the trash."
            }
            Self::Purge(_) => "Deletes this data for good. It cannot be undone.",
        }
    }

    /// Whether it deletes or replaces data.
    const fn is_dangerous(&self) -> bool {
        matches!(
            self,
            Self::Restore(_, _, Options { overwrite: true, .. })
                | Self::Recover(..)
                | Self::Purge(_)
        )
    }

    /// Returns what has failed after it began.
    async fn perform(self, session: Session) -> Result<Vec<String>, Error> {
        let tell = |line| (session.observer)(Progress::Done(line));
        let warn = |line| (session.observer)(Progress::Warning(line));
        let report: Option<Report> = match self {
            Self::Backup(schedule) => {
                let run = session.back_up(Some(&schedule)).await?;
                if let Some(backup) = run.backup {
                    tell(format!("Backup {} is {}.", backup.id, backup.verdict()));
                    backup.omissions().into_iter().for_each(warn);
                }
                return Ok(run.errors);
            }
            Self::Restore(schedule, scope, options) => {
                let repository = Repository::of(&session, schedule.as_deref(), None).await?;
                Some(Box::pin(release::restore(&repository, &scope, &options)).await?)
            }
            Self::Clone(request) => {
                Some(Box::pin(release::create_clone(&session, &request)).await?)
            }
            Self::Drill(namespace, schedule) => {
                let mut settings = drill::settings(&session, &namespace).await?;
                settings.schedule = schedule.or(settings.schedule);
                let outcome =
                    Box::pin(drill::run(&session, &namespace, settings, Runner::User)).await?;
                if outcome.failure.is_some() {
                    return Ok(vec![outcome.verdict()]);
                }
                tell(outcome.verdict());
                None
            }
            Self::Recover(claim, from, restarts_pods) => {
                let scope = Scope::Claim { from: claim.clone(), to: claim.clone() };
                let held =
                    Box::pin(release::Leases::take(&session, &scope, skiff_operations::data::WAIT))
                        .await?;
                let leases = held.ids();
                let recovery = Recovery {
                    session: session.clone(),
                    claim,
                    node: None,
                    restarts_pods,
                    leases,
                    accepted: Vec::new(),
                };
                let report = Box::pin(recovery.run(Some(from))).await;
                held.free().await;
                report?
            }
            Self::Purge(volume) => recover::purge(&session, &volume).await.map(|()| None)?,
        };
        let Some(report) = report else {
            return Ok(Vec::new());
        };
        report.lines().into_iter().for_each(tell);
        report.warnings.into_iter().for_each(warn);
        Ok(report.errors)
    }
}

fn line(progress: Progress) -> Option<String> {
    match progress {
        Progress::Note(text) | Progress::Done(text) | Progress::Waiting(text) => Some(text),
        Progress::Warning(text) => Some(format!("Warning: {text}")),
        Progress::Output(bytes) => Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()),
        Progress::Written(..)
        | Progress::Deleted(_)
        | Progress::Ready(_)
        | Progress::Adopted(_)
        | Progress::Problem { .. }
        | Progress::BadAnswer { .. }
        | Progress::Unchecked(_)
        | Progress::Failing(_)
        | Progress::TakingBack(_)
        | Progress::Copied(_) => None,
    }
}

fn output(lines: &VecDeque<String>) -> Markup {
    html! { @if !lines.is_empty() { pre.output { @for line in lines { (line) "\n" } } } }
}

impl Dialog<'_> {
    /// Shows what a task reports while it runs. Returns whether it succeeded, and that output.
    async fn follow(&self, task: Task) -> Outcome<(bool, Markup)> {
        let (sender, mut reported) = mpsc::unbounded_channel();
        let session = Session {
            client: self.client(),
            observer: Arc::new(move |progress| drop(line(progress).map(|line| sender.send(line)))),
        };
        // A task of its own, so that closing the dialog does not interrupt it.
        let work = tokio::spawn(Box::pin(task.perform(session)));
        let mut lines = VecDeque::new();
        loop {
            self.show(&html! { p role="status" { "Running. It goes on if you close this dialog." } (output(&lines)) footer { (close("Close")) } });
            let Some(line) = reported.recv().await else {
                break;
            };
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            if lines.back() != Some(&line) {
                lines.push_back(line);
            }
        }
        let errors = work.await?.unwrap_or_else(|error| vec![Chain(&error).to_string()]);
        lines.extend(errors.iter().map(|error| format!("error: {error}")));
        Ok((errors.is_empty(), output(&lines)))
    }

    pub(super) async fn preview(&self, command: Command) -> Outcome<()> {
        let task = Task::of(command, &self.form)?;
        let effect = task.effect();
        let is_dangerous = task.is_dangerous();
        let (is_possible, trial) = match task {
            Task::Restore(schedule, scope, mut options) => {
                options.dry_run = true;
                self.follow(Task::Restore(schedule, scope, options)).await?
            }
            Task::Backup(_)
            | Task::Clone(_)
            | Task::Drill(..)
            | Task::Recover(..)
            | Task::Purge(_) => (true, html! {}),
        };
        let content = html! { div.plan {
            p.notice.(if is_dangerous || !is_possible { "bad" } else { "good" }) { @if is_possible { (effect) } @else { "This restore is not possible." } }
            (trial)
        } };
        let label = match (self.action.deletes(), is_dangerous) {
            (true, _) => "Confirm and delete",
            (false, true) => "Confirm and replace",
            (false, false) => "Confirm",
        };
        self.ask(&content, is_possible.then_some(label), is_dangerous);
        Ok(())
    }

    pub(super) async fn run(&self, command: Command) -> Outcome<()> {
        let (has_succeeded, output) = self.follow(Task::of(command, &self.form)?).await?;
        let new = self.form.get("new");
        self.show(&html! {
            @if has_succeeded { p.result role="status" { "Done." } } @else { p.error role="alert" { "The command has failed." } }
            (output)
            footer {
                @if has_succeeded && command == Command::Clone { a.button href=(Link::default().with("ns", new)) { "Open " (new) } }
                @if !has_succeeded && !self.inputs().0.is_empty() { button name="step" value="back" { "Back" } }
                (close("Close"))
            }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_without_a_name_of_its_own_does_not_replace_the_claim() {
        let task = |rest: &str| {
            Task::of(Command::Restore, &Link::parse(&format!("?kind=pvc&in=a&name=c&{rest}")))
        };
        assert!(task("mode=copy").is_err());
        assert!(task("mode=copy&new=c").is_err());
        assert!(!task("mode=copy&new=d").unwrap().is_dangerous());
        assert!(task("mode=replace&new=d").unwrap().is_dangerous());
    }

    #[test]
    fn a_project_is_restored_without_the_rest_of_its_namespace() {
        let form = Link::parse("?kind=namespaces&name=a&project=shop&mode=project");
        let task = Task::of(Command::Restore, &form).unwrap();
        let is_own = |scope: &Scope| matches!(scope, Scope::Project { namespace, name } if namespace == "a" && name == "shop");
        assert!(
            matches!(&task, Task::Restore(_, scope, options) if is_own(scope) && options.restarts_pods)
        );
    }
}
