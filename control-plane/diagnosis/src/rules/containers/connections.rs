//! Rules about a container's connections: relates a network error to the address in its environment, and follows that
//! address to the Service behind it.

use std::net::Ipv4Addr;

use skiff_api::finding::Cause;
use skiff_api::isolation::MEMBER_OF;
use skiff_api::json::items;
use skiff_api::{Kind, Object};
use skiff_objects::{Parse as _, Service};

use super::Container;
use super::names::Destination;
use crate::edit::Edit;
use crate::environment::Address;
use crate::output::{Complaint, Output, is_host_character};
use crate::problem::{Problem, edit};
use crate::rules::Purpose;
use crate::rules::network::Client;
use crate::text::{command, listed, only};

impl<'a> Container<'a> {
    /// Who else has the pod's address.
    pub(super) fn port_conflict(&self, output: &Output) -> Option<Problem> {
        output.about(Complaint::AddressInUse)?;
        let pod = self.pod;
        let other = if pod.value.spec().host_network() {
            format!("all programs of node {}", pod.value.spec().node_name())
        } else {
            format!(
                "container {}",
                self.others().find(|container| container.running_since().is_some())?.name
            )
        };
        let problem = self.at(Cause::PortConflict, "", &format!("shares its ports with {other}"));
        Some(problem.fix(pod.advise("Make one of them listen on another port")).guessed())
    }

    /// The problem behind the address that a network error is about.
    pub(super) fn failed_connection(&self, output: &Output) -> Option<Problem> {
        let line = output.about(Complaint::Unresolved).or(output.about(Complaint::NoConnection))?;
        let named = self.named_in(output, line);
        // A timeout often names no address.
        if named.is_empty() {
            return self.unavailable_service().filter(|_| !output.has(Complaint::Unresolved));
        }
        named.iter().find_map(|address| {
            let found = self.wrong_resolver(address, output).or_else(|| self.unreachable(address));
            Some(
                found?.seen_all(address.origin.as_ref().and_then(|origin| self.overridden(origin))),
            )
        })
    }

    /// The configured addresses that an error names, or else those of the cluster that only the error shows.
    fn named_in(&self, output: &Output, line: &str) -> Vec<Address> {
        let ips = line
            .split(|character| !is_host_character(character))
            .filter(|word| word.parse::<Ipv4Addr>().is_ok());
        let bare =
            ips.filter(|ip| !line.contains(&format!("{ip}:"))).map(|ip| Address::logged(ip, None));
        let quoted: Vec<_> = Address::all_in(line).chain(bare).collect();
        let has_ip = |service: &Object| {
            let mut ips = service.service().into_iter().flat_map(|view| &view.cluster_ips);
            ips.any(|ip| output.names(&ip.to_string()))
        };
        let mut named = self.environment().addresses();
        named.retain(|address| match self.destination(&address.host) {
            _ if output.names(&address.host) => true,
            Destination::Service(service) => has_ip(service),
            Destination::Loopback => output.names("127.0.0.1"),
            Destination::Missing(_) | Destination::Peer(..) | Destination::Outside => false,
        });
        for address in named.iter_mut().filter(|address| address.port.is_none()) {
            address.port = quoted
                .iter()
                .find(|other| other.host == address.host)
                .and_then(|address| address.port);
        }
        if named.is_empty() {
            let local = quoted.iter().filter(|address| match self.destination(&address.host) {
                Destination::Service(_) | Destination::Peer(..) | Destination::Loopback => true,
                Destination::Missing(_) => address.host.contains(".svc"),
                Destination::Outside => address.host.parse::<Ipv4Addr>().is_ok(),
            });
            named.extend(local.cloned());
        }
        if named.is_empty() {
            let services = self.quoted_services(output).into_iter();
            named.extend(services.map(|service| Address::logged(&service.key().name, None)));
        }
        named
    }

