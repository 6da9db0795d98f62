//! Observes the campaign's cluster. Each check returns what is wrong, and none changes anything.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use super::lab::{Lab, OUTSIDE};
use crate::cluster::{condition, items, summary, text};
use crate::hosts::Hosts;
use crate::netns;
use crate::postgres::Load;
use crate::storage_hosts::Copies;

pub(super) type Check = Result<(), String>;

const RESPONSE_MAX: Duration = Duration::from_secs(3);
/// A port that is open accepts a connection in far less.
const CONNECT_MAX: Duration = Duration::from_millis(200);

pub(super) fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Check {
    holds.then_some(()).ok_or_else(otherwise)
}

fn get(host: &str, port: u16) -> Check {
    let request = || -> io::Result<[u8; 12]> {
        let address = SocketAddr::new(host.parse().map_err(io::Error::other)?, port);
        let mut stream = TcpStream::connect_timeout(&address, CONNECT_MAX)?;
        stream.set_read_timeout(Some(RESPONSE_MAX))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: site.test\r\nConnection: close\r\n\r\n")?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        Ok(status)
    };
    let status = request().map_err(|error| format!("{host}:{port}: {error}"))?;
    require(status.ends_with(b"200"), || format!("{host}:{port}: {}", status.escape_ascii()))
}

impl Lab {
    fn get_from(&self, from: usize, host: &str, port: u16) -> Check {
        netns::inside(&self.hosts().namespace_file(from), || get(host, port))
    }

    /// Whether the client gets the site through a machine and the virtual IP, and commits to the database.
    pub(super) fn serves(&self, load: &Load, machine: usize) -> Check {
        let commits = load.last_commit().is_some_and(|at| at.elapsed() < RESPONSE_MAX);
        require(commits, || "PostgreSQL does not commit".into())?;
        let mut addresses = self.public_addresses(machine).into_iter().chain([self.virtual_ip()]);
        addresses.try_for_each(|address| self.get_from(OUTSIDE, &address, 80))
    }

    pub(super) fn public_addresses(&self, machine: usize) -> [String; 2] {
        [self.hosts().public_address(machine), Hosts::address_v6(machine)]
    }

    /// Whether every part of the stack works, through every machine.
    pub(super) fn works(&self, load: &Load) -> Check {
        for machine in self.numbers() {
            self.serves(load, machine)?;
            get(&self.hosts().address(machine), 8080)?;
        }
        let pods = self.query("get pods")?;
        let all = self.machines.count();
        let workloads = [("site", 2), ("db", 1), ("slow", all), ("fenced", 1), ("worker", all)];
        for (app, count) in workloads {
            let own = || items(&pods).filter(|pod| pod["metadata"]["labels"]["app"] == app);
            let is_ready = |pod: &&Value| {
                condition(pod, "Ready") == "True" && pod["metadata"]["deletionTimestamp"].is_null()
            };
            require(own().filter(is_ready).count() >= count, || {
                format!("{app} lacks ready pods: {:?}", own().map(summary).collect::<Vec<_>>())
            })?;
            for pod in own().filter(is_ready).filter(|_| app != "db") {
                let machine = text(&pod["spec"]["nodeName"])[1..].parse().expect("a machine");
                let answer = self.get_from(machine, &text(&pod["status"]["podIP"]), 80);
                answer.map_err(|why| format!("{}, but {why}", summary(pod)))?;
            }
        }
        let by_name = "docker exec $(container worker) busybox timeout 3 wget -qO- http://site";
        self.numbers().try_for_each(|machine| self.shell(machine, by_name).result().map(drop))
    }

    /// The findings of `skiff status`.
    pub(super) fn findings(&self) -> Result<Vec<Value>, String> {
        Ok(self.query("status")?["findings"].as_array().cloned().unwrap_or_default())
    }

    /// Whether `skiff status` reports no problem, and the volume has its two copies.
    pub(super) fn is_well(&self) -> Check {
        let problems = self.findings()?.into_iter().filter(|finding| finding["severity"] != "info");
        let lines: Vec<_> = problems
            .map(|problem| {
                format!(
                    "{} {}: {}",
                    problem["cause"], problem["object"]["name"], problem["evidence"]
                )
            })
            .collect();
        require(lines.is_empty(), || lines.join("; "))?;
        self.copies().map(drop)
    }

    pub(super) fn copies_of(&self, claim: &str) -> Result<Copies, String> {
        let volumes = self.query("get pv")?;
        let record = items(&volumes)
            .filter(|volume| volume["spec"]["claimRef"]["name"] == claim)
            .find_map(|volume| volume["metadata"]["annotations"]["skiff.io/replication"].as_str());
        Copies::read(String::new(), record.unwrap_or_default())
            .ok_or(format!("claim {claim} has no replicated volume"))
    }

    /// The machines of the volume's primary, of its secondary, and the third one. A smaller cluster repeats its last.
    pub(super) fn copies(&self) -> Result<[usize; 3], String> {
        if self.machines.count() == 1 {
            return Ok([0; 3]);
        }
        let copies = self.copies_of("data-db-0")?;
        let [secondary] = copies.secondaries[..] else {
            return Err(format!("the volume is not in sync: {copies:?}"));
        };
        let mut others = self.numbers();
        let third = others.find(|number| ![copies.primary, secondary].contains(number));
        Ok([copies.primary, secondary, third.unwrap_or(secondary)])
    }

    /// The running pod of a workload on a machine.
    pub(super) fn pod(&self, app: &str, machine: usize) -> Result<Value, String> {
        let pods = self.query(&format!("get pods -l app={app}"))?;
        let is_here = |pod: &&Value| {
            pod["spec"]["nodeName"] == format!("m{machine}") && pod["status"]["phase"] == "Running"
        };
        items(&pods).find(is_here).cloned().ok_or(format!("{app} does not run on m{machine}"))
    }

    pub(super) fn has_ended(&self, job: &str) -> Check {
        let job = self.query(&format!("get job {job}"))?;
        let has_ended = ["Complete", "Failed"].iter().any(|kind| condition(&job, kind) == "True");
        require(has_ended, || format!("the one-time Job has not ended: {}", job["status"]))
    }

    /// The UIDs of the CronJob's completed Jobs.
    pub(super) fn ticks(&self) -> Result<BTreeSet<String>, String> {
        let jobs = self.query("get jobs")?;
        let own =
            items(&jobs).filter(|job| job["metadata"]["ownerReferences"][0]["name"] == "tick");
        let completed = own.filter(|job| condition(job, "Complete") == "True");
        Ok(completed.map(|job| text(&job["metadata"]["uid"])).collect())
    }

    /// Whether a backup succeeds, and the repository has survived all interrupted ones.
    pub(super) fn has_good_backups(&self) -> Check {
        let script = "timeout 240 skiff backup now >&2; timeout 240 skiff backup verify >&2";
        self.shell(self.operator, script).result().map(drop)
    }
}
