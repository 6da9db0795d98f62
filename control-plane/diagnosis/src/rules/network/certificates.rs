//! Rules about the certificates of an Ingress: whether each exists, is usable, and is for the hosts that it serves.

use std::time::Duration;

use serde_json::Value;
use skiff_api::finding::{Cause, Severity};
use skiff_api::json::{annotation, at, texts};
use skiff_api::{Key, Kind, Millis, Object, gateway};
use skiff_objects::{AnyObject as _, Ingress, Parse as _, Secret};

use super::Client;
use crate::environment::each;
use crate::problem::{Problem, edit};
use crate::rules::{Classifier, Purpose};
use crate::text::{command, field_of, listed};

/// How long the first certificate of an Ingress may take to be issued.
const ISSUING_MAX: Duration = Duration::from_secs(120);

/// Whether a name of a certificate, which may be a wildcard for one label, is valid for a host.
fn covers(name: &str, host: &str) -> bool {
    let parents = name.strip_prefix("*.").zip(host.split_once('.'));
    name.eq_ignore_ascii_case(host)
        || parents.is_some_and(|(own, (_, parent))| own.eq_ignore_ascii_case(parent))
}

fn is_issued(ingress: &Value) -> bool {
    annotation(ingress, gateway::ACME) == "true"
        || ingress
            .metadata()
            .annotations()
            .entries()
            .any(|(name, _)| name.starts_with("cert-manager.io/"))
}

impl Classifier<'_> {
    pub(super) fn certificates(
        &self,
        ingress: &Object,
        value: &Ingress,
        client: &Client<'_>,
    ) -> Vec<Problem> {
        if self.purpose == Purpose::Forecast && is_issued(value) {
            return Vec::new();
        }
        let served: Vec<_> =
            value.spec().rules().iter().filter_map(|rule| rule.host_opt()).collect();
        let mut found = Vec::new();
        for entry in each(value, "/spec/tls") {
            let Some(name) = at(value, &entry)["secretName"].as_str() else {
                continue;
            };
            let key = Key::new(Kind::Secret, &ingress.key().namespace, name);
            let listed: Vec<_> = texts(at(value, &entry), "/hosts").collect();
            let mut hosts = served.clone();
            hosts.retain(|host| {
                listed.iter().any(|name| covers(name, host))
                    || (listed.is_empty() && value.spec().tls().len() == 1)
            });
            let pointer = entry + "/secretName";
            match self.may_get(&key).then(|| self.get(&key)) {
                Some(Some(secret)) => found.extend(self.unfit_certificate(
                    ingress,
                    &pointer,
                    secret,
                    if served.is_empty() { &listed } else { &hosts },
                )),
                Some(None) => found.push(self.missing_certificate(ingress, value, &pointer, &key)),
                None => {}
            }
        }
        if matches!(client, Client::Gateways) && found.is_empty() {
            found.extend(self.uncovered_host(ingress, value, &served));
        }
        found
    }

    fn missing_certificate(
        &self,
        ingress: &Object,
        value: &Value,
        pointer: &str,
        secret: &Key,
    ) -> Problem {
        let key = ingress.key();
        let events = self.events(ingress);
        let failure = events.iter().find(|event| event.reason() == "CertificateFailed");
        let warning = failure.or(events.iter().find(|event| event.type_() == "Warning"));
        let summary =
            format!("The certificate's Secret {} does not exist, so HTTPS fails.", secret.name);
        let mut problem =
            Problem::new(Cause::SecretMissing, key, &field_of(pointer), summary).involving(secret);
        problem.severity = Severity::Critical;
        let problem = problem.seen_all(warning.map(|event| event.message().to_owned()));
        if !is_issued(value) {
            return problem
                .perhaps(self.namesakes(secret))
                .fix("Create the Secret, or correct its name.");
        }
        if annotation(value, gateway::ACME) != "true"
            && !self.state.kinds().any(|kind| kind.info().group == "cert-manager.io")
        {
            return problem.seen("It is annotated for cert-manager, which is not installed.").fix(
                format!("Let Skiff obtain it: {} {}=true", command("annotate", key), gateway::ACME),
            );
        }
        let is_recent = failure.is_none() && self.age(ingress) < ISSUING_MAX;
        let advice = "Check the issuer's settings, and that the host's DNS name and port 80 lead to the gateway.";
        problem.info_if(is_recent).fix(advice)
    }

    fn unfit_certificate(
        &self,
        ingress: &Object,
        pointer: &str,
        secret: &Object,
        hosts: &[&str],
    ) -> Option<Problem> {
        let key = secret.key();
        let why = match self.certificate(secret)? {
            None => format!(
                "is missing: tls.crt holds no PEM certificate. Its keys: {}",
                listed(secret.parse::<Secret>().data().entries().map(|(name, _)| name))
            ),
            Some(found) if !found.has_key => {
                "does not belong to the private key in tls.key".to_owned()
            }
            Some(found) if self.now < Millis(found.not_before_millis) => {
                format!("is not valid before {}", Millis(found.not_before_millis))
            }
            Some(found) => {
                match hosts.iter().find(|host| !found.names.iter().any(|name| covers(name, host))) {
                    Some(host) => {
                        format!("is not valid for {host}, only for: {}", listed(&found.names))
                    }
                    None => {
                        self.checked(format!(
                            "The certificate in Secret {} is for {}.",
                            key.name,
                            listed(&found.names)
                        ));
                        return Some(self.expiry(secret)?.involving(key));
                    }
                }
            }
        };
        let mut problem = Problem::new(
            Cause::WrongCertificate,
            ingress.key(),
            &field_of(pointer),
            format!("The certificate in Secret {} {why}.", key.name),
        );
        problem.severity = Severity::Critical;
        Some(
            problem
                .involving(key)
                .below(key)
                .fix("Put a certificate for the host, with its key, into the Secret."),
        )
    }

    /// A host that no Ingress lists under `tls`, in an Ingress that has HTTPS for others.
    fn uncovered_host(
        &self,
        ingress: &Object,
        value: &Ingress,
        served: &[&str],
    ) -> Option<Problem> {
        let has = |ingress: &Ingress, host: &str| {
            ingress.spec().tls().iter().any(|entry| {
                !entry.has_hosts() || entry.hosts().iter().any(|name| covers(name, host))
            })
        };
        value.spec().tls().first()?;
        let host = served.iter().find(|host| {
            !has(value, host)
                && !self.state.list(Kind::Ingress, None).any(|other| has(&other.parse(), host))
        })?;
        let names = listed(value.spec().tls().iter().flat_map(|entry| entry.hosts().iter()));
        let summary = format!("HTTPS for {host} fails, because spec.tls lists only {names}.");
        let problem = Problem::new(Cause::WrongCertificate, ingress.key(), "spec.tls", summary);
        // One host of several may be meant for plain HTTP.
        Some(
            problem
                .info_if(served.iter().any(|host| has(value, host)))
                .fix(edit("Add the host there", ingress.key())),
        )
    }
}
