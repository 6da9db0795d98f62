//! Loads the basic auth passwords that Ingresses refer to. If a Secret cannot be read, all access is denied and the
//! Ingress gets a warning.

use std::collections::HashMap;
use std::sync::Arc;

use super::Objects;
use crate::login::{Accounts, Logins};
use crate::route::{self, IngressWarning};

/// Installs the passwords that the Ingresses refer to. Returns warnings about unusable Secrets and entries.
pub(super) fn install(logins: &Logins, objects: &Objects) -> Vec<IngressWarning> {
    let mut notes = Vec::new();
    let mut accounts = HashMap::new();
    for (ingress, secret) in route::login_secrets(&objects.ingresses, &objects.classes) {
        let name = (Arc::clone(&ingress.namespace), secret);
        let mut warn = |why: String| {
            notes.push(IngressWarning {
                ingress: ingress.clone(),
                reason: "BadAuthSecret",
                message: format!("Secret {}: {why}", name.1),
            });
        };
        match objects.passwords.get(&name) {
            // The Secret has not been fetched yet.
            None => {}
            Some(Err(why)) => warn(format!("{why}; all requests are denied")),
            Some(Ok(file)) => {
                let (read, unreadable) = Accounts::read(file);
                if file.contains(&0) {
                    warn(
                        "the password file is not UTF-8 text; convert it, for example from UTF-16"
                            .into(),
                    );
                } else if read.is_empty() && unreadable.is_empty() {
                    warn("the password file has no users; all requests are denied".into());
                } else if !unreadable.is_empty() {
                    let users = unreadable.join(", ");
                    warn(format!("unsupported password hash for these users: {users}"));
                }
                // Reuse the accounts of an unchanged file, to keep their cache of verified passwords.
                let known = logins.get(&name).filter(|known| known.is_parsed_from(file));
                accounts.insert(name, known.unwrap_or_else(|| Arc::new(read)));
            }
        }
    }
    logins.set(accounts);
    notes
}
