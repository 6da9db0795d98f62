//! Debian's PostgreSQL as a test workload: an image, its manifests, pgbench, and a check that the data is consistent.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::docker::{DockerCli, busybox};
use crate::skiff::{self, run};
use crate::{clients, wait};

/// The image that [`import_image`] creates.
pub const IMAGE: &str = "skiff-test-postgres:3";
/// The time limit for `initdb` or a crash recovery on a loaded machine.
pub const UP_MAX: Duration = Duration::from_secs(240);

/// The WAL is limited, so that a claim of 256 MiB is enough for pgbench's scale 1.
const START: &str = "set -e; if [ ! -d /data/pg ]; then rm -rf /data/new; \
    initdb --no-sync --data-checksums --wal-segsize=4 --auth=trust /data/new; \
    echo 'host all all all trust' >> /data/new/pg_hba.conf; \
    busybox sync -f /data; busybox mv /data/new /data/pg; busybox sync -f /data; fi; \
    exec postgres -D /data/pg -h '*' -k '' -c jit=off -c shared_buffers=32MB -c min_wal_size=16MB -c max_wal_size=64MB \
    -c recovery_init_sync_method=syncfs -c idle_in_transaction_session_timeout=5s -c idle_session_timeout=20s";
/// Every pgbench transaction adds the same amount to each of these sums.
const SUMS: &str = "select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers), \
    (select sum(bbalance) from pgbench_branches), (select coalesce(sum(delta), 0) from pgbench_history), \
    (select count(*) from pgbench_accounts) - 100000 * (select count(*) from pgbench_branches), \
    (select count(*) from pgbench_history)";

