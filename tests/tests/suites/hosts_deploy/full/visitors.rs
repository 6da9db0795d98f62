//! What the visitors of a site that never syncs see of releases, crashes, cuts and pauses, on three servers.

use std::process::Command;
use std::time::{Duration, Instant};

use http::Method;
use skiff_tests::clients::fixture;
use skiff_tests::skiff::run;
use skiff_tests::visitors::{Seen, Visitors};
use skiff_tests::{stand_ins, wait};

use super::machines::{RECOVERY_MAX, Site};

const VISITORS: usize = 10;
const COPIES: &str =
    "echo 'volumes: {data: {x-skiff: {copies: 2, size: 600m}}}' >compose.override.yaml";

/// The project on three machines.
struct Ledger {
    site: Site,
    /// The machine whose server and gateway are used.
    gateway: usize,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut,
    CableCut,
    Pause(u64),
}

fn pass(seconds: u64) {
    wait::pause(Duration::from_secs(seconds));
}

impl Ledger {
    fn deploy(prepare: &str) -> Self {
        let site = Site::install(&["", "", ""]);
        stand_ins::import(&site.dockerd.docker());
        run(Command::new("cp").arg("-r").arg(fixture("ledger")).arg(site.home.path())).ok();
        let mut ledger = Self { site, gateway: 0 };
        ledger.run(&format!("{prepare}\nskiff compose up --build"));
        ledger.gateway = (ledger.pod_machine() + 1) % 3;
        ledger
    }

    fn try_run(&self, script: &str) -> Result<String, String> {
        let functions = r#"ask() { curl -sm 40 --connect-to "::$GATEWAY:" -d '' "$@"; }"#;
        self.site.shell(self.gateway, &format!("cd ~/ledger; {functions}\n{script}")).result()
    }

    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap_or_else(|why| panic!("{script}: {why}"))
    }

    fn machine(&self, script: &str) -> usize {
        wait::until(script, RECOVERY_MAX, || {
            let name = self.try_run(script)?;
            name.trim().trim_start_matches('m').parse().map_err(|_| name)
        })
    }

    fn pod_machine(&self) -> usize {
        self.machine("skiff get pods -l app=web -o 'jsonpath={.items[*].spec.nodeName}'")
    }

    fn leader(&self) -> usize {
        self.machine("skiff cluster status | grep -w leader | grep -om1 'm[0-2]' | head -n 1")
    }

    /// Waits until the cluster could take the next fault, and the pod has served long enough to be waited for again.
    fn settle(&self) {
        let script = "skiff volume ls | tee ~/volumes
            [ $(grep -cE 'degraded|rebuilding|unavailable' ~/volumes) = 0 ]
            [ $(skiff get nodes | grep -cw Ready) = 3 ]; get ledger.test";
        wait::until("all is well", RECOVERY_MAX, || self.try_run(script));
        pass(11);
    }

    fn during(&mut self, event: &str, method: &Method, act: impl FnOnce(&mut Self)) -> Seen {
        let visitors =
            Visitors::start(&self.site.machines.hosts().address(self.gateway), VISITORS, method);
        pass(2);
        act(self);
        self.settle();
        let seen = visitors.finish();
        eprintln!("{event}: {seen}");
        seen
    }

    /// Hits a machine, while visitors use another's gateway.
    fn hit(&mut self, machine: usize, fault: Fault, method: &Method) -> Seen {
        let pod = self.pod_machine();
        self.gateway =
            (0..3).find(|other| ![machine, pod].contains(other)).expect("a third machine");
        let event = format!("{fault:?} of m{machine}, with the pod on m{pod}");
        self.during(&event, method, |ledger| match fault {
            Fault::PowerCut => {
                ledger.site.machines.power_off(machine);
                pass(15);
                ledger.site.machines.power_on(machine);
            }
            Fault::CableCut => {
                ledger.site.machines.hosts().plug(machine, "down");
                pass(6);
                ledger.site.machines.hosts().plug(machine, "up");
            }
            Fault::Pause(seconds) => {
                ledger.site.machines.pause(machine);
                pass(seconds);
                ledger.site.machines.resume(machine);
            }
        })
    }
}

fn assert_unnoticed(seen: &Seen) {
    assert!(seen.failures.is_empty() && seen.missing.is_empty(), "{seen}");
}

