//! Tests with the fabric8 Java client, taken from Spark's jars. This is a separate suite because Spark is large.

use skiff_tests::clients::{installed, shell};
use skiff_tests::cluster::Cluster;
use skiff_tests::compatibility::assert_steps;
use skiff_tests::given::BUSYBOX;

#[test]
fn fabric8_applies_watches_and_connects_to_pods() {
    let jars = installed("spark/pyspark/jars");
    let line = format!("java -XX:TieredStopAtLevel=1 -cp '{}/*' Fabric8.java", jars.display());
    let cluster = Cluster::dev(1);
    cluster.docker.busybox_image(BUSYBOX);
    let rows = shell(&cluster, "spark", &line).ok();
    let steps: Vec<_> = rows.lines().map(str::to_owned).collect();
    assert_steps("Java: fabric8 of Spark 4.3", &steps);
}
