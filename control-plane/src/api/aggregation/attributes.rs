//! Derives the RBAC attributes of a request to an extension API. Skiff does not know that API's resources, so this
//! follows Kubernetes' general rules for paths, and refuses a path that the other server could read differently.

use http::{Method, Uri};
use skiff_engine::rbac::Action;

use crate::api::not_allowed;
use crate::http::query::{Query, percent_decode};
use crate::http::response::{Refused, bad_request};

/// What a request does. The resource is empty for discovery.
#[derive(Debug, Default)]
pub(super) struct Attributes {
    pub(super) verb: &'static str,
    pub(super) namespace: String,
    pub(super) resource: String,
    pub(super) name: Option<String>,
    pub(super) subresource: String,
}

impl Attributes {
    /// Parses a request whose path begins with `/apis/GROUP/VERSION`.
    pub(super) fn parse(method: &Method, uri: &Uri) -> Result<Self, Refused> {
        // Go decodes a path before it splits it.
        let path =
            percent_decode(uri.path()).ok_or_else(|| bad_request("the path is not valid UTF-8"))?;
        let parts: Vec<&str> = path.strip_suffix('/').unwrap_or(&path).split('/').skip(4).collect();
        if parts.iter().any(|part| matches!(*part, "" | "." | "..")) {
            return Err(bad_request("the path may not have an empty segment, '.' or '..'"));
        }
        let (verb, parts) = match (method.as_str(), parts.as_slice()) {
            ("GET" | "HEAD", []) => return Ok(Self::default()),
            ("GET" | "HEAD", ["watch", rest @ ..]) if !rest.is_empty() => ("watch", rest),
            (_, [] | ["watch" | "proxy", ..]) => return Err(not_allowed()),
            ("GET" | "HEAD", all) => ("get", all),
            ("POST", all) => ("create", all),
            ("PUT", all) => ("update", all),
            ("PATCH", all) => ("patch", all),
            ("DELETE", all) => ("delete", all),
            _ => return Err(not_allowed()),
        };
        let (namespace, parts) = match parts {
            ["namespaces", name] | ["namespaces", name, "status" | "finalize", ..] => {
                (*name, parts)
            }
            ["namespaces", name, rest @ ..] => (*name, rest),
            _ => ("", parts),
        };
        let part = |index| parts.get(index).copied().map(str::to_owned);
        let query = Query::parse(uri.query())?;
        // Go ignores a parameter that contains a semicolon.
        if uri.query().is_some_and(|text| text.contains(';')) {
            return Err(bad_request("a semicolon in the query must be percent-encoded"));
        }
        let selected =
            query.get("fieldSelector").and_then(|all| all.strip_prefix("metadata.name="));
        let selected =
            selected.filter(|name| !name.contains([',', '=', '%', '\\'])).map(str::to_owned);
        let (verb, name) = match (verb, part(1)) {
            ("get", None) if query.flag("watch") => ("watch", selected),
            ("get", None) => ("list", selected),
            ("delete", None) => ("deletecollection", None),
            other => other,
        };
        Ok(Self {
            verb,
            namespace: namespace.to_owned(),
            resource: part(0).unwrap_or_default(),
            name,
            subresource: part(2).unwrap_or_default(),
        })
    }

    /// The action to authorize; `None` for discovery.
    pub(super) fn action<'a>(&'a self, group: &'a str) -> Option<Action<'a>> {
        (!self.resource.is_empty()).then(|| Action {
            subresource: &self.subresource,
            ..Action::new(self.verb, group, &self.resource, self.name.as_deref())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_read_as_kubernetes_reads_them() {
        for (method, path, expected) in [
            ("GET", "/", "||||"),
            ("POST", "", "405"),
            ("GET", "/cows", "list||cows||"),
            ("GET", "/cows?watch=1&fieldSelector=metadata.name%3Da", "watch||cows|a|"),
            ("GET", "/cows?fieldSelector=metadata.name%3Da,b%3D%zz", "list||cows||"),
            ("GET", "/cows?watch=0;&watch=1", "400"),
            ("GET", "/watch/namespaces/d/cows", "watch|d|cows||"),
            ("DELETE", "/watch/cows", "405"),
            ("GET", "/namespaces/d/pods/*/jobs", "get|d|pods|*|jobs"),
            ("PUT", "/namespaces/d/cows/a%2Fstatus", "update|d|cows|a|status"),
            ("PATCH", "/namespaces/d/status", "patch|d|namespaces|d|status"),
            ("DELETE", "/namespaces/d/cows", "deletecollection|d|cows||"),
            ("GET", "/namespaces/d/cows/%2e%2e/pigs", "400"),
            ("GET", "//cows", "400"),
        ] {
            let uri = format!("/apis/a.test/v1{path}").parse().unwrap();
            let found = match Attributes::parse(&method.parse().unwrap(), &uri) {
                Ok(of) => [
                    of.verb,
                    &of.namespace,
                    &of.resource,
                    &of.name.unwrap_or_default(),
                    &of.subresource,
                ]
                .join("|"),
                Err(status) => status.code.to_string(),
            };
            assert_eq!(found, expected, "{method} {path}");
        }
    }
}
