//! Runs kubectl, Helm and the Python clients, each against its own cluster. The cases are in `tests/clients/`.

use std::collections::BTreeMap;

use skiff_tests::clients::{run_table, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::compatibility::{assert_commands, assert_steps};
use skiff_tests::given::BUSYBOX;

#[test]
fn newest_kubectl() {
    kubectl("1.37");
}

#[test]
fn helm_4() {
    helm("4.3");
}

fn kubectl(version: &str) {
    let steps = run_table(&cluster(), &format!("kubectl-{version}"), "kubectl.txt");
    let purpose = "apply, create, edit, rollout, logs, exec, debug, drain and more";
    assert_commands(&format!("kubectl {version}"), purpose, &steps);
}

fn helm(version: &str) {
    let steps = run_table(&cluster(), &format!("helm-{version}"), "helm.txt");
    let purpose = "install, upgrade, test, rollback and uninstall, also with CRDs and webhooks";
    assert_commands(&format!("Helm {version}"), purpose, &steps);
}

fn cluster() -> Cluster {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    cluster
}

mod full {
    use super::*;

    #[test]
    fn oldest_kubectl() {
        kubectl("1.27");
    }

    #[test]
    fn helm_3() {
        helm("3.17");
    }

    #[test]
    fn python_libraries() {
        // kr8s would choose a port that another test's connection may be using.
        let address = skiff_tests::cluster::free_address();
        let (_, port) = address.rsplit_once(':').unwrap();
        let line =
            format!("kubectl apply -f web.yaml -f harbour/crds >&2 && python libraries.py {port}");
        let rows = shell(&cluster(), "python", &line).ok();
        let mut libraries = BTreeMap::<_, Vec<_>>::new();
        for (library, step) in rows.lines().map(|row| row.split_once(": ").unwrap()) {
            libraries.entry(library).or_default().push(step.to_owned());
        }
        for (library, steps) in libraries {
            assert_steps(&format!("Python: {library}"), &steps);
        }
    }
}
