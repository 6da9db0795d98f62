//! `skiff cluster status`: prints a table of the servers and how many failures the cluster tolerates.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use skiff_api::{Millis, protocol};
use skiff_client::{Client, ClientError, Request};
use tokio::time::timeout;

use crate::args::ClusterStatusArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::table::{Table, non_empty_or};
use crate::output::{age, print};

/// Time limit for each further server that is asked for the leader.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Who leads and who votes, from the cluster status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    leader: Option<u64>,
    members: Vec<Member>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Member {
    name: String,
    role: Option<String>,
    active: Option<bool>,
}

impl Group {
    fn of(status: &Value) -> Self {
        Self::deserialize(status).unwrap_or_default()
    }
}

impl Member {
    fn has_role(&self, role: &str) -> bool {
        self.role.as_deref() == Some(role)
    }
}

/// Runs `skiff cluster status`.
pub(crate) async fn run(cluster: &Cluster, args: &ClusterStatusArgs) -> Result<(), CliError> {
    let status = fetch(&cluster.client).await?;
    match args.output {
        Some(format) => print::document(format, &status),
        None => {
            print::text(&table(&status).text(true))?;
            print::line(&quorum_summary(&status))?;
            let more = [
                standby(&status),
                full_disks(&status),
                unconfirmed_upgrade(&status),
                ca_expiry_warning(&status, age::now()),
            ];
            more.into_iter().flatten().try_for_each(|words| print::line(&words))
        }
    }
}

/// The status from a server that knows a leader, or else from the first that answers. A server that is cut off from the
/// leader answers without an error, so the client does not fail over by itself. May leave `client` with one server.
async fn fetch(client: &Client) -> Result<Value, ClientError> {
    let ask = || client.json::<Value>(Request::get(protocol::CLUSTER_STATUS));
    let has_leader = |status: &Value| json::int(status, "/leader") != 0;
    let first = ask().await?;
    if has_leader(&first) {
        return Ok(first);
    }
    for server in client.servers().into_iter().skip(1) {
        client.set_servers(vec![server]);
        if let Ok(Ok(status)) = timeout(SERVER_TIMEOUT, ask()).await
            && has_leader(&status)
        {
            return Ok(status);
        }
    }
    Ok(first)
}

fn table(status: &Value) -> Table {
    let mut table = Table::new(&["NAME", "ID", "ROLE", "ADDRESS", "LAG", "HEALTH", "VERSION"]);
    for member in json::items(status, "/members") {
        let lag = member.pointer("/lag").and_then(Value::as_u64);
        table.row(vec![
            shown(json::text(member, "/name")),
            json::int(member, "/id").to_string(),
            shown(json::text(member, "/role")),
            shown(json::text(member, "/address")),
            lag.map_or("<unknown>".to_owned(), |lag| lag.to_string()),
            health(member).to_owned(),
            version(member),
        ]);
    }
    table
}

fn shown(text: &str) -> String {
    non_empty_or(text, "<none>").to_owned()
}

/// The value of the VERSION column.
fn version(member: &Value) -> String {
    match json::text(member, "/version") {
        "" => "<unknown>".to_owned(),
        version => skiff_upgrade::build::label(version, json::text(member, "/build")),
    }
}

/// What the second of two servers is for, if the cluster has one that does not vote.
pub fn standby(status: &Value) -> Option<String> {
    let (learners, voters): (Vec<_>, Vec<_>) =
        Group::of(status).members.into_iter().partition(|member| member.has_role("learner"));
    let ([Member { name: first, .. }], [Member { name: second, .. }]) = (&*voters, &*learners)
    else {
        return None;
    };
    Some(format!(
        "{second} does not vote until there is a third server, so its loss stops nothing. If {first} is lost, run on \
         {second}: skiff cluster recover"
    ))
}

/// A reminder of an upgrade that is not confirmed, if there is one.
fn unconfirmed_upgrade(status: &Value) -> Option<String> {
    let new = json::at(status, "/unconfirmedUpgrade").as_str()?;
    Some(format!(
        "The upgrade to {new} is not confirmed; run `skiff upgrade --confirm` or `skiff upgrade --rollback`."
    ))
}

/// The value of the HEALTH column.
fn health(member: &Value) -> &'static str {
    let active = member.pointer("/active").and_then(Value::as_bool);
    match (json::text(member, "/role"), active) {
        (_, None) => "unknown",
        ("", Some(_)) => "not in the group",
        (_, Some(false)) => "silent",
        (_, Some(true)) if json::flag(member, "/inSnapshot") => "receiving a snapshot",
        (_, Some(true)) if json::flag(member, "/diskFull") => "disk full",
        ("learner", Some(true)) if json::flag(member, "/standby") => "standby",
        ("learner", Some(true)) => "catching up",
        (_, Some(true)) => "ok",
    }
}

/// A warning that names the servers with a full disk, if there are any.
fn full_disks(status: &Value) -> Option<String> {
    let full =
        json::items(status, "/members").iter().filter(|member| json::flag(member, "/diskFull"));
    let names: Vec<&str> = full.map(|member| json::text(member, "/name")).collect();
    (!names.is_empty()).then(|| {
        format!(
            "The disk of {} is full: large writes are rejected until you free space on the file system of its data directory.",
            names.join(", ")
        )
    })
}

