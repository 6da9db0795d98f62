//! Finds out whether a command in the journal is a release. Such a command is undone by a rollback.

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, protocol};
use skiff_client::{Client, ClientError, Request};
use skiff_diagnosis::plan::Plan;
use skiff_engine::journal::CommandView;
use skiff_objects::AnyObject as _;
use skiff_records::release::{Action, LABEL, PREFIX, Record, UNDOES_PARAMETER};

use super::back::Goal;
use super::project::Project;
use crate::objects::write::{Desired, Form, Reach};
use crate::{Error, Observer, Refusal};

/// The journal's name for `skiff compose down`, which may write a record but is no release.
pub const DOWN_PROGRAM: &str = "skiff compose down";
/// The ConfigMap that a deployment writes if it fails before its attempt, or after a good release.
const REFUSED: &str = "releases-refused";

/// How a command is undone.
pub enum Undo {
    /// By reversing its writes.
    Journal,
    /// It is a deployment that has failed outside its attempt.
    Refused,
    /// By a rollback.
    Release {
        /// The project. Its writes mark the command as undone.
        project: Project,
        /// What to return to.
        goal: Goal,
        /// The command.
        command: Box<CommandView>,
    },
}

#[derive(Deserialize)]
struct Commands {
    items: Vec<CommandView>,
}

/// Makes a deployment that has failed outside its attempt the user's last command. Otherwise, the `undo` in
/// `skiff deploy || skiff undo --yes` would take back the last good release.
///
/// # Errors
/// If the request fails.
pub async fn note_refusal(client: &Client, namespace: &str) -> Result<(), ClientError> {
    let data = json!({"attempt": format!("{:016x}", rand::random::<u64>())});
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": REFUSED}, "data": data});
    let key = Key::new(Kind::ConfigMap, namespace, REFUSED);
    let note = Desired::new(key, value, Form::Manifest);
    note.write(client, Reach::Store).await.map(drop)
}

impl Undo {
    /// `answer` is the server's plan for undoing the command, or its refusal.
    ///
    /// # Errors
    /// If a request fails, or the command's release is no longer kept.
    pub async fn of(
        client: &Client,
        answer: &Result<Plan, ClientError>,
        observer: Observer,
    ) -> Result<Self, Error> {
        let command = match answer {
            Ok(plan) => plan.undoes.clone(),
            Err(error) => refused_command(client, error).await?,
        };
        let Some((command, action)) = command.and_then(with_action) else {
            return Ok(Self::Journal);
        };
        let written = command.objects.iter().filter(|reference| reference.kind == "ConfigMap");
        let mut written = written
            .filter(|reference| reference.name == REFUSED || reference.name.starts_with(PREFIX));
        let key = match written.next() {
            None => return Ok(Self::Journal),
            Some(object) if object.name == REFUSED => return Ok(Self::Refused),
            Some(object) => Key::new(Kind::ConfigMap, &object.namespace, &object.name),
        };
        let Some(stored) = client.get_opt::<Value>(&key).await? else {
            return Ok(Self::Refused);
        };
        let record = Record::read(&stored).unwrap_or_default();
        let number = number_of(&record, command.id).ok_or(Refusal::NoEarlierRelease)?;
        // An undo by the server may also have written the record.
        if !record.items.iter().any(|release| release.number == number && release.action == action)
        {
            return Ok(Self::Journal);
        }
        let name = stored.metadata().labels().get(LABEL).map(str::to_owned).unwrap_or_default();
        let project = Project {
            client: client.with_query(UNDOES_PARAMETER, command.id.to_string()),
            namespace: key.namespace.to_string(),
            format_8_name: name.clone(),
            name,
            observer,
        };
        Ok(Self::Release { project, goal: Goal::Before(number), command: Box::new(command) })
    }
}

/// A command that can make a release, with the action that it records.
fn with_action(command: CommandView) -> Option<(CommandView, Action)> {
    let action = match command.program.strip_prefix("skiff ")? {
        "deploy" | "compose" => Action::Deploy,
        "rollback" | "undo" | "ui rollback" | "ui undo" => Action::Rollback,
        _ => return None,
    };
    Some((command, action))
}

/// The command that a refusal is about. A later change of its record is such a refusal.
async fn refused_command(
    client: &Client,
    error: &ClientError,
) -> Result<Option<CommandView>, ClientError> {
    let details = error.status().and_then(|status| status.details.as_ref());
    let Some(id) = details.and_then(|details| details.name.parse::<u64>().ok()) else {
        return Ok(None);
    };
    let all: Commands = client.json(Request::get(protocol::JOURNAL_COMMANDS)).await?;
    Ok(all.items.into_iter().find(|command| command.id == id))
}

/// The number of the release that the command with this ID has made.
pub(super) fn number_of(record: &Record, id: u64) -> Option<u32> {
    let began = record.items.iter().filter(|release| release.revision <= id);
    // The first command may have created the namespace before it took the lease.
    let number = began.map(|release| release.number).max().unwrap_or(1);
    let is_kept = |number| record.items.iter().any(|release| release.number == number);
    let is_last = record.items.iter().all(|release| release.number <= number);
    // If the next one is no longer kept, the command may have made that.
    (is_kept(number) && (is_last || is_kept(number + 1))).then_some(number)
}
