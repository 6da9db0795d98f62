//! Runs a Go program on client-go with default settings, so with protobuf. This is a separate suite because compiling
//! client-go takes minutes.

use std::process::Command;

use skiff_tests::clients::installed;
use skiff_tests::cluster::Cluster;
use skiff_tests::compatibility::assert_working;
use skiff_tests::skiff::run;

#[test]
fn a_go_operator_installs_its_kind_watches_and_leads() {
    let cluster = Cluster::servers(1);
    let mut client = Command::new(installed("go/client"));
    client.arg("operate").env("KUBECONFIG", cluster.kubeconfig());
    let steps = run(&mut client).ok();
    assert_working("Go: client-go of Debian sid", &steps.lines().collect::<Vec<_>>());
}
