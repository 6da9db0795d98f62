//! Answers DNS queries according to the Kubernetes DNS specification. Pure: the records and the rotation offset are
//! passed in.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, NS, PTR, SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use super::clients::Client;
use super::labels::{self, ParsedName};
use super::records::{Entry, Port, Records, ResolvesTo};
use super::zone::{Zone, address_data, address_record};
use super::{Settings, TTL};

/// Maximum length of a CNAME chain between services. A longer chain is treated as a loop.
const CHAIN_MAX: usize = 8;

/// The implemented version of the Kubernetes DNS schema.
const SCHEMA: &str = "1.1.0";

/// The weight of every SRV record.
const WEIGHT: u16 = 100;

/// The content of a DNS response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The response code.
    pub code: ResponseCode,
    /// The upstream response was truncated.
    pub truncated: bool,
    /// The answer section.
    pub answers: Vec<Record>,
    /// The authority section. In a negative response it holds the SOA record.
    pub authorities: Vec<Record>,
    /// The additional section.
    pub additionals: Vec<Record>,
}

/// How a query is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Respond from the cluster's records.
    Answer(Answer),
    /// A CNAME chain ends at an external name. Resolve that name upstream and append the result.
    Continue(Answer, Name),
    /// Forward the query upstream.
    Forward,
}

/// Answers a query or decides to forward it. `client` describes a client that gets short names. `rotation` rotates
/// the order of the records, for round-robin.
#[must_use]
pub fn answer(
    records: &Records,
    settings: &Settings,
    query: &Query,
    client: impl FnOnce() -> Option<Client>,
    rotation: usize,
) -> Decision {
    let mut parsed = labels::read(query.name(), settings);
    if parsed == ParsedName::External {
        if has_search_domain(records, settings, query.name()) {
            return Decision::Answer(Answer::code(ResponseCode::NXDomain));
        }
        match client().and_then(|client| short_name(records, client, query.name())) {
            Some(short) => parsed = short,
            None => return Decision::Forward,
        }
    }
    let kind = query.query_type();
    if query.query_class() != DNSClass::IN || matches!(kind, RecordType::AXFR | RecordType::IXFR) {
        return Decision::Answer(Answer::code(ResponseCode::Refused));
    }
    let Some(zone) = Zone::new(settings) else {
        return Decision::Answer(Answer::code(ResponseCode::ServFail));
    };
    let lookup =
        Lookup { records, settings, zone, owner: query.name().clone(), kind, rotation, links: 0 };
    lookup.decide(parsed)
}

/// What a name without the cluster's domain means to a client, if a service of its namespace or its networks has it.
fn short_name(records: &Records, client: Client, name: &Name) -> Option<ParsedName> {
    let Client { namespace, networks } = client;
    let name = name.to_lowercase().to_ascii();
    let name = name.trim_end_matches('.');
    if records.service(&namespace, name).is_some() || !records.alias(&namespace, name).is_empty() {
        return Some(ParsedName::Service(namespace, name.to_owned()));
    }
    let addresses = records.on_networks(&networks, name);
    (!addresses.is_empty()).then_some(ParsedName::Shared(addresses))
}

/// Whether a name is a service's full name, to which a client has appended a search domain of its host. Clients try that
/// before the name itself, so forwarding it would make names in the cluster wait for the upstream servers.
fn has_search_domain(records: &Records, settings: &Settings, name: &Name) -> bool {
    let mut prefixes =
        (1..name.iter().len()).filter_map(|count| Name::from_labels(name.iter().take(count)).ok());
    prefixes.any(|prefix| {
        let (ParsedName::Service(namespace, service) | ParsedName::Below(namespace, service, _)) =
            labels::read(&prefix, settings)
        else {
            return false;
        };
        records.service(&namespace, &service).is_some()
    })
}

impl Answer {
    /// A response with this code and no records.
    #[must_use]
    pub const fn code(code: ResponseCode) -> Self {
        Self {
            code,
            truncated: false,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
        }
    }
}

/// The state of resolving one query.
struct Lookup<'a> {
    records: &'a Records,
    settings: &'a Settings,
    zone: Zone,
    owner: Name,
    kind: RecordType,
    rotation: usize,
    links: usize,
}

