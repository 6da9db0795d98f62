//! Decides which iptables rules accept pod traffic, and where they go in each chain. Pure.
//!
//! An accept in Skiff's own nftables table does not override a drop in another table. These rules therefore go into the
//! chains where Docker and firewalls such as ufw drop packets.

use skiff_network::catalog::Cidr;

/// The iptables comment that marks Skiff's rules.
const COMMENT: &str = "skiff-pods";

/// The arguments of one `iptables` invocation.
pub(super) type IptablesCall = Vec<String>;

/// An iptables chain that Skiff adds rules to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chain {
    /// Docker's chain for user-defined forwarding rules.
    DockerUser,
    /// Used instead of `DOCKER-USER` when Docker does not use iptables.
    Forward,
    /// Admits pod traffic to the node itself: DNS, and Services whose endpoint is the node.
    Input,
    /// In this chain, Docker 28 drops packets from other hosts to containers on networks created before the upgrade to
    /// 28. Skiff adds its rule on every Docker version, so that an upgrade does not interrupt traffic.
    Raw,
}

impl Chain {
    pub(super) const ALL: [Self; 4] = [Self::DockerUser, Self::Forward, Self::Input, Self::Raw];

    pub(super) const fn table(self) -> &'static str {
        match self {
            Self::DockerUser | Self::Forward | Self::Input => "filter",
            Self::Raw => "raw",
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::DockerUser => "DOCKER-USER",
            Self::Forward => "FORWARD",
            Self::Input => "INPUT",
            Self::Raw => "PREROUTING",
        }
    }

    /// Skiff's rules for this chain, in the format of `iptables -S`.
    fn rules(self, pods: Cidr) -> Vec<String> {
        let dns = |protocol| format!("-s {pods} -d {pods} -p {protocol} -m {protocol} --dport 53");
        let matches = match self {
            Self::DockerUser | Self::Forward => vec![format!("-s {pods}"), format!("-d {pods}")],
            Self::Input => {
                let services = format!("-s {pods} -m conntrack --ctstate DNAT");
                vec![dns("udp"), dns("tcp"), services]
            }
            Self::Raw => vec![format!("-d {pods}")],
        };
        let accept = |matches| format!("{matches} -m comment --comment {COMMENT} -j ACCEPT");
        matches.into_iter().map(accept).collect()
    }

    /// The index of the first rule that Skiff's rules must precede.
    fn end(self, rules: &[&str]) -> usize {
        let is_end = |rule: &&str| match self {
            Self::DockerUser => *rule == "-j RETURN",
            Self::Forward => {
                ["-j DROP", "-j REJECT", "-j ufw-after-"].iter().any(|end| rule.starts_with(end))
            }
            // Put Skiff's rules first, since it is unknown which of a firewall's chains drops packets.
            Self::Input => true,
            // Docker appends `-d CONTAINER/32 ! -i BRIDGE -j DROP`; 28.0 and 28.1 also name a port.
            Self::Raw => {
                rule.starts_with("-d ") && rule.contains("/32 ! -i ") && rule.ends_with(" -j DROP")
            }
        };
        rules.iter().position(is_end).unwrap_or(rules.len())
    }

    fn parse(self, listed: &str) -> Vec<&str> {
        let prefix = format!("-A {} ", self.name());
        listed.lines().map(str::trim).filter_map(|line| line.strip_prefix(&prefix)).collect()
    }
}

/// Whether a listing of `FORWARD` jumps to `DOCKER-USER`. If so, `FORWARD` needs no Skiff rules.
pub(super) fn jumps_to_docker_user(listed: &str) -> bool {
    Chain::Forward.parse(listed).contains(&"-j DOCKER-USER")
}

/// The commands that put Skiff's rules into a chain, given its listing. Skiff's rules go after the administrator's
/// rules, which take precedence, and before the chain's final drop or return. A misplaced Skiff rule is moved, except
/// in `INPUT`.
pub(super) fn steps(chain: Chain, listed: &str, pods: Cidr) -> Vec<IptablesCall> {
    let mut rules = chain.parse(listed);
    let mut steps = Vec::new();
    for rule in chain.rules(pods) {
        let end = chain.end(&rules);
        let insert = split_args(&format!("-I {} {} {rule}", chain.name(), end + 1));
        let delete = split_args(&format!("-D {} {rule}", chain.name()));
        // Rules of other Skiff clusters may follow this one.
        let is_last = |at: usize| {
            let rest = rules.get(at..end).unwrap_or_default();
            rest.iter().all(|rule| rule.contains(COMMENT))
        };
        match rules.iter().position(|other| *other == rule) {
            Some(at) if chain == Chain::Input || (at < end && is_last(at)) => continue,
            // The rule has no effect at its current position, so it is safe to delete it first.
            Some(at) if at >= end => {
                rules.remove(at);
                steps.extend([delete, insert]);
            }
            // Insert the new copy before deleting the old one, so that no packet is dropped in between. `-D` deletes
            // the first matching rule, which is the old copy even if another program changes the chain meanwhile.
            Some(at) => {
                rules.remove(at);
                steps.extend([insert, delete]);
            }
            None => steps.push(insert),
        }
        // Insert a placeholder, so that the next rule's position is computed correctly.
        rules.insert(chain.end(&rules), COMMENT);
    }
    steps
}

/// The commands that delete Skiff's rules from a chain, including duplicates.
pub(super) fn removal(chain: Chain, listed: &str, pods: Cidr) -> Vec<IptablesCall> {
    let ours = chain.rules(pods);
    chain
        .parse(listed)
        .into_iter()
        .filter(|rule| ours.iter().any(|other| other == rule))
        .map(|rule| split_args(&format!("-D {} {rule}", chain.name())))
        .collect()
}

