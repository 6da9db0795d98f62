//! Sets up ACME for a project's host names, and prints a URL once it has a gateway and its certificate.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::{Key, Kind, Reason, protocol};
use skiff_client::{ListOptions, Patch, Request, WriteOptions};
use skiff_engine::policy::host_names;
use skiff_objects::{AnyObject as _, ConfigMap, Event, Ingress, IngressRule};
use skiff_operations::objects::{POLL_INTERVAL, Pace, blocking};
use skiff_operations::release::{Basis, view};
use tokio::time::{Instant, sleep};

use crate::args::UpArgs;
use crate::client::connect::Cluster;
use crate::compose::convert::{Destination, HTTPS_ONLY, OrderedService, Site};
use crate::compose::project::Project;
use crate::compose::{marks, text};
use crate::json;
use crate::output::error::{CliError, EXIT_TIMEOUT};
use crate::output::print;
use crate::output::table::non_empty_or;

/// How long an Ingress may take to get the gateways' addresses.
const ADDRESS_WAIT: Duration = Duration::from_secs(30);
/// How long a certificate is awaited despite a failure, which may be that of an earlier order.
const RETRY_WAIT: Duration = Duration::from_secs(20);

fn settings() -> Key {
    Key::new(Kind::ConfigMap, "kube-system", "skiff-acme")
}

/// What the leader says about ACME, and about the host names of other namespaces.
async fn inputs(cluster: &Cluster) -> Result<Value, CliError> {
    Ok(cluster
        .client
        .json(Request::get(protocol::NETWORK_ROUTES).query("namespace", &cluster.namespace))
        .await?)
}

fn sites(steps: &[OrderedService]) -> impl Iterator<Item = &Site> {
    steps.iter().flat_map(|step| step.unit.route.sites())
}

/// The services that have a certificate in the current release, and do not redirect to it.
pub(super) fn serving_http(project: &Project, basis: &Basis) -> BTreeSet<String> {
    let serves_http = |service: &String| {
        basis.object(Kind::Ingress, service).is_some_and(|ingress| {
            let route = view::Route::of(ingress);
            !route.certified.is_empty() && !route.annotations.has(HTTPS_ONLY)
        })
    };
    project.services().filter(serves_http).collect()
}

/// Tells `target` which names can get a certificate. Returns the contact address for ACME, if it is to be stored.
pub(super) async fn prepare(
    cluster: &Cluster,
    project: &Project,
    target: &mut Destination,
    args: &UpArgs,
) -> Result<Option<String>, CliError> {
    let steps = project.check(target)?.steps;
    if sites(&steps).next().is_none() {
        return Ok(None);
    }
    let removes_orphans = args.remove_orphans || project.is_on("COMPOSE_REMOVE_ORPHANS");
    check_hosts(cluster, &steps, project, removes_orphans).await?;
    let inputs = inputs(cluster).await?;
    check_refused(&inputs, &steps, &cluster.namespace)?;
    target.has_own_acme = json::flag(&inputs, "/acme/ownDirectory");
    let needs_none = sites(&project.check(target)?.steps).all(|site| site.certified.is_empty());
    if needs_none {
        return Ok(None);
    }
    if json::flag(&inputs, "/acme/agreed") {
        return other_contact(cluster, args.release.acme_email.as_deref()).await;
    }
    let plain = if project.has_file() { "`https: false` in x-skiff" } else { "--no-https" };
    if cluster
        .client
        .get_opt::<Value>(&settings())
        .await
        .is_err_and(|error| error.is(Reason::Forbidden))
    {
        return Err(CliError::Usage(format!(
            "HTTPS is not set up; an administrator accepts the terms of Let's Encrypt with \
             `skiff create configmap skiff-acme -n kube-system --from-literal termsOfServiceAgreed=true`. {plain} serves plain HTTP"
        )));
    }
    let contact = match &args.release.acme_email {
        Some(address) => address.clone(),
        None => print::ask(
            "HTTPS needs an ACME account, by default at Let's Encrypt (https://letsencrypt.org/repository/).\nTo accept its terms, enter your email address:",
        )?,
    };
    if !is_address(&contact) {
        return Err(CliError::Usage(format!(
            "HTTPS needs an email address: --acme-email ADDRESS accepts the terms of Let's Encrypt, and {plain} serves plain HTTP"
        )));
    }
    Ok(Some(contact))
}

