//! Converts `allow` and `auth` of a service's `x-skiff` to the gateway's address list and passwords.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::Value;
use skiff_api::gateway::LOGIN_SECRET;
use skiff_objects::AnyObject as _;
use skiff_operations::objects::logins;

use super::build::ObjectBuilder;
use super::item::{Fields, Item};
use super::ports::{self, Port};
use super::{Context, text};

pub(crate) const ALLOWLIST: &str = "gateway.skiff.io/allowlist-source-range";

/// Who may visit a site.
#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    ranges: Vec<String>,
    /// The name of the Secret with its passwords.
    secret: Option<String>,
    /// The hash of each user's password, unless that Secret is a clone's own.
    logins: BTreeMap<String, String>,
}

impl Guard {
    pub(super) fn take(service: &str, fields: &mut Fields<'_>, context: &Context<'_>) -> Self {
        let read =
            |item: &Item<'_>| item.read("an address, or a range such as 203.0.113.0/24", range);
        let ranges = entries(fields, "allow").iter().filter_map(read).collect();
        let owner = format!("{}/{service}", context.target.namespace);
        let mut logins = BTreeMap::new();
        for item in entries(fields, "auth") {
            // An error must not quote the password.
            match logins::read(&item.text().unwrap_or_default(), &owner) {
                Ok((user, _)) if logins.contains_key(&user) => {
                    item.error(format!("the user {user} has two passwords"));
                }
                Ok((user, hash)) => _ = logins.insert(user, hash),
                Err(error) => item.error(error.to_string()),
            }
        }
        let mut secret =
            (!logins.is_empty()).then(|| text::distinct_name(&format!("{service}-auth")));
        if let Some(of_clone) = context.target.clone.as_ref().and_then(|clone| clone.login_secret())
        {
            secret = secret.map(|_| of_clone.to_owned());
            logins.clear();
        }
        Self { ranges, secret, logins }
    }

    /// Refuses a published port through which anyone would reach the site.
    pub(super) fn check(&self, routed: Option<u16>, listed: &[Port], fields: &Fields<'_>) {
        let is_routed = |port: &&Port| Some(port.inside) == routed && port.protocol == "TCP";
        let same: Vec<_> = listed.iter().filter(is_routed).cloned().collect();
        if (!self.ranges.is_empty() || self.secret.is_some()) && !ports::public(&same).is_empty() {
            fields.error("`ports` publishes the site's port, where allow and auth do not apply; remove it there, or bind it to 127.0.0.1");
        }
    }

    pub(super) fn annotate(&self, annotations: &mut ObjectBuilder) {
        annotations.set(ALLOWLIST, self.ranges.join(",")).set(LOGIN_SECRET, self.secret.as_deref());
    }

    /// The Secret with its passwords.
    pub(super) fn secret(&self, service: &str) -> Option<Value> {
        if self.logins.is_empty() {
            return None;
        }
        let mut secret = logins::secret(self.secret.as_ref()?, &self.logins);
        secret.metadata_mut().labels_mut().insert("app", service);
        Some(secret)
    }
}

/// The entries of a key. If it has none, a variable is probably missing, and the site must not be open.
fn entries<'r>(fields: &mut Fields<'r>, key: &str) -> Vec<Item<'r>> {
    let is_named = fields.clone().into_items().iter().any(|(name, _)| name == key);
    let mut items = fields.take_items(key);
    items.retain(|item| !item.value.is_null());
    if is_named && items.is_empty() {
        fields.error(format!("{key} is empty; remove the key to admit everybody"));
    }
    items
}

fn range(text: &str) -> Option<String> {
    (text.parse::<IpNet>().is_ok() || text.parse::<IpAddr>().is_ok()).then(|| text.to_owned())
}
