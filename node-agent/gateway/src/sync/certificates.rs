//! Selects the certificate for each host. If a Secret becomes unusable, its last valid certificate stays in use and the
//! Ingress gets a warning.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::sign::CertifiedKey;

use super::{Name, Objects, Pair};
use crate::route::{self, IngressWarning};
use crate::tls::{self, BadSecret, Certificates, Validity, ValidityPeriod};

/// The loaded certificates and keys, by Secret.
#[derive(Default)]
pub(super) struct Keys(HashMap<Name, CachedSecret>);

/// The cached state of a TLS Secret.
struct CachedSecret {
    /// The content that was read last, valid or not.
    pair: Pair,
    /// The parsed form of `pair`, or the parse error.
    found: Result<(Arc<CertifiedKey>, ValidityPeriod), String>,
    /// Whether the certificate in `found` was valid, expired or not yet valid at the last check.
    validity: Option<Validity>,
    /// The certificate in use: the last one that was valid when checked. It may have expired since.
    key: Option<Arc<CertifiedKey>>,
}

impl Keys {
    /// Returns the certificates of all hosts, and warnings about Secrets. `now` is in Unix seconds.
    pub(super) fn choose(
        &mut self,
        objects: &Objects,
        now: i64,
    ) -> (Certificates, Vec<IngressWarning>) {
        let wanted = route::tls_secrets(&objects.ingresses, &objects.classes);
        let mut certificates = Certificates::default();
        let mut notes = Vec::new();
        let mut kept = HashMap::new();
        for (ingress, secret, hosts) in wanted {
            let name = (Arc::clone(&ingress.namespace), Arc::clone(&secret));
            // The Secret has not been fetched yet: keep its previous certificate, if any, and do not warn.
            let Some(pair) = objects.secrets.get(&name) else {
                if let Some(mut known) = self.0.remove(&name) {
                    known.check_validity(now);
                    add(&mut certificates, &hosts, known.key.as_ref());
                    kept.insert(name, known);
                }
                continue;
            };
            let known = kept.entry(name).or_insert_with_key(|name| self.renew(name, pair, now));
            if let Some(wrong) = known.warning() {
                notes.push(IngressWarning {
                    ingress: ingress.clone(),
                    reason: "BadTlsSecret",
                    message: format!("Secret {secret}: {wrong}"),
                });
            }
            add(&mut certificates, &hosts, known.key.as_ref());
        }
        self.0 = kept;
        (certificates, notes)
    }

    /// Whether any certificate has become valid or expired since the last `choose`.
    pub(super) fn is_due(&self, now: i64) -> bool {
        self.0.values().any(|known| known.validity_at(now) != known.validity)
    }

    fn renew(&mut self, name: &Name, pair: &Pair, now: i64) -> CachedSecret {
        let before = self.0.remove(name);
        let mut known = match before {
            Some(before) if before.pair == *pair => before,
            before => CachedSecret {
                pair: pair.clone(),
                found: read(pair),
                validity: None,
                key: before.and_then(|known| known.key),
            },
        };
        known.check_validity(now);
        known
    }
}

impl CachedSecret {
    fn validity_at(&self, now: i64) -> Option<Validity> {
        let (_, life) = self.found.as_ref().ok()?;
        Some(life.at(now))
    }

    /// Switches to the parsed certificate if it is valid at `now`. Otherwise the previous one stays in use.
    fn check_validity(&mut self, now: i64) {
        self.validity = self.validity_at(now);
        if let (Ok((key, _)), Some(Validity::Valid)) = (&self.found, self.validity) {
            self.key = Some(Arc::clone(key));
        }
    }

