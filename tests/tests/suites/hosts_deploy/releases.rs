//! Bad versions, rollbacks and interrupted commands, while a visitor sends requests.

use skiff_tests::clients::fixture;
use skiff_tests::developer::Developer;

/// A developer with the project of `tests/clients/release.sh`, whose first release serves.
pub(super) fn released(nodes: usize) -> Developer {
    let mut developer = Developer::start(&[], 1);
    developer.join(0..nodes);
    run(&developer, "project; says 'Release 1 of app' skiff compose up");
    developer
}

pub(super) fn run(developer: &Developer, script: &str) {
    let functions = fixture("release.sh");
    let shown = developer.ok(&format!(". {}; {script}", functions.display()));
    println!("{shown}");
}

#[test]
fn a_bad_version_fails_no_request_and_a_rollback_runs_no_migration() {
    let developer = released(1);
    let traffic = super::requests(&developer, "app.test");
    run(
        &developer,
        "version v2 500; exits 2 'GET http://app.test/ gets 500' skiff compose up --build
        cat ~/output; grep 'KeyError: price' ~/output; grep 'changes of web-pre-start-1' ~/output
        outcome 2 'failed at Switch, taken back'
        says 'has left nothing' skiff undo --yes
        serves v1-a
        version v3; skiff compose up --build; serves v3-a
        says 'migrated to v3' skiff releases 3
        says 'release 1, as release 4' skiff undo --yes; serves v1-a
        migrated v1 v2 v3
        echo WORD=-b >.env; skiff compose up; serves v1-b
        says 'these variables of web: WORD.' skiff rollback --dry-run
        migrated v1 v2 v3 v1
        skiff releases",
    );
    traffic.assert_no_failure("the releases");
}

#[test]
fn a_site_on_a_volume_returns_without_a_command_and_no_migration_runs_without_its_point() {
    let developer = released(1);
    run(
        &developer,
        "sed -i '/start-first/d; /^  worker/,/main.sh worker/d' compose.yaml; skiff compose up --remove-orphans
        version v2 no-boot; exits 2 'The previous version keeps serving' skiff compose up --build
        serves v1-a
        version v3; fails 'no-restore-point goes on' skiff compose up --build --max-pause 1ms
        serves v1-a; migrated v1 v2
        for time in 0s 6m; do fails 'up to 5m' skiff compose up --max-pause $time; done
        skiff compose up --build --max-pause 1m; serves v3-a",
    );
}

mod full {
    use super::*;

    #[test]
    fn the_running_version_never_sees_the_files_of_a_release_that_fails() {
        let developer = released(1);
        run(
            &developer,
            r#"mkdir site; echo old >site/page; sed -i 's|uploads:/uploads|&, ./site:/site:ro|' compose.yaml; skiff compose up
            mounted() { skiff get pod -l app=web -o jsonpath='{.items[0].spec.volumes[*].configMap.name}'; }
            before=$(mounted); echo new >site/page; version v2 slow-migration
            skiff compose up --build --timeout 15s >~/first 2>&1 & first=$!
            until grep -q 'pre-start-1 to complete' ~/first; do kill -0 $first; sleep 0.5; done
            says old skiff get configmap $before -o 'jsonpath={.data.page}'
            if wait $first; then exit 1; fi
            [ "$(mounted)" = "$before" ]; fails 'have changed here' skiff compose restart web
            version v3; skiff compose up --build; says new skiff compose exec web /busybox cat /site/page
            skiff compose restart web
            skiff rollback; says old skiff compose exec web /busybox cat /site/page"#,
        );
    }

    #[test]
    fn a_renamed_site_takes_over_only_once_it_answers_and_fails_no_request() {
        let developer = released(1);
        let traffic = super::super::requests(&developer, "app.test");
        run(
            &developer,
            "sed -i 's/^  web:/  site:/' compose.yaml; fails '--remove-orphans replaces' skiff compose up
            version v2 500; exits 2 'gets 500' skiff compose up --build --remove-orphans --timeout 1m; serves v1-a
            version v3; says 'service web deleted' skiff compose up --build --remove-orphans; serves v3-a
            skiff rollback; serves v1-a",
        );
        traffic.assert_no_failure("the renaming");
    }

