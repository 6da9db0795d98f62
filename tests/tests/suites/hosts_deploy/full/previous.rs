//! The release records and restore points that version 0.3.0 has stored.

use skiff_tests::clients::installed;
use skiff_tests::cluster::UP_MAX;
use skiff_tests::skiff::{binary, with_binary};

use crate::hosts_deploy::releases::{released, run};

#[test]
fn releases_and_restore_points_of_version_0_3_roll_back() {
    let mut developer = with_binary(&installed("release-0.3.0/skiff"), || {
        let developer = released(1);
        run(
            &developer,
            "version v2; skiff compose up --build
            version v3; skiff compose up --build; skiff rollback --with-data --yes; migrated v1 v2",
        );
        developer
    });
    developer.world.cluster.restart_server();
    developer.world.cluster.agent("n0").terminate(UP_MAX);
    developer.join(0..1);
    developer.ok(&format!("ln -sf {} ~/bin/skiff", binary().display()));
    run(
        &developer,
        "serves v2-a
        says 'the data of release 3' skiff rollback --with-data --yes; serves v3-a; migrated v1 v2 v3
        skiff rollback 2; serves v2-a; migrated v1 v2 v3
        says 'the data of release 1' skiff rollback 1 --with-data --yes; serves v1-a; migrated v1
        version v4; skiff compose up --build; serves v4-a; migrated v1 v4",
    );
}
