//! The OpenAPI v2 document in gnostic's protobuf encoding (`openapi.v2.Document`). It contains only what kubectl reads:
//! the schemas, and that patches accept `dryRun`. Field numbers come from gnostic's `OpenAPIv2.proto`.

use serde_json::{Map, Value};
use skiff_api::Resource;

use super::collection_path;

const DOCUMENT_SWAGGER: u8 = 1;
const DOCUMENT_INFO: u8 = 2;
const DOCUMENT_PATHS: u8 = 8;
const DOCUMENT_DEFINITIONS: u8 = 9;
const INFO_TITLE: u8 = 1;
const INFO_VERSION: u8 = 2;
const PATHS_PATH: u8 = 2;
const NAMED_NAME: u8 = 1;
const NAMED_VALUE: u8 = 2;
const PATH_ITEM_PATCH: u8 = 8;
const OPERATION_PARAMETERS: u8 = 8;
const OPERATION_VENDOR_EXTENSION: u8 = 13;
const PARAMETERS_ITEM_PARAMETER: u8 = 1;
const PARAMETER_NON_BODY: u8 = 2;
const NON_BODY_QUERY: u8 = 3;
const QUERY_IN: u8 = 2;
const QUERY_NAME: u8 = 4;
const QUERY_TYPE: u8 = 6;
const ANY_YAML: u8 = 2;
const ADDITIONAL_PROPERTIES_BOOLEAN: u8 = 2;
const SCHEMA_ENUM: u8 = 20;
const SCHEMA_REQUIRED: u8 = 19;
const SCHEMA_ADDITIONAL_PROPERTIES: u8 = 21;
const SCHEMA_TYPE: u8 = 22;
const SCHEMA_ITEMS: u8 = 23;
const SCHEMA_PROPERTIES: u8 = 25;
const SCHEMA_VENDOR_EXTENSION: u8 = 31;
/// Field number of the only field of a wrapper message.
const INNER: u8 = 1;

/// Encodes the document. `definitions` are the schemas in their JSON form.
pub(super) fn document(
    definitions: &Map<String, Value>,
    served: impl Iterator<Item = Resource>,
) -> Vec<u8> {
    let info = Message::default()
        .text(INFO_TITLE, "Kubernetes")
        .text(INFO_VERSION, &super::kubernetes_version());
    let paths = served.fold(Message::default(), |paths, of| {
        let name = format!("{}/{{name}}", collection_path(&of));
        let path = Message::default().text(NAMED_NAME, &name).message(NAMED_VALUE, &path(&of));
        paths.message(PATHS_PATH, &path)
    });
    Message::default()
        .text(DOCUMENT_SWAGGER, "2.0")
        .message(DOCUMENT_INFO, &info)
        .message(DOCUMENT_PATHS, &paths)
        .message(DOCUMENT_DEFINITIONS, &named_schemas(definitions))
        .0
}

fn named_schemas(schemas: &Map<String, Value>) -> Message {
    let all = schemas.iter();
    all.fold(Message::default(), |all, (name, value)| {
        let named = Message::default().text(NAMED_NAME, name);
        all.message(INNER, &named.message(NAMED_VALUE, &schema(value)))
    })
}

fn schema(schema: &Value) -> Message {
    let fields = schema.as_object().into_iter().flatten();
    fields.fold(Message::default(), |message, (name, value)| {
        let text = value.as_str().unwrap_or_default();
        match (name.as_str(), value) {
            ("$ref", _) => message.text(1, text),
            ("format", _) => message.text(2, text),
            ("title", _) => message.text(3, text),
            ("description", _) => message.text(4, text),
            ("multipleOf", _) => message.double(6, value),
            ("maximum", _) => message.double(7, value),
            ("exclusiveMaximum", _) => message.integer(8, value),
            ("minimum", _) => message.double(9, value),
            ("exclusiveMinimum", _) => message.integer(10, value),
            ("maxLength", _) => message.integer(11, value),
            ("minLength", _) => message.integer(12, value),
            ("pattern", _) => message.text(13, text),
            ("maxItems", _) => message.integer(14, value),
            ("minItems", _) => message.integer(15, value),
            ("uniqueItems", _) => message.integer(16, value),
            ("maxProperties", _) => message.integer(17, value),
            ("minProperties", _) => message.integer(18, value),
            ("enum", Value::Array(values)) => values.iter().fold(message, |message, value| {
                message.message(SCHEMA_ENUM, &Message::default().text(ANY_YAML, &value.to_string()))
            }),
            ("type", _) => message.message(SCHEMA_TYPE, &Message::default().text(INNER, text)),
            ("required", Value::Array(names)) => names
                .iter()
                .filter_map(Value::as_str)
                .fold(message, |message, name| message.text(SCHEMA_REQUIRED, name)),
            ("properties", Value::Object(all)) => {
                message.message(SCHEMA_PROPERTIES, &named_schemas(all))
            }
            ("items", _) => message.message(SCHEMA_ITEMS, &within(value)),
            ("additionalProperties", _) => {
                message.message(SCHEMA_ADDITIONAL_PROPERTIES, &within(value))
            }
            _ => message.message(SCHEMA_VENDOR_EXTENSION, &extension(name, &value.to_string())),
        }
    })
}

