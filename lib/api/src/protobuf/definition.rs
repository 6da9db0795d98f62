//! Decodes the schema of a CustomResourceDefinition. The built-in schema calls it untyped JSON, but in protobuf it is
//! the recursive message `JSONSchemaProps`.

use serde_json::Value;

use super::wire::{Content, Fields};
use super::{DecodeFault, DecodeLimits, Unreadable, embedded, entries, items};
use crate::schema::keywords::{KEYWORDS, Keyword, Shape};

/// Decodes a field's content. Lists, maps and objects extend the field's previous value, `before`.
pub(super) fn value(
    shape: Shape,
    content: Content<'_>,
    before: Option<Value>,
    limits: &mut DecodeLimits,
) -> Result<Value, Unreadable> {
    Ok(match shape {
        Shape::Any => embedded(content.bytes()?)?,
        Shape::Text => content.text()?.into(),
        Shape::Boolean => (content.number()? != 0).into(),
        Shape::Integer => content.number()?.into(),
        Shape::Number => number(content.double()?)?,
        Shape::Pointer(target) => value(*target, content, before, limits)?,
        Shape::Schema => object(KEYWORDS, content.bytes()?, before, limits)?,
        Shape::Details(keywords) => object(keywords, content.bytes()?, before, limits)?,
        Shape::SchemaOrBoolean => {
            let forms = [Shape::Boolean, Shape::Schema];
            either(forms, content.bytes()?, limits)?.unwrap_or(false.into())
        }
        Shape::SchemaOrList => {
            let forms = [Shape::Schema, Shape::List(&Shape::Schema)];
            either(forms, content.bytes()?, limits)?.unwrap_or_default()
        }
        Shape::SchemaOrNames => {
            let forms = [Shape::Schema, Shape::List(&Shape::Text)];
            either(forms, content.bytes()?, limits)?.unwrap_or_default()
        }
        Shape::List(each) => {
            let mut items = items(before);
            items.push(value(*each, content, None, limits)?);
            Value::Array(items)
        }
        Shape::Map(each) => {
            let (key, content) = super::key_and_value(content.bytes()?, Content::Bytes(&[]))?;
            let read = value(*each, content, None, limits).map_err(|fault| fault.within(key))?;
            let mut entries = entries(before);
            entries.insert(key.to_owned(), read);
            Value::Object(entries)
        }
    })
}

/// Decodes a message whose fields are `keywords`.
fn object(
    keywords: &[Keyword],
    bytes: &[u8],
    before: Option<Value>,
    limits: &mut DecodeLimits,
) -> Result<Value, Unreadable> {
    limits.descend()?;
    let mut fields = entries(before);
    for field in Fields(bytes) {
        let (number, content) = field?;
        let Some((name, shape)) = keywords.get(usize::from(number) - 1) else {
            continue;
        };
        let is_kept = !matches!(shape, Shape::Text | Shape::Boolean);
        super::set(&mut fields, name, is_kept, limits, |before, limits| {
            value(*shape, content, before, limits)
        })?;
    }
    limits.ascend();
    Ok(Value::Object(fields))
}

/// Decodes a message that holds one of two forms of a value, as its fields 1 and 2. The second takes precedence.
fn either(
    forms: [Shape; 2],
    bytes: &[u8],
    limits: &mut DecodeLimits,
) -> Result<Option<Value>, Unreadable> {
    let [first_form, second_form] = forms;
    let mut first = None;
    let mut second = None;
    for field in Fields(bytes) {
        match field? {
            (1, content) => first = Some(value(first_form, content, first, limits)?),
            (2, content) => second = Some(value(second_form, content, second, limits)?),
            _ => {}
        }
    }
    Ok(second.or(first))
}

/// Converts a number as Go prints it in JSON: a whole number has no fraction.
fn number(float: f64) -> Result<Value, DecodeFault> {
    if let Ok(whole) = float.to_string().parse::<i64>() {
        return Ok(whole.into());
    }
    let finite = serde_json::Number::from_f64(float);
    finite.map(Value::Number).ok_or(DecodeFault::NotFinite)
}
