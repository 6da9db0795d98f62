//! Looks for the cause of a container's failure outside it: volumes, the API, DNS, other Services and recent changes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use skiff_api::json::{flag, items, text, texts};
use skiff_api::{Key, Kind, Millis, volume};

use super::containers::Container;
use super::pods::Pod;
use super::problem::Problem;
use super::services::Client;
use crate::findings::command;
use crate::object::names;
use crate::object::references::config_references;
use crate::rbac::{Action, Subject};

/// How programs say that a name does not resolve, in lower case.
const DNS_ERRORS: [&str; 10] = [
    "bad address",
    "no such host",
    "not resolve",
    "can't resolve",
    "name resolution",
    "not known",
    "enotfound",
    "unknownhost",
    "nxdomain",
    "host not found",
];
/// How programs say that a connection failed, in lower case.
const CONNECTION_ERRORS: [&str; 8] = [
    "refused",
    "timed out",
    "i/o timeout",
    "etimedout",
    "unreachable",
    "t connect",
    "to connect",
    "waiting for",
];
/// A change is blamed for a failure that begins within this time.
const BLAME_WITHIN: Duration = Duration::from_secs(600);
/// How many recent changes are considered.
const CHANGES_MAX: usize = 5;

fn has_any(text: &str, phrases: &[&str]) -> bool {
    let text = text.to_lowercase();
    phrases.iter().any(|phrase| text.contains(phrase))
}

fn is_host_character(one: char) -> bool {
    one.is_ascii_alphanumeric() || matches!(one, '-' | '.')
}

/// The host in a word such as `postgres://ann@db:5432/shop`, `db:5432` or `db.shop.svc`.
fn host_in(word: &str) -> Option<&str> {
    let authority = word
        .split_once("://")
        .map_or(word, |(_, rest)| rest)
        .split('/')
        .next()?
        .rsplit(['@', '='])
        .next()?;
    let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
    let is_address = word.contains("://") || port.parse::<u16>().is_ok() || host.contains(".svc");
    (is_address && host.chars().all(is_host_character)).then_some(host)
}

impl Container<'_> {
    /// A script from a ConfigMap whose interpreter is not found, because its first line ends in CRLF.
    pub(super) fn script_with_crlf(&self) -> Option<Problem> {
        let pod = self.pod;
        let words = Vec::from_iter(texts(self.spec, "/command").chain(texts(self.spec, "/args")));
        items(&pod.value, "/spec/volumes")
            .iter()
            .find_map(|volume| {
                let key = Key::new(
                    Kind::ConfigMap,
                    &pod.source.namespace,
                    text(volume, "/configMap/name"),
                );
                let value = pod.why.get(&key)?.to_value();
                let (name, _) = value["data"].as_object()?.iter().find(|(name, script)| {
                    let script = text(script, "");
                    script.starts_with("#!")
                        && script.contains("\r\n")
                        && words.iter().any(|word| word.contains(*name))
                })?;
                let summary = format!("The script {name} has Windows line endings (CRLF).");
                Some(
                    Problem::new("BadCommand", &key, &format!("data.{name}"), summary)
                        .fix("Save it with LF line endings, and apply the ConfigMap again."),
                )
            })
    }

    pub(super) fn full_volume(&self, log: &str) -> Option<Problem> {
        let pod = self.pod;
        let line = log.lines().rfind(|line| {
            has_any(
                line,
                &["no space left", "enospc", "disk full", "disk is full"],
            )
        })?;
        let volumes = items(&pod.value, "/spec/volumes");
        let writable = items(self.spec, "/volumeMounts")
            .iter()
            .filter_map(|mount| {
                let index = volumes
                    .iter()
                    .position(|one| one["name"] == mount["name"])?;
                let claim = volume::claim_name(&pod.value, &volumes[index]);
                (claim.is_some() || volumes[index]["emptyDir"].is_object()).then_some((
                    line.contains(text(mount, "/mountPath")),
                    claim,
                    index,
                ))
            });
        Some(match writable.max() {
            Some((_, Some(claim), _)) => {
                let key = Key::new(
                    Kind::PersistentVolumeClaim,
                    &pod.object.key().namespace,
                    &claim,
                );
                let problem = Problem::new(
                    "VolumeFull",
                    &key,
                    "spec.resources.requests.storage",
                    format!("The volume of claim {claim} is full."),
                );
                problem.fix(format!("Delete data, or enlarge the claim with `{}`. A local volume also needs space on its node.", command("edit", &key)))
            }
            Some((_, None, index)) => {
                let summary = format!("The volume {} is full.", text(&volumes[index], "/name"));
                pod.at(
                    "VolumeFull",
                    &format!("/spec/volumes/{index}/emptyDir/sizeLimit"),
                    summary,
                )
                .fix(pod.edit("Raise its size limit"))
            }
            None => pod
                .at("VolumeFull", "", "The container has run out of disk space.")
                .fix("Free space on its node."),
        })
    }
}

