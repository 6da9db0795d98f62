//! The parts of a record that may have a password: what programs have printed, and a migration's command. They are stored
//! in a Secret, because more users read the record than the logs. Pure.

use std::collections::BTreeMap;
use std::mem::take;

use serde::{Deserialize, Serialize};
use skiff_diagnosis::credentials::has_password;
use skiff_records::release::{Outcome, Record};

/// What the record has in place of a command with a password.
const HIDDEN: &str = "<hidden>";

/// By the number of the release.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Details(BTreeMap<u32, OfRelease>);

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct OfRelease {
    message: String,
    /// That of each migration.
    outputs: Vec<String>,
    migrate: Option<String>,
}

impl Details {
    /// Takes them out of a record.
    pub(super) fn take(record: &mut Record) -> Self {
        let mut all = BTreeMap::new();
        for release in &mut record.items {
            let own = OfRelease {
                message: take(&mut release.message),
                outputs: release.migrations.iter_mut().map(|run| take(&mut run.output)).collect(),
                migrate: has_password(&release.migrate)
                    .then(|| std::mem::replace(&mut release.migrate, HIDDEN.to_owned())),
            };
            if own != OfRelease::default() {
                all.insert(release.number, own);
            }
        }
        Self(all)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a stored record may have any.
    pub(super) fn are_missing_from(record: &Record) -> bool {
        record.items.iter().any(|release| {
            release.outcome != Outcome::Succeeded
                || !release.migrations.is_empty()
                || release.migrate == HIDDEN
        })
    }

    /// Puts them back. What an earlier version has left in the record itself stays.
    pub(super) fn add_to(mut self, record: &mut Record) {
        for release in &mut record.items {
            let own = self.0.remove(&release.number).unwrap_or_default();
            let outputs = release.migrations.iter_mut().map(|run| &mut run.output).zip(own.outputs);
            for (field, text) in outputs.chain([(&mut release.message, own.message)]) {
                if field.is_empty() {
                    *field = text;
                }
            }
            if let Some(command) = own.migrate
                && release.migrate == HIDDEN
            {
                release.migrate = command;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skiff_records::release::{Migration, Release};

    use super::*;

    #[test]
    fn a_record_loses_its_passwords_and_gets_them_back() {
        let release = Release {
            number: 3,
            message: "it said hunter2".into(),
            migrate: "migrate --password hunter2".into(),
            migrations: vec![Migration { output: "hunter2".into(), ..Migration::default() }],
            ..Release::default()
        };
        let plain = Release { number: 4, migrate: "migrate".into(), ..Release::default() };
        let whole = Record { items: vec![release, plain], ..Record::default() };
        let mut record = whole.clone();
        let details = serde_json::json!(Details::take(&mut record));
        assert!(!record.to_data().to_string().contains("hunter2"));
        assert_eq!(record.items[1], whole.items[1]);
        Details::deserialize(details).unwrap().add_to(&mut record);
        assert_eq!(record, whole);
    }
}
