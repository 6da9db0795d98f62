//! Generates a pod's `/etc/hosts` in the kubelet's layout, which programs rely on to find their own FQDN. Pure.

use std::net::IpAddr;

use skiff_api::k8s_openapi::api::core::v1::PodSpec;
use skiff_node_contract::compose::Options;

use crate::pod::DesiredPod;
use crate::pod::resolv_conf::{ClusterDns, NoDnsServer};

/// Maximum length of one label of a host name.
const HOSTNAME_MAX: usize = 63;

/// Maximum length of a host name in the kernel.
const FULL_NAME_MAX: usize = 64;

/// Path of the host's own hosts file.
pub const MACHINE: &str = "/etc/hosts";

/// The standard entries of every hosts file.
const LOCAL: &str = "# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// A pod's host name and optional domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hostname {
    /// The host name without a domain.
    pub short: String,
    /// The domain derived from `spec.subdomain`, such as `db.shop.svc.cluster.local`.
    pub domain: Option<String>,
}

impl Hostname {
    /// Derives a pod's host name and domain.
    ///
    /// # Errors
    /// [`NoDnsServer`] if the pod has a subdomain and the cluster domain is not known yet.
    pub fn of(pod: &DesiredPod, cluster: Option<&ClusterDns>) -> Result<Self, NoDnsServer> {
        let spec = pod.spec();
        let subdomain = spec.subdomain.as_deref().filter(|name| !name.is_empty());
        let domain = |subdomain| {
            let cluster = &cluster.ok_or(NoDnsServer)?.domain;
            Ok(format!("{subdomain}.{}.svc.{cluster}", pod.pod.namespace))
        };
        Ok(Self { short: hostname(pod), domain: subdomain.map(domain).transpose()? })
    }

    /// The host name to set in the sandbox: the FQDN with `setHostnameAsFQDN`, otherwise the short name.
    ///
    /// # Errors
    /// The FQDN is too long. The message matches the kubelet's.
    pub fn of_kernel(self, spec: &PodSpec) -> Result<String, String> {
        let is_full = spec.set_hostname_as_fqdn == Some(true);
        if !is_full {
            return Ok(self.short);
        }
        let Some(domain) = self.domain else {
            return Ok(self.short);
        };
        let full = format!("{}.{domain}", self.short);
        if full.len() <= FULL_NAME_MAX {
            return Ok(full);
        }
        Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too \
             long ({FULL_NAME_MAX} characters is the max, {} characters requested)",
            full.len()
        ))
    }
}

/// A pod's short host name: `spec.hostname` or the pod's name, truncated to 63 characters.
#[must_use]
pub fn hostname(pod: &DesiredPod) -> String {
    if let Some(name) = Options::of(&pod.wire).hostname {
        return name;
    }
    let spec = pod.spec();
    let name = spec.hostname.as_deref().filter(|name| !name.is_empty()).unwrap_or(&pod.pod.name);
    let cut: String = name.chars().take(HOSTNAME_MAX).collect();
    cut.trim_end_matches(['-', '.']).to_owned()
}

/// The hosts file of a pod that has its own IP address.
#[must_use]
pub fn of_pod(spec: &PodSpec, address: IpAddr, name: &Hostname) -> String {
    let Hostname { short, domain } = name;
    let names = match domain {
        // The FQDN goes first, because `hostname -f` prints the first name.
        Some(domain) => format!("{short}.{domain}\t{short}"),
        None => short.clone(),
    };
    format!("{LOCAL}{address}\t{names}\n{}", aliases(spec))
}

/// The additional lines of a Compose service: its own names, and those of its node.
#[must_use]
pub fn of_compose(pod: &DesiredPod, own: Option<IpAddr>, node: Option<IpAddr>) -> String {
    let options = Options::of(&pod.wire);
    let line = |address: Option<IpAddr>, names: &[String]| match address {
        Some(address) if !names.is_empty() => format!("{address}\t{}\n", names.join("\t")),
        Some(_) | None => String::new(),
    };
    line(own, &options.own_names) + &line(node, &options.node_names)
}

/// The hosts file of a `hostNetwork` pod: the host's file plus the pod's `hostAliases`.
#[must_use]
pub fn of_machine(spec: &PodSpec, machine: &str) -> String {
    let header = "# Kubernetes-managed hosts file (host network).\n";
    format!("{header}{machine}{}", aliases(spec))
}

/// Formats `hostAliases` with one line per address, because programs use only the first matching line.
fn aliases(spec: &PodSpec) -> String {
    let aliases = spec.host_aliases.iter().flatten();
    let lines: String = aliases
        .map(|alias| {
            let names = alias.hostnames.as_deref().unwrap_or_default();
            format!("{}\t{}\n", alias.ip, names.join("\t"))
        })
        .collect();
    if lines.is_empty() {
        return lines;
    }
    format!("\n# Entries added by HostAliases.\n{lines}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_know_their_names() {
        let spec = |aliases| {
            let spec = json!({"containers": [], "hostAliases": aliases});
            serde_json::from_value::<PodSpec>(spec).expect("a spec")
        };
        let name = |domain: Option<&str>| Hostname {
            short: "rabbit-0".into(),
            domain: domain.map(Into::into),
        };
        let added =
            "\n# Entries added by HostAliases.\n10.1.2.3\ta.example\tb.example\nfd00::1\tc\n";
        let two = json!([{"ip": "10.1.2.3", "hostnames": ["a.example", "b.example"]},
            {"ip": "fd00::1", "hostnames": ["c"]}]);
        let cases = [
            ("alone", json!([]), None, "10.42.0.7\trabbit-0\n".to_owned()),
            (
                "with a subdomain, the full name first",
                json!([]),
                Some("mq.shop.svc.cluster.local"),
                "10.42.0.7\trabbit-0.mq.shop.svc.cluster.local\trabbit-0\n".to_owned(),
            ),
            (
                "with aliases, one line for each address",
                two.clone(),
                None,
                format!("10.42.0.7\trabbit-0\n{added}"),
            ),
        ];
        let address = [10, 42, 0, 7].into();
        for (case, aliases, domain, expected) in cases {
            let file = of_pod(&spec(aliases), address, &name(domain));
            assert_eq!(file, format!("{LOCAL}{expected}"), "{case}");
        }
        let mut wanted = spec(json!([]));
        wanted.set_hostname_as_fqdn = Some(true);
        let of_kernel = |domain| name(domain).of_kernel(&wanted);
        assert_eq!(of_kernel(None), Ok("rabbit-0".into()));
        assert_eq!(of_kernel(Some("mq.shop")), Ok("rabbit-0.mq.shop".into()));
        let why = of_kernel(Some(&"x".repeat(56))).expect_err("65 characters");
        assert!(why.contains("is too long (64 characters is the max, 65 characters requested)"));
        let machine = of_machine(&spec(two), "127.0.0.1 localhost node-1\n");
        let header = "# Kubernetes-managed hosts file (host network).\n";
        let expected = format!("{header}127.0.0.1 localhost node-1\n{added}");
        assert_eq!(machine, expected);
    }
}