    #[test]
    fn a_release_that_breaks_an_unchanged_site_is_taken_back() {
        let developer = released(1);
        run(
            &developer,
            r#"cat >compose.override.yaml <<'END'
services:
  status: {build: ., volumes: [uploads:/uploads], command: [/busybox, sh, -c, "trap exit TERM; echo $STATUS >/uploads/status; /busybox sleep 9999 & wait"]}
END
            STATUS='200 OK' skiff compose up; serves v1-a
            STATUS='500 Broken' exits 2 'web is unchanged, but fails' skiff compose up; cat ~/output; serves v1-a
            echo WORD=-b >.env; sed -i 's/^  status: {/  web: {depends_on: [status], pre_start: !reset []}\n&/' compose.override.yaml
            STATUS='500 Broken' exits 2 'gets 500' skiff compose up; serves v1-a"#,
        );
    }

    #[test]
    fn a_rollback_refuses_at_once_if_its_image_is_gone() {
        let developer = released(1);
        let first = developer.ok("skiff get deployment web -o 'jsonpath={..image}'");
        run(&developer, "version v2; skiff compose up --build");
        developer.ok(&format!("skiff image rm --force {first}"));
        skiff_tests::wait::until(
            "the node lacks the image",
            skiff_tests::cluster::PODS_MAX,
            || {
                let node = developer.world.docker(0);
                node.invoke(&["rmi", &first]);
                node.invoke(&["inspect", &first])
                    .result()
                    .err()
                    .ok_or("it is still there".to_owned())
            },
        );
        run(
            &developer,
            "fails 'Build or load that image again' skiff rollback --timeout 30s; serves v2-a",
        );
    }

    #[test]
    fn each_kind_of_failure_ends_as_the_command_says() {
        let developer = released(2);
        let traffic = super::super::requests(&developer, "app.test");
        run(
            &developer,
            r#"up='skiff compose up --build'
            version v2 no-boot; exits 2 'No module named stripe' $up; cat ~/output
            version v3 bad-migration; exits 2 'relation "orders"' $up; cat ~/output
            outcome 3 'failed at Migrate, taken back'
            rm main.sh; exits 2 'the build of' $up
            says 'has left nothing' skiff undo --yes
            exits 1 missing.yaml $up -f missing.yaml
            says 'has left nothing' skiff undo --yes
            serves v1-a
            version v5 slow; $up; serves v5-a
            version v6 bad-worker; exits 2 'Release 6 stays' $up; cat ~/output; serves v6-a
            outcome 6 'failed at Switch, runs in part'
            skiff undo --yes; serves v5-a
            says 'All is well' skiff status"#,
        );
        traffic.assert_no_failure("the releases");
        let traffic = super::super::requests(&developer, "app.test");
        run(
            &developer,
            "up='skiff compose up --build --watch 1m'
            sed -i /pre_start/d compose.yaml
            version v8 dies; exits 2 'has exited after its start' $up; cat ~/output
            grep 'out of luck' ~/output; grep 'except for worker' ~/output; serves v5-a
            version v9 500-later; exits 2 'requests to the new version of web fail' $up; cat ~/output
            serves v5-a
            skiff rollback; outcome 10 'current .rollback to 7.'",
        );
        drop(traffic);
    }

    #[test]
    fn a_migration_that_breaks_both_versions_fails_the_release_and_is_named() {
        let developer = released(1);
        run(
            &developer,
            "version v2 breaking; exits 2 'gets 500' skiff compose up --build; cat ~/output
            grep 'web of release 1 FAILS since the migration' ~/output
            version v3; skiff compose up --build; serves v3-a",
        );
    }

    #[test]
    fn the_flags_of_a_failed_release_take_no_name_away_and_are_not_dropped_silently() {
        let developer = released(1);
        run(&developer, "mv compose.yaml away; skiff deploy --name api --host api.test");
        let traffic = super::super::requests(&developer, "api.test");
        run(
            &developer,
            "version v2 500; exits 2 'gets 500' skiff deploy --name api --host new.test
            version v3; exits 1 'its --host took no effect' skiff deploy --name api
            exits 2 'taken back' skiff deploy --name api --host api.test --env WORD=-new --migrate '/busybox false'
            exits 1 'its --migrate, --env WORD took no effect' skiff deploy --name api
            skiff deploy --name api --discard-flags; skiff deploy --name api
            exits 1 'no release in namespace other' skiff rollback -p api -n other
            says 'to update the one in default, pass -n default' skiff deploy --name api -n other",
        );
        traffic.assert_no_failure("the failed releases");
        run(
            &developer,
            "version v4; skiff deploy --name api --host new.test
            says v4 get new.test; fails 404 get api.test",
        );
    }

