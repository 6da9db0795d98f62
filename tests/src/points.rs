//! A Compose project with a busy PostgreSQL on a node with a disk of its own, for taking and restoring restore points.

use std::os::unix::fs::symlink;

use rustix::process::Signal;

use crate::cluster::copies;
use crate::developer::{Developer, HOST};
use crate::disk::Disk;
use crate::stand_ins;

const PROJECT: &str = r#"x-skiff: {daily-points: false}
services:
  db:
    image: postgres:15
    restart: unless-stopped
    command: postgres -c max_wal_size=256MB
    environment: &login {POSTGRES_PASSWORD: secret, PGPASSWORD: secret, PGUSER: postgres}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {test: [CMD, psql, -h, 127.0.0.1, -c, select 1], interval: 1s}
  client:
    image: postgres:15
    restart: unless-stopped
    entrypoint: [sh, -c, "trap exit TERM; sleep 99999 & wait"]
    environment: {<<: *login, PGHOST: db, RELEASE: "${RELEASE:-0}"}
    depends_on: {db: {condition: service_healthy}}
    pre_start: [{command: [psql, -c, "${MIGRATION:-select 1}"]}]
volumes: {data: }"#;

/// Each pgbench transaction adds the same amount to the balances and to the history.
const SHELL: &str = r#"db() { skiff compose exec -T db "$@"; }
    sql() { db psql -XAtqc "$1"; }
    commits() { sql 'select count(*) from pgbench_history'; }
    is_whole() {
      db pg_amcheck --heapallindexed postgres
      [ "$(sql 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)')" = t ]
    }
    # release SQL: with that migration, under 50 writes a second. ~/commits has their number from before the pause.
    release() {
      db sh -c 'cd /tmp; rm -f pgbench_log.*; echo $$ >writer; exec pgbench -n -R 50 -T 900 -l' >/dev/null 2>&1 &
      sleep 3; commits >~/commits
      RELEASE=$(date +%s%N) MIGRATION=$1 says 'Took a restore point' skiff compose up --max-pause 1m
      sleep 6; db sh -c 'kill $(cat /tmp/writer)'; wait
    }"#;

/// The project runs on the node `n0`.
pub struct Database {
    developer: Developer,
    // Dropped last, because the node uses it.
    disk: Disk,
}

impl Database {
    /// Deploys the project, and fills it with 15 MB for each unit of `scale`.
    ///
    /// # Panics
    /// If that fails.
    #[must_use]
    pub fn start(disk: Disk, scale: u32) -> Self {
        let mut developer = Developer::start(&[], 0);
        symlink(disk.path(), developer.world.cluster.temp_dir().join("n0")).expect("link the disk");
        developer.join(0..1);
        stand_ins::import(&developer.world.docker(HOST));
        let database = Self { developer, disk };
        database.run(&format!(
            "cat >compose.yaml <<'END'\n{PROJECT}\nEND
            skiff image load postgres:15; skiff compose up
            db pgbench -iq -I dtGvp -s {scale}; sql 'create extension amcheck'"
        ));
        database
    }

    /// Runs a script that must succeed, with the functions `db`, `sql`, `commits`, `is_whole` and `release`. `$DISK` is
    /// the node's directory.
    pub fn run(&self, script: &str) -> String {
        self.developer.ok(&format!("DISK={}; {SHELL}\n{script}", self.disk.path().display()))
    }

    /// Cuts the node's power, and waits until the database answers again.
    pub fn cut_power(&mut self) {
        let world = &mut self.developer.world;
        let data_dir = world.cluster.temp_dir().join("n0");
        world.cluster.kill_node("n0");
        // The pid files of the volume processes are on the disk.
        copies::signal(&data_dir, Signal::KILL);
        self.disk.power_off();
        let docker = world.docker(0);
        docker.kill(&docker.containers(&[], false));
        copies::kill(&data_dir);
        self.disk.power_on();
        world.start_agent(0, &["--gateway"]);
        self.developer.eventually(&format!("{SHELL}\ncommits"));
    }
}
