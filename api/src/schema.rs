//! What objects of the API are made of, as data: one description for whatever looks at every field.
//! Kubernetes' own types are constants, made of `schema.txt` by `build.rs`; others can be made at run time.

mod conform;
mod defects;
mod keywords;
mod openapi;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use crate::kind::{Kind, KindInfo};

pub(crate) use conform::Place;
pub use conform::WrongType;
pub use defects::Defect;
pub use openapi::of_openapi;

/// A word of a schema.
pub type Name = Cow<'static, str>;
/// Several things of a schema.
pub type List<T> = Cow<'static, [T]>;

/// Types that are made of each other.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    nodes: List<Node>,
}

/// The place of a node in its schema; behind [`OWN`] are Kubernetes' own types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(pub u16);

/// Where the places of Kubernetes' own types begin in other schemas.
const OWN: u16 = 1 << 15;

/// What a value may be, in JSON.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// A text.
    Text,
    /// Bytes, as a text in base64.
    Bytes,
    /// `true` or `false`.
    Boolean,
    /// A whole number of 32 bits.
    Int32,
    /// A whole number of 64 bits.
    Int64,
    /// A number.
    Double,
    /// An amount as `100m`, as a text or a number.
    Quantity,
    /// A whole number, or a text such as `25%`.
    IntOrString,
    /// A time as `2026-11-23T01:46:02Z`.
    Time,
    /// The same with six digits behind the seconds.
    MicroTime,
    /// Anything.
    Any,
    /// A list of such items.
    List(Id, ListKind),
    /// A map from keys that are the user's own.
    Map {
        /// What the keys lead to.
        value: Id,
        /// Whether it changes as a whole.
        is_atomic: bool,
    },
    /// An object of known fields.
    Object(Object),
}

/// Who may own a part of a list (`x-kubernetes-list-type`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListKind {
    /// It changes as a whole.
    Atomic,
    /// Each item is there once, and owned by itself.
    Set,
    /// Its items are told apart by these fields.
    Map(List<Name>),
}

/// A type with fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// `core.v1.PodSpec`.
    pub name: Name,
    /// The fields, by name.
    pub fields: List<Field>,
    /// Whether it changes as a whole.
    pub is_atomic: bool,
}

/// A field of an object.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// Its name in JSON.
    pub name: Name,
    /// Its type.
    pub node: Id,
    /// Its number in protobuf.
    pub number: Number,
    /// What a strategic merge patch does with a list here.
    pub merge: Merge,
    /// The text that the field has if none is given.
    pub default: Option<Name>,
    /// Whether an object without it is wrong.
    pub is_required: bool,
    /// Whether zero, `false` or an empty text means something else than no value.
    pub is_pointer: bool,
    /// Whether a strategic merge patch may name the keys that stay.
    pub retains_keys: bool,
}

/// A field's number in protobuf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Number {
    /// The field of a message that JSON does not have, in which the field is; 0 if it is in none.
    pub outer: u8,
    /// The field itself; 0 if protobuf does not have it.
    pub own: u16,
}

/// What a strategic merge patch does with a list or a map (`x-kubernetes-patch-strategy`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merge {
    /// It takes the place of the old one.
    Replace,
    /// Its items are added to the old ones.
    Items,
    /// Its items change those with the same value in this field.
    ByKey(Name),
    /// A map that takes the place of the old one. Other maps are merged.
    Whole,
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

static KUBERNETES: Schema = Schema {
    nodes: List::Borrowed(NODES),
};

/// A node, and where those are that it is made of.
#[derive(Clone, Copy, Debug)]
pub struct Type<'s> {
    schema: &'s Schema,
    node: &'s Node,
}

impl Schema {
    /// A schema of one's own. An [`Id`] is the place of a node in this list.
    #[must_use]
    pub const fn new(nodes: Vec<Node>) -> Self {
        Self {
            nodes: List::Owned(nodes),
        }
    }

    /// The type at a place of this schema; [`Node::Any`] if there is none.
    #[must_use]
    pub fn at(&self, id: Id) -> Type<'_> {
        if let Some(own) = id.0.checked_sub(OWN) {
            return KUBERNETES.at(Id(own));
        }
        let node = self.nodes.get(usize::from(id.0)).unwrap_or(&Node::Any);
        Type { schema: self, node }
    }
}

