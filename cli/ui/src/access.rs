//! Who the user is, and what the user's roles allow. Pages offer nothing else; the API still decides.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use http::Method;
use serde::Deserialize as _;
use serde_json::{Value, json};
use skiff_api::json::{text, texts};
use skiff_api::{Key, Kind};
use skiff_client::{ClientError, Request, discovery};
use skiff_engine::rbac::{Action, MASTERS, Rule};
use skiff_objects::SelfSubjectRulesReview;

use crate::api::{Api, Fetched};
use crate::link::Link;

pub(crate) struct Access {
    pub(crate) user: String,
    /// The cluster's custom kinds, each in its preferred version.
    pub(crate) custom_kinds: Vec<Kind>,
    is_master: bool,
    /// The rules in the namespaces that the page names. Those under the empty name apply everywhere.
    rules: BTreeMap<String, Vec<Rule>>,
}

async fn review(api: &Api, path: &str, spec: Value) -> Fetched<Value> {
    let request =
        Request::new(Method::POST, path).json("application/json", &json!({"spec": spec}))?;
    api.get(request).await
}

async fn rules_in(api: &Api, namespace: &str) -> Fetched<(String, Vec<Rule>)> {
    let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let answer = review(api, path, json!({"namespace": namespace})).await?;
    let rules =
        Vec::deserialize(SelfSubjectRulesReview::of(&answer).status().resource_rules_json());
    Ok((namespace.into(), rules.map_err(ClientError::Decode)?))
}

impl Access {
    pub(crate) async fn load(api: &Api, link: &Link) -> Fetched<Self> {
        let mut namespaces = BTreeSet::from(["", link.namespace().unwrap_or(""), link.get("in")]);
        if link.get("kind") == Kind::Namespace.info().plural {
            namespaces.insert(link.get("name"));
        }
        let rules: Vec<_> = namespaces.into_iter().map(|name| rules_in(api, name)).collect();
        let (who, rules, discovered) = tokio::try_join!(
            review(api, "/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({})),
            try_join_all(rules),
            Box::pin(discovery::register_kinds(&api.client)),
        )?;
        let mut seen = BTreeSet::new();
        let stored = discovered
            .iter()
            .filter(|discovered| discovered.is_stored)
            .map(|discovered| discovered.kind);
        Ok(Self {
            user: text(&who, "/status/userInfo/username").into(),
            custom_kinds: stored.filter(|kind| seen.insert(kind.info().qualified())).collect(),
            is_master: texts(&who, "/status/userInfo/groups").any(|group| group == MASTERS),
            rules: rules.into_iter().collect(),
        })
    }

    fn allows(&self, namespace: &str, action: &Action<'_>) -> bool {
        let rules = self.rules.get(namespace).or_else(|| self.rules.get(""));
        self.is_master || rules.into_iter().flatten().any(|rule| rule.allows(action))
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.allows("", &Action::ANY)
    }

    /// Whether the user may use a verb on an object or its subresource. An empty name stands for all objects.
    pub(crate) fn may(&self, verb: &str, key: &Key, subresource: &str) -> bool {
        let info = key.kind.info();
        let name = Some(&*key.name).filter(|name| !name.is_empty());
        let action = Action { subresource, ..Action::new(verb, info.group, info.plural, name) };
        let namespace = if key.kind == Kind::Namespace { &key.name } else { &key.namespace };
        self.allows(namespace, &action)
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        Kind::all().chain(self.custom_kinds.iter().copied())
    }
}
