//! Observes the campaign's cluster. Each check returns what is wrong, and none changes anything.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use super::lab::{Lab, MACHINES, OUTSIDE};
use crate::cluster::{condition, items, summary, text};
use crate::hosts::Hosts;
use crate::netns;
use crate::postgres::Load;
use crate::storage_hosts::Copies;

pub(super) type Check = Result<(), String>;

/// The workloads that always run, with their numbers of pods.
const WORKLOADS: [(&str, usize); 5] = [
    ("site", 2),
    ("db", 1),
    ("slow", 3),
    ("fenced", 1),
    ("worker", 3),
];
/// SSH, the gateway, the API and the host port.
const PUBLISHED: [u16; 5] = [22, 80, 443, 6443, 8080];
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
    require(status.ends_with(b"200"), || {
        format!("{host}:{port}: {}", status.escape_ascii())
    })
}

impl Lab {
    fn get_from(&self, from: usize, host: &str, port: u16) -> Check {
        netns::inside(&self.hosts().namespace_file(from), || get(host, port))
    }

    /// Whether the client gets the site through a machine and the virtual IP, and commits to the database.
    pub(super) fn serves(&self, load: &Load, machine: usize) -> Check {
        let commits = load
            .last_commit()
            .is_some_and(|at| at.elapsed() < RESPONSE_MAX);
        require(commits, || "PostgreSQL does not commit".into())?;
        let mut addresses = self
            .public_addresses(machine)
            .into_iter()
            .chain([self.virtual_ip()]);
        addresses.try_for_each(|address| self.get_from(OUTSIDE, &address, 80))
    }

    fn public_addresses(&self, machine: usize) -> [String; 2] {
        [
            self.hosts().public_address(machine),
            Hosts::address_v6(machine),
        ]
    }

    /// Whether every part of the stack works, through every machine.
    pub(super) fn works(&self, load: &Load) -> Check {
        for machine in MACHINES {
            self.serves(load, machine)?;
            get(&self.hosts().address(machine), 8080)?;
        }
        let pods = self.query("get pods")?;
        for (app, count) in WORKLOADS {
            let own = || items(&pods).filter(|pod| pod["metadata"]["labels"]["app"] == app);
            let is_ready = |pod: &&Value| {
                condition(pod, "Ready") == "True" && pod["metadata"]["deletionTimestamp"].is_null()
            };
            require(own().filter(is_ready).count() >= count, || {
                format!(
                    "{app} lacks ready pods: {:?}",
                    Vec::from_iter(own().map(summary))
                )
            })?;
            for pod in own().filter(is_ready).filter(|_| app != "db") {
                let machine = text(&pod["spec"]["nodeName"])[1..]
                    .parse()
                    .expect("a machine");
                let answer = self.get_from(machine, &text(&pod["status"]["podIP"]), 80);
                answer.map_err(|why| format!("{}, but {why}", summary(pod)))?;
            }
        }
        let by_name = "docker exec $(container worker) busybox timeout 3 wget -qO- http://site";
        MACHINES
            .into_iter()
            .try_for_each(|machine| self.shell(machine, by_name).result().map(drop))
    }

    /// The findings of `skiff status`.
    pub(super) fn findings(&self) -> Result<Vec<Value>, String> {
        Ok(self.query("status")?["findings"]
            .as_array()
            .cloned()
            .unwrap_or_default())
    }

    /// Whether `skiff status` reports no problem, and the volume has its two copies.
    pub(super) fn is_well(&self) -> Check {
        let problems = self
            .findings()?
            .into_iter()
            .filter(|one| one["severity"] != "info");
        let lines = problems.map(|one| {
            format!(
                "{} {}: {}",
                one["cause"], one["object"]["name"], one["evidence"]
            )
        });
        let lines = Vec::from_iter(lines);
        require(lines.is_empty(), || lines.join("; "))?;
        self.copies().map(drop)
    }

