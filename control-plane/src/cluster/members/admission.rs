//! Decides whether a server may join, and with which id. Pure: takes the leader's member list and Raft status, and
//! returns an admission or an error message.

use serde::{Deserialize, Serialize};
use skiff_store::raft::RaftStatus;

use super::format::{self, Formats};
use super::{List, Member, Members, Role, is_active, role};

/// Maximum number of servers. Each server adds a replication message to every write, and seven servers already tolerate
/// three simultaneous failures.
pub const MEMBERS_MAX: usize = 9;
/// Maximum length of `HOST:PORT`: a DNS name plus a port.
const ADDRESS_MAX: usize = 260;

/// The join request of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerJoinRequest {
    /// The requested server name.
    pub name: String,
    /// `HOST:PORT` at which other servers reach the joining server.
    pub address: String,
    /// The data format versions that the joining server supports. Defaults to those of the first Skiff version.
    #[serde(default)]
    pub formats: Formats,
}

/// The result of admitting a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The new member.
    pub member: Member,
    /// The new member list: with the new member, without the members that it replaces.
    pub members: Members,
    /// Raft members to remove: learners left by this server's earlier join attempts.
    pub replaced: Vec<u64>,
}

/// Decides whether a server may join, and assigns its member id. An existing learner with the same name or address is
/// replaced: it is taken to be left over from an earlier join attempt by the same server.
///
/// # Errors
/// A message with the cause and the remedy.
pub fn admit(
    list: &List,
    status: &RaftStatus,
    applicant: &ServerJoinRequest,
) -> Result<Admission, String> {
    check_address(&applicant.address)?;
    format::check(&list.members, applicant.formats)?;
    let mut members = list.members.clone();
    let mut replaced = Vec::new();
    for member in list.members.values() {
        if member.name != applicant.name && member.address != applicant.address {
            continue;
        }
        if let Some(role) = role(status, member.id) {
            check_claim(member, role, status, applicant)?;
            replaced.push(member.id);
        }
        members.remove(&member.id);
    }
    if members.len() >= MEMBERS_MAX {
        return Err(format!(
            "the cluster already has the maximum of {MEMBERS_MAX} servers; remove one with `skiff cluster remove`"
        ));
    }
    let member = Member {
        id: list.next_id(status),
        name: applicant.name.clone(),
        address: applicant.address.clone(),
        format: applicant.formats.newest,
    };
    members.insert(member.id, member.clone());
    Ok(Admission { member, members, replaced })
}

/// Checks whether the joining server may replace a member that has the same name or address.
fn check_claim(
    member: &Member,
    role: Role,
    status: &RaftStatus,
    applicant: &ServerJoinRequest,
) -> Result<(), String> {
    let Member { name, address, .. } = member;
    let alive = is_active(status, member.id);
    let what = if *name == applicant.name {
        format!("the name {name:?} belongs to the server at {address}")
    } else {
        format!("the address {address} belongs to the server {name:?}")
    };
    match (role, alive) {
        (Role::Leader | Role::Voter, true) => Err(format!(
            "{what}, which is running; choose a different --name and --advertise for this server"
        )),
        (Role::Leader | Role::Voter, false) => Err(format!(
            "{what}, which is a voter and is unreachable; restart it with its data directory, or remove \
                 its host first: skiff node remove {name} --server-role --yes (if the node there still runs, remove \
                 only the server: skiff cluster remove {name})"
        )),
        (Role::Learner, true) if *address != applicant.address => {
            Err(format!("{what}, which is joining; choose a different --name for this server"))
        }
        (Role::Learner, _) => Ok(()),
    }
}

