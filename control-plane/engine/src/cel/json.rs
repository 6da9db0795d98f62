//! Converts the result of an expression to JSON, as protobuf's JSON mapping does.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

use super::{Budget, Result, Val, failed, library};

impl Val<'_> {
    /// Charges for every copy of a shared value, since JSON shares nothing.
    pub(crate) fn to_json(&self, budget: &Budget) -> Result<Value> {
        budget.items(2)?;
        budget.bytes(self.byte_count())?;
        Ok(match self {
            Self::Null => Value::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) => (*value).into(),
            Self::Uint(value) => (*value).into(),
            // A whole number fits an integer field.
            Self::Double(value) if value.is_finite() => {
                let whole = value.to_string().parse::<i64>();
                whole.map_or_else(|_| (*value).into(), Value::from)
            }
            Self::Bytes(bytes) => STANDARD.encode(bytes).into(),
            Self::Str(_) | Self::Duration(_) | Self::Timestamp(_) => library::to_text(self)?.into(),
            Self::Optional(Some(inner)) => inner.to_json(budget)?,
            list if list.is_list() => {
                list.items(budget)?.map(|item| item?.to_json(budget)).collect::<Result<_>>()?
            }
            map if map.is_map() => {
                let mut fields = Map::new();
                for entry in map.entries(budget)? {
                    let (key, value) = entry?;
                    let Value::String(name) = key.to_json(budget)? else {
                        return Err(failed("the keys of a JSON object must be strings"));
                    };
                    fields.insert(name, value.to_json(budget)?);
                }
                fields.into()
            }
            other => {
                let name = other.type_name();
                return Err(failed(format!("this {name} cannot be converted to JSON")));
            }
        })
    }
}
