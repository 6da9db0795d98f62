//! Commands that give claims other data: what arrives, and what an interruption leaves.

use skiff_tests::clients::fixture;
use skiff_tests::developer::Developer;

/// A developer with the project of `tests/clients/exchange.sh`, whose first release serves from `n1`.
fn released() -> Developer {
    let mut developer = Developer::start(&[], 0);
    developer.join(0..2);
    run(&developer, "project; add_files; shows 'v1 v1 v1 v1'");
    developer
}

fn run(developer: &Developer, script: &str) {
    let shown = developer.ok(&format!(". {}; {script}", fixture("exchange.sh").display()));
    println!("{shown}");
}

const DOCKER_VOLUMES: &str =
    "for name in a b c; do docker_volume $name ~/old/$name; echo old >~/old/$name/word; done
    for n in $(seq 1500); do echo $n >~/old/b/$n; done";

const CONVERSION: &str =
    "echo 'volumes: {a: &copies {x-skiff: {copies: 2, size: 64m}}, c: *copies}' >copies.yaml
    convert='skiff compose up -f compose.yaml -f copies.yaml'";

#[test]
fn an_import_keeps_what_a_backup_keeps_and_changes_all_claims_or_none() {
    // The ACL lets user 10 write, and the group nothing. Its number is a line feed.
    let attributes = "{'user.id': b'one\\n\\0two', 'system.posix_acl_access': bytes.fromhex('02000000 01000600ffffffff 020006000a000000 04000000ffffffff 10000600ffffffff 20000000ffffffff')}";
    run(
        &released(),
        &format!(
            r#"{DOCKER_VOLUMES}; docker_volume unused ~/old/unused
            echo x >~/old/a/shared; chown 70:71 ~/old/a/shared; truncate -s 200M ~/old/a/sparse; echo x >>~/old/a/sparse
            python3 -c "import os, sys; [os.setxattr(sys.argv[1], *pair) for pair in {attributes}.items()]" ~/old/a/shared
            fails --replace skiff compose import
            mv ~/old/c ~/old/away; fails app_c skiff compose import --replace; mv ~/old/away ~/old/c
            shows 'v1 v1 v1 v1'; for _ in $(seq 60); do left=$(skiff get pv -o name | wc -l); [ $left = 3 ] && break; sleep 1; done; [ $left = 3 ]
            says 'app_unused is NOT imported' skiff compose import --replace; cat ~/output
            shows 'v1 old old old'
            cd "$(dirname ~/../n1/volumes/data-*/shared)"
            python3 -c "import os, sys; assert {{name: os.getxattr(sys.argv[1], name) for name in os.listxattr(sys.argv[1])}} == {attributes}" $PWD/shared
            [ "$(stat -c '%u:%g %a' shared)" = '70:71 660' ]; [ $(stat -c %b sparse) -lt 1000 ]; cmp sparse ~/old/a/sparse
            [ -z "$(docker ps -aq; docker images -q --filter label=io.skiff.import)" ]"#
        ),
    );
}

#[test]
fn a_site_runs_again_without_a_command_after_its_conversion_was_killed() {
    run(
        &released(),
        &format!(
            "{CONVERSION}
            $convert >~/first 2>&1 & first=$!
            until grep -q 'to stop\\|scaled to 0' ~/first; do kill -0 $first; sleep 0.05; done; kill -9 $first
            sleep 2; shows 'v1 v1 v1 v1'
            says 'app-c is' $convert; cat ~/output; shows 'v1 v1 v1 v1'
            says n1 skiff get pod -l app=web -o wide; [ $(skiff volume ls | grep -c 'in sync') = 2 ]"
        ),
    );
}

mod full {
    use super::*;

    const BACKUP: &str = "echo password >~/password
        skiff backup schedule main --to node/n0 --max-pause 2m --suspend --password-file ~/password; skiff backup now
        restore='skiff backup restore project/app --restart-pods'";

    #[test]
    fn a_restore_survives_interruptions() {
        run(
            &released(),
            &format!(
                "{BACKUP}; code v2; reset() {{ skiff compose up --build >~/output 2>&1; }}
                interrupt_everywhere 'v2 v2 v2 v2' 'v1 v1 v1 v1' $restore"
            ),
        );
    }

    #[test]
    fn an_import_survives_interruptions() {
        run(
            &released(),
            &format!(
                "{DOCKER_VOLUMES}; reset() {{ mark new; }}
                interrupt_everywhere 'v1 new new new' 'v1 old old old' skiff compose import --replace"
            ),
        );
    }

    #[test]
    fn a_rollback_with_data_survives_interruptions() {
        // After a rollback that has finished, the next one takes it back.
        run(
            &released(),
            "code v2; reset() { skiff compose up --build >~/output 2>&1; }
            repeat() { skiff releases | grep -q 'current (rollback' || \"$@\"; }
            interrupt_everywhere 'v2 v2 v2 v2' 'v1 v1 v1 v1' skiff rollback --with-data --yes",
        );
    }

    #[test]
    fn a_conversion_survives_interruptions_and_loses_no_order() {
        run(
            &released(),
            &format!(
                r#"{CONVERSION}
                order() {{ for n in $(seq 9999); do [ -e ~/ordering ] || break; [ "$(get "app.test/cgi-bin/order?$n")" != taken ] || echo $n; sleep 0.05; done; }}
                reset() {{
                  {{ skiff compose down --purge --yes; skiff compose up --build --node n1; }} >~/output 2>&1 || unexpected reset
                  touch ~/ordering; order >~/taken 2>/dev/null & orders=$!
                }}
                finished() {{
                  rm ~/ordering; wait $orders; [ -s ~/taken ]
                  for volume in a c; do in_web "/busybox cat /$volume/orders" >~/stored; [ -z "$(grep -vxFf ~/stored ~/taken)" ] || unexpected 'every order'; done
                  [ $(skiff get pvc -o yaml | grep -c 'skiff.io/replicated: .true') = 2 ]
                }}
                interrupt_everywhere 'v1 v1 v1 v1' 'v1 v1 v1 v1' $convert"#
            ),
        );
    }

    #[test]
    fn a_stalled_restore_changes_nothing_beneath_a_later_release() {
        run(
            &released(),
            &format!(
                "{BACKUP}; mark new
                $restore >~/first 2>&1 & first=$!
                until grep -q 'Restoring the data' ~/first; do kill -0 $first; sleep 0.01; done; kill -STOP $first
                code v2; skiff compose up --build || {{ kill -9 $first; exit 1; }}
                kill -CONT $first; if wait $first; then exit 1; fi
                cat ~/first; grep 'taken over' ~/first; shows 'v2 v2 v2 v2'
                skiff backup restore namespace/default --overwrite --restart-pods; shows 'v1 v1 v1 v1'
                says 'current, but changed' skiff releases; grep '^2 ' ~/output"
            ),
        );
    }
}
