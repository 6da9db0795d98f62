//! The address of a page. It holds all of the page's state and no secret, so it can be shared.

use std::collections::BTreeMap;

use maud::{Markup, Render, html};
use skiff_api::{Key, Kind};
use skiff_diagnosis::applications::Application;
use url::form_urlencoded;

/// The value of `ns` that selects all namespaces.
pub(crate) const ALL: &str = "*";

#[derive(Clone, Debug, Default)]
pub(crate) struct Link {
    /// The path without its slash; empty for the overview.
    pub(crate) page: String,
    parameters: BTreeMap<String, String>,
}

impl Link {
    pub(crate) fn parse(target: &str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        // Only letters, so that no link can lead to another host.
        Self {
            page: path.chars().filter(char::is_ascii_alphabetic).collect(),
            parameters: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut link = self.clone();
        link.parameters.insert(name.into(), value.into());
        link
    }

    pub(crate) fn with_kind(&self, kind: Kind) -> Self {
        if kind.is_custom() {
            self.with("kind", &kind.info().qualified())
        } else {
            self.with("kind", kind.info().plural)
        }
    }

    pub(crate) fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Another page, for the same namespace.
    pub(crate) fn to(&self, page: &str) -> Self {
        Self::parse(page).with("ns", self.get("ns"))
    }

    pub(crate) fn to_object(&self, key: &Key) -> Self {
        self.to("object").with_kind(key.kind).with("in", &key.namespace).with("name", &key.name)
    }

    pub(crate) fn to_application(&self, application: &Application) -> Self {
        self.to("application")
            .with("of", &application.origin)
            .with("in", &application.namespace)
            .with("name", &application.name)
    }

    pub(crate) fn kind(&self) -> Option<Kind> {
        Some(self.get("kind")).filter(|word| !word.is_empty()).and_then(Kind::by_alias)
    }

    /// The selected namespace; `None` for all.
    pub(crate) fn namespace(&self) -> Option<&str> {
        Some(self.get("ns")).filter(|name| !["", ALL].contains(name))
    }

    pub(crate) fn key(&self) -> Option<Key> {
        Some(Key::new(self.kind()?, self.get("in"), self.get("name")))
            .filter(|key| !key.name.is_empty())
    }
}

impl Render for Link {
    fn render(&self) -> Markup {
        let pairs = self.parameters.iter().filter(|(_, value)| !value.is_empty());
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        html! { "/" (self.page) @if !query.is_empty() { "?" (query) } }
    }
}
