//! Backup schedules, and the records of their runs and of restores. All are ConfigMaps and Secrets with reserved names,
//! which only administrators may change.

pub mod catalog;
pub mod clones;
pub mod contents;
pub mod daily;
pub mod drill;
mod location;
pub mod points;
mod records;
pub mod release_points;
pub mod retention;
mod schedule;
pub mod unsaved;

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use skiff_api::{Key, Kind, Millis, Object};
use skiff_objects::{Parse as _, Secret};

use crate::object::field::{At, Errors};
use crate::object::timestamp::is_future;
use crate::{Draft, Stamper, State, Write};
use catalog::Backup;
pub use location::{InvalidLocation, Location};
pub use records::{Damaged, RestoreRecord, Run, Status};
pub use schedule::{Images, Schedule};

/// The namespace of all these objects.
pub const NAMESPACE: &str = "kube-system";
/// The start of the name of a schedule's ConfigMap.
pub const SCHEDULE: &str = "skiff-backup-schedule-";
/// The start of the name of the Secret with a schedule's password.
pub const PASSWORD: &str = "skiff-backup-password-";
/// The start of the name of the ConfigMap with a [`RestoreRecord`].
pub const RESTORE: &str = "skiff-backup-restore-";
/// The start of the name of the Secret with a [`Status`]. It is a Secret because it may hold a hook's output.
const STATUS: &str = "skiff-backup-status-";
/// The delay after a failed run. It triples with each failure, because every attempt pauses containers.
const RETRY: Duration = Duration::from_secs(60);
/// Maximum length of a password. A longer file is probably not a password file.
pub const PASSWORD_BYTES_MAX: usize = 4096;

/// The key of a schedule's ConfigMap.
#[must_use]
pub fn schedule_key(name: &str) -> Key {
    Key::new(Kind::ConfigMap, NAMESPACE, &format!("{SCHEDULE}{name}"))
}

/// The key of the Secret with a schedule's password.
#[must_use]
pub fn password_key(name: &str) -> Key {
    Key::new(Kind::Secret, NAMESPACE, &format!("{PASSWORD}{name}"))
}

fn status_key(name: &str) -> Key {
    Key::new(Kind::Secret, NAMESPACE, &format!("{STATUS}{name}"))
}

/// Reads a password as restic reads a password file: a byte order mark selects the encoding, and surrounding white
/// space is dropped.
///
/// # Errors
/// Why the bytes are no password. The message never quotes them.
pub fn password(bytes: &[u8]) -> Result<String, &'static str> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = rest.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        String::from_utf16(&units.collect::<Option<Vec<_>>>()?).ok()
    };
    let decoded = match bytes {
        _ if bytes.len() > PASSWORD_BYTES_MAX => {
            return Err("the password is longer than 4096 bytes");
        }
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    match decoded.as_deref().filter(|text| !text.contains('\0')).map(str::trim) {
        None => Err("the password is not text; save it as UTF-8"),
        Some("") => Err("the password is empty"),
        Some(text) => Ok(text.to_owned()),
    }
}

/// The password in a schedule's Secret.
///
/// # Errors
/// Why there is none.
pub fn password_in(secret: &Secret) -> Result<String, &'static str> {
    password(&STANDARD.decode(secret.data().text("password")).unwrap_or_default())
}

/// The rest of an object's name, if it is in [`NAMESPACE`] and starts with `prefix`.
fn suffix<'v>(object: &At<'_, 'v>, prefix: &str) -> Option<&'v str> {
    let metadata = object.field("metadata");
    let name = metadata.field("name").text().strip_prefix(prefix);
    name.filter(|_| metadata.field("namespace").text() == NAMESPACE)
}

/// Validates a ConfigMap if it is a schedule.
pub(crate) fn validate_schedule(object: &At<'_, '_>, errors: &mut Errors) {
    if suffix(object, SCHEDULE).is_some() {
        Schedule::read(object, errors);
    }
}

/// Validates a Secret if it holds a schedule's password.
pub(crate) fn validate_password(object: &At<'_, '_>, errors: &mut Errors) {
    if let Some(Err(why)) =
        suffix(object, PASSWORD).and(object.value()).map(|secret| password_in(Secret::of(secret)))
    {
        errors.invalid_as(&object.field("data").key("password"), "<secret contents redacted>", why);
    }
}

/// A schedule as it is stored.
pub struct Stored {
    /// The schedule's name.
    pub name: String,
    /// The ConfigMap.
    pub object: Object,
    /// The settings, or why they are invalid. An older server stores them unchecked.
    pub schedule: Result<Schedule, String>,
    /// The results so far.
    pub status: Status,
}

