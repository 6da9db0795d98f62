//! Decides which requests are audited, by the first matching rule of an `audit.k8s.io/v1` Policy or by the default
//! rules.

use std::path::Path;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use skiff_api::protocol;
use skiff_engine::rbac::Action;

use crate::identity::auth::Identity;

/// How much of a request is recorded. `Request` adds the admitted object; `RequestResponse` counts as `Request`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Policy {
    api_version: String,
    kind: String,
    #[serde(default, rename = "metadata")]
    _metadata: IgnoredAny,
    #[serde(default, rename = "omitStages")]
    _omitted: Vec<Stage>,
    rules: Vec<Rule>,
}

/// Stages that Skiff never records, which are therefore accepted in `omitStages`.
#[derive(Deserialize)]
enum Stage {
    RequestReceived,
    ResponseStarted,
    Panic,
}

/// A policy rule. An empty list matches everything.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<Resources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    urls: Vec<String>,
    #[serde(default, rename = "omitStages")]
    _omitted: Vec<Stage>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Resources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

impl Policy {
    /// Reads and validates a YAML policy file.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let wrong = |why: &dyn std::fmt::Display| format!("audit policy {}: {why}", path.display());
        let text = std::fs::read_to_string(path).map_err(|err| wrong(&err))?;
        // serde's error would quote the whole file, which may be a key or a token that was named by mistake.
        if serde_yaml::from_str(&text).is_ok_and(|value: serde_yaml::Value| value.is_string()) {
            return Err(wrong(&"expected a YAML mapping"));
        }
        let policy: Self = serde_yaml::from_str(&text).map_err(|err| wrong(&err))?;
        if policy.api_version != "audit.k8s.io/v1"
            || policy.kind != "Policy"
            || policy.rules.is_empty()
        {
            return Err(wrong(&"must be an audit.k8s.io/v1 Policy with at least one rule"));
        }
        Ok(policy)
    }

    pub(super) fn level(&self, user: &Identity, namespace: &str, action: &Action<'_>) -> Level {
        let rule = self.rules.iter().find(|rule| rule.matches(user, namespace, action));
        rule.map_or(Level::None, |rule| rule.level)
    }
}

impl Rule {
    fn matches(&self, user: &Identity, namespace: &str, action: &Action<'_>) -> bool {
        let is_about = match action.path {
            Some(path) => {
                self.resources.is_empty()
                    && self.namespaces.is_empty()
                    && any(&self.urls, |url| {
                        url.strip_suffix('*').map_or(url == path, |start| path.starts_with(start))
                    })
            }
            None => {
                self.urls.is_empty()
                    && any(&self.namespaces, |listed| listed == namespace)
                    && any(&self.resources, |some| some.include(action))
            }
        };
        is_about
            && any(&self.users, |listed| *listed == *user.user)
            && any(&self.user_groups, |group| user.groups.contains(group))
            && any(&self.verbs, |verb| verb == action.verb)
    }
}

impl Resources {
    fn include(&self, action: &Action<'_>) -> bool {
        let is = |word: &str, wanted| word == "*" || word == wanted;
        let is_resource = |listed: &String| {
            let (resource, part) = listed.split_once('/').unwrap_or((listed, ""));
            listed == "*" || (is(resource, action.resource) && is(part, action.subresource))
        };
        is(&self.group, action.group)
            && any(&self.resources, is_resource)
            && any(&self.resource_names, |name| action.name == Some(name))
    }
}

fn any<T>(list: &[T], matches: impl FnMut(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}

/// The audit level without a policy file: denials, backups and changes are recorded. Frequent automated writes (Leases,
/// Events, status updates from nodes) are skipped, because they would push all other records out of the rotated files.
pub(super) fn default_level(user: &Identity, action: &Action<'_>, code: u16) -> Level {
    let is_recorded = match (action.verb, action.resource, action.path) {
        _ if matches!(code, 401 | 403) => true,
        (_, _, Some(protocol::CLUSTER_BACKUP)) => true,
        ("get" | "head" | "list" | "watch", ..) | (_, _, Some(skiff_api::gateway::PATH)) => false,
        (_, _, Some(path)) => path.starts_with("/skiff/"),
        ("update" | "patch", "leases", _) => action.group != "coordination.k8s.io",
        ("create" | "update" | "patch", "events", _) => {
            !matches!(action.group, "" | "events.k8s.io")
        }
        _ => user.node().is_none() || action.subresource.is_empty(),
    };
    if is_recorded { Level::Metadata } else { Level::None }
}
