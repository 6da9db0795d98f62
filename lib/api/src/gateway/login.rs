//! Finds the Secret that holds an Ingress's basic-auth passwords. Gateways use this to read the Secret, and servers to
//! authorize the read.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// The annotations that name the Secret: Skiff's own and that of ingress-nginx.
const SECRET_ANNOTATIONS: [&str; 2] = [LOGIN_SECRET, "nginx.ingress.kubernetes.io/auth-secret"];

/// Skiff's own annotation for the Secret.
pub const LOGIN_SECRET: &str = "gateway.skiff.io/auth-secret";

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

/// Converts a Secret with one key per user (ingress-nginx's `auth-map`) to an `htpasswd` file. `None` unless every value
/// is a password hash, so that an Ingress cannot expose any other Secret to the gateways.
#[must_use]
pub fn password_map(secret: &Value) -> Option<String> {
    const SCHEMES: &str = "$1$ $2a$ $2b$ $2y$ $5$ $6$ $apr1$ {SHA} {SSHA}";
    let lines = crate::json::entries(secret, "/data").map(|(user, hash)| {
        let hash = String::from_utf8(STANDARD.decode(hash.as_str()?).ok()?).ok()?;
        let hash = hash.trim();
        let is_hash = SCHEMES.split(' ').any(|scheme| hash.starts_with(scheme));
        (is_hash && !hash.contains('\n')).then(|| format!("{user}:{hash}\n"))
    });
    lines.collect::<Option<String>>().filter(|file| !file.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_secret_of_hashes_is_a_password_map() {
        let map = |bob: &str| {
            let data = serde_json::json!({"data": {"ann": STANDARD.encode("$6$a$b\n"), "bob": STANDARD.encode(bob)}});
            password_map(&data)
        };
        assert_eq!(map("{SHA}c").unwrap(), "ann:$6$a$b\nbob:{SHA}c\n");
        assert_eq!(map("a token"), None);
        assert_eq!(password_map(&Value::Null), None);
    }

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
                annotations.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
            };
            assert_eq!(login_secret("shop", lookup), expected, "{annotations:?}");
        }
    }
}
