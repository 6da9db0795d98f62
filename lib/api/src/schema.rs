//! The schema of API objects as data, shared by all code that traverses every field. Kubernetes' types are constants
//! that `build.rs` generates from `schema.txt`; schemas of custom resources are built at run time.

mod conform;
mod defects;
mod hints;
pub(crate) mod keywords;
mod openapi;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use crate::kind::{Kind, KindInfo};

pub(crate) use conform::ValuePath;
pub use conform::WrongType;
pub use defects::Defect;
pub use openapi::of_openapi;

/// A string in a schema, either static or owned.
pub type Name = Cow<'static, str>;
/// A list in a schema, either static or owned.
pub type List<T> = Cow<'static, [T]>;

/// A set of types that refer to each other by [`Id`].
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    nodes: List<Node>,
}

/// The index of a node in its schema. Ids from [`BUILT_IN_OFFSET`] upward refer to the built-in Kubernetes schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Id(pub u16);

/// The offset added to the id of a built-in Kubernetes type when another schema refers to it.
const BUILT_IN_OFFSET: u16 = 1 << 15;

/// The type of a JSON value.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// A string.
    Text,
    /// Bytes, as a base64 string.
    Bytes,
    /// `true` or `false`.
    Boolean,
    /// A 32-bit integer.
    Int32,
    /// A 64-bit integer.
    Int64,
    /// A floating-point number.
    Double,
    /// A resource quantity such as `100m`, as a string or a number.
    Quantity,
    /// An integer, or a string such as `25%`.
    IntOrString,
    /// A timestamp such as `2026-11-23T01:46:02Z`.
    Time,
    /// A timestamp with microsecond precision.
    MicroTime,
    /// Any JSON value.
    Any,
    /// A list, with the type of its items.
    List(Id, ListKind),
    /// A map with arbitrary keys.
    Map {
        /// The type of the values.
        value: Id,
        /// Whether the map is owned and replaced as a whole.
        is_atomic: bool,
    },
    /// An object with a fixed set of fields.
    Object(Object),
}

/// How server-side apply merges a list and tracks its ownership (`x-kubernetes-list-type`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListKind {
    /// The list is owned and replaced as a whole.
    Atomic,
    /// Items are unique, and each is owned separately.
    Set,
    /// Items are identified by these key fields.
    Map(List<Name>),
}

/// An object type with named fields.
#[derive(Clone, Debug, PartialEq)]
pub struct Object {
    /// The qualified type name, such as `core.v1.PodSpec`.
    pub name: Name,
    /// The fields, sorted by name.
    pub fields: List<Field>,
    /// Whether the object is owned and replaced as a whole.
    pub is_atomic: bool,
}

/// A field of an object.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The field's JSON name.
    pub name: Name,
    /// The field's type.
    pub node: Id,
    /// The field's protobuf number.
    pub number: Number,
    /// The field's merge strategy in a strategic merge patch.
    pub merge: Merge,
    /// The field's default value, if it is a string.
    pub default: Option<Name>,
    /// Whether the field is required.
    pub is_required: bool,
    /// Whether the field is a pointer in Go, so that zero, `false` or `""` differs from an absent value.
    pub is_pointer: bool,
    /// Whether a strategic merge patch may use `$retainKeys` on this field.
    pub retains_keys: bool,
}

/// A field's number in protobuf.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Number {
    /// The protobuf field number of the nested message that holds this field, if JSON inlines that message into its
    /// parent; otherwise 0. If two levels are inlined, each number takes four bits, the outermost first.
    pub outer: u8,
    /// The field's own number; 0 if the field does not exist in protobuf.
    pub own: u16,
}

/// What a strategic merge patch does with a list or a map (`x-kubernetes-patch-strategy`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merge {
    /// The patch replaces the list.
    Replace,
    /// The patch's items are added to the list.
    Items,
    /// Items are matched by this key field and merged.
    ByKey(Name),
    /// The patch replaces the map. By default, maps are merged.
    Whole,
}

