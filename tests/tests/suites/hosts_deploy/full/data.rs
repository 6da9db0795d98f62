//! Code and data go back together: restore points, rehearsals and restores of the running example, with PostgreSQL.

use skiff_tests::clients::fixture;
use skiff_tests::developer::{Developer, HOST};
use skiff_tests::skiff::root;
use skiff_tests::stand_ins;

const REPLICATED: &str =
    "volumes: {database: &v {x-skiff: {copies: 2, size: 200m}}, queue: *v, uploads: *v}";

/// The example with two orders, and a user who has rights only in its namespace.
struct Store {
    developer: Developer,
    user: String,
}

impl Store {
    fn deploy(overrides: &str) -> Self {
        let mut developer = Developer::start(&[], 0);
        developer.join(0..2);
        stand_ins::import(&developer.world.docker(HOST));
        let cluster = &developer.world.cluster;
        stand_ins::copy_example(&cluster.temp_dir().join("developer/store"));
        cluster.skiff("create namespace store").ok();
        let user = cluster.user("ci", "edit", "store").display().to_string();
        let store = Self { developer, user };
        store.run(&format!(
            "sed s/shop/store/ {} | as_admin skiff apply -f -
            as_admin skiff image load {}
            echo '{overrides}' >compose.override.yaml
            as_admin skiff compose up --build --node n1
            order bread; order bread; in_web 'echo first >/uploads/note'",
            root().join("manifests/ci/roles.yaml").display(),
            stand_ins::SERVERS
        ));
        store
    }

    fn run(&self, script: &str) {
        let functions = fixture("data.sh");
        let user = &self.user;
        let line = format!(
            "ADMIN=$KUBECONFIG; export KUBECONFIG={user}; . {}; {script}",
            functions.display()
        );
        println!("{}", self.developer.ok(&line));
    }

    fn takes_back_a_migration_and_then_the_rollback(&self) {
        self.run(
            "fails 'leave out --with-data' skiff rollback --with-data --yes
            migration 'DELETE FROM store_order'; echo '<p>Second</p>' >>store/templates/index.html
            says 'Took a restore point' skiff compose up --build; cat ~/output
            order cake; in_web 'echo second >/uploads/note'; has cake
            says 'before release 2' skiff releases
            fails 'use --yes' skiff rollback --with-data; has cake
            says 'ALL LATER WRITES GO' skiff rollback --with-data --yes; cat ~/output
            has bread bread; says first in_web 'cat /uploads/note'
            [[ $(get store.test) != *Second* ]]
            order soup
            says 'the data of release 2' skiff rollback --with-data --yes
            has cake; says second in_web 'cat /uploads/note'; says Second get store.test
            skiff rollback --with-data --yes; has bread bread soup
            skiff releases; skiff volume ls",
        );
    }

    /// The planted lock is unreadable, which stops a backup as the lock of a lost leader's pruning does.
    fn releases_despite_an_abandoned_lock(&self) {
        let nodes = self.developer.world.cluster.temp_dir().display();
        self.run(&format!(
            "for locks in {nodes}/*/repositories/points-*/locks; do echo left >$locks/$(printf %064d 1); done
            migration 'SELECT 1'
            says 'Took a restore point' skiff compose up --build; has bread bread soup"
        ));
    }