fn is_address(text: &str) -> bool {
    let parts = text.split_once('@');
    parts.is_some_and(|(user, domain)| !user.is_empty() && domain.contains('.'))
        && !text.contains([' ', ','])
}

/// The given address, if it replaces the stored one.
async fn other_contact(cluster: &Cluster, given: Option<&str>) -> Result<Option<String>, CliError> {
    let Some(given) = given.filter(|given| !given.is_empty()) else {
        return Ok(None);
    };
    let stored = match cluster.client.get_opt::<ConfigMap>(&settings()).await {
        Err(error) if error.is(Reason::Forbidden) => {
            print::warning(
                "--acme-email has no effect: HTTPS is set up, and only an administrator can change its address",
            );
            return Ok(None);
        }
        found => found?.unwrap_or_default(),
    };
    if stored.data().text("contact") == given {
        return Ok(None);
    }
    if is_address(given) {
        Ok(Some(given.to_owned()))
    } else {
        Err(CliError::Usage(format!("--acme-email {given:?} is not an email address")))
    }
}

/// Refuses a host name that the namespace has lost. The server checks only the names that an Ingress adds.
fn check_refused(
    inputs: &Value,
    steps: &[OrderedService],
    namespace: &str,
) -> Result<(), CliError> {
    let refused = Vec::<String>::deserialize(&inputs["refusedHosts"]).unwrap_or_default();
    let mut hosts = sites(steps).flat_map(|site| &site.hosts);
    match hosts.find(|host| refused.contains(host)) {
        Some(host) => Err(CliError::Usage(host_names::refusal(host, namespace))),
        None => Ok(()),
    }
}

/// Refuses a host name that leads to another service of the namespace, unless that is about to be removed as an orphan.
async fn check_hosts(
    cluster: &Cluster,
    steps: &[OrderedService],
    project: &Project,
    removes_orphans: bool,
) -> Result<(), CliError> {
    let mut taken = std::collections::BTreeMap::new();
    let mut all =
        cluster.list(Kind::Ingress, Some(&cluster.namespace), &ListOptions::default()).await?;
    let label = text::label(&project.id.name);
    let is_orphan = |ingress: &Value| {
        marks::label(ingress, marks::LABEL) == Some(&label)
            && view::service_of(ingress).is_some_and(|service| !project.defines(&service))
    };
    all.retain(|ingress| !removes_orphans || marks::label(ingress, marks::LABEL) != Some(&label));
    let is_own = |ingress: &Value| {
        let mut routes = steps.iter().map(|step| &step.unit.route);
        let name = json::name(ingress);
        routes.any(|route| route.served.name == name || route.redirected.name == name)
    };
    for ingress in all.iter().filter(|ingress| !is_own(ingress)) {
        let has_root =
            |rule: &&IngressRule| rule.http().paths().iter().any(|path| path.path() == "/");
        let rules = Ingress::of(ingress).spec().rules().iter().filter(has_root);
        taken.extend(rules.map(|rule| (rule.host(), json::name(ingress))));
    }
    for site in sites(steps) {
        for host in &site.hosts {
            if let Some(other) = taken.insert(host, &site.name) {
                let is_renamed =
                    all.iter().any(|ingress| json::name(ingress) == other && is_orphan(ingress));
                let remedy = if is_renamed {
                    "--remove-orphans replaces that service once the new one answers"
                } else {
                    "choose another host name, or remove it there first"
                };
                let stored = all.iter().find(|ingress| json::name(ingress) == other);
                let owner = stored.and_then(|ingress| marks::label(ingress, marks::LABEL));
                let owner = owner
                    .filter(|owner| *owner != label)
                    .map(|owner| format!(" of project {owner}"));
                let owner = owner.unwrap_or_default();
                return Err(CliError::Usage(format!(
                    "{host} already leads to ingress/{other}{owner}; {remedy}"
                )));
            }
        }
    }
    Ok(())
}

