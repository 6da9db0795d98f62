//! What every part of a page is rendered from.

use skiff_api::{Key, Kind};

use crate::access::Access;
use crate::api::Api;
use crate::link::Link;

#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) api: &'a Api,
    pub(crate) link: &'a Link,
    pub(crate) access: &'a Access,
}

impl<'a> View<'a> {
    /// The selected namespace; empty for all.
    pub(crate) fn namespace(self) -> &'a str {
        self.link.namespace().unwrap_or("")
    }

    /// Whether the user may list a kind in the selected namespace.
    pub(crate) fn may_list(self, kind: Kind) -> bool {
        self.access.may("list", &Key::new(kind, self.namespace(), ""), "")
    }
}
