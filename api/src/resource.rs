//! What a path of the API leads to: a kind in one of the versions in which it is served.

use serde_json::Value;

use crate::definition::{ScalePaths, Structure, Version};
use crate::kind::{Kind, Subresource};
use crate::object::Object;
use crate::schema::Type;

/// A kind in one of its versions. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    kind: Kind,
    /// For a custom kind, its definition and the place of the version in that.
    defined: Option<(Object, usize)>,
}

/// How a version of a custom kind is defined.
#[derive(Clone, Copy, Debug)]
pub struct Custom<'a> {
    /// The words of the version.
    pub version: &'a Version,
    /// What its objects are made of.
    pub structure: &'a Structure,
}

impl From<Kind> for Resource {
    fn from(kind: Kind) -> Self {
        Self {
            kind,
            defined: None,
        }
    }
}

impl Resource {
    /// The versions that a CustomResourceDefinition serves.
    pub fn defined_by(definition: &Object) -> impl Iterator<Item = Self> {
        let versions = definition.definition().into_iter().flat_map(|defined| {
            let versions = defined.versions.iter().enumerate();
            versions.map(|(place, version)| (defined.kind, place, version.served))
        });
        let served = versions.filter(|(.., is_served)| *is_served);
        served.map(|(kind, place, _)| Self {
            kind,
            defined: Some((definition.clone(), place)),
        })
    }

    /// The kind.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    fn defined_version(&self) -> Option<&Version> {
        let (definition, place) = self.defined.as_ref()?;
        definition.definition()?.versions.get(*place)
    }

    /// How it is defined, if it is a custom one.
    #[must_use]
    pub fn custom(&self) -> Option<Custom<'_>> {
        let (definition, place) = self.defined.as_ref()?;
        Some(Custom {
            version: self.defined_version()?,
            structure: definition.definition()?.structure(definition, *place)?,
        })
    }

    /// Whether its definition is being deleted.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        let definition = self.defined.as_ref();
        definition.is_some_and(|(definition, _)| definition.meta().deletion.is_some())
    }

    /// The version: `v1`.
    #[must_use]
    pub fn version(&self) -> &str {
        let defined = self.defined_version();
        defined.map_or(self.kind.info().version, |version| &version.name)
    }

    /// `v1`, `apps/v1`: the text of `apiVersion:`.
    #[must_use]
    pub fn api_version(&self) -> String {
        let group = self.kind.info().group;
        if group.is_empty() {
            self.version().to_owned()
        } else {
            format!("{group}/{}", self.version())
        }
    }

    /// The `apiVersion` in which its objects are stored.
    #[must_use]
    pub fn stored_api_version(&self) -> String {
        let versions = self.defined.as_ref().and_then(|(definition, _)| {
            let mut versions = definition.definition()?.versions.iter();
            versions.find(|version| version.storage)
        });
        versions.map_or_else(
            || self.api_version(),
            |version| format!("{}/{}", self.kind.info().group, version.name),
        )
    }

    /// The subresources served.
    #[must_use]
    pub fn subresources(&self) -> &'static [Subresource] {
        let defined = self.defined_version();
        defined.map_or(self.kind.info().subresources, |version| {
            version.subresources.all()
        })
    }

    /// Whether it has this subresource.
    #[must_use]
    pub fn has(&self, subresource: Subresource) -> bool {
        self.subresources().contains(&subresource)
    }

    /// Where its objects have their replica counts.
    #[must_use]
    pub fn scale_paths(&self) -> ScalePaths {
        let own = self.defined_version();
        let own = own.and_then(|version| version.subresources.scale.clone());
        own.unwrap_or_else(|| ScalePaths {
            spec_replicas_path: ".spec.replicas".to_owned(),
            status_replicas_path: ".status.replicas".to_owned(),
            label_selector_path: Some(".spec.selector".to_owned()),
        })
    }

    /// The name of one.
    #[must_use]
    pub fn singular(&self) -> &str {
        let names = self.names();
        names.map_or(self.kind.info().singular, |names| &names.singular)
    }

    /// What `kubectl get` accepts besides.
    #[must_use]
    pub fn short_names(&self) -> Vec<&str> {
        let words = |names: &'static [&'static str]| names.to_vec();
        self.names().map_or_else(
            || words(self.kind.info().short_names),
            |names| names.short_names.iter().map(String::as_str).collect(),
        )
    }

    /// Groups of kinds: `all`.
    #[must_use]
    pub fn categories(&self) -> Vec<&str> {
        let words = |names: &'static [&'static str]| names.to_vec();
        self.names().map_or_else(
            || words(self.kind.info().categories),
            |names| names.categories.iter().map(String::as_str).collect(),
        )
    }

    fn names(&self) -> Option<&crate::definition::Names> {
        let (definition, _) = self.defined.as_ref()?;
        Some(&definition.definition()?.names)
    }

    /// What its objects are made of.
    #[must_use]
    pub fn schema(&self) -> Type<'_> {
        let custom = self.custom();
        custom.map_or_else(|| self.kind.schema(), |custom| custom.structure.types())
    }

    /// An object's value in this version.
    #[must_use]
    pub fn read(&self, object: &Object) -> Value {
        let mut value = object.to_value();
        if let (Some(_), Value::Object(fields)) = (&self.defined, &mut value) {
            fields.insert("apiVersion".into(), self.api_version().into());
        }
        value
    }

    /// Appends an object's JSON in this version.
    pub fn write(&self, object: &Object, out: &mut Vec<u8>) {
        match self.defined {
            Some(_) => object.write_json_as(&self.api_version(), out),
            None => object.write_json(out),
        }
    }
}
