//! Runs kubectl, Helm and the Python clients, each against its own cluster. The cases are in `tests/clients/`.

use skiff_tests::clients::{assert_section, run_table, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::given::BUSYBOX;

#[test]
fn newest_kubectl() {
    table("kubectl", "1.37");
}

#[test]
fn helm_4() {
    table("helm", "4.3");
}

#[test]
fn python_libraries() {
    // kr8s would choose a port that another test's connection may be using.
    let address = skiff_tests::cluster::free_address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let line =
        format!("kubectl apply -f web.yaml -f harbour/crds >&2 && python libraries.py {port}");
    let rows = shell(&cluster(), "python", &line).ok();
    assert_section("Python", &Vec::from_iter(rows.lines().map(str::to_owned)));
}

fn table(program: &str, version: &str) {
    let (cluster, client) = (cluster(), format!("{program}-{version}"));
    let rows = run_table(&cluster, &client, &format!("{program}.txt"));
    assert_section(&format!("{program} {version}"), &rows);
}

fn cluster() -> Cluster {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    cluster
}

mod full {
    use super::table;

    #[test]
    fn oldest_kubectl() {
        table("kubectl", "1.27");
    }

    #[test]
    fn helm_3() {
        table("helm", "3.17");
    }
}