    /// The warning for the Ingress, if the Secret has a problem.
    fn warning(&self) -> Option<String> {
        let why = match (&self.found, self.validity) {
            (Err(why), _) => why,
            (Ok(_), Some(Validity::NotYet)) => "the certificate is not valid yet",
            (Ok(_), Some(Validity::Expired)) => "the certificate has expired",
            (Ok(_), Some(Validity::Valid) | None) => return None,
        };
        let is_in_use = |key| {
            let found = self.found.as_ref();
            found.is_ok_and(|(found, _)| Arc::ptr_eq(found, key))
        };
        let then = match &self.key {
            Some(key) if is_in_use(key) => "the gateway still serves this certificate",
            Some(_) => "the previous certificate stays in use",
            None => "HTTPS is unavailable for its hosts",
        };
        Some(format!("{why}; {then}"))
    }
}

fn read(pair: &Pair) -> Result<(Arc<CertifiedKey>, ValidityPeriod), String> {
    let (chain, key) = pair.as_ref().map_err(|why| why.to_string())?;
    let (key, life) = tls::read_pair(chain, key).map_err(|bad: BadSecret| bad.to_string())?;
    Ok((Arc::new(key), life))
}

fn add(certificates: &mut Certificates, hosts: &[String], key: Option<&Arc<CertifiedKey>>) {
    let Some(key) = key else {
        return;
    };
    if hosts.is_empty() {
        certificates.add(None, key);
    }
    for host in hosts {
        certificates.add(Some(host), key);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A certificate and its key. `days` is the validity period, in days since 1 January 1970.
    fn pair(days: (u8, u8)) -> Pair {
        let mut asked = rcgen::CertificateParams::new(["h".to_owned()]).unwrap();
        asked.not_before = rcgen::date_time_ymd(1970, 1, days.0 + 1);
        asked.not_after = rcgen::date_time_ymd(1970, 1, days.1 + 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let made = asked.self_signed(&key).unwrap();
        Ok((made.pem().into_bytes(), key.serialize_pem().into_bytes()))
    }

    fn objects(pair: &Pair) -> Objects {
        let ingress = json!({
            "metadata": {"name": "a", "namespace": "d", "uid": "u"},
            "spec": {
                "tls": [{"hosts": ["h"], "secretName": "s"}],
                "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}},
            },
        });
        Objects {
            ingresses: vec![serde_json::from_value(ingress).unwrap()],
            secrets: [(("d".into(), "s".into()), pair.clone())].into(),
            ..Objects::default()
        }
    }

    #[test]
    fn a_certificate_is_judged_again_when_its_time_comes() {
        let (first, next) = (pair((2, 5)), pair((4, 8)));
        let bad: Pair = Err("not found".into());
        let cases = [
            (
                1,
                &first,
                None,
                "the certificate is not valid yet; HTTPS is unavailable for its hosts",
            ),
            (2, &first, Some(&first), ""),
            (3, &next, Some(&first), "not valid yet; the previous certificate stays in use"),
            (4, &next, Some(&next), ""),
            (5, &bad, Some(&next), "not found; the previous certificate stays in use"),
            (6, &next, Some(&next), ""),
            (
                9,
                &next,
                Some(&next),
                "the certificate has expired; the gateway still serves this certificate",
            ),
            (10, &first, Some(&next), "has expired; the previous certificate stays in use"),
        ];
        let mut keys = Keys::default();
        let mut before = None;
        for (day, shown, used, wrong) in cases {
            let now = day * 86_400;
            if before == Some(shown) {
                assert!(keys.is_due(now), "day {day}");
            }
            let (certificates, notes) = keys.choose(&objects(shown), now);
            assert!(!keys.is_due(now), "day {day}");
            let chain = certificates.find(Some("h")).map(|key| key.cert.clone());
            let wanted = used.map(|pair| read(pair).unwrap().0.cert.clone());
            assert_eq!(chain, wanted, "day {day}");
            let said: Vec<_> = notes.iter().map(|note| &*note.message).collect();
            let fits = said.iter().all(|said| said.contains(wrong));
            assert!(said.len() == usize::from(!wrong.is_empty()) && fits, "day {day}: {said:?}");
            before = Some(shown);
        }
    }
}
