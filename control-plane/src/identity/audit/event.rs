//! Formats a finished request as `audit.k8s.io/v1` Events, one for each object that it changed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;
use serde_json::Value;
use skiff_api::{Key, Kind, Object};
use skiff_engine::rbac::Action;

use super::policy::{self, Level};
use super::{Record, difference};
use crate::identity::auth::Identity;
use crate::util::now;

/// nginx's status code for a client that disconnected before the response. The request may still have taken effect.
pub(super) const CLIENT_LEFT: u16 = 499;
/// Annotation that lists the fields an update changed.
pub(crate) const CHANGED: &str = "skiff.io/changed";
/// Status message of a dry-run request.
pub(crate) const DRY_RUN: &str = "dry run";
/// Client-supplied text is truncated to this many characters.
const TEXT_MAX: usize = 1024;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event<'a> {
    kind: &'a str,
    api_version: &'a str,
    level: Level,
    stage: &'a str,
    stage_timestamp: String,
    verb: &'a str,
    #[serde(rename = "requestURI")]
    request_uri: &'a str,
    user: User<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonated_user: Option<User<'a>>,
    #[serde(rename = "sourceIPs")]
    source_ips: &'a [IpAddr],
    user_agent: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<Reference<'a>>,
    response_status: ResponseStatus<'a>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<&'a str, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_object: Option<Value>,
}

#[derive(Serialize)]
struct User<'a> {
    username: &'a str,
    groups: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Reference<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    api_group: &'a str,
    resource: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    subresource: &'a str,
}

#[derive(Serialize)]
struct ResponseStatus<'a> {
    code: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
}

impl<'a> From<&'a Identity> for User<'a> {
    fn from(who: &'a Identity) -> Self {
        Self { username: truncate(&who.user), groups: &who.groups }
    }
}

impl Record {
    /// Logs the request, unless it was logged already.
    pub(super) fn finish(&mut self, code: u16) {
        if std::mem::replace(&mut self.is_done, true) {
            return;
        }
        if self.changes.is_empty() {
            self.write(code, None, &[None, None]);
        }
        for (key, sides) in &self.changes {
            self.write(code, Some(key), sides);
        }
    }

    fn write(&self, code: u16, key: Option<&Key>, [old, new]: &[Option<Object>; 2]) {
        let method;
        let (action, namespace) = if let Some(about) = &self.about {
            let name = key.map(|key| &*key.name).or(about.name.as_deref());
            let namespace =
                key.map(|key| &*key.namespace).or(about.namespace.as_deref()).unwrap_or("");
            let mut action = Action { name, ..about.action };
            if let Some([group, resource, part]) = self.extension.as_deref() {
                (action.group, action.resource, action.subresource) = (group, resource, part);
            }
            (action, namespace)
        } else {
            method = truncate(self.method.as_str()).to_ascii_lowercase();
            (Action::on_path(&method, self.uri.path()), "")
        };
        let user =
            self.user.as_ref().map_or_else(|| Cow::Owned(Identity::anonymous()), Cow::Borrowed);
        let level = match &self.audit.policy {
            Some(policy) => policy.level(&user, namespace, &action),
            None => policy::default_level(&user, &action, code),
        };
        if level == Level::None {
            return;
        }
        let changed = old
            .as_ref()
            .zip(new.as_ref())
            .map(|(old, new)| (CHANGED, difference::fields(old, new)));
        let body = new.as_ref().filter(|new| level > Level::Metadata && new.kind() != Kind::Secret);
        let agent = self.agent.as_ref().and_then(|agent| agent.to_str().ok());
        let origin = self.origin.map(|origin| origin.0);
        let annotations = self.annotations.iter().map(|(k, v)| (&**k, v.clone()));
        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: level.min(Level::Request),
            stage: "ResponseComplete",
            stage_timestamp: now().rfc3339_micro(),
            verb: action.verb,
            request_uri: self.uri_of(&action),
            user: User::from(&*user),
            impersonated_user: self.acting.as_ref().map(User::from),
            source_ips: origin.as_slice(),
            user_agent: truncate(agent.unwrap_or("")),
            object_ref: Reference::of(&action, namespace),
            response_status: ResponseStatus { code, message: self.remark.as_deref().map(truncate) },
            annotations: annotations.chain(changed).collect(),
            request_object: body.map(Object::to_value),
        };
        self.log(code).append(&event);
    }

    /// The request URI for the audit event. Long URIs are truncated, except that of an authorized exec, which contains
    /// the command.
    fn uri_of(&self, action: &Action<'_>) -> &str {
        let uri = self.uri.path_and_query().map_or("", |all| all.as_str());
        if self.is_allowed && action.subresource == "exec" { uri } else { truncate(uri) }
    }

    /// Selects the main log or the log of rejected requests. A collection delete that was rejected partway goes to the
    /// main log, because it may have deleted objects.
    fn log(&self, code: u16) -> &std::sync::Arc<super::Log> {
        let is_refused = (400..CLIENT_LEFT).contains(&code) && self.changes.len() < 2;
        if self.is_allowed && !is_refused { &self.audit.allowed } else { &self.audit.refused }
    }
}

impl<'a> Reference<'a> {
    fn of(action: &Action<'a>, namespace: &'a str) -> Option<Self> {
        action.path.is_none().then(|| Self {
            api_group: action.group,
            resource: action.resource,
            namespace: truncate(namespace),
            name: truncate(action.name.unwrap_or("")),
            subresource: action.subresource,
        })
    }
}

/// Truncates text to `TEXT_MAX` characters.
pub(super) fn truncate(text: &str) -> &str {
    if text.len() <= TEXT_MAX {
        return text;
    }
    let end = text.char_indices().nth(TEXT_MAX);
    end.and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}
