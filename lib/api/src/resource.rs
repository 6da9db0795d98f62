//! API resources: a kind together with one of the versions in which it is served.

use serde_json::Value;

use crate::autoscaler;
use crate::definition::{Definition, ScalePaths, Structure, Version};
use crate::kind::{Kind, Subresource};
use crate::object::Object;
use crate::schema::{self, Type};
use crate::webhook::Conversion;

/// The Event fields that `events.k8s.io` renames: the stored name, and the name in that group.
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("count", "deprecatedCount"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("involvedObject", "regarding"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("message", "note"),
    ("reportingComponent", "reportingController"),
    ("source", "deprecatedSource"),
];

/// A kind in one of its versions. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    kind: Kind,
    source: DefinedIn,
}

/// Where a resource's version is defined.
#[derive(Clone, Debug, PartialEq, Eq)]
enum DefinedIn {
    /// In the table of built-in kinds.
    Table,
    /// In a CustomResourceDefinition, at this index of `spec.versions`.
    Definition(Object, usize),
    /// `events.k8s.io/v1`, converted with [`EVENT_FIELDS`].
    Events,
    /// `autoscaling/v1`, converted by [`autoscaler`].
    Autoscalers,
}

/// The definition of one version of a custom kind.
#[derive(Clone, Copy, Debug)]
pub struct Custom<'a> {
    /// The version's entry in `spec.versions`.
    pub version: &'a Version,
    /// The version's schema.
    pub structure: &'a Structure,
}

impl From<Kind> for Resource {
    fn from(kind: Kind) -> Self {
        let source = DefinedIn::Table;
        Self { kind, source }
    }
}

impl Resource {
    /// Core Events, served as `events.k8s.io/v1`.
    pub const EVENTS: Self = Self { kind: Kind::Event, source: DefinedIn::Events };

    /// HorizontalPodAutoscalers, served as `autoscaling/v1`.
    pub const AUTOSCALERS_V1: Self =
        Self { kind: Kind::HorizontalPodAutoscaler, source: DefinedIn::Autoscalers };

    /// All built-in resources.
    pub fn built_in() -> impl Iterator<Item = Self> {
        Kind::all().map(Self::from).chain([Self::EVENTS, Self::AUTOSCALERS_V1])
    }

    /// Finds a built-in resource by the group, version and plural name in a URL path.
    #[must_use]
    pub fn by_path(group: &str, version: &str, plural: &str) -> Option<Self> {
        match (group, version, plural) {
            ("events.k8s.io", "v1", "events") => Some(Self::EVENTS),
            ("autoscaling", "v1", "horizontalpodautoscalers") => Some(Self::AUTOSCALERS_V1),
            _ => Kind::by_path(group, version, plural).map(Self::from),
        }
    }

    /// One resource for each version that a CustomResourceDefinition serves.
    pub fn defined_by(definition: &Object) -> impl Iterator<Item = Self> {
        definition.definition().into_iter().flat_map(|defined| {
            let served = defined.versions.iter().enumerate().filter(|(_, version)| version.served);
            served.map(|(place, _)| Self {
                kind: defined.kind,
                source: DefinedIn::Definition(definition.clone(), place),
            })
        })
    }

    /// The kind.
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    fn place(&self) -> Option<(&Object, usize)> {
        match &self.source {
            DefinedIn::Definition(definition, place) => Some((definition, *place)),
            DefinedIn::Table | DefinedIn::Events | DefinedIn::Autoscalers => None,
        }
    }

    /// The CustomResourceDefinition of a custom kind.
    #[must_use]
    pub fn definition(&self) -> Option<&Object> {
        Some(self.place()?.0)
    }

    fn defined(&self) -> Option<&Definition> {
        self.definition()?.definition()
    }

    fn defined_version(&self) -> Option<&Version> {
        self.defined()?.versions.get(self.place()?.1)
    }

