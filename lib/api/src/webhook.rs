//! Parsed admission webhook configurations (`admissionregistration.k8s.io/v1`), and conversion webhooks.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::json::{at, int, items, text, texts};
use crate::{Key, Kind, LabelSelector, Resource, Subresource};

/// An item of a configuration's `webhooks`, with its defaults filled in.
#[derive(Debug, PartialEq, Eq)]
pub struct Webhook {
    /// The webhook's name, used in messages.
    pub name: String,
    /// How to connect to the webhook.
    pub client: ClientConfig,
    /// The labels that an object's namespace must have.
    pub namespaces: LabelSelector,
    /// The labels that an object must have, before or after the change.
    pub objects: LabelSelector,
    /// The timeout of a call.
    pub timeout: Duration,
    /// `failurePolicy: Ignore`: the write proceeds if the call fails.
    pub fails_open: bool,
    /// `matchPolicy: Equivalent`: a rule for one version of a kind covers the others.
    pub matches_equivalent: bool,
    /// `reinvocationPolicy: IfNeeded`: the webhook is called again if a later webhook changes the object.
    pub is_reinvoked: bool,
    /// The version of `AdmissionReview` to send.
    pub review_version: &'static str,
    rules: Vec<Value>,
}

/// How to connect to a webhook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientConfig {
    /// The URL; for a Service, `https://NAME.NAMESPACE.svc:PORT/PATH`.
    pub url: String,
    /// The Service that the URL refers to, if any.
    pub service: Option<Key>,
    /// The CA certificates to trust, in PEM. If empty, the server's system trust store is used.
    pub ca_bundle: Arc<[u8]>,
}

/// The webhook that converts a custom kind between its versions.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conversion {
    /// How to connect to the webhook.
    pub client: ClientConfig,
    /// The version of `ConversionReview` to send.
    pub review_version: &'static str,
}

impl Conversion {
    /// Parses `spec.conversion` of a CustomResourceDefinition; `None` unless its strategy is `Webhook`.
    pub(crate) fn read(conversion: &Value) -> Option<Self> {
        (text(conversion, "/strategy") == "Webhook").then(|| Self {
            client: ClientConfig::read(at(conversion, "/webhook/clientConfig")),
            review_version: review_version(items(conversion, "/webhook/conversionReviewVersions")),
        })
    }
}

/// The first of a webhook's review versions that Skiff can send.
fn review_version(accepted: &[Value]) -> &'static str {
    let known = |version: &Value| REVIEW_VERSIONS.into_iter().find(|known| version == known);
    accepted.iter().find_map(known).unwrap_or("v1")
}

/// The versions of `AdmissionReview` and `ConversionReview` that Skiff sends. They have the same fields.
pub const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

impl Webhook {
    /// Parses the webhooks of a configuration that has passed admission.
    pub(crate) fn read_all(configuration: &Value) -> Arc<[Self]> {
        items(configuration, "/webhooks").iter().map(Self::read).collect()
    }

    fn read(hook: &Value) -> Self {
        let selector = |pointer| LabelSelector::from_json(at(hook, pointer)).unwrap_or_default();
        Self {
            name: text(hook, "/name").to_owned(),
            client: ClientConfig::read(at(hook, "/clientConfig")),
            namespaces: selector("/namespaceSelector"),
            objects: selector("/objectSelector"),
            timeout: Duration::from_secs(int(hook, "/timeoutSeconds").unsigned_abs()),
            fails_open: text(hook, "/failurePolicy") == "Ignore",
            matches_equivalent: text(hook, "/matchPolicy") == "Equivalent",
            is_reinvoked: text(hook, "/reinvocationPolicy") == "IfNeeded",
            review_version: review_version(items(hook, "/admissionReviewVersions")),
            rules: items(hook, "/rules").to_vec(),
        }
    }

    /// Whether one of the webhook's rules matches an operation, such as `CREATE`, on a resource or subresource.
    #[must_use]
    pub fn covers(&self, operation: &str, of: &Resource, part: Option<Subresource>) -> bool {
        self.rules.iter().any(|rule| rule_covers(rule, operation, of, part))
    }
}

/// Whether a rule of a webhook or admission policy matches an operation on a resource or subresource.
#[must_use]
pub fn rule_covers(
    rule: &Value,
    operation: &str,
    of: &Resource,
    part: Option<Subresource>,
) -> bool {
    let (info, part) = (of.kind().info(), part.map_or("", Subresource::path));
    let fits = |pattern: &str, word: &str| pattern == "*" || pattern == word;
    let names = |pointer, word| texts(rule, pointer).any(|pattern| fits(pattern, word));
    let mut resources = texts(rule, "/resources")
        .map(|resource| resource.split_once('/').unwrap_or((resource, "")));
    names("/apiGroups", of.group())
        && names("/apiVersions", of.version())
        && names("/operations", operation)
        && fits(text(rule, "/scope"), info.scope.word())
        && resources.any(|(plural, sub)| fits(plural, info.plural) && fits(sub, part))
}

impl ClientConfig {
    /// Parses the fields `url`, `service` and `caBundle` of a value that has passed admission.
    #[must_use]
    pub fn read(config: &Value) -> Self {
        let service = config.get("service").map(|service| {
            let namespace = text(service, "/namespace");
            Key::new(Kind::Service, namespace, text(service, "/name"))
        });
        let (port, path) = (int(config, "/service/port"), text(config, "/service/path"));
        let url = match &service {
            Some(key) => format!("https://{}.{}.svc:{port}{path}", key.name, key.namespace),
            None => text(config, "/url").to_owned(),
        };
        let ca_bundle = STANDARD.decode(text(config, "/caBundle").replace(['\r', '\n'], ""));
        Self { url, service, ca_bundle: ca_bundle.unwrap_or_default().into() }
    }
}