/// Accepts the terms of the ACME server, and keeps any other settings.
pub(super) async fn accept_terms(cluster: &Cluster, contact: &str) -> Result<(), CliError> {
    // Other applications come to depend on this, so undoing the deployment must not take it back.
    let client = cluster.client.for_command("skiff deploy --acme-email");
    let key = settings();
    let options = WriteOptions::default();
    let data = json!({"termsOfServiceAgreed": "true", "contact": contact});
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": key.name}, "data": data});
    let _: Value = match client.create(key.kind, Some(&key.namespace), &object, &options).await {
        Err(error) if error.is(Reason::AlreadyExists) => {
            client.patch(&key, None, &Patch::Merge(object), &options).await?
        }
        created => created?,
    };
    Ok(())
}

/// Waits until a ready service can be reached, and says where.
pub(super) async fn announce(
    cluster: &Cluster,
    project: &Project,
    step: &OrderedService,
    existing: &[(Key, Value)],
    deadline: Instant,
) -> Result<(), CliError> {
    let name = &step.unit.name;
    let route = &step.unit.route;
    let namespace = &cluster.namespace;
    for site in [&route.served, &route.redirected] {
        let before = view::Route::of(marks::find(existing, &[Kind::Ingress], &site.name));
        let is_kept = |host: &String| route.sites().any(|site| site.hosts.contains(host));
        for host in before.hosts.iter().filter(|host| !is_kept(host)) {
            print::warning(&format!("{host} is no longer served; `skiff undo` brings it back"));
        }
    }
    match route.port {
        _ if !route.served.hosts.is_empty() => {}
        _ if project.has_file() => return Ok(()),
        None => {
            return print::line(&format!("{name} is not published; --host and --port do that"));
        }
        Some(port) => {
            print::note(&format!(
                "Other projects reach it only from its namespace, and not in `default`. --host publishes it. To try it from here: skiff port-forward -n {namespace} deploy/{name} 8080:{port}"
            ));
            return print::line(&format!(
                "{name} is served only inside the cluster, at http://{name}.{namespace}:{port}"
            ));
        }
    }
    until_served(cluster, &route.served, existing, deadline).await?;
    for host in &route.served.hosts {
        if route.wants_https && !route.served.certified.contains(host) {
            print::note(&format!("{host} is not a public name, so it gets no certificate."));
        }
        print::line(&format!("{name} is served at {}", route.served.url(host)))?;
    }
    if let (Some(first), [_, ..]) = (route.served.hosts.first(), &route.redirected.hosts[..]) {
        until_served(cluster, &route.redirected, existing, deadline).await?;
        for host in &route.redirected.hosts {
            let from = route.redirected.url(host);
            let to = route.served.url(first);
            print::line(&format!("{from} redirects to {to}"))?;
        }
    }
    Ok(())
}

/// Waits until a site has gateways, and those have its certificate.
async fn until_served(
    cluster: &Cluster,
    site: &Site,
    existing: &[(Key, Value)],
    deadline: Instant,
) -> Result<(), CliError> {
    let key = cluster.key(Kind::Ingress, &site.name);
    let ingress = until_addressed(cluster, &key).await?;
    let inputs = inputs(cluster).await?;
    check_owner(cluster, &key, site, &inputs).await?;
    let gateways = Ingress::of(&ingress)
        .status()
        .load_balancer()
        .ingress()
        .iter()
        .map(|entry| non_empty_or(entry.ip(), entry.hostname()))
        .collect();
    let addresses = dns_targets(site.is_public(), gateways, json::text(&inputs, "/virtualIp"));
    let hosts = site.hosts.join(" and ");
    print::note(&format!("DNS must lead {hosts} to {}", addresses.join(", ")));
    if site.is_public() && addresses.iter().all(|address| is_private(address)) {
        print::note(
            "That is private. If the machine is behind NAT, use its public address, which `--node-external-ip` tells its agent.",
        );
    }
    let before = marks::find(existing, &[Kind::Ingress], &site.name);
    let is_new =
        !site.certified.is_empty() && before.pointer("/spec/tls") != ingress.pointer("/spec/tls");
    if until_certified(cluster, &ingress, site, deadline).await? || is_new {
        print::note("Waiting for the gateways to load the certificate...");
        sleep(skiff_node_contract::SECRET_POLL_INTERVAL + Duration::from_secs(1)).await;
    }
    Ok(())
}