    fn rehearses_on_the_real_rows(&self) {
        self.run(
            "before=$(skiff get pods -o name)
            migration 'CREATE UNIQUE INDEX one_each ON store_order (item)'
            fails 'could not create unique index' skiff compose up --build --rehearse; cat ~/output
            grep 'production is unchanged' ~/output
            [ \"$(skiff get pods -o name)\" = \"$before\" ]; has bread bread soup
            migration 'ALTER TABLE store_order ADD note text'
            says 'the old code works on the migrated data' skiff compose up --build --rehearse; cat ~/output
            echo 'services: {web: {x-skiff: {check: /orders}}}' >check.yaml
            migration 'ALTER TABLE store_order RENAME item TO name'
            sed -i 's/max_length=100/&, db_column=\"name\"/' store/models.py
            says 'UNSAFE for the old code' skiff compose up --build --rehearse -f compose.yaml -f compose.override.yaml -f check.yaml
            cat ~/output; has bread bread soup",
        );
    }
}

#[test]
fn a_user_takes_back_and_rehearses_migrations_on_local_volumes() {
    let store = Store::deploy("services: {}");
    store.takes_back_a_migration_and_then_the_rollback();
    store.releases_despite_an_abandoned_lock();
    store.rehearses_on_the_real_rows();
}

#[test]
fn a_user_takes_back_and_rehearses_migrations_on_replicated_volumes() {
    let store = Store::deploy(REPLICATED);
    store.takes_back_a_migration_and_then_the_rollback();
    store.rehearses_on_the_real_rows();
}

#[test]
fn a_running_project_is_restored_previewed_and_removed_in_one_command_each() {
    let store = Store::deploy("services: {}");
    store.run(&format!(
        "export KUBECONFIG=$ADMIN; echo password >~/password
        skiff backup schedule main --to node/n0 --max-pause 2m --suspend --password-file ~/password
        skiff backup now; says 'The drill passed' skiff backup drill store
        order cake
        fails --restart-pods skiff backup restore pvc/store-database; has bread bread cake
        says 'deployment.apps/db ready' skiff backup restore pvc/store-database --restart-pods; cat ~/output
        for _ in $(seq 30); do (has bread bread) && break; sleep 1; done; has bread bread
        migration 'DELETE FROM store_order'; echo '<p>Second</p>' >>store/templates/index.html
        says 'served at http://preview-' {0} store Fix/it; has bread bread
        says Second get $(grep -o 'preview-[^ ]*store.test' ~/output | tail -1)
        says deleted {0} store Fix/it --remove
        skiff compose up --build; in_web 'echo second >/uploads/note'
        skiff backup restore project/store --restart-pods
        has bread bread; says first in_web 'cat /uploads/note'; [[ $(get store.test) != *Second* ]]
        says 'web-pre-start-1 created' skiff compose up --build; has
        skiff backup restore project/store --restart-pods >~/first 2>&1 & first=$!
        until grep -q 'to stop' ~/first; do kill -0 $first; sleep 0.05; done; kill -9 $first
        for _ in $(seq 90); do (has bread bread) && break; sleep 1; done; order cake
        skiff backup restore project/store --restart-pods; has bread bread
        order soup; skiff backup now",
        root().join("manifests/ci/preview.sh").display()
    ));
    store.run(
        "fails forbidden skiff compose down --purge --yes; has bread bread soup
        export KUBECONFIG=$ADMIN
        says 'The backups of schedule/main still have its data' skiff compose down --purge --yes; cat ~/output
        says 'No resources' skiff get pv; says 'has no release' skiff releases -p store
        skiff backup restore project/store --map-node n1=n1; has bread bread soup",
    );
    store.developer.world.hosts().plug(1, "down");
    let as_admin = "cd ~/store; says NotReady skiff get node n1";
    store.developer.eventually(as_admin);
    store.developer.eventually("says unreachable skiff describe node n1");
    store.run("as_admin skiff backup restore project/store --restart-pods --timeout 4m; has bread bread soup");
}

#[test]
fn a_drill_passes_only_if_a_new_cluster_gets_a_working_application() {
    let old = super::super::releases::released(1);
    let schedule = "echo password >~/password
        skiff backup schedule main --to node/n0 --max-pause 2m --suspend --password-file ~/password";
    let script = r#"drill() { skiff backup now; exits "$1" "$2" skiff backup drill default --timeout 1m; cat ~/output; }
        other() { echo "services: {other: {build: ., command: /busybox sh /main.sh worker, $1}}" >compose.override.yaml; }
        up() { skiff compose up --remove-orphans "$@"; }
        mkdir ~/pgdata; other "volumes: [$HOME/pgdata:/d]"; skiff compose up --build
        says 'is not backed up' skiff backup now; says 'complete, without 1 part' skiff backup list
        drill 2 'the backup lacks the host path'
        skiff backup drill default --every 1d
        for _ in $(seq 60); do skiff backup drill | grep -q Failed && break; sleep 1; done
        fails 'host path' skiff status; skiff backup drill default --remove

        other 'network_mode: host, volumes: [own:/d]'; echo 'volumes: {own: }' >>compose.override.yaml
        skiff compose down; up --leave-data ~/pgdata; skiff compose exec other /busybox cp /main.sh /d/
        drill 2 'opens claim app-own'
        skiff annotate pvc app-own skiff.io/backup=false
        drill 0 'passed, without claim app-own, which is excluded'
        skiff annotate pvc app-own skiff.io/backup-

        other 'restart: on-failure, volumes: [own:/d]'; echo 'volumes: {own: }' >>compose.override.yaml; up
        skiff backup schedule main --no-images
        drill 2 'the backup lacks the loaded image'
        skiff patch configmap skiff-backup-schedule-main -n kube-system -p '{"data": {"images": null}}'
        drill 0 'The drill passed'; [[ $(<~/output) != *passed,* ]]

        skiff backup schedule gone --to node/n0 --namespaces gone --suspend --password-file ~/password
        exits 2 'is partial' skiff backup now gone"#;
    super::super::releases::run(&old, &format!("{schedule}\n{script}"));

    let mut new = Developer::start(&[], 1);
    new.join(0..1);
    let [from, to] = [&old, &new].map(|developer| developer.world.cluster.temp_dir().join("n0"));
    let restore = format!(
        "cp -a {}/repositories {}/; echo password >~/password
        from='--from node/n0 --password-file {}/../developer/password'
        ids=($(skiff backup list $from | awk '$4 == \"main\" {{print $1}}'))
        says 'CANNOT START' skiff backup restore project/app $from --id ${{ids[-2]}} --dry-run
        says 'deployment.apps/other ready' skiff backup restore project/app $from --id ${{ids[-1]}}
        skiff exec deploy/other -- /busybox ls /d/main.sh",
        from.display(),
        to.display(),
        to.display()
    );
    new.ok(&restore);
    new.eventually("says v1-a get app.test");
}