/// Creates [`IMAGE`] from the unpacked PostgreSQL and BusyBox, unless it exists.
pub fn import_image(docker: &DockerCli) {
    if docker.invoke(&["image", "inspect", IMAGE]).code == 0 {
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary directory");
    let root = folder.path().join("root");
    let unpacked = clients::installed("postgres/root");
    run(Command::new("cp").arg("-a").args([&unpacked, &root])).ok();
    fs::create_dir_all(root.join("bin")).expect("create bin/");
    fs::copy(busybox(), root.join("bin/busybox")).expect("copy busybox");
    fs::write(root.join("etc/passwd"), "postgres:x:999:999::/data:/bin/sh\n")
        .expect("write passwd");
    for applet in ["sh", "rm", "cat", "sleep"] {
        symlink("busybox", root.join("bin").join(applet)).expect("link an applet");
    }
    let tar = folder.path().join("image.tar").display().to_string();
    run(Command::new("tar").args(["-cf", &tar, "."]).current_dir(root)).ok();
    let env = "ENV PATH=/usr/lib/postgresql/15/bin:/bin PGHOST=127.0.0.1 TZ=UTC";
    let import = ["import", "-c", env, "-c", "USER 999:999", &tar, IMAGE];
    // Docker 20.10 cannot import a stop signal. There PostgreSQL waits for its clients before it stops.
    if docker.invoke(&[&import[..], &["-c", "STOPSIGNAL SIGINT"]].concat()).code != 0 {
        docker.invoke(&import).ok();
    }
}

/// A StatefulSet with the pod `NAME-0`, labelled `app=NAME`, and the claim `data-NAME-0`.
#[must_use]
pub fn stateful_set(name: &str, class: &str, size: &str) -> Value {
    let mut set = crate::given::stateful_set(name, START, class, size);
    let spec = &mut set["spec"]["template"]["spec"];
    spec["terminationGracePeriodSeconds"] = json!(30);
    spec["containers"][0]["image"] = json!(IMAGE);
    set
}

/// A way to run PostgreSQL's client programs against one database.
#[derive(Clone)]
pub struct Client {
    /// The command line that precedes a program's name.
    prefix: Vec<String>,
    /// The directory of the programs; empty for those on a pod's `PATH`.
    programs: PathBuf,
    connection: String,
}

impl Client {
    /// Runs the programs in the database's pod, with `skiff exec`.
    #[must_use]
    pub fn in_pod(cluster: &Cluster, namespace: &str, pod: &str) -> Self {
        let [binary, kubeconfig] =
            [skiff::binary(), cluster.kubeconfig()].map(|path| path.display().to_string());
        let prefix =
            [&binary, "--kubeconfig", &kubeconfig, "exec", "-i", "-n", namespace, pod, "--"];
        Self {
            prefix: prefix.map(str::to_owned).into(),
            programs: PathBuf::new(),
            connection: "dbname=postgres".into(),
        }
    }

    /// Runs the programs on this machine. They notice within seconds that the host is gone.
    #[must_use]
    pub fn at(host: &str, port: u16) -> Self {
        let connection = format!(
            "host={host} port={port} user=postgres dbname=postgres sslmode=disable gssencmode=disable connect_timeout=2 \
             tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1"
        );
        Self { prefix: Vec::new(), programs: clients::installed("postgres/bin"), connection }
    }

    /// Leaves it to the server's side to end a dead connection, as most pools do.
    #[must_use]
    pub fn without_timeouts(mut self) -> Self {
        self.connection.push_str(" tcp_user_timeout=0 keepalives=0");
        self
    }

    /// Runs the programs in a network namespace.
    #[must_use]
    pub fn inside(mut self, namespace: &Path) -> Self {
        self.prefix = vec!["nsenter".into(), format!("--net={}", namespace.display())];
        self
    }

    fn command(&self, limit: Duration, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("timeout");
        command.arg(limit.as_secs().to_string()).args(&self.prefix);
        command.arg(self.programs.join(program)).args(args).arg(&self.connection);
        command
    }

    /// Runs SQL, and returns a line for each row, with `|` between the columns.
    pub fn sql(&self, text: &str) -> Result<String, String> {
        let rows = run(&mut self.command(UP_MAX, "psql", &["-XAtqc", text])).result()?;
        Ok(rows.trim().to_owned())
    }

    /// Waits until the database answers queries.
    pub fn wait_until_up(&self) {
        wait::until("PostgreSQL answers", UP_MAX, || self.sql("select 1"));
    }

    /// Waits for a new database, and creates the tables. Each unit of `scale` takes 15 MB.
    pub fn initialize(&self, scale: u32) {
        self.wait_until_up();
        // The short timeouts are for failovers, and these steps are not retried.
        let mut patient = self.clone().without_timeouts();
        patient.connection.push_str(" connect_timeout=30");
        run(&mut patient.command(UP_MAX, "pgbench", &["-iq", "-s", &scale.to_string()])).ok();
        patient
            .sql("create extension amcheck; create table ledger (id uuid primary key)")
            .expect("create the ledger");
    }

    /// Runs pgbench, and returns the transactions per second.
    pub fn pgbench(&self, clients: u32, seconds: u64) -> Result<f64, String> {
        // Without `-n`, pgbench empties the history, which the check needs.
        let args = ["-n", "-c", &clients.to_string(), "-T", &seconds.to_string()];
        let said =
            run(&mut self.command(Duration::from_secs(seconds + 30), "pgbench", &args)).result()?;
        let rate = said
            .lines()
            .find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.ok_or(said)
    }

    /// Checks the balances, runs `pg_amcheck`, and looks up the `acknowledged` commits of a [`Load`]. Returns the number
    /// of pgbench's transactions.
    pub fn check(&self, acknowledged: &[String]) -> Result<u64, String> {
        let ledger = self.sql("select id from ledger")?;
        let ledger: BTreeSet<_> = ledger.lines().collect();
        let lost = acknowledged.iter().filter(|id| !ledger.contains(id.as_str())).count();
        if lost > 0 {
            return Err(format!("{lost} of {} acknowledged commits are lost", acknowledged.len()));
        }
        run(&mut self.command(UP_MAX, "pg_amcheck", &["--heapallindexed"])).result()?;
        let row = self.sql(SUMS)?;
        match row.split('|').collect::<Vec<_>>().as_slice() {
            [sums @ .., "0", count] if sums.iter().all(|sum| *sum == sums[0]) => {
                count.parse().map_err(|_| row.clone())
            }
            _ => Err(format!("the balances or the accounts do not add up: {row}")),
        }
    }

    /// Commits rows to the ledger until the connection breaks or the load stops.
    fn write_ledger(&self, shared: &Shared) {
        let mut command = self.command(Duration::from_secs(30), "psql", &["-XAtq"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut psql = command.arg("--set=ON_ERROR_STOP=1").spawn().expect("psql starts");
        let mut input = psql.stdin.take().expect("stdin is piped");
        let mut rows = BufReader::new(psql.stdout.take().expect("stdout is piped")).lines();
        while !shared.is_stopped.load(Ordering::Relaxed) {
            let sent = Instant::now();
            let asked =
                input.write_all(b"insert into ledger values (gen_random_uuid()) returning id;\n");
            let Some(Ok(id)) = asked.ok().and_then(|()| rows.next()) else {
                break;
            };
            shared.commits.lock().expect("no panic").push((id, sent, Instant::now()));
            wait::pause(shared.pause);
        }
        drop(input);
        psql.wait().expect("psql exits");
    }
}

#[derive(Default)]
struct Shared {
    is_stopped: AtomicBool,
    /// The time between two commits of one ledger writer.
    pause: Duration,
    /// The id of each ledger row, when it was sent, and when it was acknowledged.
    commits: Mutex<Vec<(String, Instant, Instant)>>,
}

/// Runs pgbench, and beside it a writer that records its acknowledged commits. Both reconnect until this is dropped.
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the load through each of the clients.
    #[must_use]
    pub fn start(clients: &[Client]) -> Self {
        let kinds: [fn(&Client, &Shared); 2] =
            [Client::write_ledger, |client, _| drop(client.pgbench(2, 5))];
        Self::of(clients, &kinds, Duration::from_millis(10))
    }

    /// Starts only the writers of the ledger, slowly, which leaves the processors to the cluster.
    #[must_use]
    pub fn light(clients: &[Client]) -> Self {
        Self::of(clients, &[Client::write_ledger], Duration::from_millis(250))
    }

    /// When the latest commit was acknowledged.
    #[must_use]
    pub fn last_commit(&self) -> Option<Instant> {
        let commits = self.shared.commits.lock().expect("no panic");
        commits.last().map(|(.., done)| *done)
    }

    fn of(clients: &[Client], kinds: &[fn(&Client, &Shared)], pause: Duration) -> Self {
        let shared = Arc::new(Shared { pause, ..Shared::default() });
        let mut threads = Vec::new();
        for (client, work) in
            clients.iter().flat_map(|client| kinds.iter().map(|work| (client.clone(), *work)))
        {
            let shared = Arc::clone(&shared);
            threads.push(thread::spawn(move || {
                while !shared.is_stopped.load(Ordering::Relaxed) {
                    work(&client, &shared);
                    wait::pause(Duration::from_millis(300));
                }
            }));
        }
        Self { shared, threads }
    }

    /// The commits that have been acknowledged so far, for [`Client::check`].
    #[must_use]
    pub fn acknowledged(&self) -> Vec<String> {
        let commits = self.shared.commits.lock().expect("no panic");
        commits.iter().map(|(id, ..)| id.clone()).collect()
    }

    /// Waits for a commit that was sent after `since`, and returns the time from then until its acknowledgement.
    pub fn wait_for_commit(&self, since: Instant) -> Duration {
        wait::until("PostgreSQL commits", UP_MAX, || {
            let commits = self.shared.commits.lock().expect("no panic");
            let first = commits.iter().find(|(_, sent, _)| *sent > since);
            first.map(|(.., done)| *done - since).ok_or_else(|| "no commit".to_owned())
        })
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
