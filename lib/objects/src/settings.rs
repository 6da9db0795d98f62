//! The `skiff.io` annotations that users set, each with its kinds, type, range and default. Admission, every reader, the
//! finding about a stored invalid value and `docs/annotations.md` all come from the one table. An invalid value reads
//! as absent.

pub mod form;
mod table;

use serde_json::Value;
use skiff_api::{Kind, Object};

use self::form::Form;
pub use self::table::*;
use crate::{AnyObject as _, Parse as _};

/// An annotation whose values have the form `F`.
pub struct Setting<F> {
    /// The annotation's key.
    pub key: &'static str,
    kinds: &'static [Kind],
    form: F,
    /// Empty if it has none.
    default: &'static str,
    /// For the reference page.
    effect: &'static str,
    is_protection: bool,
}

impl<F: Form> Setting<F> {
    /// The value of a text, if it is valid.
    pub fn parse(&self, text: &str) -> Option<F::Value> {
        self.form.parse(text)
    }

    /// The value that an object or a template gives.
    pub fn given(&self, object: &Value) -> Option<F::Value> {
        self.parse(object.metadata().annotations().get(self.key)?)
    }

    /// Like [`Self::given`], and cheap for a stored object that lacks the setting.
    pub fn stored(&self, object: &Object) -> Option<F::Value> {
        self.parse(&object.annotation(self.key)?)
    }

    /// The value that applies to an object: its own, or else the default.
    pub fn of(&self, object: &Value) -> F::Value
    where
        F::Value: Default,
    {
        self.given(object).unwrap_or_else(|| self.default())
    }

    /// The default, or the type's empty value if there is none.
    pub fn default(&self) -> F::Value
    where
        F::Value: Default,
    {
        self.parse(self.default).unwrap_or_default()
    }
}

/// A text is not a valid value of a setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be {expected}")]
pub struct Invalid {
    /// What it must be.
    pub expected: String,
    /// Whether admission refuses it, and does not only warn.
    pub is_refused: bool,
}

/// A setting of any form.
pub trait AnySetting: Sync {
    /// The annotation's key.
    fn key(&self) -> &'static str;

    /// The kinds on which it has an effect.
    fn kinds(&self) -> &'static [Kind];

    /// Whether data or a site is at risk if the setting has no effect, so that admission refuses every mistake in it.
    fn is_protection(&self) -> bool;

    /// Checks a value.
    ///
    /// # Errors
    /// What the value must be.
    fn check(&self, text: &str) -> Result<(), Invalid>;

    /// Its valid values, its default and its effect, for the reference page.
    fn reference(&self) -> [String; 3];
}

impl<F: Form> AnySetting for Setting<F> {
    fn key(&self) -> &'static str {
        self.key
    }

    fn kinds(&self) -> &'static [Kind] {
        self.kinds
    }

    fn is_protection(&self) -> bool {
        self.is_protection
    }

    fn check(&self, text: &str) -> Result<(), Invalid> {
        let is_refused = F::IS_STRICT || self.is_protection;
        self.parse(text)
            .map(drop)
            .ok_or_else(|| Invalid { expected: self.form.describe(), is_refused })
    }

    fn reference(&self) -> [String; 3] {
        [self.form.describe(), self.default.to_owned(), self.effect.to_owned()]
    }
}

/// The setting with this key.
#[must_use]
pub fn find(key: &str) -> Option<&'static dyn AnySetting> {
    ALL.iter().copied().find(|setting| setting.key() == key)
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn every_default_is_valid() {
        for setting in ALL {
            let [_, default, _] = setting.reference();
            assert!(default.is_empty() || setting.check(&default).is_ok(), "{}", setting.key());
        }
        assert_eq!(FENCING_LEASE.default(), skiff_api::fence::LEASE);
        assert_eq!(COPIES.default(), skiff_api::volume::replicated::DEFAULT_COPIES);
    }

    #[test]
    fn all_durations_have_one_grammar() {
        let durations: [&dyn AnySetting; 6] = [
            &SCALE_TO_ZERO_AFTER,
            &SCRUB_EVERY,
            &REBUILD_AFTER,
            &TRASH_RETENTION,
            &BACKUP_EVERY,
            &CLONE_TTL,
        ];
        for setting in durations {
            for text in ["1d", "0d12h", "1h30m", "1.5s", "500ms", "+5m"] {
                assert_eq!(setting.check(text), Ok(()), "{} {text}", setting.key());
            }
            for text in ["", "-1h", "-0s", "1w", "1 d", "1h30", "d", "1e3s", "9999999999d"] {
                assert!(setting.check(text).is_err(), "{} {text}", setting.key());
            }
        }
    }

    #[test]
    fn a_duration_that_deletes_needs_a_unit() {
        assert_eq!(REBUILD_AFTER.parse("30"), Some(Duration::from_secs(30)));
        assert_eq!(TRASH_RETENTION.parse("30"), None);
        assert_eq!(CLONE_TTL.parse("30"), None);
        assert_eq!(TRASH_RETENTION.parse("0"), Some(Duration::ZERO));
    }

    #[test]
    fn an_invalid_value_reads_as_the_default() {
        let claim =
            |text| json!({"metadata": {"annotations": {COPIES.key: text, BACKUP.key: text}}});
        assert_eq!(COPIES.of(&claim("3")), 3);
        assert_eq!(COPIES.of(&claim("4")), 2);
        assert!(BACKUP.of(&claim("no")));
    }

    #[test]
    fn the_reference_page_has_the_table() {
        const HEAD: &str = "| Key | On | Value | Default | Effect |\n|---|---|---|---|---|\n";
        let mut table = HEAD.to_owned();
        for setting in ALL {
            let kinds: Vec<_> = setting.kinds().iter().map(|kind| kind.info().name).collect();
            let kinds = kinds.join(", ").replace("PersistentVolumeClaim", "Claim");
            let mark = if setting.is_protection() { " (protection)" } else { "" };
            let cells = setting.reference().join(" | ");
            writeln!(table, "| `{}`{mark} | {kinds} | {cells} |", setting.key()).unwrap();
        }
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/annotations.md");
        let page = std::fs::read_to_string(&path).unwrap();
        let (before, rest) = page.split_once(HEAD).unwrap();
        let (_, after) = rest.split_once("\n\n").unwrap();
        let expected = snapbox::Data::read_from(&path, None).raw();
        snapbox::assert_data_eq!(format!("{before}{table}\n{after}"), expected);
    }
}
