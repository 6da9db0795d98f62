//! Finds the Secret that holds an Ingress's basic-auth passwords. Gateways use this to read the Secret, and servers to
//! authorize the read.

/// The annotations that name the Secret: Skiff's own and that of ingress-nginx.
const SECRET_ANNOTATIONS: [&str; 2] = [
    "gateway.skiff.io/auth-secret",
    "nginx.ingress.kubernetes.io/auth-secret",
];

/// The key of the Secret that holds the `htpasswd` file.
pub const PASSWORDS: &str = "auth";

/// The name of the password Secret in an Ingress's annotations. The form `NAMESPACE/NAME` must name the Ingress's own
/// namespace, so that an Ingress cannot use another namespace's passwords.
pub fn login_secret<'a>(
    namespace: &str,
    annotation: impl Fn(&str) -> Option<&'a str>,
) -> Option<&'a str> {
    let named = SECRET_ANNOTATIONS.into_iter().find_map(annotation)?.trim();
    let name = match named.split_once('/') {
        Some((of, name)) => (of == namespace).then_some(name)?,
        None => named,
    };
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ingress_names_passwords_of_its_own_namespace() {
        let [own, nginx] = SECRET_ANNOTATIONS;
        let cases = [
            (vec![], None),
            (vec![(own, "a")], Some("a")),
            (vec![(nginx, "a")], Some("a")),
            (vec![(nginx, "a"), (own, "b")], Some("b")),
            (vec![(nginx, "shop/a")], Some("a")),
            (vec![(nginx, "kube-system/a")], None),
            (vec![(nginx, "")], None),
        ];
        for (annotations, expected) in cases {
            let lookup = |name: &str| {
                let mut all = annotations.iter();
                all.find(|(known, _)| *known == name)
                    .map(|(_, value)| *value)
            };
            assert_eq!(login_secret("shop", lookup), expected, "{annotations:?}");
        }
    }
}
