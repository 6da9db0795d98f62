//! The static types of expressions, and how an OpenAPI schema maps to them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use skiff_api::json::{at, entries, flag, text, texts};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    /// Known only at run time.
    Dyn,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Duration,
    Timestamp,
    List(Arc<Type>, ListType),
    Map(Arc<Type>, Arc<Type>),
    Object(Arc<BTreeMap<String, Type>>),
    Optional(Arc<Type>),
    /// A type of a library, such as `Quantity`.
    Opaque(&'static str),
    /// The type parameter of a function's signature.
    Parameter,
}

/// `x-kubernetes-list-type`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListType {
    Atomic,
    Set,
    Map(Arc<[String]>),
}

impl Type {
    /// The apply configuration of a mutation.
    pub(crate) const OBJECT: Self = Self::Opaque("Object");
    /// One operation of a mutation's JSON patch.
    pub(crate) const JSON_PATCH: Self = Self::Opaque("JSONPatch");

    pub(crate) fn list(item: Self) -> Self {
        Self::List(item.into(), ListType::Atomic)
    }

    pub(crate) fn map(key: Self, value: Self) -> Self {
        let key = if key.inner().is_some() { Self::Dyn } else { key };
        Self::Map(key.into(), value.into())
    }

    pub(crate) fn optional(inner: Self) -> Self {
        Self::Optional(inner.into())
    }

    /// An object with the fields `strings`, which are strings, and `others`.
    pub(crate) fn object(strings: &[&str], others: &[(&str, Self)]) -> Self {
        let all = strings.iter().map(|name| (*name, Self::String)).chain(others.iter().cloned());
        Self::Object(Arc::new(all.map(|(name, of)| (name.to_owned(), of)).collect()))
    }

    /// The type of the values of a structural schema. A resource has its type and name without declaring them.
    pub(crate) fn of_schema(schema: &Value, is_resource: bool) -> Self {
        let below = |schema: &Value| {
            Self::of_schema(schema, flag(schema, "/x-kubernetes-embedded-resource"))
        };
        let each = at(schema, "/additionalProperties");
        match (text(schema, "/type"), text(schema, "/format")) {
            _ if flag(schema, "/x-kubernetes-int-or-string") => Self::Dyn,
            ("boolean", _) => Self::Bool,
            ("integer", _) => Self::Int,
            ("number", _) => Self::Double,
            ("string", "byte") => Self::Bytes,
            ("string", "duration") => Self::Duration,
            ("string", "date" | "date-time") => Self::Timestamp,
            ("string", _) => Self::String,
            ("array", _) => {
                let list_type = match text(schema, "/x-kubernetes-list-type") {
                    "set" => ListType::Set,
                    "map" => ListType::Map(
                        texts(schema, "/x-kubernetes-list-map-keys").map(Into::into).collect(),
                    ),
                    _ => ListType::Atomic,
                };
                Self::List(below(at(schema, "/items")).into(), list_type)
            }
            ("object", _) if each.is_object() => Self::map(Self::String, below(each)),
            ("object", _) => {
                let mut fields: BTreeMap<_, _> = entries(schema, "/properties")
                    .map(|(name, property)| (name.to_owned(), below(property)))
                    .collect();
                if is_resource {
                    let mut meta = match fields.remove("metadata") {
                        Some(Self::Object(declared)) => Arc::unwrap_or_clone(declared),
                        _ => BTreeMap::new(),
                    };
                    meta.extend(["name", "generateName"].map(|name| (name.into(), Self::String)));
                    fields.extend(["apiVersion", "kind"].map(|name| (name.into(), Self::String)));
                    fields.insert("metadata".into(), Self::Object(meta.into()));
                }
                Self::Object(fields.into())
            }
            _ => Self::Dyn,
        }
    }

    /// The type of a list's items, a map's values or an optional's value.
    pub(super) fn inner(&self) -> Option<&Self> {
        match self {
            Self::List(inner, _) | Self::Map(_, inner) | Self::Optional(inner) => Some(inner),
            _ => None,
        }
    }

    pub(crate) fn item(&self) -> &Self {
        self.inner().unwrap_or(&Self::Dyn)
    }

    pub(crate) fn field(&self, name: &str) -> &Self {
        match self {
            Self::Object(fields) => fields.get(name).unwrap_or(&Self::Dyn),
            _ => self.item(),
        }
    }

    /// The type that describes values of both types; `None` if they cannot be compared.
    pub(super) fn common(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (Self::Dyn, _) | (_, Self::Dyn) => Self::Dyn,
            (Self::Null, value_type) | (value_type, Self::Null) => value_type.clone(),
            (Self::List(a, _), Self::List(b, _)) => Self::list(a.common(b)?),
            (Self::Map(k, a), Self::Map(l, b)) => Self::map(k.common(l)?, a.common(b)?),
            (Self::Optional(a), Self::Optional(b)) => Self::optional(a.common(b)?),
            (Self::Object(a), Self::Object(b)) if Arc::ptr_eq(a, b) => self.clone(),
            (Self::Object(_), Self::Object(_)) => Self::Dyn,
            _ if self == other => self.clone(),
            _ => return None,
        })
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dyn => "dyn",
            Self::Null => "null",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::Timestamp => "timestamp",
            Self::Object(_) => "object",
            Self::Parameter => "T",
            Self::Opaque(name) => name,
            Self::List(item, _) => return write!(f, "list({item})"),
            Self::Map(key, value) => return write!(f, "map({key}, {value})"),
            Self::Optional(inner) => return write!(f, "optional({inner})"),
        })
    }
}