impl Stored {
    /// The schedule with this name.
    #[must_use]
    pub fn get(state: &State, name: &str) -> Option<Self> {
        let object = state.get(&schedule_key(name))?.clone();
        let (value, mut errors) = (object.to_value(), Errors::default());
        let schedule = Schedule::read(&At::root(&value), &mut errors);
        let is_its = |secret: &&Object| {
            secret.meta().owners.iter().any(|owner| owner.uid == object.meta().uid)
        };
        let secret = state.get(&status_key(name)).filter(is_its);
        let mut status = match secret.map(|secret| Status::read(&secret.parse())) {
            None => Status::default(),
            Some(Ok(status)) => status,
            Some(Err(Damaged)) => {
                Status { repository: schedule.to.clone(), was_damaged: true, ..Status::default() }
            }
        };
        if status.repository != schedule.to {
            status = Status {
                requested: status.requested,
                served: status.served,
                repository: schedule.to.clone(),
                ..Status::default()
            };
        }
        let problems = || errors.lines().collect::<Vec<_>>().join("; ");
        Some(Self {
            name: name.to_owned(),
            schedule: errors.is_empty().then_some(schedule).ok_or_else(problems),
            object,
            status,
        })
    }

    /// When the next run is due; `None` if the schedule is suspended. A run that a leader change interrupted has left
    /// no record, so it is still due. A run that is dated in the future does not count.
    #[must_use]
    pub fn due(&self, now: Millis) -> Option<Millis> {
        let (schedule, status) = (self.schedule.as_ref().ok(), &self.status);
        let created = self.object.meta().created.min(now);
        if status.requested > status.served {
            return Some(created);
        }
        if schedule.is_some_and(|schedule| schedule.suspend) {
            return None;
        }
        let Some(run) = &status.last_run else {
            return Some(created);
        };
        let time = |text: &str| Millis::parse(text).unwrap_or(created);
        if is_future(time(&run.began).max(time(&run.ended)), now) {
            return Some(created);
        }
        let regular = schedule.and_then(|schedule| schedule.after(time(&run.began)));
        let retry = status
            .failures
            .checked_sub(1)
            .map(|earlier| time(&run.ended).after(RETRY * 3_u32.pow(earlier.min(5))));
        regular.into_iter().chain(retry).min()
    }

    /// Whether a run should begin.
    #[must_use]
    pub fn is_due(&self, now: Millis) -> bool {
        self.due(now).is_some_and(|due| due <= now)
    }

    /// The write that stores `self.status`.
    pub fn save(&self, state: &State, stamper: &mut Stamper) -> Option<Write> {
        let key = status_key(&self.name);
        let new = || Draft::new(key.kind, NAMESPACE, &key.name, stamper);
        state
            .get(&key)
            .map_or_else(new, Draft::of)
            .with_meta("ownerReferences", json!([]))
            .owned_by(&self.object)
            .with("type", "skiff.io/backup-status".into())
            .with("data", json!({"status": STANDARD.encode(json!(self.status).to_string())}))
            .write()
    }
}

fn named<'a>(state: &'a State, prefix: &str) -> Vec<(&'a str, &'a Object)> {
    let all = state.list(Kind::ConfigMap, Some(NAMESPACE));
    all.filter_map(|config_map| Some((config_map.key().name.strip_prefix(prefix)?, config_map)))
        .collect()
}

/// All schedules, by name.
#[must_use]
pub fn schedules(state: &State) -> Vec<Stored> {
    named(state, SCHEDULE).into_iter().filter_map(|(name, _)| Stored::get(state, name)).collect()
}

/// The backups that a schedule removes now. `origin` is the name of the cluster and of the schedule.
#[must_use]
pub fn expired<'a>(
    state: &State,
    origin: (&str, &str),
    all: &'a [Backup],
    now: Millis,
) -> Vec<&'a Backup> {
    let schedule = Stored::get(state, origin.1).and_then(|stored| stored.schedule.ok());
    let latest = all.iter().rfind(|backup| backup.origin() == origin && backup.began() <= now);
    let mut expired = match schedule.zip(latest) {
        // Otherwise the backups of a deleted namespace would be replaced by empty ones.
        Some((schedule, latest)) if schedule.namespaces.is_subset(&latest.namespaces) => {
            schedule.retention.expired(all, latest)
        }
        Some(_) | None => Vec::new(),
    };
    let needed = being_restored(state, now);
    expired.retain(|backup| needed.as_ref().is_ok_and(|needed| !needed.contains(&backup.id)));
    expired
}

/// The IDs of the backups that unfinished restores need.
///
/// # Errors
/// The key of a damaged record. It may name any backup.
pub fn being_restored(state: &State, now: Millis) -> Result<BTreeSet<String>, Key> {
    let mut needed = BTreeSet::new();
    for (key, record) in restores(state, now) {
        let record = record.map_err(|Damaged| key.clone())?;
        needed.extend(record.earlier);
        needed.insert(record.backup);
    }
    Ok(needed)
}

/// The records of unfinished restores.
pub fn restores(
    state: &State,
    now: Millis,
) -> impl Iterator<Item = (&Key, Result<RestoreRecord, Damaged>)> {
    named(state, RESTORE).into_iter().filter_map(move |(_, config)| {
        let record = RestoreRecord::read(&config.parse(), now);
        Some((config.key(), record.transpose()?))
    })
}

#[cfg(test)]
mod tests;