/// Where a site's names must lead. The virtual IP outlasts a machine, but a private one is no substitute for the public
/// addresses of a public site.
fn dns_targets<'a>(is_public: bool, gateways: Vec<&'a str>, virtual_ip: &'a str) -> Vec<&'a str> {
    let has_public = gateways.iter().any(|address| !is_private(address));
    if virtual_ip.is_empty() || is_public && has_public && is_private(virtual_ip) {
        gateways
    } else {
        vec![virtual_ip]
    }
}

fn is_private(address: &str) -> bool {
    address.parse().is_ok_and(|ip: Ipv4Addr| ip.is_private())
}

async fn until_addressed(cluster: &Cluster, key: &Key) -> Result<Value, CliError> {
    let deadline = Instant::now() + ADDRESS_WAIT;
    let mut pace = Pace::default();
    while Instant::now() < deadline {
        let ingress: Ingress = cluster.client.get(key).await?;
        if !ingress.status().load_balancer().ingress().is_empty() {
            return Ok(ingress.into());
        }
        pace.pause().await;
    }
    let state = format!("{} runs, but no gateway serves it", key.name);
    Err(CliError::Failed(blocking::explained(&cluster.client, key, &state).await))
}

/// Fails if another namespace has a host name, and the diagnosis objects to that.
async fn check_owner(
    cluster: &Cluster,
    key: &Key,
    site: &Site,
    inputs: &Value,
) -> Result<(), CliError> {
    let Some(host) =
        json::texts(inputs, "/sharedHosts").find(|host| site.hosts.iter().any(|own| own == host))
    else {
        return Ok(());
    };
    let state = format!("an Ingress of another namespace has the host name {host} too");
    if let Some(problem) =
        blocking::first(&cluster.client, key).await.filter(|problem| problem.is_alarming())
    {
        return Err(CliError::Failed(format!("{state}; {}", blocking::line(&problem))));
    }
    print::warning(&state);
    Ok(())
}

/// Returns whether it had to wait.
async fn until_certified(
    cluster: &Cluster,
    ingress: &Value,
    site: &Site,
    deadline: Instant,
) -> Result<bool, CliError> {
    let mut has_waited = false;
    let name = json::name(ingress);
    let key = cluster.key(Kind::Secret, &site.secret());
    let failures = ListOptions::field(format!(
        "reason=CertificateFailed,involvedObject.uid={}",
        ingress.metadata().uid()
    ));
    let began = Instant::now();
    let mut progress = print::Progress::default();
    loop {
        let secret: Value = cluster.client.get_opt(&key).await?.unwrap_or_default();
        let covered: Vec<_> =
            json::annotation(&secret, "gateway.skiff.io/acme-hosts").split(',').collect();
        let Some(host) = site.certified.iter().find(|host| !covered.contains(&host.as_str()))
        else {
            return Ok(has_waited);
        };
        has_waited = true;
        progress.show(&format!("Waiting for the certificate of {host}..."));
        let mut message = format!("{name} runs, but {host} has no certificate yet");
        let is_late = Instant::now() >= deadline;
        if is_late || began.elapsed() > RETRY_WAIT {
            let events = cluster
                .list(Kind::Event, Some(&cluster.namespace), &failures)
                .await
                .unwrap_or_default();
            if let Some(event) =
                events.iter().max_by_key(|event| Event::of(event).last_timestamp_text())
            {
                return Err(CliError::Failed(format!("{message}: {}", Event::of(event).message())));
            }
        }
        if is_late {
            message += &format!("; see `skiff why ingress/{name} -n {}`", cluster.namespace);
            return Err(CliError::Timeout { message, code: EXIT_TIMEOUT });
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_to_the_virtual_ip_if_visitors_reach_it() {
        let (private, public) = (["10.0.0.1", "10.0.0.2"], ["203.0.113.1", "203.0.113.2"]);
        for (name, is_public, gateways, virtual_ip, expected) in [
            ("none", true, private, "", &private[..]),
            ("a private network", true, private, "10.0.0.9", &["10.0.0.9"]),
            ("a public network", true, public, "203.0.113.9", &["203.0.113.9"]),
            ("only for the API", true, public, "10.0.0.9", &public),
            ("a private site", false, public, "10.0.0.9", &["10.0.0.9"]),
        ] {
            assert_eq!(dns_targets(is_public, gateways.into(), virtual_ip), expected, "{name}");
        }
    }
}
