//! The values of expressions. JSON is borrowed and converted only where it is read, and a clone takes constant time.

use std::net::IpAddr;
use std::ops::Deref;
use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use ipnet::IpNet;
use serde_json::{Map, Value};

use super::compare::{key_order, sort_by_key};
use super::library::Authorizer;
use super::{Budget, Result, Type, excerpt, failed, no_overload};
use crate::object::formats;

/// How deep the lists, maps and optionals that an expression builds may nest. They are dropped recursively.
pub(super) const NESTING_MAX: usize = 32;

/// The results of `type()` that an expression can name.
pub(super) const TYPE_NAMES: [&str; 15] = [
    "null_type",
    "bool",
    "int",
    "uint",
    "double",
    "string",
    "bytes",
    "list",
    "map",
    "type",
    "optional_type",
    "google.protobuf.Duration",
    "google.protobuf.Timestamp",
    "net.IP",
    "net.CIDR",
];

#[derive(Clone)]
pub(crate) enum Val<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Str(Text<'a>),
    Bytes(Rc<[u8]>),
    /// In nanoseconds.
    Duration(i64),
    /// In UTC.
    Timestamp(jiff::civil::DateTime),
    JsonList(&'a [Value], &'a Type),
    JsonMap(&'a Map<String, Value>, &'a Type),
    List(Rc<Nested<Vec<Val<'a>>>>, &'a Type),
    /// Sorted by key.
    Map(Rc<Nested<Vec<Entry<'a>>>>),
    Optional(Option<Rc<Val<'a>>>),
    Type(&'static str),
    Ip(IpAddr),
    Cidr(IpNet),
    Url(Text<'a>),
    /// In billionths.
    Quantity(Rc<i128>),
    Semver(Rc<semver::Version>),
    Format(&'static str),
    Authorizer(Rc<Authorizer<'a>>),
}

/// A map's key or a list's index, and the value.
pub(super) type Entry<'a> = (Val<'a>, Val<'a>);

pub(crate) struct Nested<T> {
    content: T,
    depth: usize,
}

#[derive(Clone)]
pub(crate) enum Text<'a> {
    Borrowed(&'a str),
    Shared(Rc<str>),
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl<'a> From<&'a str> for Val<'a> {
    fn from(text: &'a str) -> Self {
        Self::Str(Text::Borrowed(text))
    }
}

impl From<bool> for Val<'_> {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<usize> for Val<'_> {
    fn from(count: usize) -> Self {
        Self::Int(count.try_into().unwrap_or(i64::MAX))
    }
}

impl<'a> Val<'a> {
    /// A JSON value that has no schema.
    pub(crate) fn untyped(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => match number.as_i64() {
                Some(whole) => Self::Int(whole),
                None => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => text.as_str().into(),
            Value::Array(items) => Self::JsonList(items, &Type::Dyn),
            Value::Object(fields) => Self::JsonMap(fields, &Type::Dyn),
        }
    }

    /// A JSON value as the type that its schema gives it.
    pub(crate) fn typed(value: &'a Value, of: &'a Type, budget: &Budget) -> Result<Self> {
        Ok(match (value, of) {
            (Value::Array(items), _) => Self::JsonList(items, of),
            (Value::Object(fields), _) => Self::JsonMap(fields, of),
            (Value::Number(number), Type::Double) => {
                Self::Double(number.as_f64().unwrap_or(f64::NAN))
            }
            (Value::String(text), Type::Bytes | Type::Duration | Type::Timestamp) => {
                budget.spend(4 + if *of == Type::Bytes { text.len() / 8 } else { text.len() });
                let parsed = match of {
                    Type::Bytes => STANDARD
                        .decode(text)
                        .or_else(|_| URL_SAFE.decode(text))
                        .ok()
                        .map(|bytes| Self::Bytes(bytes.into())),
                    Type::Duration => formats::duration(text).map(Self::Duration),
                    _ => formats::date_time(text)
                        .or_else(|| formats::date(text))
                        .map(Self::Timestamp),
                };
                parsed.ok_or_else(|| failed(format!("invalid {of}: {}", excerpt(text))))?
            }
            _ => Self::untyped(value),
        })
    }

    /// A copy of a string.
    pub(super) fn text(text: impl AsRef<str>) -> Self {
        Self::Str(Text::Shared(text.as_ref().into()))
    }

    pub(crate) fn optional(value: Option<Self>) -> Result<Self> {
        depth_around(value.iter())?;
        Ok(Self::Optional(value.map(Rc::new)))
    }

    pub(super) fn list(
        items: impl IntoIterator<Item = Result<Self>>,
        budget: &Budget,
    ) -> Result<Self> {
        budget.items(3)?;
        let items = items.into_iter().map(|item| budget.items(1).and(item));
        Self::list_of(items.collect::<Result<_>>()?, &Type::Dyn)
    }

    /// A list whose items have already been charged for.
    pub(super) fn list_of(content: Vec<Self>, of: &'a Type) -> Result<Self> {
        let depth = depth_around(content.iter())?;
        Ok(Self::List(Nested { content, depth }.into(), of))
    }

    pub(super) fn map(mut content: Vec<Entry<'a>>, budget: &Budget) -> Result<Self> {
        budget.items(6 + 2 * content.len())?;
        if !content.iter().all(|(key, _)| {
            matches!(key, Self::Bool(_) | Self::Int(_) | Self::Uint(_) | Self::Str(_))
        }) {
            return Err(failed("unsupported key type"));
        }
        sort_by_key(&mut content, budget)?;
        if !content.is_sorted_by(|a, b| key_order(&a.0, &b.0).is_lt()) {
            return Err(failed("insert failed: the key already exists"));
        }
        let depth = depth_around(content.iter().map(|(_, value)| value))?;
        Ok(Self::Map(Nested { content, depth }.into()))
    }

    fn depth(&self) -> usize {
        match self {
            Self::List(list, _) => list.depth,
            Self::Map(map) => map.depth,
            Self::Optional(Some(inner)) => 1 + inner.depth(),
            _ => 0,
        }
    }

    pub(super) fn as_bool(&self) -> Result<bool> {
        if let Self::Bool(value) = self { Ok(*value) } else { Err(no_overload()) }
    }

    pub(super) const fn is_list(&self) -> bool {
        matches!(self, Self::JsonList(..) | Self::List(..))
    }

    pub(super) const fn is_map(&self) -> bool {
        matches!(self, Self::JsonMap(..) | Self::Map(_))
    }

    /// The number of items of a list or map.
    pub(super) fn count(&self) -> Result<usize> {
        match self {
            Self::JsonList(items, _) => Ok(items.len()),
            Self::JsonMap(fields, _) => Ok(fields.len()),
            Self::List(list, _) => Ok(list.content.len()),
            Self::Map(map) => Ok(map.content.len()),
            _ => Err(no_overload()),
        }
    }

    /// How many bytes an operation on this value may read, not counting items.
    pub(super) fn byte_count(&self) -> usize {
        match self {
            Self::Str(text) | Self::Url(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Semver(version) => 8 * version.pre.len(),
            _ => 0,
        }
    }

    pub(super) fn item(&self, index: usize, budget: &Budget) -> Result<Option<Self>> {
        budget.charge(1)?;
        match self {
            Self::JsonList(items, of) => {
                items.get(index).map(|item| Self::typed(item, of.item(), budget)).transpose()
            }
            Self::List(list, _) => Ok(list.content.get(index).cloned()),
            _ => Err(no_overload()),
        }
    }

    /// The items of a list.
    pub(super) fn items(
        &self,
        budget: &Budget,
    ) -> Result<impl DoubleEndedIterator<Item = Result<Self>>> {
        Ok((0..self.count()?).map(move |index| self.item(index, budget)?.ok_or_else(no_overload)))
    }

    /// The entries of a map or list.
    pub(super) fn entries<'s>(
        &'s self,
        budget: &'s Budget,
    ) -> Result<Box<dyn Iterator<Item = Result<Entry<'a>>> + 's>> {
        budget.charge(2)?;
        Ok(match self {
            &Self::JsonMap(fields, of) => Box::new(fields.iter().map(move |(name, value)| {
                budget.charge(2 + name.len() / 64)?;
                Ok((name.as_str().into(), Self::typed(value, of.field(name), budget)?))
            })),
            Self::Map(map) => {
                Box::new(map.content.iter().map(|entry| budget.charge(1).map(|()| entry.clone())))
            }
            _ => Box::new(
                self.items(budget)?.enumerate().map(|(index, item)| Ok((index.into(), item?))),
            ),
        })
    }

    /// A field, map entry or list item; `None` if it is absent. An object's null field counts as absent.
    pub(super) fn get(&self, key: &Self, budget: &Budget) -> Result<Option<Self>> {
        let levels = (self.count()? + 1).ilog2() as usize;
        budget.charge(levels * (32 + key.byte_count()) / 64)?;
        match (self, key) {
            (Self::JsonMap(fields, of), Self::Str(name)) => {
                let found = fields
                    .get(&**name)
                    .filter(|value| !value.is_null() || !matches!(of, Type::Object(_)));
                found.map(|value| Self::typed(value, of.field(name), budget)).transpose()
            }
            (Self::JsonMap(..), _) => Ok(None),
            (Self::Map(map), _) => {
                let index = map.content.binary_search_by(|(known, _)| key_order(known, key)).ok();
                Ok(index.and_then(|index| map.content.get(index)).map(|(_, value)| value.clone()))
            }
            (_, Self::Int(index)) => self.item((*index).try_into().unwrap_or(usize::MAX), budget),
            (_, Self::Uint(index)) => self.item((*index).try_into().unwrap_or(usize::MAX), budget),
            (_, Self::Double(index)) if index.fract() == 0.0 => {
                self.item(format!("{index:.0}").parse().unwrap_or(usize::MAX), budget)
            }
            _ => Err(no_overload()),
        }
    }

    pub(super) const fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Str(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Duration(_) => "google.protobuf.Duration",
            Self::Timestamp(_) => "google.protobuf.Timestamp",
            Self::JsonList(..) | Self::List(..) => "list",
            Self::JsonMap(..) | Self::Map(_) => "map",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Ip(_) => "net.IP",
            Self::Cidr(_) => "net.CIDR",
            Self::Url(_) => "kubernetes.URL",
            Self::Quantity(_) => "kubernetes.Quantity",
            Self::Semver(_) => "kubernetes.Semver",
            Self::Format(_) => "kubernetes.NamedFormat",
            Self::Authorizer(_) => "kubernetes.authorization.Authorizer",
        }
    }
}

/// The depth of a container of these values.
fn depth_around<'s, 'a: 's>(values: impl Iterator<Item = &'s Val<'a>>) -> Result<usize> {
    let depth = 1 + values.map(Val::depth).max().unwrap_or(0);
    if depth > NESTING_MAX {
        return Err(failed(format!("a value nests deeper than {NESTING_MAX} levels")));
    }
    Ok(depth)
}
