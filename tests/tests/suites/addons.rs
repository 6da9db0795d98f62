//! Tests of what charts and add-ons expect of a cluster. The cases are in `tests/clients/addons/`.

use skiff_tests::clients::run_table;
use skiff_tests::cluster::Cluster;
use skiff_tests::given::BUSYBOX;

fn assert_works(cluster: &Cluster, client: &str, table: &str) {
    let mut rows = run_table(cluster, client, table);
    rows.retain(|row| !row.ends_with("| works"));
    assert!(rows.is_empty(), "{}", rows.join("\n"));
}

#[test]
fn pods_nodes_and_streams_behave_as_add_ons_expect() {
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    assert_works(&cluster, "kubectl-1.37", "addons/table.txt");
}

mod full {
    #[test]
    fn opentofu_applies_and_destroys_a_custom_resource() {
        super::assert_works(&super::Cluster::server(), "opentofu", "addons/opentofu.txt");
        skiff_tests::compatibility::assert_working(
            "OpenTofu's `kubernetes` provider",
            &["apply, plan and destroy, also of a custom resource"],
        );
    }
}