impl Pod<'_> {
    /// A recent API request of this pod that its ServiceAccount still may not make.
    pub(super) fn denied(&self) -> Option<Problem> {
        self.why.denials(self.object).iter().find_map(|denial| {
            let [verb, group, resource, subresource, namespace, name] = &denial.request;
            let action = Action { subresource, ..Action::new(verb, group, resource, Some(name.as_str()).filter(|name| !name.is_empty())) };
            let who = Subject { user: &denial.user, groups: &denial.groups };
            self.why.state.policy().allows(who, namespace, &action).is_none().then(|| {
                let (account, resource) = (denial.user.rsplit(':').next().unwrap_or_default(), action.full_resource());
                let (scope, role) = if namespace.is_empty() { ("in the whole cluster".to_owned(), "ClusterRole") } else { (format!("in the namespace {namespace}"), "Role") };
                let problem = self.at("ServiceAccountDenied", "/spec/serviceAccountName", format!("ServiceAccount {account} may not {verb} {resource} {scope}."));
                let problem = problem.seen(format!("The API has denied this request of pod {}.", self.object.key().name));
                problem.below(&Key::new(Kind::ServiceAccount, &self.source.namespace, account))
                    .fix(format!("Bind it to a {role} with the rule {{apiGroups: [\"{group}\"], resources: [{resource}], verbs: [{verb}]}}."))
            })
        })
    }

    /// The hosts that the pod's variables and arguments name.
    fn hosts(&self) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        for container in items(&self.value, "/spec/initContainers")
            .iter()
            .chain(items(&self.value, "/spec/containers"))
        {
            let variables = items(container, "/env").iter();
            found.extend(
                variables
                    .clone()
                    .filter(|one| has_any(text(one, "/name"), &["host", "addr"]))
                    .map(|one| text(one, "/value")),
            );
            let all = variables
                .map(|one| text(one, "/value"))
                .chain(texts(container, "/command"))
                .chain(texts(container, "/args"));
            found.extend(
                all.flat_map(|line| line.split([' ', ',', ';', '"', '\'', '\n']))
                    .filter_map(host_in),
            );
        }
        found
    }

    /// The Service that a host name would be, as the pod resolves it.
    fn service_named(&self, host: &str) -> Option<Key> {
        let short = host.split(".svc").next()?;
        let (name, namespace) = short
            .split_once('.')
            .unwrap_or((short, &self.source.namespace));
        let is_namespace = namespace == &*self.source.namespace
            || self
                .why
                .get(&Key::cluster(Kind::Namespace, namespace))
                .is_some();
        (is_namespace && name != "localhost" && names::dns_1035_label(name).is_empty())
            .then(|| Key::new(Kind::Service, namespace, name))
    }

    pub(super) fn wrong_dns_policy(&self, log: &str) -> Option<Problem> {
        let (policy, is_on_host) = (
            text(&self.value, "/spec/dnsPolicy"),
            flag(&self.value, "/spec/hostNetwork"),
        );
        let fails = has_any(log, &DNS_ERRORS);
        // With `None`, the pod's own servers may well know the cluster's names.
        let lacks_cluster_dns = policy == "Default"
            || (policy == "None" && fails)
            || (policy == "ClusterFirst" && is_on_host);
        let logged = log
            .lines()
            .filter(|line| has_any(line, &DNS_ERRORS))
            .flat_map(|line| line.split(|one| !is_host_character(one)));
        let mut hosts = self
            .hosts()
            .into_iter()
            .chain(logged)
            .filter(|_| lacks_cluster_dns);
        let host = hosts.find(|host| {
            host.contains(".svc")
                || self
                    .service_named(host)
                    .is_some_and(|key| self.why.get(&key).is_some())
        });
        let host = host.or((policy == "None" && fails).then_some("names"))?;
        let summary = format!(
            "With dnsPolicy {policy} this pod does not use the cluster's DNS, so it cannot resolve {host}."
        );
        let right = if is_on_host {
            "ClusterFirstWithHostNet"
        } else {
            "ClusterFirst"
        };
        Some(
            self.at("WrongDnsPolicy", "/spec/dnsPolicy", summary)
                .fix(self.edit(&format!("Set dnsPolicy to {right}"))),
        )
    }

    /// The problem of a Service that the pod uses, if its output reports a network error.
    pub(super) fn failed_dependency(&self, log: &str) -> Option<Problem> {
        let errors = Vec::from_iter(
            log.lines()
                .filter(|line| has_any(line, &DNS_ERRORS) || has_any(line, &CONNECTION_ERRORS)),
        );
        let logged = BTreeSet::from_iter(
            errors
                .iter()
                .flat_map(|line| line.split(|one| !is_host_character(one))),
        );
        let quoted = errors
            .iter()
            .filter(|line| has_any(line, &DNS_ERRORS))
            .filter_map(|line| line.split(['\'', '"']).nth(1)?.split(':').next());
        let mut hosts = Vec::from_iter(
            self.hosts()
                .into_iter()
                .chain(quoted)
                .filter(|_| !errors.is_empty()),
        );
        hosts.sort_by_key(|host| !logged.contains(host));
        let is_only_host = hosts.len() == 1;
        hosts.into_iter().find_map(|host| {
            let (why, key) = (self.why, self.service_named(host)?);
            match why.get(&key) {
                Some(service) if service.service()?.selects(&self.object.meta().labels) => None,
                Some(service) => {
                    let is_logged = logged.contains(host)
                        || service
                            .service()?
                            .cluster_ips
                            .iter()
                            .any(|ip| logged.contains(&*ip.to_string()));
                    // The pod may use any of the ports, so all of them must fail.
                    let check = |port| {
                        why.visit(service, || {
                            why.service(service, Some(port), &Client::Pod(self.object))
                        })
                        .into_iter()
                        .next()
                    };
                    let ports = 0..items(&service.to_value(), "/spec/ports").len().max(1);
                    ports
                        .filter(|_| is_logged || is_only_host)
                        .map(check)
                        .collect::<Option<Vec<_>>>()?
                        .into_iter()
                        .next()
                }
                None => (why.is_missing(&key) && logged.contains(host))
                    .then(|| self.missing_service(&key)),
            }
        })
    }

    /// A change to the container or its configuration, shortly before it began to fail.
    pub(super) fn breaking_change(&self, container: &str) -> Option<Problem> {
        let configs = config_references(&self.value)
            .into_iter()
            .map(|(kind, at)| Key::new(kind, &self.source.namespace, text(&self.value, &at)));
        let keys = Vec::from_iter(configs.chain([self.source.clone()]));
        let created = self.object.meta().created;
        let failed = self.object.pod()?.ready_since.unwrap_or(created);
        let own = ["env", "args", "command", "image"]
            .map(|field| format!("ontainers[{container}].{field}"));
        self.why
            .last_changes(&keys, CHANGES_MAX)
            .into_iter()
            .find_map(|change| {
                let key = keys.iter().find(|key| change.object == (*key).into())?;
                let at = Millis::parse(&change.time)?;
                // A pod has the template of its creation, but reads its configuration at each start.
                let precedes = |start: Millis| at <= start && start.since(at) <= BLAME_WITHIN;
                let is_relevant = |path: &str| match key == self.source {
                    true => precedes(created) && own.iter().any(|field| path.contains(field)),
                    false => (precedes(created) || precedes(failed)) && path.starts_with("data"),
                };
                let field = change.fields.iter().find(|one| is_relevant(&one.path))?;
                let verb = if field.after == Value::Null {
                    "removed"
                } else {
                    "changed"
                };
                let summary = format!(
                    "Container {container} has been failing since {} {verb} {} of {}.",
                    change.user, field.path, change.object
                );
                let problem =
                    Problem::new("BrokenByChange", key, &field.path, summary).fix(format!(
                        "Correct the value, or take the change back: skiff undo {}",
                        change.revision
                    ));
                Some(Problem {
                    last_change: Some(change),
                    ..problem
                })
            })
    }

    fn missing_service(&self, key: &Key) -> Problem {
        let all = self.why.list(Kind::Service, "");
        let other = all
            .into_iter()
            .map(skiff_api::Object::key)
            .find(|other| other.name == key.name);
        let hint = other.map(|other| {
            format!(
                "Another namespace has a Service of that name: {}.{}",
                other.name, other.namespace
            )
        });
        self.why.absent(key).seen(hint.unwrap_or_default())
    }

    /// A failed connection to a port that the Service does not have.
    pub(super) fn wrong_service_port(&self, log: &str) -> Option<Problem> {
        let words = log.split(|one| !is_host_character(one) && one != ':');
        let hosts = Some(self.hosts()).filter(|_| has_any(log, &CONNECTION_ERRORS))?;
        words.rev().find_map(|word| {
            let (host, port) = word.trim_end_matches([':', '.']).split_once(':')?;
            let (key, port) = (
                self.service_named(hosts.get(host)?)?,
                port.parse::<u16>().ok()?,
            );
            let service = self.why.get(&key)?.to_value();
            // Without a cluster IP, a client may use any port of the pods.
            let is_proxied = !matches!(text(&service, "/spec/clusterIP"), "" | "None");
            (is_proxied
                && items(&service, "/spec/ports")
                    .iter()
                    .all(|one| one["port"] != port))
            .then(|| {
                Problem::new(
                    "WrongServicePort",
                    &key,
                    "spec.ports",
                    format!("Service {} has no port {port}.", key.name),
                )
                .fix(self.edit("Add that port to the Service, or correct the address"))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn hosts_are_found_in_addresses_only() {
        for (word, host) in [
            ("postgres://ann:pw@db:5432/shop", Some("db")),
            ("--cache=redis:6379", Some("redis")),
            ("db.shop.svc", Some("db.shop.svc")),
            ("db", None),
            ("level:debug", None),
            ("http://$(HOST)", None),
        ] {
            assert_eq!(super::host_in(word), host, "{word}");
        }
    }
}
