//! fabric8, the Java client, from the jars of Spark. A suite of its own because Spark is large.

use skiff_tests::clients::{assert_section, installed, shell};
use skiff_tests::cluster::Cluster;

#[test]
fn fabric8_applies_watches_and_informs() {
    let jars = installed("spark/pyspark/jars");
    let line = format!(
        "java -XX:TieredStopAtLevel=1 -cp '{}/*' Fabric8.java",
        jars.display()
    );
    let rows = shell(&Cluster::server(), "spark", &line).ok();
    assert_section("Java", &Vec::from_iter(rows.lines().map(str::to_owned)));
}