    pub(super) fn copies_of(&self, claim: &str) -> Result<Copies, String> {
        let volumes = self.query("get pv")?;
        let record = items(&volumes)
            .filter(|one| one["spec"]["claimRef"]["name"] == claim)
            .find_map(|one| one["metadata"]["annotations"]["skiff.io/replication"].as_str());
        Copies::read(String::new(), record.unwrap_or_default())
            .ok_or(format!("claim {claim} has no replicated volume"))
    }

    /// The machines of the volume's primary, of its secondary, and the third one.
    pub(super) fn copies(&self) -> Result<[usize; 3], String> {
        let copies = self.copies_of("data-db-0")?;
        match copies.secondaries[..] {
            [secondary] => Ok([copies.primary, secondary, 3 - copies.primary - secondary]),
            _ => Err(format!("the volume is not in sync: {copies:?}")),
        }
    }

    /// Whether the neighbour reaches neither the host ports nor one of these pod addresses.
    pub(super) fn is_closed(&self, pod: &str) -> Check {
        let addresses = MACHINES
            .into_iter()
            .flat_map(|machine| self.public_addresses(machine));
        let mut all = addresses
            .map(|address| (address, 8080))
            .chain([(pod.to_owned(), 80)]);
        all.try_for_each(|(host, port)| {
            require(self.get_from(OUTSIDE, &host, port).is_err(), || {
                format!("the neighbour reaches {host}:{port}")
            })
        })
    }

    /// Whether the neighbour can connect to none of a machine's listening ports but the published ones.
    pub(super) fn has_no_other_ports(&self, machine: usize) -> Check {
        let listening = self
            .shell(
                machine,
                "ss -Hltn | awk '{sub(/.*:/, \"\", $4); print $4}' | sort -u",
            )
            .result()?;
        for port in listening
            .lines()
            .flat_map(str::parse::<u16>)
            .filter(|port| !PUBLISHED.contains(port))
        {
            for host in self.public_addresses(machine) {
                let address = SocketAddr::new(host.parse().expect("an address"), port);
                let connect = || TcpStream::connect_timeout(&address, CONNECT_MAX);
                let is_open = netns::inside(&self.hosts().namespace_file(OUTSIDE), connect).is_ok();
                require(!is_open, || format!("the neighbour connects to {address}"))?;
            }
        }
        Ok(())
    }

    /// The running pod of a workload on a machine.
    pub(super) fn pod(&self, app: &str, machine: usize) -> Result<Value, String> {
        let pods = self.query(&format!("get pods -l app={app}"))?;
        let is_here = |pod: &&Value| {
            pod["spec"]["nodeName"] == format!("m{machine}") && pod["status"]["phase"] == "Running"
        };
        items(&pods)
            .find(is_here)
            .cloned()
            .ok_or(format!("{app} does not run on m{machine}"))
    }

    /// What the machine's pod of `slow` has logged to its claim: each run's ID, and its step.
    pub(super) fn steps(&self, machine: usize) -> Vec<(String, String)> {
        let mut volumes = self.volumes(machine);
        let log = volumes.find_map(|one| fs::read(one.join("steps")).ok());
        let log = log.expect("the claim of `slow` has its log");
        // A full disk or a power cut tears lines.
        let parse = |line: &str| {
            let (run, step) = line.split_once(' ').filter(|(run, _)| run.len() == 36)?;
            Some((run.to_owned(), step.to_owned()))
        };
        String::from_utf8_lossy(&log)
            .lines()
            .filter_map(parse)
            .collect()
    }

    /// Whether no run of `slow` has written after its successor.
    pub(super) fn has_single_writers(&self) -> Check {
        MACHINES.into_iter().try_for_each(|machine| {
            let mut runs = Vec::from_iter(self.steps(machine).into_iter().map(|(run, _)| run));
            runs.dedup();
            require(BTreeSet::from_iter(&runs).len() == runs.len(), || {
                format!("the claim on m{machine} had two writers")
            })
        })
    }

    pub(super) fn has_ended(&self, job: &str) -> Check {
        let job = self.query(&format!("get job {job}"))?;
        let has_ended = ["Complete", "Failed"]
            .iter()
            .any(|kind| condition(&job, kind) == "True");
        require(has_ended, || {
            format!("the one-time Job has not ended: {}", job["status"])
        })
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