    /// The version and schema, if this is a custom resource.
    #[must_use]
    pub fn custom(&self) -> Option<Custom<'_>> {
        let (definition, place) = self.place()?;
        Some(Custom {
            version: self.defined_version()?,
            structure: self.defined()?.structure(|| definition.to_value(), place)?,
        })
    }

    /// Whether the resource's CustomResourceDefinition is being deleted.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        self.definition().is_some_and(|definition| definition.meta().deletion.is_some())
    }

    /// The warning for clients of a deprecated version.
    #[must_use]
    pub fn deprecation(&self) -> Option<String> {
        let version = self.defined_version().filter(|version| version.deprecated)?;
        let usual = || format!("{} {} is deprecated", self.api_version(), self.kind);
        Some(version.deprecation_warning.clone().unwrap_or_else(usual))
    }

    /// The API group; empty for the core group.
    #[must_use]
    pub fn group(&self) -> &'static str {
        match self.source {
            DefinedIn::Events => "events.k8s.io",
            DefinedIn::Table | DefinedIn::Autoscalers | DefinedIn::Definition(..) => {
                self.kind.info().group
            }
        }
    }

    /// The version, such as `v1`.
    #[must_use]
    pub fn version(&self) -> &str {
        if self.source == DefinedIn::Autoscalers {
            return "v1";
        }
        let defined = self.defined_version();
        defined.map_or(self.kind.info().version, |version| &version.name)
    }

    /// The value of `apiVersion`, such as `v1` or `apps/v1`.
    #[must_use]
    pub fn api_version(&self) -> String {
        match self.group() {
            "" => self.version().to_owned(),
            group => [group, self.version()].join("/"),
        }
    }

    /// The `apiVersion` in which the resource's objects are stored.
    #[must_use]
    pub fn stored_api_version(&self) -> String {
        let mut versions = self.defined().into_iter().flat_map(|definition| &definition.versions);
        match versions.find(|version| version.storage) {
            Some(version) => [self.group(), &version.name].join("/"),
            None => self.kind.info().api_version(),
        }
    }

    /// The subresources served.
    #[must_use]
    pub fn subresources(&self) -> &'static [Subresource] {
        let defined = self.defined_version();
        defined.map_or(self.kind.info().subresources, |version| version.subresources.all())
    }

    /// Whether the resource has this subresource.
    #[must_use]
    pub fn has(&self, subresource: Subresource) -> bool {
        self.subresources().contains(&subresource)
    }

    /// The group, version and kind of request and response bodies for an object, or for its subresource `part`.
    #[must_use]
    pub fn body_kind(&self, part: Option<Subresource>) -> (&str, &str, &str) {
        match part {
            None
            | Some(
                Subresource::Status
                | Subresource::Approval
                | Subresource::Log
                | Subresource::Resize
                | Subresource::EphemeralContainers,
            ) => (self.group(), self.version(), self.kind.info().name),
            Some(Subresource::Scale) => ("autoscaling", "v1", "Scale"),
            Some(Subresource::Eviction) => ("policy", "v1", "Eviction"),
            Some(Subresource::Binding) => ("", "v1", "Binding"),
            Some(Subresource::Token) => ("authentication.k8s.io", "v1", "TokenRequest"),
            Some(Subresource::Exec) => ("", "v1", "PodExecOptions"),
            Some(Subresource::Attach) => ("", "v1", "PodAttachOptions"),
            Some(Subresource::PortForward) => ("", "v1", "PodPortForwardOptions"),
            Some(Subresource::Proxy) if self.kind == Kind::Pod => ("", "v1", "PodProxyOptions"),
            Some(Subresource::Proxy) if self.kind == Kind::Node => ("", "v1", "NodeProxyOptions"),
            Some(Subresource::Proxy) => ("", "v1", "ServiceProxyOptions"),
        }
    }

    /// The field paths that back the `scale` subresource.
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

    /// The singular name.
    #[must_use]
    pub fn singular(&self) -> &str {
        self.defined().map_or(self.kind.info().singular, |definition| &definition.names.singular)
    }

    /// The `kind` of a list of this resource.
    #[must_use]
    pub fn list_kind(&self) -> String {
        match self.defined() {
            Some(defined) => defined.names.list_kind.clone(),
            None => format!("{}List", self.kind),
        }
    }

    /// Abbreviations that `kubectl get` accepts.
    #[must_use]
    pub fn short_names(&self) -> Vec<&str> {
        match self.defined() {
            Some(definition) => definition.names.short_names.iter().map(String::as_str).collect(),
            None => self.kind.info().short_names.to_vec(),
        }
    }

    /// The categories that the resource belongs to, such as `all`.
    #[must_use]
    pub fn categories(&self) -> Vec<&str> {
        match self.defined() {
            Some(definition) => definition.names.categories.iter().map(String::as_str).collect(),
            None => self.kind.info().categories.to_vec(),
        }
    }

    /// The schema of the resource's objects.
    #[must_use]
    pub fn schema(&self) -> Type<'_> {
        let schema = match self.source {
            DefinedIn::Table => Some(self.kind.schema()),
            DefinedIn::Events => schema::kubernetes("events.v1.Event"),
            DefinedIn::Autoscalers => schema::kubernetes("autoscaling.v1.HorizontalPodAutoscaler"),
            DefinedIn::Definition(..) => self.custom().map(|custom| custom.structure.types()),
        };
        schema.unwrap_or_else(Type::any)
    }
}

