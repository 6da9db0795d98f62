//! Parses one YAML document, for manifest files and request bodies alike.

use serde::de::DeserializeSeed as _;
use serde_json::Value;

use super::scalars::{self, Version};
use super::value::Reader;
use super::{check_aliases, duplicate, pieces, with_unique_anchors};

/// Parses a text that has passed [`super::check_cost`]. For `duplicates`, see [`Reader`].
pub(super) fn parse(
    text: &[u8],
    version: Version,
    duplicates: Option<&mut Vec<String>>,
) -> Result<Value, serde_yaml::Error> {
    let unique = str::from_utf8(text).ok().and_then(with_unique_anchors);
    let text = scalars::rewrite(unique.as_ref().map_or(text, String::as_bytes), version);
    if let Some(value) = pieces::parse(&text, pieces::PIECE_BYTES) {
        return Ok(value);
    }
    check_aliases(&text)?;
    Reader::yaml(duplicates).deserialize(serde_yaml::Deserializer::from_slice(&text))
}

/// The line and the name of the first duplicate key in a text in which [`parse`] has found one.
pub(super) fn first_duplicate(text: &[u8], version: Version) -> Option<(usize, String)> {
    let unique = str::from_utf8(text).ok().and_then(with_unique_anchors);
    let text = scalars::rewrite(unique.as_ref().map_or(text, String::as_bytes), version);
    duplicate::first(&text)
}
