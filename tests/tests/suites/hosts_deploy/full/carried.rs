//! A project whose anonymous volumes are not claims yet. `compose convert` writes it as version 0.2.0 deployed it.

use skiff_tests::developer::Developer;

#[test]
fn anonymous_volumes_of_earlier_pods_are_carried_over_or_kept() {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..2);
    developer.ok(
        r#"echo 'VOLUME /data' >>Dockerfile
        docker buildx build -qt app:1 .; skiff image load app:1
        cat >compose.yaml <<END
x-base: &base {image: 'app:1', pull_policy: never, environment: [WORD]}
services:
  web: {<<: *base, x-skiff: {host: app.test, port: 3000}}
  db: {<<: *base, volumes: [/scratch]}
  pair: {<<: *base, deploy: {replicas: 2}}
END
        add_label='s|(\nmetadata:\n  name: \S+\n)(  labels:\n)?|\1  labels:\n    compose.skiff.io/project: app\n|g'
        skiff cordon n0; skiff compose convert | sed -zE "$add_label" | skiff apply -f -
        for service in web db pair; do skiff rollout status deploy/$service --timeout 2m; done
        skiff uncordon n0
        for pod in $(skiff get pods -o name); do skiff exec $pod -- /busybox cp /index.html /data/page; done
        skiff exec deploy/db -- /busybox cp /index.html /scratch/page"#,
    );
    let has_files = "for service in web db; do says v1 skiff compose exec $service /busybox cat /data/page; done
        says v1 skiff compose exec db /busybox cat /scratch/page";
    developer.ok(&format!(
        "says 'The files of db in /scratch are carried over' env WORD=-b skiff compose up
        grep 'of pod pair-.* in /data cannot be carried over' ~/output
        {has_files}
        # `convert` does not record the digest of the image.
        echo after a rollback; skiff rollback --yes --force; {has_files}
        echo after the next release; skiff compose up; {has_files}"
    ));
    developer.eventually("says anonymous-data skiff volume ls -A");
}

/// The first release mounts the directory as a version with storage format 8 did.
#[test]
fn a_running_service_gets_its_directory_as_a_claim_and_keeps_it_in_a_rollback() {
    let root = std::path::Path::new("/var/lib/skiff-volumes");
    std::fs::create_dir_all(root).unwrap();
    let directory =
        tempfile::Builder::new().prefix("moved").rand_bytes(0).tempdir_in(root).unwrap();
    let mut developer = Developer::start(&[], 0);
    developer.join(0..1);
    crate::hosts_deploy::releases::run(
        &developer,
        r#"export SKIFF_NAMESPACE=moved; project; sed -i '/pre_start/d' compose.yaml; cp compose.yaml named.yaml
        sed -i 's|uploads:/uploads|/var/lib/skiff-volumes/moved/app_uploads:/uploads|; /^volumes/d' compose.yaml
        skiff compose up; skiff compose exec web /busybox sh -c 'echo old >/uploads/migrations'
        mv named.yaml compose.yaml; version v2
        says 'The volume app-uploads gets the data' skiff compose up --build --dry-run
        says 'The volume app-uploads has the data' skiff compose up --build; serves v2-a; migrated old
        skiff compose exec web /busybox sh -c 'echo new >>/uploads/migrations'
        skiff rollback 1; serves v1-a; migrated old new"#,
    );
    drop(directory);
    // The machine may have other volumes.
    std::fs::remove_dir(root).unwrap_or_default();
}
