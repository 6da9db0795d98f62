//! The time that a failover of the virtual IP takes, which needs a quiet machine, and the virtual IP of an installed
//! cluster.

use std::time::{Duration, Instant};

use skiff_tests::hosts::Hosts;
use skiff_tests::kubectl::Kubectl;
use skiff_tests::machines::Machines;
use skiff_tests::world::CurlOutcome;
use skiff_tests::{installed, wait};

use super::virtual_ip::Site;
use super::{SOON, fetch, spare, wait_for_holder};

const FAILOVER_MAX: Duration = Duration::from_secs(5);

#[test]
fn the_virtual_ip_answers_within_five_seconds_of_losing_the_leading_holder() {
    let mut site = Site::new();
    for round in 1..=3 {
        let (host, took) = site.power_off_the_leading_holder();
        assert!(took < FAILOVER_MAX, "round {round} took {took:?}");
        site.a_returning_host_does_not_take_it(host);
    }
}

#[test]
fn the_virtual_ip_of_an_installed_cluster_survives_a_power_cut() {
    let mut machines = Machines::boot(Hosts::new(3));
    let (all, address) = ([0, 1, 2], spare(machines.hosts(), 100));
    installed::cluster(&machines, &format!("--virtual-ip {address}"));
    let kubeconfig = tempfile::NamedTempFile::new().expect("a temporary file");
    let text = machines.shell(0, "cat /etc/skiff/admin.kubeconfig").ok();
    std::fs::write(kubeconfig.path(), text).expect("copy the kubeconfig");
    let kubectl = Kubectl::all(kubeconfig.path()).pop().expect("a kubectl");
    let answers = || {
        wait::closely("the gateway answers at the virtual IP", SOON, || {
            // Without an Ingress, the gateway responds with 404.
            let said = fetch(&["--connect-timeout", "0.2", &format!("http://{address}/")]);
            let is_gateway = matches!(&said, CurlOutcome::Else(why) if why.contains("404"));
            is_gateway.then_some(()).ok_or_else(|| format!("{said:?}"))
        });
        let line = format!("--server https://{address}:6443 --request-timeout 5s get nodes");
        wait::until("kubectl works at the virtual IP", SOON, || kubectl.run(&line).result());
    };
    answers();
    let first = wait_for_holder(machines.hosts(), &all, &all, &address);
    machines.shell(first, "systemctl restart skiff-agent").ok();
    assert_eq!(
        wait_for_holder(machines.hosts(), &all, &all, &address),
        first,
        "a restart moved the address"
    );
    answers();

    let began = Instant::now();
    machines.power_off(first);
    answers();
    let took = began.elapsed();
    println!("the virtual IP answered again after {took:?}");
    assert!(took < FAILOVER_MAX, "the failover took {took:?}");

    machines.power_on(first);
    machines.shell(first, "skiff wait node --all --for condition=Ready --timeout 60s").ok();
    assert_ne!(
        wait_for_holder(machines.hosts(), &all, &all, &address),
        first,
        "the address moved back"
    );
    answers();
}

#[test]
fn clients_leave_an_unreachable_holder_that_they_can_still_reach() {
    Site::new().clients_leave_an_unreachable_holder();
}