    #[test]
    fn a_site_that_stops_first_is_checked_also_after_its_pod_was_replaced() {
        let developer = released(1);
        run(
            &developer,
            r#"sed -i '/start-first/d; /pre_start/d' compose.yaml; skiff compose up
            skiff delete pod -l app=web; skiff rollout status deploy/web
            version v2 500; exits 2 'gets 500' skiff compose up --build; cat ~/output
            grep 'except for worker\.' ~/output; grep -e '--with-data --data-before 3' ~/output; serves v1-a
            skiff rollback; version v3 404; exits 2 'The previous version keeps serving' skiff compose up --build"#,
        );
    }

    #[test]
    fn a_command_that_is_killed_or_frozen_is_taken_over() {
        let developer = released(1);
        let traffic = super::super::requests(&developer, "app.test");
        run(
            &developer,
            r#"until_shown() { until "${@:2}" 2>&1 | grep -q "$1"; do sleep 0.5; done; }
            version v2 slow-migration
            skiff compose up --build >~/first 2>&1 & first=$!
            until_shown v2 skiff exec deploy/web -- /busybox cat /uploads/migrations
            kill -STOP $first
            version v3; says 'Waiting for a command of' skiff compose up --build
            kill -CONT $first; if wait $first; then exit 1; fi
            grep 'has taken over' ~/first; serves v3-a
            outcome 2 'interrupted at Migrate'; outcome 3 current
            version v4 500
            skiff compose up --build >~/first 2>&1 & first=$!
            until_shown 'gets 500' cat ~/first; kill -9 $first
            until_shown 'Release 4 of project app was interrupted' skiff status
            skiff status || true; skiff why deploy/web || true
            serves v3-a; migrated v1 v2 v3 v4
            skiff compose up; serves v3-a
            says 'All is well' skiff status"#,
        );
        traffic.assert_no_failure("the interruptions");
    }

    #[test]
    fn what_others_change_is_kept_and_harm_is_refused() {
        let developer = released(1);
        run(
            &developer,
            r#"version branch; docker buildx build -qt app-web .
            skiff compose down; outcome 1 'current, but down'
            skiff compose up; serves v1-a
            skiff scale deploy/web --replicas 2
            skiff patch deploy/web -p '{"spec":{"template":{"spec":{"containers":[{"name":"web","env":[{"name":"WORD","value":"-hand","valueFrom":null}]}]}}}}'
            skiff rollout status deploy/web; outcome 2 'current, but changed since'
            says 'recorded as release 3' skiff compose up; serves v1-a
            skiff rollback; serves v1-hand
            says 2/2 skiff get deploy/web
            skiff cordon n0; echo WORD=-b >.env
            exits 1 'worker would stop' skiff compose up
            skiff uncordon n0
            sed -i 's/uploads:/other:/' compose.yaml
            exits 1 'confirm the change with' skiff compose up
            skiff compose down; rm compose.yaml
            git init -q; git remote add origin git@example.com:a/shop.git; git add main.sh
            git -c user.name=a -c user.email=a@example.com commit -qm one
            deploy='skiff deploy --name api'
            $deploy --host api.test --env WORD=-env --migrate '/busybox true'
            says "$(git rev-parse --short=7 HEAD)+" skiff releases -p api
            skiff patch deploy/api -p '{"spec":{"template":{"spec":{"containers":[{"name":"api","env":[{"name":"WORD","value":"-hand","valueFrom":null}]}]}}}}'
            version v2; says api-pre-start-1 $deploy; says v2-hand get api.test
            git remote set-url origin https://example.com/a/blog
            exits 1 'from the repository example.com/a/shop' $deploy
            $deploy --force"#,
        );
    }
}
