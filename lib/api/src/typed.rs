//! Converts JSON values to Rust structs. Request bodies are type-checked by
//! [`Type::conform`](crate::schema::Type::conform) instead, which needs no structs.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// A Rust type that can be deserialized from the JSON of an API object.
pub trait WireType: DeserializeOwned {}
impl<T: DeserializeOwned> WireType for T {}

/// Deserializes a value, ignoring fields that `T` does not have.
///
/// # Errors
/// The deserializer's message, which says what was expected.
pub fn typed<T: WireType>(value: &Value) -> Result<T, String> {
    T::deserialize(value).map_err(|err| err.to_string())
}
