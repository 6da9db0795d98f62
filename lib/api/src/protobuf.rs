//! Decodes request bodies in Kubernetes' protobuf encoding into the equivalent JSON value. Typed Go clients such as
//! Helm, operators and `kubectl create` send this encoding. Field numbers come from the [`schema`]. Unknown fields are
//! skipped, as in Kubernetes.

mod definition;
mod wire;

#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::schema::keywords::Shape;
use crate::schema::{self, Field, Node, Type};
use wire::{Content, Fields};

/// The magic prefix of every protobuf body.
pub const MAGIC: &[u8] = b"k8s\0";
/// The maximum nesting depth of messages. Kubernetes' own types need 20 levels.
const DEPTH_MAX: usize = 64;
/// The limit on the total size of all decoded field names, in bytes of JSON. It equals the size limit of a JSON body.
/// This bounds memory use, because two bytes of protobuf can decode to a field of hundreds of bytes.
const NAMES_MAX: usize = 3 << 20;
/// The only media type that the envelope may declare.
const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// A protobuf decoding error, with the path of the affected field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}{}{fault}", separator(.path, ": "))]
pub struct Unreadable {
    /// The field path, such as `spec.containers.image`; empty for the body itself.
    path: String,
    fault: DecodeFault,
}

/// The cause of a decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum DecodeFault {
    #[error("the body does not begin with \"k8s\\0\"")]
    Magic,
    #[error("no kind {kind:?} is registered for version {version:?}")]
    Kind { kind: String, version: String },
    #[error("unsupported content type or encoding {0:?} in the envelope")]
    Wrapping(String),
    #[error("unexpected end of the protobuf data")]
    End,
    #[error("a protobuf varint is longer than 10 bytes")]
    Overflow,
    #[error("invalid protobuf field number 0")]
    FieldNumber,
    #[error("wrong protobuf wire type {0}")]
    WireType(u64),
    #[error("string is not valid UTF-8")]
    Text,
    #[error("the time is out of range")]
    Time,
    #[error("the number is not finite")]
    NotFinite,
    #[error("invalid embedded JSON: {0}")]
    Json(String),
    #[error("messages are nested deeper than {DEPTH_MAX} levels")]
    Depth,
    #[error("the protobuf body has too many fields")]
    Fields,
}

/// The remaining limits while a body is decoded.
struct DecodeLimits {
    /// Remaining nesting levels.
    levels: usize,
    /// Remaining bytes for field names, counting their quotes, colon and comma.
    names: usize,
}

impl DecodeLimits {
    fn descend(&mut self) -> Result<(), DecodeFault> {
        self.levels = self.levels.checked_sub(1).ok_or(DecodeFault::Depth)?;
        Ok(())
    }

    const fn ascend(&mut self) {
        self.levels += 1;
    }
}

/// Decodes a protobuf body into JSON.
///
/// # Errors
/// [`Unreadable`] if the body is malformed, or its type is not in the schema.
pub fn decode(body: &[u8]) -> Result<Value, Unreadable> {
    let envelope = Envelope::read(body)?;
    let (version, kind) = (envelope.version, envelope.kind);
    let of = schema::of(version, kind)
        .ok_or_else(|| DecodeFault::Kind { kind: kind.to_owned(), version: version.to_owned() })?;
    let mut object = Map::new();
    object.insert("apiVersion".into(), version.into());
    object.insert("kind".into(), kind.into());
    let mut limits = DecodeLimits { levels: DEPTH_MAX, names: NAMES_MAX };
    message(envelope.object, of, 0, &mut limits, &mut object)?;
    Ok(Value::Object(object))
}

/// Kubernetes' `runtime.Unknown` envelope: the type of an object and its encoded message.
#[derive(Default)]
struct Envelope<'b> {
    version: &'b str,
    kind: &'b str,
    object: &'b [u8],
}

impl<'b> Envelope<'b> {
    fn read(body: &'b [u8]) -> Result<Self, DecodeFault> {
        let body = body.strip_prefix(MAGIC).ok_or(DecodeFault::Magic)?;
        let mut envelope = Self::default();
        for field in Fields(body) {
            match field? {
                (1, content) => envelope.read_type(content.bytes()?)?,
                (2, content) => envelope.object = content.bytes()?,
                (3 | 4, content) => {
                    let word = content.text()?;
                    if !matches!(word, "" | MEDIA_TYPE) {
                        return Err(DecodeFault::Wrapping(word.to_owned()));
                    }
                }
                _ => {}
            }
        }
        Ok(envelope)
    }

