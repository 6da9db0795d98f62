//! Finds the line of the first duplicate key in YAML. The parser reveals a position only in an error, so this is a
//! separate pass that fails there.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The line and the name of the first duplicate key. `text` must have passed the checks of its cost.
pub(super) fn first(text: &[u8]) -> Option<(usize, String)> {
    let mut key = None;
    let parser = serde_yaml::Deserializer::from_slice(text);
    let place = Search(&mut key).deserialize(parser).err()?.location()?;
    Some((place.line(), key?))
}

/// Skips values until it has stored a duplicate key, and then fails at that key's value, which is the line that Go
/// reports.
struct Search<'k>(&'k mut Option<String>);

impl Search<'_> {
    fn pass<E: Error>(&self) -> Result<(), E> {
        match self.0 {
            Some(_) => Err(E::custom("duplicate key")),
            None => Ok(()),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a plain value without a tag")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.pass()
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        self.pass()
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.pass()
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.pass()
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.pass()
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        self.pass()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.pass::<A::Error>()?;
        while items.next_element_seed(Search(self.0))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        self.pass::<A::Error>()?;
        let mut seen = BTreeSet::new();
        while let Some(key) = entries.next_key::<String>()? {
            *self.0 = seen.replace(key);
            entries.next_value_seed(Search(self.0))?;
        }
        Ok(())
    }
}
