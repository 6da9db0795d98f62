//! Rejects YAML alias bombs: documents that grow too much when their aliases are expanded. The parser itself limits
//! only the number of aliases, not their size.

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess as _,
    Visitor,
};

/// The number of bytes that alias expansion may add to a document; the same as the request body limit.
const GROWTH_MAX: usize = 3 << 20;

/// Measures a document with its aliases expanded, without building it in memory.
///
/// # Errors
/// If the document has aliases and either grows too much or cannot be parsed.
pub fn check_aliases(text: &[u8]) -> Result<(), serde_yaml::Error> {
    if !text.contains(&b'&') || !text.contains(&b'*') {
        return Ok(());
    }
    Budget(text.len() + GROWTH_MAX).deserialize(serde_yaml::Deserializer::from_slice(text))
}

/// The remaining size budget, in bytes.
struct Budget(usize);

impl Budget {
    /// Charges the budget for a value of `bytes` bytes plus its punctuation.
    fn spend<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        let left = self.0.checked_sub(bytes + 2);
        self.0 = left.ok_or_else(|| {
            let mib = GROWTH_MAX >> 20;
            E::custom(format!("document contains excessive aliasing: it grows by over {mib} MiB"))
        })?;
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Budget {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Budget {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_i128<E: Error>(self, _: i128) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_u128<E: Error>(self, _: u128) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        self.spend(0)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.spend(text.len())
    }

    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        let (_, content) = tagged.variant::<String>()?;
        self.spend(content.newtype_variant::<String>()?.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(&mut *self)?.is_some() {}
        self.spend(0)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while entries.next_key_seed(&mut *self)?.is_some() {
            entries.next_value_seed(&mut *self)?;
        }
        self.spend(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_may_repeat_little() {
        let long = "x".repeat(100_000);
        for anchored in [long.clone(), format!("[{long}]"), format!("{{? {long} : 1}}")] {
            let check = |times| {
                check_aliases(format!("a: &a {anchored}\nb: [{}]", "*a, ".repeat(times)).as_bytes())
            };
            check(10).unwrap();
            assert!(check(100).unwrap_err().to_string().contains("excessive aliasing"));
        }
    }
}