    fn read_type(&mut self, bytes: &'b [u8]) -> Result<(), DecodeFault> {
        for field in Fields(bytes) {
            match field? {
                (1, content) => self.version = content.text()?,
                (2, content) => self.kind = content.text()?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Decodes the fields of a protobuf message into `object`. Some nested messages have their fields inlined into the
/// parent in JSON. For those, `outer` identifies the message as in [`schema::Number`]; otherwise it is 0.
fn message(
    bytes: &[u8],
    of: Type<'_>,
    outer: u8,
    limits: &mut DecodeLimits,
    object: &mut Map<String, Value>,
) -> Result<(), Unreadable> {
    limits.descend()?;
    for part in Fields(bytes) {
        let (number, content) = part?;
        let mut fields = of.fields().iter();
        let is_match = |field: &&Field| (field.number.outer, field.number.own) == (outer, number);
        if let Some(field) = fields.clone().find(is_match) {
            let is_kept = field.is_pointer || field.is_required;
            set(object, &field.name, is_kept, limits, |before, limits| {
                field_value(of, field, content, before, limits)
            })?;
        } else if number < 16
            && let Ok(inner) = u8::try_from(u16::from(outer) * 16 + number)
            && fields.any(|field| field.number.outer == inner)
        {
            message(content.bytes()?, of, inner, limits, object)?;
        }
    }
    limits.ascend();
    Ok(())
}

/// Sets one field of `object` to what `read` makes of its previous value. Go always encodes non-pointer fields, so a
/// zero value is treated as absent unless `is_kept`.
fn set(
    object: &mut Map<String, Value>,
    name: &str,
    is_kept: bool,
    limits: &mut DecodeLimits,
    read: impl FnOnce(Option<Value>, &mut DecodeLimits) -> Result<Value, Unreadable>,
) -> Result<(), Unreadable> {
    let cost = name.len() + 4;
    let before = object.remove(name);
    if before.is_none() {
        limits.names = limits.names.checked_sub(cost).ok_or(DecodeFault::Fields)?;
    }
    let value = read(before, limits).map_err(|fault| fault.within(name))?;
    let is_absent = match &value {
        Value::Null => true,
        Value::Bool(value) => !is_kept && !value,
        Value::Number(value) => !is_kept && value.as_i64() == Some(0),
        Value::String(value) => !is_kept && value.is_empty(),
        Value::Array(_) | Value::Object(_) => false,
    };
    if is_absent {
        limits.names += cost;
    } else {
        object.insert(name.to_owned(), value);
    }
    Ok(())
}

/// Decodes a field of the type `parent`. Two untyped fields of a CustomResourceDefinition are not wrapped JSON.
fn field_value(
    parent: Type<'_>,
    field: &Field,
    content: Content<'_>,
    before: Option<Value>,
    limits: &mut DecodeLimits,
) -> Result<Value, Unreadable> {
    let of = parent.at(field.node);
    let shape = match (of.node(), &*field.name) {
        (Node::Any, "openAPIV3Schema") => Shape::Schema,
        // `subresources.status` is an empty message, whose presence enables the subresource.
        (Node::Any, "status") => Shape::Details(&[]),
        _ => return value(of, content, before, limits),
    };
    definition::value(shape, content, before, limits)
}

/// Decodes a field's content. Lists, maps and objects extend the field's previous value, `before`; scalars replace it.
fn value(
    of: Type<'_>,
    content: Content<'_>,
    before: Option<Value>,
    limits: &mut DecodeLimits,
) -> Result<Value, Unreadable> {
    Ok(match of.node() {
        Node::Text => content.text()?.into(),
        Node::Bytes => STANDARD.encode(content.bytes()?).into(),
        Node::Boolean => (content.number()? != 0).into(),
        Node::Int32 => content.int32()?.into(),
        Node::Int64 => content.number()?.into(),
        Node::Double => content.double()?.into(),
        Node::Quantity => quantity(content.bytes()?)?.into(),
        Node::IntOrString => int_or_string(content.bytes()?)?,
        Node::Time => time(content.bytes()?, |at| format!("{at:.0}"))?,
        Node::MicroTime => time(content.bytes()?, |at| format!("{at:.6}"))?,
        Node::Any => embedded(content.bytes()?)?,
        Node::List(item, _) => {
            let mut items = items(before);
            items.push(value(of.at(*item), content, None, limits)?);
            Value::Array(items)
        }
        Node::Map { value, .. } => {
            let mut entries = entries(before);
            entry(content.bytes()?, of.at(*value), limits, &mut entries)?;
            Value::Object(entries)
        }
        Node::Object(_) => {
            let mut fields = entries(before);
            message(content.bytes()?, of, 0, limits, &mut fields)?;
            Value::Object(fields)
        }
    })
}

fn items(before: Option<Value>) -> Vec<Value> {
    match before {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

fn entries(before: Option<Value>) -> Map<String, Value> {
    match before {
        Some(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}

/// Splits a map entry: a message with a key and a value. A missing key is empty, and a missing value is `zero`.
fn key_and_value<'b>(
    bytes: &'b [u8],
    zero: Content<'b>,
) -> Result<(&'b str, Content<'b>), DecodeFault> {
    let mut key = "";
    let mut content = zero;
    for field in Fields(bytes) {
        match field? {
            (1, found) => key = found.text()?,
            (2, found) => content = found,
            _ => {}
        }
    }
    Ok((key, content))
}

/// Decodes one map entry into `entries`.
fn entry(
    bytes: &[u8],
    of: Type<'_>,
    limits: &mut DecodeLimits,
    entries: &mut Map<String, Value>,
) -> Result<(), Unreadable> {
    let (key, content) = key_and_value(bytes, Content::zero(of.node()))?;
    let mut read = Value::Array(Vec::new());
    if let Node::List(..) = of.node() {
        // A list that is a map value is wrapped in a message, as field 1.
        for field in Fields(content.bytes()?) {
            if let (1, item) = field? {
                read = value(of, item, Some(read), limits)?;
            }
        }
    } else {
        read = value(of, content, None, limits)?;
    }
    entries.insert(key.to_owned(), read);
    Ok(())
}

/// Decodes a `Quantity`: a message with the amount as a string.
fn quantity(bytes: &[u8]) -> Result<&str, DecodeFault> {
    let mut text = "0";
    for field in Fields(bytes) {
        if let (1, content) = field? {
            text = content.text()?;
        }
    }
    Ok(text)
}

/// Decodes an `IntOrString`: a message with a type tag, an integer and a string.
fn int_or_string(bytes: &[u8]) -> Result<Value, DecodeFault> {
    let (mut is_text, mut number, mut text) = (false, 0, "");
    for field in Fields(bytes) {
        match field? {
            (1, content) => is_text = content.number()? != 0,
            (2, content) => number = content.int32()?,
            (3, content) => text = content.text()?,
            _ => {}
        }
    }
    Ok(if is_text { text.into() } else { number.into() })
}

/// Decodes a time: a message with seconds and nanoseconds. Go encodes an unset time as an empty message.
fn time(bytes: &[u8], print: impl FnOnce(Timestamp) -> String) -> Result<Value, DecodeFault> {
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let (mut seconds, mut nanos) = (0, 0);
    for field in Fields(bytes) {
        match field? {
            (1, content) => seconds = content.number()?,
            (2, content) => nanos = content.int32()?,
            _ => {}
        }
    }
    let at = Timestamp::new(seconds, nanos).map_err(|_| DecodeFault::Time)?;
    Ok(print(at).into())
}

/// Decodes a message that wraps raw JSON.
fn embedded(bytes: &[u8]) -> Result<Value, DecodeFault> {
    let mut value = Value::Null;
    for field in Fields(bytes) {
        if let (1, content) = field? {
            let json = content.bytes()?;
            value =
                serde_json::from_slice(json).map_err(|err| DecodeFault::Json(err.to_string()))?;
        }
    }
    Ok(value)
}

impl Unreadable {
    fn within(mut self, field: &str) -> Self {
        let dot = separator(&self.path, ".");
        self.path = format!("{field}{dot}{}", self.path);
        self
    }
}

impl From<DecodeFault> for Unreadable {
    fn from(fault: DecodeFault) -> Self {
        let path = String::new();
        Self { path, fault }
    }
}

fn separator(path: &str, text: &'static str) -> &'static str {
    if path.is_empty() { "" } else { text }
}