    /// The Services of other pods in its namespace that an error names, or whose addresses it has.
    pub(super) fn quoted_services(&self, output: &Output) -> Vec<&'a Object> {
        let object = self.pod.object;
        let mut all = self.pod.rules.list(Kind::Service, &object.key().namespace);
        all.retain(|service| {
            service.service().is_some_and(|view| {
                let mut ips = view.cluster_ips.iter();
                !view.selects(&object.meta().labels)
                    && (output.names(&service.key().name)
                        || ips.any(|ip| output.names(&ip.to_string())))
            })
        });
        all
    }

    /// An address in the range of the services that none has now, and the name in the settings that has led to it.
    fn former_address(&self, address: &Address) -> Option<Problem> {
        let ip: Ipv4Addr = address.host.parse().ok()?;
        let is_near = |other: &std::net::IpAddr| matches!(other, std::net::IpAddr::V4(other) if other.octets()[..2] == ip.octets()[..2]);
        let services = self.pod.rules.list(Kind::Service, &self.pod.object.key().namespace);
        services
            .iter()
            .filter_map(|service| service.service())
            .find(|view| view.cluster_ips.iter().any(is_near))?;
        let mut all = self.environment().addresses();
        all.retain(|own| own.port == address.port && own.host.parse::<Ipv4Addr>().is_err());
        let own = only(all.iter().filter(|own| {
            !matches!(self.destination(&own.host), Destination::Loopback | Destination::Outside)
        }))?;
        self.unreachable(own).or_else(|| {
            let what = format!(
                "connects to {ip}, which no service has now. It keeps an address that {} has had",
                own.host
            );
            let advice = command("rollout restart", self.pod.source.key());
            Some(self.at(Cause::StaleConfiguration, "", &what).fix(advice))
        })
    }

    /// The problem of any existing Service that the container is configured to use.
    pub(super) fn unavailable_service(&self) -> Option<Problem> {
        self.dependencies().iter().find_map(|(address, service)| self.through(address, service))
    }

    /// The existing Services that the environment names, also as a bare word of the command.
    pub(super) fn dependencies(&self) -> Vec<(Address, &'a Object)> {
        let environment = self.environment();
        let mut all = environment.addresses();
        let words: Vec<_> = environment
            .arguments
            .iter()
            .flat_map(|(line, _)| line.split([' ', ';', '\n']))
            .take(200)
            .collect();
        let pairs = words
            .windows(2)
            .filter_map(|pair| Some(Address::logged(pair[0], Some(pair[1].parse().ok()?))));
        all.extend(pairs);
        let found = all.into_iter().filter_map(|address| {
            let Destination::Service(service) = self.destination(&address.host) else {
                return None;
            };
            Some((address, service))
        });
        found.collect()
    }

    /// One pod behind each Service that the container uses.
    pub(super) fn servers(&self) -> Vec<&'a Object> {
        let first = |(_, service): &(Address, &'a Object)| {
            self.pod.rules.pods_behind(service).into_iter().next()
        };
        self.dependencies()
            .iter()
            .filter_map(first)
            .filter(|pod| pod.key() != self.pod.object.key())
            .collect()
    }

    /// The same for a container that runs, and has not complained. Services often share their variables, so one that names a
    /// closed project or network need not call it.
    pub(super) fn broken_address_in_use(&self) -> Option<Problem> {
        let problem = self.broken_address()?;
        let is_in_project = self.pod.object.meta().labels.get(MEMBER_OF).is_some();
        if problem.cause != Cause::BlockedByNetworkPolicy || !is_in_project {
            return Some(problem);
        }
        let summary = &problem.summary;
        let fix = problem.fix.trim_end_matches('.');
        let doubt = format!(
            "whether {} needs an address in its settings that is closed to it: {summary} {fix}",
            self.name
        );
        self.pod.rules.progress.borrow_mut().outcome.doubts.insert(doubt);
        None
    }

    /// An address that cannot work, whether or not the program has said so.
    pub(super) fn broken_address(&self) -> Option<Problem> {
        let rules = self.pod.rules;
        // A forecast shows only new problems, so an address that was never used does not disturb it.
        let is_forecast = rules.purpose == Purpose::Forecast;
        let addresses = self.environment().addresses();
        addresses.iter().filter(|address| address.is_own || is_forecast).find_map(|address| {
            match self.destination(&address.host) {
                Destination::Service(service) => self
                    .wrong_resolver(address, &Output::default())
                    .or_else(|| match self.port_of(address, service) {
                        Ok(port) => rules
                            .visit(service, || {
                                let barrier = rules.barrier(service, port, self.pod.object);
                                barrier
                                    .or_else(|| self.closed_port(address, service))
                                    .into_iter()
                                    .collect()
                            })
                            .pop(),
                        // A program's own name and port are no address that it connects to.
                        Err(problem) => {
                            (!service.service()?.selects(&self.pod.object.meta().labels))
                                .then_some(*problem)
                        }
                    }),
                Destination::Missing(key) => (is_forecast
                    && rules.viewer.state.get(&key).is_some())
                .then(|| self.missing_service(address, &key)),
                Destination::Peer(..) | Destination::Loopback | Destination::Outside => None,
            }
        })
    }

    fn unreachable(&self, address: &Address) -> Option<Problem> {
        match self.destination(&address.host) {
            Destination::Service(service) => self.through(address, service),
            Destination::Missing(key) => Some(self.missing_service(address, &key)),
            Destination::Peer(name, service) => self.peer(address, &name, service),
            Destination::Loopback => self.loopback(address),
            Destination::Outside => self.former_address(address).or_else(|| self.outside(address)),
        }
    }

    /// Follows a connection through a Service.
    pub(super) fn through(&self, address: &Address, service: &Object) -> Option<Problem> {
        let pod = self.pod;
        let value = service.parse::<Service>();
        if let Some(target) = value.spec().external_name_opt()
            && value.spec().type_() == "ExternalName"
        {
            return self.alias(address, service, target);
        }
        let port = match self.port_of(address, service) {
            Ok(port) => port,
            Err(problem) => return Some(*problem),
        };
        if service.service()?.selects(&pod.object.meta().labels)
            && service.key().namespace == pod.object.key().namespace
        {
            return self
                .own_service(address, service)
                .or_else(|| pod.rules.barrier(service, port, pod.object));
        }
        let check = |index: usize| {
            pod.rules.reach(service, Some(index), &Client::Pod(pod.object)).into_iter().next()
        };
        let problem = match port {
            Some(index) => check(index),
            None if self.closed_port(address, service).is_some() => {
                self.closed_port(address, service)
            }
            // The container may use any of the ports, so all of them must fail.
            None => (0..items(&value, "/spec/ports").len().max(1))
                .map(check)
                .collect::<Option<Vec<_>>>()?
                .into_iter()
                .next(),
        };
        Some(problem?.seen(format!(
            "{} of container {} leads to Service {}.",
            address.holder,
            self.name,
            service.key().name
        )))
    }

    /// The policy that keeps the container from a Compose service, which is reached at every port, listed or not.
    fn closed_port(&self, address: &Address, service: &Object) -> Option<Problem> {
        skiff_engine::policy::network::replica_count(&service.parse())?;
        let rules = self.pod.rules;
        let object = self.pod.object;
        let target =
            rules.pods_behind(service).into_iter().find(|pod| pod.key() != object.key())?;
        let listed = || service.parse::<Service>().spec().ports().first()?.port().try_into().ok();
        rules.blocking_policy(&Client::Pod(object), target, address.port.or_else(listed)?, "TCP")
    }

    /// The index of the Service's port that an address uses, if that is known.
    fn port_of(&self, address: &Address, service: &Object) -> Result<Option<usize>, Box<Problem>> {
        let value = service.parse::<Service>();
        let ports = value.spec().ports();
        let key = service.key();
        let Some(port) = address.port.filter(|_| value.spec().type_() != "ExternalName") else {
            return Ok(None);
        };
        let by = |field: &str| ports.iter().position(|service_port| service_port[field] == port);
        let summary = match (value.spec().cluster_ip() == "None", by("port")) {
            (false, Some(index)) => return Ok(Some(index)),
            (false, None) => {
                let known = listed(ports.iter().map(|port| port.port_json()));
                let note = by("targetPort").map_or("", |_| " That is its targetPort.");
                format!("Service {} has no port {port}, only {known}.{note}", key.name)
            }
            (true, Some(index))
                if by("targetPort").is_none() && ports[index]["targetPort"].is_number() =>
            {
                let target = &ports[index]["targetPort"];
                format!(
                    "Service {} is headless, so nothing maps its port {port} to the pods' port {target}.",
                    key.name
                )
            }
            (true, _) => return Ok(by("targetPort")),
        };
        let problem = Problem::new(Cause::WrongServicePort, key, "spec.ports", summary)
            .seen(format!("{} of container {} uses that port.", address.holder, self.name))
            .fix(self.pod.advise("Correct the address, or add that port to the Service"));
        Err(Box::new(problem))
    }

    /// A pod that needs its own Service in order to become ready.
    pub(super) fn own_service(&self, address: &Address, service: &Object) -> Option<Problem> {
        const FIELD: &str = "/spec/publishNotReadyAddresses";
        if skiff_engine::policy::network::replica_count(&service.parse()).is_some() {
            return None;
        }
        let has_ready = self
            .pod
            .rules
            .pods_behind(service)
            .iter()
            .any(|pod| pod.pod().is_some_and(|view| view.ready));
        let is_gated =
            self.is_init || self.spec.has_readiness_probe() || self.spec.has_startup_probe();
        let repair =
            Edit::of(service).set(FIELD, true).untestable().filter(|_| !has_ready && is_gated)?;
        let key = service.key();
        let summary = format!(
            "The pods need {} in order to become ready, but Service {} lists only ready pods.",
            address.host, key.name
        );
        let problem =
            Problem::new(Cause::NoEndpoints, key, "spec.publishNotReadyAddresses", summary)
                .or_try([repair]);
        Some(problem.fix(edit("Set publishNotReadyAddresses", key)))
    }

    fn loopback(&self, address: &Address) -> Option<Problem> {
        let pod = self.pod;
        let has_port = |other: &Container<'_>| {
            address.port.is_none_or(|port| other.declared_ports().any(|own| own == port))
        };
        let server = self.others().find(|other| !other.is_init && has_port(other));
        if let Some(server) =
            server.filter(|container| self.is_init && container.running_since().is_none())
        {
            let what = format!(
                "waits for container {} of its own pod, which starts only after it",
                server.name
            );
            let advice =
                pod.advise("Make that one an earlier init container with restartPolicy Always");
            return Some(self.at(Cause::InitContainerRunning, "", &what).fix(advice));
        }
        // Behind a route, the gateways tell whether such a connection matters.
        let port = address
            .port
            .filter(|_| self.running_since().is_some() && !pod.rules.is_routed(pod.source));
        if let Some((port, test)) =
            port.and_then(|port| Some((port, pod.rules.test_port(pod.object, port)?)))
            && test.listening.iter().all(|socket| socket.port() != port)
        {
            let what = format!("which is the pod itself, where nothing listens on port {port}");
            return Some(self.wrong_address(Cause::WrongAddress, address, &what));
        }
        self.meant_service(address)
    }

    /// An address of the pod itself, although none of its containers has that port, and a Service does.
    pub(super) fn local_address(&self) -> Option<Problem> {
        let is_own = |port: u16| {
            self.pod.containers().any(|container| container.declared_ports().any(|own| own == port))
        };
        self.environment().addresses().into_iter().find_map(|address| {
            let is_local = matches!(self.destination(&address.host), Destination::Loopback);
            (is_local && !address.port.is_some_and(is_own)).then(|| self.meant_service(&address))?
        })
    }

    fn meant_service(&self, address: &Address) -> Option<Problem> {
        let service = self.service_with_port(address)?;
        let what =
            format!("which is the pod itself, in place of the Service {}", service.key().name);
        Some(self.wrong_address(Cause::WrongAddress, address, &what).guessed())
    }

    /// The only other Service of the namespace that has an address's port.
    fn service_with_port(&self, address: &Address) -> Option<&'a Object> {
        let pod = self.pod;
        let offers = |service: &&Object| {
            let is_own =
                service.service().is_some_and(|view| view.selects(&pod.object.meta().labels));
            !is_own
                && service.parse::<Service>().spec().ports().iter().any(|service_port| {
                    address.port.is_none_or(|port| *service_port.port_json() == port)
                })
        };
        only(pod.rules.list(Kind::Service, &pod.object.key().namespace).into_iter().filter(offers))
    }
}