/// A warning if the cluster's CA expires within a year.
fn ca_expiry_warning(status: &Value, now: Millis) -> Option<String> {
    /// One year in seconds. The warning starts early because a CA rotation must be scheduled.
    const YEAR: u64 = 365 * 24 * 3600;
    let expires = json::text(status, "/caExpires");
    let left = Millis::parse(expires)?.since(now);
    (left.as_secs() < YEAR).then(|| {
        format!(
            "The cluster's CA and all its certificates expire on {expires}; rotate it with: skiff cluster rotate-ca"
        )
    })
}

/// A summary of how many voters are up and how many more failures the cluster tolerates.
fn quorum_summary(status: &Value) -> String {
    let Group { leader, members } = Group::of(status);
    let voting =
        members.iter().filter(|member| member.has_role("leader") || member.has_role("voter"));
    let voters = voting.clone().count();
    let alive = voting.filter(|member| member.active == Some(true)).count();
    if leader.is_none_or(|id| id == 0) {
        let needed = voters / 2 + 1;
        return format!("There is no leader: {needed} of {voters} voting servers must be up.");
    }
    if members.iter().all(|member| member.active.is_none()) {
        return "Could not get the health of the servers from the leader.".to_owned();
    }
    let spare = alive.saturating_sub(voters / 2 + 1);
    let may = match spare {
        0 => "One more failure stops the API".to_owned(),
        1 => "The cluster tolerates one failure".to_owned(),
        more => format!("The cluster tolerates {more} failures"),
    };
    let may = if voters == 1 && members.len() > 1 { "Its failure stops the API" } else { &may };
    format!("{alive} of {voters} voting servers are up. {may}.")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn member(name: &str, role: &str, active: bool, lag: u64) -> Value {
        json!({"id": 1, "name": name, "role": role, "address": "h:1", "active": active,
            "lag": lag, "inSnapshot": false})
    }

    #[test]
    fn the_table_shows_the_leader_and_lagging_servers() {
        let mut full = member("f", "voter", true, 0);
        full["diskFull"] = true.into();
        (full["version"], full["build"]) = ("0.1.0".into(), "0123456789ab".into());
        let mut snapshot = member("d", "learner", true, 900);
        snapshot["inSnapshot"] = true.into();
        let members = json!([
            member("a", "leader", true, 0),
            member("b", "voter", false, 12),
            member("c", "learner", true, 3),
            snapshot,
            full,
            {"id": 9, "name": "e", "role": null, "address": "h:9", "active": false},
        ]);
        let status = json!({"leader": 1, "members": members});
        let expected = "\
NAME   ID   ROLE      ADDRESS   LAG         HEALTH                 VERSION
a      1    leader    h:1       0           ok                     <unknown>
b      1    voter     h:1       12          silent                 <unknown>
c      1    learner   h:1       3           catching up            <unknown>
d      1    learner   h:1       900         receiving a snapshot   <unknown>
f      1    voter     h:1       0           disk full              0.1.0+0123456789ab
e      9    <none>    h:9       <unknown>   not in the group       <unknown>
";
        assert_eq!(table(&status).text(true), expected);
        let words = full_disks(&status).unwrap_or_default();
        assert!(words.starts_with("The disk of f is full"), "{words}");
    }

    #[test]
    fn the_second_of_two_servers_is_shown_as_the_standby() {
        let mut second = member("b", "learner", true, 0);
        second["standby"] = true.into();
        assert_eq!(health(&second), "standby");
        let mut members = vec![member("a", "leader", true, 0), second];
        let status = json!({"leader": 1, "members": members});
        assert!(quorum_summary(&status).ends_with("are up. Its failure stops the API."));
        let words = standby(&status).unwrap_or_default();
        assert!(words.ends_with("If a is lost, run on b: skiff cluster recover"), "{words}");
        members.push(member("c", "voter", true, 0));
        assert_eq!(standby(&json!({"members": members})), None);
    }

    #[test]
    fn ca_expiry_is_reported_in_its_last_year() {
        let status = json!({"caExpires": "1971-06-01T00:00:00Z"});
        let day = 24 * 3600 * 1000;
        assert_eq!(ca_expiry_warning(&status, Millis(0)), None);
        let words = ca_expiry_warning(&status, Millis(200 * day)).unwrap_or_default();
        assert!(words.contains("expire on 1971-06-01"), "{words}");
        assert_eq!(ca_expiry_warning(&json!({}), Millis(0)), None, "of an older server");
    }

    #[test]
    fn the_summary_states_fault_tolerance() {
        let group = |alive: &[bool]| {
            let roles = ["leader"].into_iter().chain(std::iter::repeat("voter"));
            let members = roles.zip(alive).map(|(role, alive)| member("x", role, *alive, 0));
            json!({"leader": 1, "members": members.collect::<Vec<_>>()})
        };
        let follower = json!({"leader": 1, "members": [
            {"role": "leader", "active": null}, {"role": "voter", "active": null}]});
        let orphaned = json!({"leader": null, "members": [
            {"role": "voter", "active": null}, {"role": "voter", "active": null}]});
        let cases = [
            (group(&[true]), "1 of 1 voting servers are up. One more failure stops the API."),
            (group(&[true; 3]), "3 of 3 voting servers are up. The cluster tolerates one failure."),
            (
                group(&[true, true, false]),
                "2 of 3 voting servers are up. One more failure stops the API.",
            ),
            (group(&[true; 5]), "5 of 5 voting servers are up. The cluster tolerates 2 failures."),
            (follower, "Could not get the health of the servers from the leader."),
            (orphaned, "There is no leader: 2 of 2 voting servers must be up."),
        ];
        for (status, expected) in cases {
            assert_eq!(quorum_summary(&status), expected);
        }
    }
}