/// Encodes a schema, or the boolean form of `additionalProperties`, inside a wrapper message.
fn within(value: &Value) -> Message {
    if value.is_boolean() {
        return Message::default().integer(ADDITIONAL_PROPERTIES_BOOLEAN, value);
    }
    Message::default().message(INNER, &schema(value))
}

/// Encodes a vendor extension, whose value is YAML.
fn extension(name: &str, yaml: &str) -> Message {
    Message::default()
        .text(NAMED_NAME, name)
        .message(NAMED_VALUE, &Message::default().text(ANY_YAML, yaml))
}

fn path(of: &Resource) -> Message {
    let kind = format!(
        "{{group: \"{}\", version: \"{}\", kind: \"{}\"}}",
        of.group(),
        of.version(),
        of.kind()
    );
    let extension = extension("x-kubernetes-group-version-kind", &kind);
    let patch = ["dryRun", "fieldManager", "fieldValidation"]
        .iter()
        .fold(Message::default(), |patch, name| {
            patch.message(OPERATION_PARAMETERS, &query_parameter(name))
        })
        .message(OPERATION_VENDOR_EXTENSION, &extension);
    Message::default().message(PATH_ITEM_PATCH, &patch)
}

fn query_parameter(name: &str) -> Message {
    let query = Message::default()
        .text(QUERY_IN, "query")
        .text(QUERY_NAME, name)
        .text(QUERY_TYPE, "string");
    let parameter = Message::default()
        .message(PARAMETER_NON_BODY, &Message::default().message(NON_BODY_QUERY, &query));
    Message::default().message(PARAMETERS_ITEM_PARAMETER, &parameter)
}

/// A protobuf message being written.
#[derive(Default)]
struct Message(Vec<u8>);

impl Message {
    fn text(self, field: u8, text: &str) -> Self {
        self.bytes(field, text.as_bytes())
    }

    fn message(self, field: u8, message: &Self) -> Self {
        self.bytes(field, &message.0)
    }

    /// A varint field, from a count or a boolean.
    fn integer(mut self, field: u8, value: &Value) -> Self {
        let number = value.as_u64().unwrap_or_else(|| u64::from(*value == true));
        self.number(usize::from(field) << 3);
        self.number(usize::try_from(number).unwrap_or(usize::MAX));
        self
    }

    fn double(mut self, field: u8, value: &Value) -> Self {
        const FIXED_64: usize = 1;
        self.number(usize::from(field) << 3 | FIXED_64);
        self.0.extend(value.as_f64().unwrap_or_default().to_le_bytes());
        self
    }

    /// A length-delimited field.
    fn bytes(mut self, field: u8, bytes: &[u8]) -> Self {
        const LENGTH_DELIMITED: usize = 2;
        self.number(usize::from(field) << 3 | LENGTH_DELIMITED);
        self.number(bytes.len());
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends a varint: seven bits per byte, least significant first.
    fn number(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.0.push(low_bits(number) | 0x80);
            number >>= 7;
        }
        self.0.push(low_bits(number));
    }
}

/// The lowest seven bits.
fn low_bits(length: usize) -> u8 {
    u8::try_from(length & 0x7f).unwrap_or(0x7f)
}