/// Each visitor had at most one request at the process that was lost.
fn assert_only_sent_ones_failed(seen: &Seen) {
    let was_sent = |failure: &String| failure.contains(" 502 ");
    assert!(seen.failures.len() <= VISITORS && seen.failures.iter().all(was_sent), "{seen}");
    assert!(seen.missing.is_empty(), "{seen}");
}

#[test]
fn releases_and_restarts_fail_no_request_and_refuse_no_connection() {
    let mut ledger = Ledger::deploy("");
    ledger.settle();
    let refusals = "skiff compose logs caller | grep -c refused || true";
    let before = ledger.run(refusals);
    for round in 0..5 {
        assert_unnoticed(&ledger.during("four releases and a restart", &Method::POST, |ledger| {
            ledger.run(&format!(
                "for version in a b c; do VERSION={round}$version skiff compose up web; done
                VERSION=broken fails 'cannot start' skiff compose up web
                skiff compose restart web"
            ));
        }));
    }
    assert_eq!(ledger.run(refusals), before);
}

#[test]
fn a_local_site_outlasts_crashes_and_pauses_and_fails_fast_once_it_stays_dead() {
    let mut ledger = Ledger::deploy("");
    for seconds in [2, 5, 10] {
        assert_unnoticed(&ledger.hit(ledger.pod_machine(), Fault::Pause(seconds), &Method::POST));
    }
    for _ in 0..10 {
        assert_only_sent_ones_failed(&ledger.during("a crash", &Method::POST, |ledger| {
            ledger.run("ask -f ledger.test/crash; sleep 2");
        }));
    }
    ledger.run(
        "echo 'services: {web: {deploy: {update_config: {order: start-first}}}}' >compose.override.yaml
        skiff compose up; ask -f ledger.test/sleep/25 & slow=$!; sleep 1
        VERSION=next skiff compose up; wait $slow",
    );
    ledger.run("sleep 10; ask ledger.test/die; sleep 1");
    let began = Instant::now();
    ledger.run("ask -i ledger.test | grep '^HTTP/1.1 503'");
    assert!(began.elapsed() > Duration::from_secs(10));
    for _ in 0..10 {
        ledger.run("ask -im 5 ledger.test | grep '^HTTP/1.1 503'; sleep 2");
    }
}

#[test]
fn cuts_of_the_primary_lose_no_confirmed_write_unless_it_bypasses_the_gate() {
    let mut ledger = Ledger::deploy("");
    let pod = ledger.pod_machine();
    ledger.run(&format!("{COPIES}; skiff compose up"));
    assert_eq!(ledger.pod_machine(), pod, "adding copies moves no service");
    ledger.settle();
    for _ in 0..5 {
        for fault in [Fault::CableCut, Fault::PowerCut] {
            assert_only_sent_ones_failed(&ledger.hit(ledger.pod_machine(), fault, &Method::POST));
        }
    }
    // A safe method does not pass the gate.
    let mut cuts = (0..3).map(|_| ledger.hit(ledger.pod_machine(), Fault::CableCut, &Method::GET));
    assert!(cuts.any(|seen| !seen.missing.is_empty()));
}

#[test]
fn pauses_cuts_of_the_leader_and_restarts_of_agents_lose_no_confirmed_write() {
    let mut ledger = Ledger::deploy(COPIES);
    ledger.settle();
    let pod = ledger.pod_machine();
    assert_unnoticed(&ledger.during("a restart of the agent", &Method::POST, |ledger| {
        ledger.site.machines.shell(pod, "systemctl restart skiff-agent").ok();
    }));
    assert_unnoticed(&ledger.during("no leader", &Method::POST, |ledger| {
        for verb in ["stop", "start"] {
            for machine in 0..2 {
                ledger
                    .site
                    .machines
                    .shell(machine, &format!("systemctl {verb} --no-block skiff-server"))
                    .ok();
            }
            pass(20);
        }
    }));
    for fault in [Fault::Pause(2), Fault::Pause(5), Fault::Pause(30)] {
        assert_only_sent_ones_failed(&ledger.hit(ledger.pod_machine(), fault, &Method::POST));
        assert_only_sent_ones_failed(&ledger.hit(ledger.leader(), fault, &Method::POST));
    }
    for _ in 0..5 {
        for fault in [Fault::CableCut, Fault::PowerCut] {
            assert_only_sent_ones_failed(&ledger.hit(ledger.leader(), fault, &Method::POST));
        }
    }
}