/// Validates a `HOST:PORT`.
///
/// # Errors
/// A message that states the expected form.
pub fn check_address(address: &str) -> Result<(), String> {
    let host_and_port = address.rsplit_once(':').filter(|(host, port)| {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host_ok = match bracketed {
            Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.chars().all(plain),
        };
        host_ok && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if host_and_port.is_some() && address.len() <= ADDRESS_MAX {
        Ok(())
    } else {
        Err(format!("{address:?} is not a valid server address; expected HOST:PORT"))
    }
}

#[cfg(test)]
mod tests {
    use skiff_engine::State;

    use super::super::tests::{group, list, members};
    use super::*;

    fn applicant(name: &str, address: &str) -> ServerJoinRequest {
        ServerJoinRequest {
            name: name.into(),
            address: address.into(),
            formats: Formats::default(),
        }
    }

    /// A cluster with the voters `a`, `b` and `c` and the learner `d`. `c` is unreachable.
    fn cluster() -> (List, RaftStatus) {
        let mut state = State::default();
        list(&mut state, &members([1, 2, 3, 4]));
        (List::read(&state), group(&[1, 2, 3], &[4], &[3]))
    }

    #[test]
    fn names_and_addresses_of_others_are_not_taken() {
        let cases = [
            ("a new server", "e", "10.0.0.5:6443", Ok((5, vec![]))),
            ("a learner that begins again", "d", "10.0.0.4:6443", Ok((5, vec![4]))),
            ("another with a joining server's name", "d", "10.0.0.9:6443", Err("which is joining")),
            (
                "a voter's name",
                "b",
                "10.0.0.9:6443",
                Err("the name \"b\" belongs to the server at 10.0.0.2:6443, which is running"),
            ),
            (
                "a lost voter's name",
                "c",
                "10.0.0.3:6443",
                Err("skiff node remove c --server-role --yes"),
            ),
            (
                "the leader's address",
                "e",
                "10.0.0.1:6443",
                Err("the address 10.0.0.1:6443 belongs to the server \"a\""),
            ),
            ("no address", "e", "10.0.0.5", Err("expected HOST:PORT")),
        ];
        let (list, status) = cluster();
        for (name, wanted, address, expected) in cases {
            let found = admit(&list, &status, &applicant(wanted, address));
            match (found, expected) {
                (Ok(admission), Ok((id, replaced))) => {
                    assert_eq!(admission.member.id, id, "{name}");
                    assert_eq!(admission.replaced, replaced, "{name}");
                    assert_eq!(admission.members[&id].name, wanted, "{name}");
                    let names = admission.members.values().map(|member| &member.name);
                    assert_eq!(names.filter(|name| *name == wanted).count(), 1, "{name}");
                }
                (Err(words), Err(expected)) => assert!(words.contains(expected), "{name}: {words}"),
                (found, expected) => panic!("{name}: {found:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn an_unreachable_learners_name_can_be_reused_by_another_machine() {
        let (list, _) = cluster();
        let status = group(&[1, 2, 3], &[4], &[4]);
        let admission = admit(&list, &status, &applicant("d", "10.0.0.9:6443")).unwrap();
        assert_eq!(admission.replaced, [4]);
    }

    #[test]
    fn an_entry_that_never_reached_the_group_is_replaced() {
        let (list, _) = cluster();
        let status = group(&[1, 2, 3], &[], &[]);
        let admission = admit(&list, &status, &applicant("d", "10.0.0.4:6443")).unwrap();
        assert!(admission.replaced.is_empty());
        assert!(!admission.members.contains_key(&4));
    }

    #[test]
    fn the_number_of_servers_is_bounded() {
        let mut state = State::default();
        list(&mut state, &members(1..=9));
        let (list, status) = (List::read(&state), group(&[1], &[], &[]));
        let refused = admit(&list, &status, &applicant("z", "10.0.1.1:6443"));
        assert!(refused.unwrap_err().contains("9 servers"));
    }

    #[test]
    fn addresses_are_host_and_port() {
        let cases = [
            ("10.0.0.1:6443", true),
            ("server-1.example.com:6443", true),
            ("[fd00::1]:6443", true),
            ("fd00::1:6443", false),
            ("host", false),
            ("host:0", false),
            ("host:port", false),
            (":6443", false),
            ("user@host:1", false),
            ("host/path:1", false),
        ];
        for (address, expected) in cases {
            assert_eq!(check_address(address).is_ok(), expected, "{address}");
        }
    }
}
