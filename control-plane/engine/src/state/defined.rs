//! Looks up the served kinds: the built-in ones and those defined by CustomResourceDefinitions.

use skiff_api::{Key, Kind, Object, Owner, Resource, Scope};

use crate::state::State;

/// The key of the CustomResourceDefinition of a custom kind.
pub(crate) fn definition_key(kind: Kind) -> Key {
    Key::cluster(Kind::CustomResourceDefinition, &kind.info().qualified())
}

impl State {
    /// Resolves the group, version and plural of an API path to a resource.
    #[must_use]
    pub fn resource(&self, group: &str, version: &str, plural: &str) -> Option<Resource> {
        if let Some(resource) = Resource::by_path(group, version, plural) {
            return Some(resource);
        }
        let name = format!("{plural}.{group}");
        let definition = self.get(&Key::cluster(Kind::CustomResourceDefinition, &name))?;
        let mut versions = Resource::defined_by(definition);
        versions.find(|resource| resource.version() == version)
    }

    /// Every kind in each of its versions.
    pub fn resources(&self) -> impl Iterator<Item = Resource> {
        let defined = self.list(Kind::CustomResourceDefinition, None);
        Resource::built_in().chain(defined.flat_map(Resource::defined_by))
    }

    /// All built-in and custom kinds.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> {
        Kind::all().chain(self.defined_kinds())
    }

    /// The objects of all kinds in a namespace.
    pub fn in_namespace<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Object> {
        let kinds = self.kinds().filter(|kind| kind.info().scope == Scope::Namespaced);
        kinds.flat_map(move |kind| self.list(kind, Some(name)))
    }

    fn defined_kinds(&self) -> impl Iterator<Item = Kind> {
        let definitions = self.list(Kind::CustomResourceDefinition, None);
        definitions.filter_map(|object| Some(object.definition()?.kind))
    }

    /// The key of one of `object`'s owners; `None` if the owner's kind is not served.
    pub(crate) fn owner_key(&self, object: &Object, owner: &Owner) -> Option<Key> {
        let kind = owner.served_kind().or_else(|| {
            let mut kinds = self.defined_kinds().map(Kind::info);
            let is_it = |info: &&skiff_api::KindInfo| {
                (info.group, info.name) == (&*owner.group, &*owner.kind)
            };
            Some(kinds.find(is_it)?.kind)
        })?;
        Some(Key::new(kind, &object.key().namespace, &owner.name))
    }
}