fn split_args(line: &str) -> IptablesCall {
    line.split(' ').map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "-i eth0 ! -s 10.0.0.0/8 -j DROP";
    const LAST: &str = "-j RETURN";

    fn rule(end: &str, range: &str) -> String {
        format!("{end} {range} -m comment --comment skiff-pods -j ACCEPT")
    }

    /// Applies one `iptables` insert or delete command to a simulated chain.
    fn take(chain: &mut Vec<String>, step: &[String]) {
        match step[0].as_str() {
            "-I" => chain.insert(step[2].parse::<usize>().unwrap() - 1, step[3..].join(" ")),
            "-D" => {
                let at = chain.iter().position(|rule| *rule == step[2..].join(" "));
                chain.remove(at.unwrap());
            }
            other => panic!("{other}"),
        }
    }

    fn listed(chain: Chain, rules: &[String]) -> String {
        let name = chain.name();
        let rules = rules.iter().map(|rule| format!("-A {name} {rule}\n"));
        format!("-N {name}\n") + &rules.collect::<String>()
    }

    #[test]
    fn our_rules_follow_the_administrators_rules() {
        let (from, to) = (rule("-s", "10.42.0.0/16"), rule("-d", "10.42.0.0/16"));
        let others = rule("-s", "10.43.0.0/16");
        let (from, to, others) = (from.as_str(), to.as_str(), others.as_str());
        let cases: [(&str, &[&str], usize, &[&str]); 11] = [
            ("an empty chain", &[], 2, &[from, to]),
            ("an end", &[LAST], 2, &[from, to, LAST]),
            ("one is there", &[to, LAST], 1, &[to, from, LAST]),
            ("both are", &[from, to, LAST], 0, &[from, to, LAST]),
            ("without an end", &[USERS, to, from], 0, &[USERS, to, from]),
            ("an administrator's", &[USERS, LAST], 2, &[USERS, from, to, LAST]),
            ("ours are before an administrator's", &[from, to, USERS], 4, &[USERS, from, to]),
            ("one of them is", &[from, USERS, to, LAST], 2, &[USERS, to, from, LAST]),
            ("ours are behind the end", &[USERS, LAST, from, to], 4, &[USERS, from, to, LAST]),
            (
                "another cluster's may stand behind ours",
                &[from, to, others],
                0,
                &[from, to, others],
            ),
            ("and before", &[others, LAST], 2, &[others, from, to, LAST]),
        ];
        let pods = "10.42.0.0/16".parse().unwrap();
        for (case, there, count, expected) in cases {
            let mut chain: Vec<String> = there.iter().map(|&rule| rule.to_owned()).collect();
            let steps = steps(Chain::DockerUser, &listed(Chain::DockerUser, &chain), pods);
            assert_eq!(steps.len(), count, "{case}: {steps:?}");
            steps.iter().for_each(|step| take(&mut chain, step));
            assert_eq!(chain, expected, "{case}");
            let again = super::steps(Chain::DockerUser, &listed(Chain::DockerUser, &chain), pods);
            assert!(again.is_empty(), "{case}: {again:?}");
        }
    }

    #[test]
    fn our_rules_precede_what_would_drop_pod_traffic() {
        const OURS: &str = "ours";
        let direct = "-d 10.42.1.2/32 ! -i sk12ab -j DROP";
        let port = "-d 10.42.1.3/32 ! -i sk12ab -p tcp -m tcp --dport 80 -j DROP";
        let (before, after) = ("-j ufw-before-forward", "-j ufw-after-forward");
        let reject = "-j REJECT --reject-with icmp-host-prohibited";
        let cases: [(Chain, &[&str], &[&str]); 7] = [
            (Chain::Raw, &[], &[OURS]),
            (Chain::Raw, &[USERS, direct], &[USERS, OURS, direct]),
            (Chain::Raw, &[port, direct], &[OURS, port, direct]),
            (Chain::Forward, &[before, after], &[before, OURS, after]),
            (Chain::Forward, &[USERS, reject], &[USERS, OURS, reject]),
            (Chain::Forward, &[USERS], &[USERS, OURS]),
            (Chain::Input, &[USERS, reject], &[OURS, USERS, reject]),
        ];
        let pods = "10.42.0.0/16".parse().unwrap();
        for (chain, there, expected) in cases {
            let mut rules: Vec<String> = there.iter().map(|&rule| rule.to_owned()).collect();
            for step in steps(chain, &listed(chain, &rules), pods) {
                take(&mut rules, &step);
            }
            let mut seen: Vec<&str> =
                rules.iter().map(|rule| if rule.contains(COMMENT) { OURS } else { rule }).collect();
            seen.dedup();
            assert_eq!(seen, expected, "{chain:?}");
            assert!(steps(chain, &listed(chain, &rules), pods).is_empty());
            for step in removal(chain, &listed(chain, &rules), pods) {
                take(&mut rules, &step);
            }
            assert_eq!(rules, there, "{chain:?}");
        }
    }

    #[test]
    fn a_rule_inserted_above_ours_in_input_stays_there() {
        let pods = "10.42.0.0/16".parse().unwrap();
        let rules = [vec![USERS.to_owned()], Chain::Input.rules(pods)].concat();
        assert!(steps(Chain::Input, &listed(Chain::Input, &rules), pods).is_empty());
    }
}
