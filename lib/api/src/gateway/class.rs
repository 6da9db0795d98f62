//! Decides which Ingresses Skiff serves. It serves those that name its IngressClass. It also serves those that name no
//! class, if Skiff's class is the default or no IngressClass exists.

use std::fmt;

use k8s_openapi::api::networking::v1::Ingress;

/// The `spec.controller` of an IngressClass that selects Skiff's gateways.
pub const CONTROLLER: &str = "skiff.io/gateway";

/// The class name that selects Skiff's gateways even if no such IngressClass exists.
pub const CLASS: &str = "skiff";

/// The legacy annotation that preceded `spec.ingressClassName`.
pub const OLD_CLASS: &str = "kubernetes.io/ingress.class";

/// The annotation that marks an IngressClass as the default.
pub const DEFAULT_CLASS: &str = "ingressclass.kubernetes.io/is-default-class";

/// The fields of an IngressClass that decide which controller serves an Ingress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class<'a> {
    /// `metadata.name`.
    pub name: &'a str,
    /// `spec.controller`.
    pub controller: &'a str,
    /// Whether the IngressClass is marked as the default.
    pub is_default: bool,
    /// `metadata.creationTimestamp`, unparsed. If several classes are marked as default, the newest wins.
    pub created: &'a str,
}

/// Why Skiff's gateways do not serve an Ingress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elsewhere<'a> {
    /// The Ingress names the class of another controller.
    Class(&'a Class<'a>),
    /// The Ingress names a class that does not exist.
    Unknown(&'a str),
    /// The Ingress names no class, and the default class belongs to another controller.
    Default(&'a Class<'a>),
    /// The Ingress names no class, and none of the existing classes is the default.
    NoDefault,
}

/// Formats the reason and the fix, without a final period.
impl fmt::Display for Elsewhere<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Class(class) => {
                let (name, controller) = (class.name, class.controller);
                write!(f, "its class {name:?} belongs to {controller}")?;
            }
            Self::Unknown(name) => write!(f, "there is no IngressClass {name:?}")?,
            Self::Default(class) => {
                write!(f, "it names no class, and the default class ")?;
                write!(f, "{:?} belongs to {}", class.name, class.controller)?;
            }
            Self::NoDefault => {
                f.write_str("it names no class, and no IngressClass is the default")?
            }
        }
        write!(f, "; Skiff serves Ingresses with spec.ingressClassName {CLASS:?}")
    }
}

/// The class that an Ingress names: in `field`, or else in the legacy annotation. One that an earlier version has written
/// for a project names none, and is Skiff's whatever classes exist. `label` and `annotation` look up its metadata.
pub fn named_class<'a>(
    field: Option<&'a str>,
    label: impl Fn(&str) -> Option<&'a str>,
    annotation: impl Fn(&str) -> Option<&'a str>,
) -> Option<&'a str> {
    field
        .or_else(|| annotation(OLD_CLASS))
        .or_else(|| label("compose.skiff.io/project").map(|_| CLASS))
}

/// The class that a typed Ingress names, as by [`named_class`].
#[must_use]
pub fn class_of(ingress: &Ingress) -> Option<&str> {
    let meta = &ingress.metadata;
    named_class(
        ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref()),
        |key| meta.labels.as_ref()?.get(key).map(String::as_str),
        |key| meta.annotations.as_ref()?.get(key).map(String::as_str),
    )
}

/// Returns why Skiff does not serve an Ingress, or `None` if Skiff serves it. `named` is the Ingress's
/// `spec.ingressClassName`, or else its legacy class annotation.
#[must_use]
pub fn elsewhere<'a>(named: Option<&'a str>, classes: &'a [Class<'a>]) -> Option<Elsewhere<'a>> {
    let is_other = |class: &&Class<'_>| class.controller != CONTROLLER;
    match named {
        Some(name) => match classes.iter().find(|class| class.name == name) {
            Some(class) => Some(class).filter(is_other).map(Elsewhere::Class),
            None => (name != CLASS).then_some(Elsewhere::Unknown(name)),
        },
        None if classes.is_empty() => None,
        None => match default_class(classes) {
            Some(class) => Some(class).filter(is_other).map(Elsewhere::Default),
            None => Some(Elsewhere::NoDefault),
        },
    }
}

/// The default IngressClass: the newest one marked as default, with ties broken by name. This matches Kubernetes'
/// `DefaultIngressClass` admission plugin.
#[must_use]
pub fn default_class<'a>(classes: &'a [Class<'a>]) -> Option<&'a Class<'a>> {
    let marked = classes.iter().filter(|class| class.is_default);
    marked.max_by(|class, other| {
        let by_time = class.created.cmp(other.created);
        by_time.then_with(|| other.name.cmp(class.name))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class<'a>(name: &'a str, controller: &'a str, created: &'a str) -> Class<'a> {
        Class { name, controller, is_default: !created.is_empty(), created }
    }

    #[test]
    fn an_ingress_is_served_by_its_class_or_by_default() {
        let ours = class("skiff", CONTROLLER, "");
        let other = class("nginx", "k8s.io/nginx", "");
        let renamed = class("edge", CONTROLLER, "");
        let taken = class("skiff", "k8s.io/nginx", "");
        let default = class("skiff", CONTROLLER, "2026-01-02");
        let older = class("nginx", "k8s.io/nginx", "2026-01-01");
        let newer = class("nginx", "k8s.io/nginx", "2026-01-03");
        let cases = [
            ("no class anywhere", None, vec![], ""),
            ("ours, without an object", Some("skiff"), vec![], ""),
            (
                "another's, without an object",
                Some("nginx"),
                vec![],
                "there is no IngressClass \"nginx\"",
            ),
            ("ours", Some("skiff"), vec![&other, &ours], ""),
            (
                "another's",
                Some("nginx"),
                vec![&other, &ours],
                "its class \"nginx\" belongs to k8s.io/nginx",
            ),
            ("ours by another name", Some("edge"), vec![&renamed], ""),
            (
                "our name, taken by another",
                Some("skiff"),
                vec![&taken],
                "its class \"skiff\" belongs to k8s.io/nginx",
            ),
            (
                "none, and no default",
                None,
                vec![&ours],
                "it names no class, and no IngressClass is the default",
            ),
            ("none, and ours is the default", None, vec![&default], ""),
            ("ours is the newest default", None, vec![&older, &default], ""),
            (
                "another's is",
                None,
                vec![&newer, &default],
                "it names no class, and the default class \"nginx\" belongs to k8s.io/nginx",
            ),
        ];
        for (name, named, classes, expected) in cases {
            let classes: Vec<Class<'_>> = classes.into_iter().cloned().collect();
            let why = elsewhere(named, &classes).map_or(String::new(), |why| why.to_string());
            let (why, _way_out) = why.split_once(';').unwrap_or_default();
            assert_eq!(why, expected, "{name}");
        }
    }
}
