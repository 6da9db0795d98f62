//! Impersonation (`kubectl --as`). The caller needs the `impersonate` permission for the value of each header.

use std::collections::BTreeMap;

use http::HeaderMap;
use skiff_engine::State;
use skiff_engine::rbac::{Action, USER_PREFIX};

use super::{Credential, account};
use crate::http::query::percent_decode;
use crate::http::response::{Refused, bad_request};
use crate::identity::auth::{AccessRequest, Identity, Requester, authorize};

const PREFIX: &str = "impersonate-";
const GROUP: &str = "authentication.k8s.io";

/// Whether the request has any impersonation header.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name.as_str().starts_with(PREFIX))
}

/// The identity that a request wants to impersonate.
#[derive(Default)]
pub(super) struct Impersonation<'a> {
    user: &'a str,
    uid: Option<&'a str>,
    groups: Vec<&'a str>,
    extra: BTreeMap<String, Vec<String>>,
}

impl<'a> Impersonation<'a> {
    /// Parses the headers. Fails with 400 if one is invalid or the user is missing.
    pub(super) fn read(headers: &'a HeaderMap) -> Result<Self, Refused> {
        let mut wanted = Self::default();
        for (name, value) in headers {
            let Some(field) = name.as_str().strip_prefix(PREFIX) else {
                continue;
            };
            let extra = field.strip_prefix("extra-").and_then(percent_decode);
            match (field, extra, str::from_utf8(value.as_bytes())) {
                ("user", _, Ok(user)) if wanted.user.is_empty() => wanted.user = user,
                ("uid", _, Ok(uid)) if wanted.uid.is_none() => wanted.uid = Some(uid),
                ("group", _, Ok(group)) => wanted.groups.push(group),
                (_, Some(key), Ok(value)) => {
                    wanted.extra.entry(key.into()).or_default().push(value.into())
                }
                _ => {
                    return Err(bad_request(format!(
                        "the header {name} is unknown, repeated or not UTF-8"
                    )));
                }
            }
        }
        if wanted.user.is_empty() {
            return Err(bad_request(
                "impersonation needs a user: set the Impersonate-User header, or use kubectl --as",
            ));
        }
        Ok(wanted)
    }

    /// The namespace and name, if the user is a ServiceAccount.
    fn account(&self) -> Option<(&'a str, &'a str)> {
        let parts = self.user.strip_prefix(USER_PREFIX)?.split_once(':');
        parts.filter(|(namespace, name)| {
            !namespace.is_empty() && !name.is_empty() && !name.contains(':')
        })
    }

    /// Fails with 403 unless the authenticated caller (`real`) may impersonate the requested user, groups, UID and
    /// extras.
    pub(super) fn check(&self, real: &Identity, state: &State) -> Result<(), Refused> {
        let demand =
            |namespace: &str, group: &str, resource: &str, subresource: &str, name: &str| {
                let action = Action {
                    subresource,
                    ..Action::new("impersonate", group, resource, Some(name))
                };
                let access = AccessRequest::Action(namespace, action);
                authorize(&Requester::known(real), &access, state)
            };
        match self.account() {
            Some((namespace, name)) => demand(namespace, "", "serviceaccounts", "", name)?,
            None => demand("", "", "users", "", self.user)?,
        }
        for group in &self.groups {
            demand("", "", "groups", "", group)?;
        }
        if let Some(uid) = self.uid {
            demand("", GROUP, "uids", "", uid)?;
        }
        for (key, values) in &self.extra {
            for value in values {
                demand("", GROUP, "userextras", key, value)?;
            }
        }
        Ok(())
    }

    /// The credential of the impersonated user.
    pub(super) fn credential(&self) -> Credential {
        let groups = self.groups.iter().copied();
        let identity = match self.account() {
            Some((namespace, name)) if self.groups.is_empty() => account::identity(namespace, name),
            None if self.user == "system:anonymous" && self.groups.is_empty() => {
                Identity::anonymous()
            }
            Some(_) | None => Identity::authenticated(self.user, groups),
        };
        Credential {
            uid: self.uid.unwrap_or("").to_owned(),
            extra: self.extra.clone(),
            ..identity.into()
        }
    }
}