impl<'s> Type<'s> {
    /// The type of values of which nothing is known.
    #[must_use]
    pub fn any() -> Self {
        Self {
            schema: &KUBERNETES,
            node: &Node::Any,
        }
    }

    /// What a value may be.
    #[must_use]
    pub const fn node(self) -> &'s Node {
        self.node
    }

    /// The type that a node of the same schema names.
    #[must_use]
    pub fn at(self, id: Id) -> Self {
        self.schema.at(id)
    }

    /// The fields, if this is an object; none otherwise.
    #[must_use]
    pub fn fields(self) -> &'s [Field] {
        let Node::Object(object) = self.node else {
            return &[];
        };
        &object.fields
    }

    /// A field and its type.
    #[must_use]
    pub fn field(self, name: &str) -> Option<(&'s Field, Self)> {
        let fields = self.fields();
        let place = fields.binary_search_by(|field| (*field.name).cmp(name));
        let field = fields.get(place.ok()?)?;
        Some((field, self.at(field.node)))
    }

    /// The type of what is under a key, and the field if the key is one and not the user's own.
    #[must_use]
    pub fn below(self, key: &str) -> (Option<&'s Field>, Self) {
        match (self.field(key), self.node) {
            (Some((field, of)), _) => (Some(field), of),
            (None, Node::Map { value, .. }) => (None, self.at(*value)),
            (None, _) => (None, Self::any()),
        }
    }

    /// The type of a list's items.
    #[must_use]
    pub fn item(self) -> Self {
        if let Node::List(item, _) = self.node {
            self.at(*item)
        } else {
            Self::any()
        }
    }
}

/// A type of Kubernetes by its name, as `core.v1.PodSpec`.
#[must_use]
pub fn kubernetes(name: &str) -> Option<Type<'static>> {
    let place = TYPES.binary_search_by(|(other, _)| (*other).cmp(name));
    let (_, id) = TYPES.get(place.ok()?)?;
    Some(KUBERNETES.at(*id))
}

/// The type of objects that name this `apiVersion` and `kind`, as `networking.k8s.io/v1` and `Ingress`.
#[must_use]
pub fn of(api_version: &str, kind: &str) -> Option<Type<'static>> {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let group = group.split('.').next().unwrap_or(group);
    match kind {
        // Every group has these options, and they are the same everywhere.
        "DeleteOptions" => kubernetes("meta.v1.DeleteOptions"),
        _ => kubernetes(&format!("{group}.{version}.{kind}")),
    }
}

impl Kind {
    /// What objects of this kind are made of.
    #[must_use]
    pub fn schema(self) -> Type<'static> {
        static TYPES: LazyLock<HashMap<Kind, Type<'static>>> = LazyLock::new(|| {
            let of = |info: &KindInfo| of(&info.api_version(), info.name);
            let all = Kind::all().filter_map(|kind| Some((kind, of(kind.info())?)));
            all.collect()
        });
        TYPES.get(&self).copied().unwrap_or_else(Type::any)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_fields_and_every_field_a_type() {
        for kind in Kind::all() {
            let (field, metadata) = kind.schema().field("metadata").expect("metadata");
            assert_eq!(field.number, Number { outer: 0, own: 1 }, "{kind:?}");
            let (_, finalizers) = metadata.field("finalizers").unwrap();
            assert!(matches!(finalizers.node(), Node::List(_, ListKind::Set)));
        }
        for (name, _) in TYPES {
            let fields = kubernetes(name).unwrap().fields();
            assert!(fields.is_sorted_by(|a, b| a.name < b.name), "{name}");
        }
    }

    #[test]
    fn a_field_says_how_it_is_changed_and_sent() {
        let spec = kubernetes("core.v1.ServiceSpec").unwrap();
        let (ports, list) = spec.field("ports").unwrap();
        assert_eq!(ports.merge, Merge::ByKey("port".into()));
        let Node::List(item, ListKind::Map(keys)) = list.node() else {
            panic!("{list:?}");
        };
        assert_eq!(keys.join(","), "port,protocol");
        let port = list.at(*item);
        assert!(port.field("nodePort").is_some());
        let (protocol, _) = port.field("protocol").unwrap();
        assert_eq!(protocol.default.as_deref(), Some("TCP"));
        let volume = kubernetes("core.v1.Volume").unwrap();
        let (secret, _) = volume.field("secret").unwrap();
        assert_eq!(secret.number, Number { outer: 2, own: 6 });
        assert!(volume.field("nothing").is_none());
    }
}