include!(concat!(env!("OUT_DIR"), "/schema.rs"));

static KUBERNETES: Schema = Schema { nodes: List::Borrowed(NODES) };

/// A schema node together with its schema, which resolves the ids that the node refers to.
#[derive(Clone, Copy, Debug)]
pub struct Type<'s> {
    schema: &'s Schema,
    node: &'s Node,
}

impl Schema {
    /// Creates a schema at run time. An [`Id`] is an index into `nodes`.
    #[must_use]
    pub const fn new(nodes: Vec<Node>) -> Self {
        Self { nodes: List::Owned(nodes) }
    }

    /// The type with this id; [`Node::Any`] if the id is out of range.
    #[must_use]
    pub fn at(&self, id: Id) -> Type<'_> {
        if let Some(own) = id.0.checked_sub(BUILT_IN_OFFSET) {
            return KUBERNETES.at(Id(own));
        }
        let node = self.nodes.get(usize::from(id.0)).unwrap_or(&Node::Any);
        Type { schema: self, node }
    }
}

impl<'s> Type<'s> {
    /// The type that accepts any value.
    #[must_use]
    pub fn any() -> Self {
        Self { schema: &KUBERNETES, node: &Node::Any }
    }

    /// The node that describes this type.
    #[must_use]
    pub const fn node(self) -> &'s Node {
        self.node
    }

    /// Resolves an id in the schema that this type belongs to.
    #[must_use]
    pub fn at(self, id: Id) -> Self {
        self.schema.at(id)
    }

    /// The fields of an object type; empty for other types.
    #[must_use]
    pub fn fields(self) -> &'s [Field] {
        let Node::Object(object) = self.node else {
            return &[];
        };
        &object.fields
    }

    /// Looks up a field and its type by name.
    #[must_use]
    pub fn field(self, name: &str) -> Option<(&'s Field, Self)> {
        let fields = self.fields();
        let index = fields.binary_search_by(|field| (*field.name).cmp(name));
        let field = fields.get(index.ok()?)?;
        Some((field, self.at(field.node)))
    }

    /// The type of the value under `key`, with its [`Field`] if this is an object type that declares it. Unknown keys
    /// have the type [`Node::Any`].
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
        if let Node::List(item, _) = self.node { self.at(*item) } else { Self::any() }
    }
}

/// The Kubernetes version of the built-in types, such as `1.37`. Servers and nodes report it as theirs.
pub const VERSION: &str = env!("SKIFF_SCHEMA_VERSION");

/// Looks up a built-in Kubernetes type by name, such as `core.v1.PodSpec`.
#[must_use]
pub fn kubernetes(name: &str) -> Option<Type<'static>> {
    let index = TYPES.binary_search_by(|(other, _)| (*other).cmp(name));
    let (_, id) = TYPES.get(index.ok()?)?;
    Some(KUBERNETES.at(*id))
}

/// Looks up a built-in type by `apiVersion` and `kind`, such as `networking.k8s.io/v1` and `Ingress`.
#[must_use]
pub fn of(api_version: &str, kind: &str) -> Option<Type<'static>> {
    let (group, version) = api_version.split_once('/').unwrap_or(("core", api_version));
    let group = group.split('.').next().unwrap_or(group);
    match kind {
        // DeleteOptions is the same type in every API group.
        "DeleteOptions" => kubernetes("meta.v1.DeleteOptions"),
        _ => kubernetes(&format!("{group}.{version}.{kind}")),
    }
}

impl Kind {
    /// The schema of this kind's objects.
    #[must_use]
    pub fn schema(self) -> Type<'static> {
        static TYPES: LazyLock<HashMap<Kind, Type<'static>>> = LazyLock::new(|| {
            let of = |info: &KindInfo| of(&info.api_version(), info.name);
            Kind::all().filter_map(|kind| Some((kind, of(kind.info())?))).collect()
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
