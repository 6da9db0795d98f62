//! The process-wide registry of custom kinds. A kind is registered on first use and stays until the process exits.
//! Servers identify it by its immutable fields (group, plural, name and scope); clients add the details from API
//! discovery.

use std::sync::{PoisonError, RwLock};

use super::{Kind, KindInfo, Scope, Subresource, TABLE};

/// The log format version that introduced custom kinds.
const SINCE: u16 = 6;

/// The registered custom kinds, in index order; their indexes start after the built-in table. Entries are never freed,
/// so there is one for each distinct kind seen by this process.
static KINDS: RwLock<Vec<&'static KindInfo>> = RwLock::new(Vec::new());

/// The description of a custom kind to register. The fields match those of [`KindInfo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "see KindInfo")]
pub struct CustomKind<'a> {
    pub group: &'a str,
    pub plural: &'a str,
    pub name: &'a str,
    pub scope: Scope,
    /// The API version, set by clients from API discovery. Empty on servers.
    pub version: &'a str,
    pub singular: &'a str,
    pub short_names: &'a [&'a str],
    pub categories: &'a [&'a str],
    pub subresources: &'a [Subresource],
}

impl<'a> CustomKind<'a> {
    /// A description with only the fields by which servers identify a kind.
    #[must_use]
    pub const fn new(group: &'a str, plural: &'a str, name: &'a str, scope: Scope) -> Self {
        Self {
            group,
            plural,
            name,
            scope,
            version: "",
            singular: "",
            short_names: &[],
            categories: &[],
            subresources: &[],
        }
    }

    fn is(&self, info: &KindInfo) -> bool {
        let own = (self.group, self.plural, self.name, self.scope, self.version);
        own == (info.group, info.plural, info.name, info.scope, info.version)
    }

    fn leak_info(&self, kind: Kind) -> &'static KindInfo {
        Box::leak(Box::new(KindInfo {
            kind,
            since: SINCE,
            group: leak_str(self.group),
            version: leak_str(self.version),
            name: leak_str(self.name),
            plural: leak_str(self.plural),
            singular: leak_str(self.singular),
            short_names: leak_strs(self.short_names),
            scope: self.scope,
            categories: leak_strs(self.categories),
            subresources: Box::leak(self.subresources.into()),
        }))
    }
}

fn leak_str(text: &str) -> &'static str {
    Box::leak(text.into())
}

fn leak_strs(texts: &[&str]) -> &'static [&'static str] {
    Box::leak(texts.iter().copied().map(leak_str).collect())
}

impl Kind {
    /// Returns the custom kind with this description, registering it if it is new. Returns `None` once the 16-bit index
    /// space (about 65,000 kinds) is exhausted.
    #[must_use]
    pub fn custom(words: &CustomKind<'_>) -> Option<Self> {
        let known = |kinds: &[&'static KindInfo]| {
            let found = kinds.iter().find(|info| words.is(info));
            found.map(|info| info.kind)
        };
        let kinds = KINDS.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(kind) = known(&kinds) {
            return Some(kind);
        }
        drop(kinds);
        let mut kinds = KINDS.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(kind) = known(&kinds) {
            return Some(kind);
        }
        let kind = Self(u16::try_from(TABLE.len() + kinds.len()).ok()?);
        kinds.push(words.leak_info(kind));
        Some(kind)
    }

    /// Whether this is a custom kind rather than a built-in one.
    #[must_use]
    pub fn is_custom(self) -> bool {
        usize::from(self.0) >= TABLE.len()
    }

    /// The name of the kind in stored commands and objects: `Pod`, `example.com/widgets/Widget/Namespaced`.
    #[must_use]
    pub fn stored_name(self) -> String {
        let info = self.info();
        if !self.is_custom() {
            return info.name.to_owned();
        }
        let scope = info.scope.word();
        format!("{}/{}/{}/{scope}", info.group, info.plural, info.name)
    }

    /// The inverse of [`Kind::stored_name`]. Registers a custom kind if necessary.
    #[must_use]
    pub fn by_stored_name(name: &str) -> Option<Self> {
        if !name.contains('/') {
            return Self::by_name(name);
        }
        let mut words = name.split('/');
        let [group, plural, kind, scope] = std::array::from_fn(|_| words.next().unwrap_or(""));
        let scopes = [Scope::Cluster, Scope::Namespaced];
        let scope = scopes.into_iter().find(|known| known.word() == scope)?;
        let is_whole = words.next().is_none() && !plural.is_empty() && !kind.is_empty();
        is_whole.then(|| Self::custom(&CustomKind::new(group, plural, kind, scope))).flatten()
    }
}

/// The metadata of a custom kind.
#[expect(clippy::expect_used, reason = "a custom kind gets its index only when it is registered")]
pub(super) fn info(kind: Kind) -> &'static KindInfo {
    let kinds = KINDS.read().unwrap_or_else(PoisonError::into_inner);
    let index = usize::from(kind.0).checked_sub(TABLE.len());
    index.and_then(|index| kinds.get(index).copied()).expect("every custom kind is registered")
}

/// The custom kinds in a category, as registered through API discovery. A kind with several versions is listed once, in
/// the version that was discovered first.
pub(super) fn in_category(category: &str) -> Vec<Kind> {
    let kinds = KINDS.read().unwrap_or_else(PoisonError::into_inner);
    let mut seen = std::collections::BTreeSet::new();
    let found = kinds.iter().filter(|info| {
        info.categories.contains(&category) && seen.insert((info.group, info.plural))
    });
    found.map(|info| info.kind).collect()
}

/// Finds a custom kind that was registered through API discovery, which only clients use.
pub(super) fn discovered(is_match: impl Fn(&KindInfo) -> bool) -> Option<Kind> {
    let kinds = KINDS.read().unwrap_or_else(PoisonError::into_inner);
    let mut discovered = kinds.iter().filter(|info| !info.version.is_empty());
    discovered.find(|info| is_match(info)).map(|info| info.kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_custom_kind_is_the_same_for_the_same_words() {
        let words = CustomKind::new("kind.test", "gears", "Gear", Scope::Namespaced);
        let gear = Kind::custom(&words).unwrap();
        assert!(gear.is_custom() && !Kind::Pod.is_custom());
        assert_eq!(gear.stored_name(), "kind.test/gears/Gear/Namespaced");
        for kind in [gear, Kind::Pod] {
            assert_eq!(Kind::by_stored_name(&kind.stored_name()), Some(kind));
        }
        let wide = CustomKind { scope: Scope::Cluster, ..words };
        assert_ne!(Kind::custom(&wide), Some(gear));
        assert_eq!(gear.info().qualified(), "gears.kind.test");
        for wrong in ["Gear", "a/b/C", "a/b/C/Everywhere", "a/b/C/Cluster/d"] {
            assert_eq!(Kind::by_stored_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn clients_find_what_they_have_discovered() {
        let words = CustomKind::new("found.test", "cogs", "Cog", Scope::Namespaced);
        let known = Kind::custom(&words).unwrap();
        assert_eq!(Kind::by_alias("cogs"), None);
        let found = CustomKind { version: "v1", singular: "cog", short_names: &["cg"], ..words };
        let found = Kind::custom(&found).unwrap();
        assert_ne!(known, found);
        for alias in ["cogs", "Cog", "cg", "cogs.found.test", "cogs.v1.found.test"] {
            assert_eq!(Kind::by_alias(alias), Some(found), "{alias}");
        }
        assert_eq!(Kind::find("found.test/v1", "Cog"), Some(found));
        assert_eq!(Kind::find("found.test/v2", "Cog"), None);
    }
}