/// Conversion between the versions of a kind.
impl Resource {
    /// Every version in which the kind is served.
    pub fn versions(&self) -> impl Iterator<Item = Self> {
        let defined = self.definition().into_iter().flat_map(Self::defined_by);
        Self::built_in().filter(|resource| resource.kind == self.kind).chain(defined)
    }

    /// The conversion webhook of a custom kind. If there is one, it must convert an object to this version before
    /// [`Self::read`] or [`Self::write`] gets the object.
    #[must_use]
    pub fn conversion(&self) -> Option<&Conversion> {
        self.defined()?.conversion.as_ref()
    }

    /// The same custom kind with another `apiVersion`, whether or not that version is served.
    #[must_use]
    pub fn in_version(&self, api_version: &str) -> Option<Self> {
        let (_, name) = api_version.split_once('/')?;
        let place = self.defined()?.versions.iter().position(|version| version.name == name)?;
        Some(Self {
            kind: self.kind,
            source: DefinedIn::Definition(self.definition()?.clone(), place),
        })
    }

    /// The API version that admission works on, which uses the stored field names. Written objects are first converted
    /// to this version.
    #[must_use]
    pub fn internal(&self) -> Self {
        match self.source {
            DefinedIn::Events | DefinedIn::Autoscalers => self.kind.into(),
            DefinedIn::Table | DefinedIn::Definition(..) => self.clone(),
        }
    }

    /// Translates a field selector's path to the stored name: `regarding.name` becomes `involvedObject.name`.
    #[must_use]
    pub fn stored_path(&self, path: &str) -> String {
        let found = self
            .renamed()
            .iter()
            .find_map(|(stored, own)| Some([*stored, path.strip_prefix(own)?].concat()));
        found.unwrap_or_else(|| path.to_owned())
    }

    fn renamed(&self) -> &'static [(&'static str, &'static str)] {
        match self.source {
            DefinedIn::Events => &EVENT_FIELDS,
            DefinedIn::Table | DefinedIn::Autoscalers | DefinedIn::Definition(..) => &[],
        }
    }

    /// Converts a value of this version to another version of the kind.
    pub fn convert(&self, value: &mut Value, to: &Self) {
        if self == to {
            return;
        }
        let Some(fields) = value.as_object_mut() else {
            return;
        };
        let back = self.renamed().iter().map(|(stored, own)| (*own, *stored));
        for (old, new) in back.chain(to.renamed().iter().copied()) {
            if let Some(value) = fields.remove(old) {
                fields.insert(new.to_owned(), value);
            }
        }
        fields.insert("apiVersion".into(), to.api_version().into());
        if self.source == DefinedIn::Autoscalers {
            autoscaler::to_v2(value);
        } else if to.source == DefinedIn::Autoscalers {
            autoscaler::to_v1(value);
        }
    }

    /// Converts a stored object to this version. A custom resource is pruned and defaulted with the current schema.
    #[must_use]
    pub fn read(&self, object: &Object) -> Value {
        let mut value = object.to_value();
        Self::from(self.kind).convert(&mut value, self);
        if let Some(custom) = self.custom() {
            custom.structure.renew(&mut value);
        }
        value
    }

    /// Appends an object's JSON, converted to this version, to `out`.
    pub fn write(&self, object: &Object, out: &mut Vec<u8>) {
        let is_as_stored = match &self.source {
            DefinedIn::Table => true,
            DefinedIn::Events | DefinedIn::Autoscalers => false,
            DefinedIn::Definition(definition, _) => {
                let is_stored = self.defined_version().is_some_and(|version| version.storage);
                is_stored
                    && object.revision() > definition.revision()
                    && object.api_version() == self.api_version()
            }
        };
        if is_as_stored {
            object.write_json(out);
        } else {
            out.extend_from_slice(self.read(object).to_string().as_bytes());
        }
    }
}
