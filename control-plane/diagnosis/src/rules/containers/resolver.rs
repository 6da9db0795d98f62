//! Rules about a Service that exists, and that a pod does not find because of its resolver or its proxy.

use std::net::IpAddr;

use skiff_api::finding::Cause;

use super::Container;
use super::names::Destination;
use crate::environment::Address;
use crate::output::{Complaint, Output};
use crate::problem::Problem;

impl Container<'_> {
    /// A Service that a failing container would call through a proxy, which does not know the cluster's names.
    pub(super) fn proxied(&self, output: &Output) -> Option<Problem> {
        let variables = &self.environment().variables;
        let find = |name: &str| variables.get(name).or(variables.get(&name.to_uppercase()));
        let proxy = find("http_proxy").or(find("https_proxy"))?;
        if !output.has_error() {
            return None;
        }
        let own = Address::all_in(proxy.value.as_ref()?).next()?;
        let exempt = find("no_proxy").map_or(Some(""), |variable| variable.value.as_deref())?;
        let is_exempt = |host: &str| {
            exempt.split(',').map(str::trim).any(|exception| {
                exception == "*" || (!exception.is_empty() && host.ends_with(exception))
            })
        };
        let (address, _) = self
            .dependencies()
            .into_iter()
            .find(|(address, _)| address.host != own.host && !is_exempt(&address.host))?;
        let what = format!(
            "sends requests for the Service {} to a proxy, because no_proxy does not cover that name",
            address.host
        );
        Some(self.about_variable(Cause::BadVariable, proxy, &what, "Add the name to no_proxy"))
    }

    /// A name of the cluster that the pod's resolver does not know.
    pub(super) fn wrong_resolver(&self, address: &Address, output: &Output) -> Option<Problem> {
        let pod = self.pod;
        let host = Some(&address.host).filter(|host| host.parse::<IpAddr>().is_err())?;
        let policy = pod.value.spec().dns_policy();
        let is_on_host = pod.value.spec().host_network();
        let fails = output.has(Complaint::Unresolved);
        let destination = self.destination(host);
        let is_internal = matches!(destination, Destination::Service(_) | Destination::Peer(..));
        // With `None`, the pod's own servers may well know the cluster's names.
        if (is_internal && (policy == "Default" || (policy == "ClusterFirst" && is_on_host)))
            || (policy == "None" && fails)
        {
            let network = if is_on_host { " and hostNetwork" } else { "" };
            let summary = format!(
                "With dnsPolicy {policy}{network}, this pod does not use the cluster's DNS, so it cannot resolve {host}."
            );
            let right = if is_on_host { "ClusterFirstWithHostNet" } else { "ClusterFirst" };
            let problem = pod
                .at(Cause::WrongDnsPolicy, "/spec/dnsPolicy", summary)
                .fix(pod.advise(&format!("Set dnsPolicy to {right}")));
            return Some(problem.or_try(pod.set("/spec/dnsPolicy", right).untestable()));
        }
        None
    }
}