impl Lookup<'_> {
    fn decide(self, parsed: ParsedName) -> Decision {
        let answer = match parsed {
            ParsedName::External => return Decision::Forward,
            ParsedName::Reverse(address) => return self.reverse(address),
            ParsedName::Apex => self.apex(),
            ParsedName::Version => {
                let version = RData::TXT(TXT::new(vec![SCHEMA.to_owned()]));
                self.respond_with([version], Vec::new())
            }
            ParsedName::NameServer => self.addresses([self.settings.address]),
            ParsedName::EmptyNonTerminal => self.no_data(),
            ParsedName::Pod(address) => self.addresses([address]),
            ParsedName::Shared(addresses) => self.addresses(addresses),
            ParsedName::Nonexistent => self.nx_domain(),
            // Most of these are external names with a search domain appended, which must resolve without a snapshot too.
            ParsedName::Alias(namespace, alias) => self.by_alias(&namespace, &alias),
            ParsedName::Namespace(_)
            | ParsedName::Service(..)
            | ParsedName::Below(..)
            | ParsedName::Port { .. }
                if !self.records.complete =>
            {
                Answer::code(ResponseCode::ServFail)
            }
            ParsedName::Namespace(name) if self.records.has_namespace(&name) => self.no_data(),
            ParsedName::Namespace(_) => self.nx_domain(),
            ParsedName::Service(namespace, name) => return self.service(&namespace, &name),
            ParsedName::Below(namespace, name, below) => self.below(&namespace, &name, &below),
            ParsedName::Port { namespace, service, protocol, port } => {
                match self.records.service(&namespace, &service) {
                    Some(entry) => self.port(entry, &protocol, &port),
                    None => self.nx_domain(),
                }
            }
        };
        Decision::Answer(answer)
    }

    fn apex(&self) -> Answer {
        let server = self.zone.name(&["ns", "dns"]).unwrap_or_default();
        if self.kind == RecordType::SOA {
            let soa = self.zone.soa(self.owner.clone());
            return Answer { answers: vec![soa], ..Answer::code(ResponseCode::NoError) };
        }
        let additional = address_record(&server, self.settings.address);
        self.respond_with([RData::NS(NS(server))], vec![additional])
    }

    fn service(self, namespace: &str, name: &str) -> Decision {
        let Some(entry) = self.records.service(namespace, name) else {
            return Decision::Answer(self.by_alias(namespace, name));
        };
        let answer = match &entry.leads {
            ResolvesTo::Addresses { ips, .. } => self.addresses(ips.iter().copied()),
            ResolvesTo::Endpoints => {
                let addresses = entry.usable_addresses();
                if addresses.is_empty() { self.nx_domain() } else { self.addresses(addresses) }
            }
            ResolvesTo::Name(target) => return self.alias(target),
        };
        Decision::Answer(answer)
    }

    /// Answers for an ExternalName service: a CNAME, followed by the target's records if the target is a cluster name.
    fn alias(mut self, target: &str) -> Decision {
        let Ok(mut target) = Name::from_ascii(target) else {
            return Decision::Answer(Answer::code(ResponseCode::ServFail));
        };
        target.set_fqdn(true);
        let cname = RData::CNAME(CNAME(target.clone()));
        let cname = Record::from_rdata(self.owner.clone(), TTL, cname);
        let begun = Answer { answers: vec![cname.clone()], ..Answer::code(ResponseCode::NoError) };
        if self.kind == RecordType::CNAME {
            return Decision::Answer(begun);
        }
        let parsed = labels::read(&target, self.settings);
        if parsed == ParsedName::External {
            return Decision::Continue(begun, target);
        }
        self.links += 1;
        if self.links > CHAIN_MAX {
            return Decision::Answer(Answer::code(ResponseCode::ServFail));
        }
        self.owner = target.clone();
        match self.decide(parsed) {
            Decision::Answer(failed) if failed.code == ResponseCode::ServFail => {
                Decision::Answer(failed)
            }
            Decision::Answer(mut rest) => {
                rest.answers.insert(0, cname);
                Decision::Answer(rest)
            }
            Decision::Continue(mut rest, last) => {
                rest.answers.insert(0, cname);
                Decision::Continue(rest, last)
            }
            Decision::Forward => Decision::Continue(begun, target),
        }
    }

    /// Answers for a name that no service or endpoint has as its own.
    fn by_alias(&self, namespace: &str, alias: &str) -> Answer {
        let addresses = self.records.alias(namespace, alias);
        if addresses.is_empty() {
            return self.nx_domain();
        }
        self.addresses(addresses)
    }

    fn below(&self, namespace: &str, name: &str, below: &str) -> Answer {
        let by_alias = || self.by_alias(namespace, &format!("{below}.{name}"));
        let Some(entry) = self.records.service(namespace, name) else {
            return by_alias();
        };
        if let Some(protocol) = below.strip_prefix('_') {
            let mut ports = all_ports(entry);
            return if ports.any(|port| port.protocol == protocol) {
                self.no_data()
            } else {
                self.nx_domain()
            };
        }
        let address = labels::undashed(below);
        let endpoints = entry.endpoints();
        let mut found = endpoints
            .into_iter()
            .filter(|endpoint| endpoint.label() == below || address == Some(endpoint.ip))
            .map(|endpoint| endpoint.ip)
            .peekable();
        if found.peek().is_none() {
            return by_alias();
        }
        self.addresses(found)
    }

    fn port(&self, entry: &Entry, protocol: &str, name: &str) -> Answer {
        let is_it = |port: &&Port| port.protocol == protocol && &*port.name == name;
        let mut found: Vec<(u16, Option<Name>, Vec<IpAddr>)> = Vec::new();
        match &entry.leads {
            ResolvesTo::Addresses { ips, ports } => {
                let target = || self.zone.service(entry);
                let targets = ports.iter().filter(is_it);
                found.extend(targets.map(|port| (port.port, target(), ips.clone())));
            }
            ResolvesTo::Endpoints => {
                for group in &entry.groups {
                    for port in group.ports.iter().filter(is_it) {
                        found.extend(group.endpoints.iter().map(|endpoint| {
                            let target = self.zone.endpoint(entry, endpoint);
                            (port.port, target, vec![endpoint.ip])
                        }));
                    }
                }
            }
            ResolvesTo::Name(_) => {}
        }
        if found.is_empty() {
            return self.nx_domain();
        }
        let mut targets = Vec::new();
        let mut additionals = Vec::new();
        for (port, target, ips) in found {
            let Some(target) = target else { continue };
            additionals.extend(ips.into_iter().map(|ip| address_record(&target, ip)));
            targets.push(RData::SRV(SRV::new(0, WEIGHT, port, target)));
        }
        self.respond_with(targets, additionals)
    }

    /// Answers a reverse lookup with the service that has this cluster IP, or else with the endpoints at this address.
    fn reverse(self, address: IpAddr) -> Decision {
        let ours = self.settings.ranges.iter().find(|range| range.contains(address));
        let of_services = self
            .records
            .at(address)
            .filter(|entry| entry.own_addresses().any(|own| own == address));
        let mut names: Vec<Name> =
            of_services.filter_map(|entry| self.zone.service(entry)).collect();
        if names.is_empty() {
            let endpoints = self.records.at(address).flat_map(|entry| {
                entry
                    .endpoints()
                    .into_iter()
                    .filter(|endpoint| endpoint.ip == address)
                    .filter_map(|endpoint| self.zone.endpoint(entry, endpoint))
            });
            names = endpoints.collect();
        }
        let Some(range) = ours else {
            if names.is_empty() {
                return Decision::Forward;
            }
            return Decision::Answer(self.ptr_answer(names, 0));
        };
        let zone_labels = match range.address {
            IpAddr::V4(_) => range.prefix / 8,
            IpAddr::V6(_) => range.prefix / 4,
        };
        let depth = 2 + usize::from(zone_labels);
        if !names.is_empty() {
            return Decision::Answer(self.ptr_answer(names, depth));
        }
        if !self.records.complete {
            return Decision::Answer(Answer::code(ResponseCode::ServFail));
        }
        let soa = self.zone.soa(self.owner.trim_to(depth));
        Decision::Answer(Answer { authorities: vec![soa], ..Answer::code(ResponseCode::NXDomain) })
    }

    fn ptr_answer(&self, names: Vec<Name>, depth: usize) -> Answer {
        let data = names.into_iter().map(|name| RData::PTR(PTR(name)));
        let mut answer = self.respond_with(data, Vec::new());
        // The SOA must name the reverse zone: the cluster domain's SOA does not cover this name.
        for soa in &mut answer.authorities {
            soa.name = self.owner.trim_to(depth);
        }
        answer
    }

    /// Answers with the addresses of the queried family.
    fn addresses(&self, all: impl IntoIterator<Item = IpAddr>) -> Answer {
        let all: BTreeSet<IpAddr> = all.into_iter().collect();
        let data = all.into_iter().map(address_data);
        self.respond_with(data, Vec::new())
    }

    /// Answers with the records that match the query type, in rotated order. If none matches, the response is NODATA.
    fn respond_with(
        &self,
        data: impl IntoIterator<Item = RData>,
        additionals: Vec<Record>,
    ) -> Answer {
        let wanted = |data: &RData| self.kind == RecordType::ANY || data.record_type() == self.kind;
        let mut answers: Vec<Record> = data
            .into_iter()
            .filter(wanted)
            .map(|data| Record::from_rdata(self.owner.clone(), TTL, data))
            .collect();
        if answers.is_empty() {
            return self.no_data();
        }
        let first = self.rotation % answers.len();
        answers.rotate_left(first);
        Answer { answers, additionals, ..Answer::code(ResponseCode::NoError) }
    }

    fn no_data(&self) -> Answer {
        Answer {
            authorities: vec![self.zone.soa(self.zone.domain.clone())],
            ..Answer::code(ResponseCode::NoError)
        }
    }

    fn nx_domain(&self) -> Answer {
        Answer { code: ResponseCode::NXDomain, ..self.no_data() }
    }
}

fn all_ports(entry: &Entry) -> impl Iterator<Item = &Port> {
    let (own, of_endpoints) = match &entry.leads {
        ResolvesTo::Addresses { ports, .. } => (ports.as_slice(), [].as_slice()),
        ResolvesTo::Endpoints => ([].as_slice(), entry.groups.as_slice()),
        ResolvesTo::Name(_) => ([].as_slice(), [].as_slice()),
    };
    own.iter().chain(of_endpoints.iter().flat_map(|group| &group.ports))
}
