//! RBAC policy rules, and matching actions against them.

use serde::{Deserialize, Serialize};
use skiff_objects::Role;

/// An action to authorize. A `*` in an action is not a wildcard: it is matched only by a `*` in a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Action<'a> {
    /// The verb, such as `get`, `create` or `impersonate`. For a non-resource URL, the HTTP method in lower case.
    pub verb: &'a str,
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The resource's plural name.
    pub resource: &'a str,
    /// The subresource; empty for the main resource.
    pub subresource: &'a str,
    /// The object's name, if the request targets a single object.
    pub name: Option<&'a str>,
    /// A non-resource URL. If set, all other fields except `verb` are ignored.
    pub path: Option<&'a str>,
}

impl<'a> Action<'a> {
    /// Every verb on every resource, which only a cluster administrator is allowed.
    pub const ANY: Self = Self::new("*", "*", "*", None);

    /// An action on a resource, without a subresource.
    #[must_use]
    pub const fn new(
        verb: &'a str,
        group: &'a str,
        resource: &'a str,
        name: Option<&'a str>,
    ) -> Self {
        Self { verb, group, resource, subresource: "", name, path: None }
    }

    /// A request for a non-resource URL.
    #[must_use]
    pub fn on_path(verb: &'a str, path: &'a str) -> Self {
        Self { verb, path: Some(path), ..Self::default() }
    }

    /// The resource with its subresource, such as `pods` or `pods/log`.
    #[must_use]
    pub fn full_resource(&self) -> String {
        match self.subresource {
            "" => self.resource.to_owned(),
            part => format!("{}/{part}", self.resource),
        }
    }
}

/// Kubernetes' `PolicyRule`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(missing_docs, reason = "the fields are those of Kubernetes' PolicyRule")]
pub struct Rule {
    pub verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
}

impl Rule {
    /// Parses a role's rules. Malformed rules are skipped, so they allow nothing.
    pub(crate) fn all(role: &Role) -> Vec<Self> {
        role.rules().iter().filter_map(|rule| Self::deserialize(&rule.0).ok()).collect()
    }

    /// Whether the rule allows an action.
    #[must_use]
    pub fn allows(&self, action: &Action<'_>) -> bool {
        let has = |words: &[String], word| words.iter().any(|other| other == "*" || other == word);
        if !has(&self.verbs, action.verb) {
            return false;
        }
        if let Some(path) = action.path {
            return self.non_resource_urls.iter().any(|url| {
                url == path || (url.ends_with('*') && path.starts_with(url.trim_end_matches('*')))
            });
        }
        let is_resource = |resource: &String| match action.subresource {
            _ if resource == "*" => true,
            "" => resource == action.resource,
            wanted => resource
                .split_once('/')
                .is_some_and(|(of, part)| part == wanted && (of == "*" || of == action.resource)),
        };
        let names = &self.resource_names;
        has(&self.api_groups, action.group)
            && self.resources.iter().any(is_resource)
            && (names.is_empty() || names.iter().any(|name| action.name == Some(name)))
    }

    /// Expands the rule into every individual action that it allows.
    pub(crate) fn actions(&self) -> impl Iterator<Item = Action<'_>> {
        let names = self
            .resource_names
            .iter()
            .map(|name| Some(name.as_str()))
            .chain(self.resource_names.is_empty().then_some(None));
        let objects = self
            .resources
            .iter()
            .flat_map(move |full| {
                let parts = full.split_once('/').filter(|(_, part)| !part.is_empty());
                let (resource, subresource) = parts.unwrap_or((full, ""));
                names.clone().map(move |name| Action {
                    resource,
                    subresource,
                    name,
                    ..Action::default()
                })
            })
            .flat_map(|action| self.api_groups.iter().map(move |group| Action { group, ..action }));
        let paths = self.non_resource_urls.iter().map(|path| Action::on_path("", path));
        objects
            .chain(paths)
            .flat_map(|action| self.verbs.iter().map(move |verb| Action { verb, ..action }))
    }

    /// The total number of entries in the rule's lists.
    pub(crate) fn entry_count(&self) -> usize {
        let lists = [
            &self.verbs,
            &self.api_groups,
            &self.resources,
            &self.resource_names,
            &self.non_resource_urls,
        ];
        lists.map(Vec::len).iter().sum()
    }
}
