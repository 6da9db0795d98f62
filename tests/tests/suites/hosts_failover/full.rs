//! PostgreSQL under pgbench goes through random faults. `SKIFF_FAULTS` sets their number, and `SKIFF_SEED` their order.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use skiff_tests::cluster::copies;
use skiff_tests::postgres::{Client, Load};
use skiff_tests::process::Process;
use skiff_tests::skiff::{self, run};
use skiff_tests::storage_hosts::{Copies, HOSTS, RECOVERY_MAX, StorageHosts};
use skiff_tests::wait;

use self::Side::{Primary, Secondary};
use super::{SET, scale_down};

#[derive(Clone, Copy, Debug, Hash)]
enum Side {
    Primary,
    Secondary,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Fault {
    PowerCut(Side),
    PowerCutOfBoth,
    /// Packets from this side to the other are dropped.
    Partition(Side),
    /// The primary reaches no other host, but clients still reach it.
    Isolation,
    LeaderLostInFailover,
    PowerCutInResync(Side),
    Frozen(Side),
    Killed(Side),
    AgentUpgrade(Side),
    FullDisk(Side),
    MemoryPressure,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Every fault occurs once before any is repeated.
fn faults(seed: u64) -> impl Iterator<Item = Fault> {
    use Fault::*;
    (0_u64..).flat_map(move |round| {
        let mut all = vec![PowerCutOfBoth, Isolation, LeaderLostInFailover, MemoryPressure];
        for fault in [PowerCut, Partition, PowerCutInResync, Frozen, Killed, AgentUpgrade, FullDisk]
        {
            all.extend([Primary, Secondary].map(fault));
        }
        all.sort_by_key(|fault| hash((seed, round, *fault)));
        all
    })
}

#[test]
fn an_open_connection_fails_and_reconnects_within_ten_seconds() {
    let mut hosts = StorageHosts::start(Some(2048));
    let clients = hosts.start_postgres("db", "replicated", 1);
    let primary = hosts.wait_until_in_sync(SET).primary;
    let client = &clients[(primary + 1) % HOSTS];
    let waiting = client.clone().without_timeouts();
    let query = std::thread::spawn(move || waiting.sql("select pg_sleep(600)"));
    wait::until("the query runs", RECOVERY_MAX, || {
        client.sql("select 1 / count(*) from pg_stat_activity where wait_event = 'PgSleep'")
    });
    let cut = Instant::now();
    hosts.power_off(&[primary]);
    hosts.wait_for_copies(SET, "the volume fails over", |now| now.primary != primary);
    let failover = cut.elapsed();
    wait::until("the query fails", Duration::from_secs(20), || {
        query.is_finished().then_some(()).ok_or_else(String::new)
    });
    query.join().unwrap().unwrap_err();
    let failed = cut.elapsed();
    client.wait_until_up();
    println!(
        "after the power cut: failover {failover:.1?}, error {failed:.1?}, reconnected {:.1?}",
        cut.elapsed()
    );
    assert!(cut.elapsed() < failover + Duration::from_secs(10));
}

#[test]
fn postgres_loses_no_acknowledged_commit_in_random_faults() {
    let number =
        |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let (count, seed) = (number("SKIFF_FAULTS", 50), number("SKIFF_SEED", 1));
    let hosts = StorageHosts::start(Some(1536));
    let clients = hosts.start_postgres("db", "replicated", 2);
    let mut test = Test { load: Load::start(&clients), hosts };
    let mut transactions = 0;
    for (index, fault) in (1..=count).zip(faults(seed)) {
        let volume = test.hosts.wait_until_in_sync(SET);
        test.load.wait_for_commit(Instant::now());
        // Both shorter and longer than the timeouts of replication and failover.
        let lasts = Duration::from_millis(1000 + hash((seed, index)) % 14_000);
        println!("fault {index} of {count}, seed {seed}: {fault:?} ({lasts:?}) with {volume:?}");
        test.inject(fault, &volume, lasts);
        transactions = test.verify(&clients[0]);
    }
    let Test { load, hosts } = test;
    println!("{transactions} pgbench transactions, {} recorded commits", load.acknowledged().len());
    assert!(transactions > count, "pgbench has run");
    drop(load);
    scale_down(&hosts, "statefulsets/db");
    hosts.check_closed(SET);
}

struct Test {
    load: Load,
    hosts: StorageHosts,
}

impl Test {
    fn inject(&mut self, fault: Fault, volume: &Copies, lasts: Duration) {
        let (primary, secondary) = (volume.primary, volume.secondaries[0]);
        let host = |side| match side {
            Primary => primary,
            Secondary => secondary,
        };
        let began = Instant::now();
        match fault {
            Fault::PowerCut(side) => {
                self.hosts.power_off(&[host(side)]);
                self.report_recovery(fault, began);
                self.hosts.power_on(host(side));
            }
            Fault::PowerCutOfBoth => {
                self.hosts.power_off(&[primary, secondary]);
                // Either copy alone must have every commit.
                let mut order = [primary, secondary];
                order.sort_by_key(|host| hash((lasts, *host)));
                self.hosts.power_on(order[0]);
                self.report_recovery(fault, began);
                self.hosts.power_on(order[1]);
            }
            Fault::Partition(side) => {
                let (from, to) = (host(side), primary + secondary - host(side));
                self.hosts.world.hosts().cut(from, to);
                wait::pause(lasts);
                self.hosts.world.hosts().mend(from, to);
            }
            Fault::Isolation => {
                self.hosts.world.hosts().isolate(primary);
                wait::pause(lasts);
                self.load.wait_for_commit(Instant::now());
                self.hosts.world.hosts().rejoin(primary);
            }
            Fault::LeaderLostInFailover => {
                self.hosts.power_off(&[primary]);
                wait::pause(lasts / 2);
                // One of the two remaining servers leads, or is about to.
                for other in (0..HOSTS).filter(|other| *other != primary) {
                    self.hosts.world.cluster.process(other).kill();
                    self.hosts.world.cluster.start_server_again(other);
                }
                self.report_recovery(fault, began);
                self.hosts.power_on(primary);
            }
            Fault::PowerCutInResync(side) => self.interrupt_resync(volume, host(side), lasts),
            Fault::Frozen(side) => {
                copies::signal(&self.hosts.data_dir(host(side)), Signal::STOP);
                wait::pause(lasts * 3);
                copies::signal(&self.hosts.data_dir(host(side)), Signal::CONT);
            }
            Fault::Killed(side) => copies::signal(&self.hosts.data_dir(host(side)), Signal::KILL),
            Fault::AgentUpgrade(side) => self.upgrade(host(side), lasts),
            Fault::FullDisk(side) => {
                let path = self.hosts.disks[host(side)].path().join("filler");
                let mut filler = File::create(&path).expect("create a file");
                while filler.write_all(&[1; 4096]).is_ok() {}
                wait::pause(lasts);
                self.load.wait_for_commit(Instant::now());
                fs::remove_file(path).expect("free the disk");
            }
            Fault::MemoryPressure => self.limit_memory(volume, lasts),
        }
    }

    fn report_recovery(&self, fault: Fault, began: Instant) {
        let took = began.elapsed() + self.load.wait_for_commit(Instant::now());
        println!("  {fault:?}: serves again after {took:.1?}");
    }

    fn interrupt_resync(&mut self, volume: &Copies, victim: usize, lasts: Duration) {
        let secondary = volume.secondaries[0];
        self.hosts.power_off(&[secondary]);
        self.load.wait_for_commit(Instant::now());
        wait::pause(lasts);
        self.hosts.power_on(secondary);
        let (dir, image) = (self.hosts.data_dir(secondary), self.hosts.image(secondary, volume));
        wait::closely("the resync writes to the stale copy", RECOVERY_MAX, || {
            let pid = *copies::processes(&dir).first().ok_or("no process")?;
            let counters = fs::read_to_string(format!("/proc/{}/io", pid.as_raw_nonzero()))
                .unwrap_or_default();
            let written = counters
                .lines()
                .find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok());
            (written > Some(1 << 20))
                .then_some(())
                .ok_or(format!("{}: {written:?}", image.display()))
        });
        self.hosts.power_off(&[victim]);
        let now = self.hosts.wait_for_copies(SET, "the servers answer", |_| true);
        println!("  stale at the second power cut: {:?}", now.stale);
        wait::pause(lasts);
        self.hosts.power_on(victim);
    }

    /// Restarts an agent from a binary with another build id.
    fn upgrade(&mut self, host: usize, lasts: Duration) {
        let binary = self.hosts.data_dir(host).join("bin/skiff");
        fs::remove_file(&binary).unwrap_or_default();
        let script = format!("cp \"$0\" \"$1\" && echo {lasts:?} >> \"$1\"");
        run(Command::new("sh").args(["-c", &script]).arg(skiff::binary()).arg(&binary)).ok();
        let docker = self.hosts.world.docker(host);
        let before = docker.containers(&[], false);
        self.hosts.stop_agent(host);
        self.load.wait_for_commit(Instant::now());
        skiff::with_binary(&binary, || self.hosts.start_agent(host));
        wait::pause(lasts);
        assert_eq!(docker.containers(&[], false), before, "the database keeps running");
    }

    /// Gives a host's volume processes little memory. Hosts share no memory, so each has its own cgroup.
    fn confine(&self, host: usize) -> MemoryGroup {
        let group = MemoryGroup::new(host);
        let members = group.0.join("cgroup.procs");
        for pid in copies::processes(&self.hosts.data_dir(host)) {
            fs::write(&members, pid.as_raw_nonzero().to_string()).expect("move a volume process");
        }
        group
    }

    /// Makes the primary's process share little memory with a writer, whose dirty pages only it can free.
    fn limit_memory(&self, volume: &Copies, lasts: Duration) {
        let primary_group = self.confine(volume.primary);
        let secondary_group = self.confine(volume.secondaries[0]);
        let members = primary_group.0.join("cgroup.procs");
        let file = self.hosts.mount_point(volume).expect("a mount").join("data/filler");
        let script = "echo $$ > \"$0\" && exec dd if=/dev/urandom of=\"$1\" bs=1M count=200";
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(members).arg(&file);
        let began = Instant::now();
        let mut writer = Process::start("dd", &mut command, self.hosts.world.cluster.temp_dir());
        // Dropped before the writer, which may be unable to exit under the limit.
        let groups = [primary_group, secondary_group];
        wait::pause(lasts);
        wait::until("the writer ends or the volume moves", RECOVERY_MAX, || {
            let now = self.hosts.wait_for_copies(SET, "the servers answer", |_| true);
            let is_over = !writer.runs() || now.primary != volume.primary;
            is_over.then_some(()).ok_or(format!("{now:?}"))
        });
        self.report_recovery(Fault::MemoryPressure, began);
        drop(groups);
        println!("  the writer ended with {}", writer.ended(RECOVERY_MAX));
        fs::remove_file(file).unwrap_or_default();
    }

    /// Checks the database and the images after each fault, since a later resync would hide a difference.
    fn verify(&self, client: &Client) -> u64 {
        self.load.wait_for_commit(Instant::now());
        let compared = wait::until("the images can be compared", RECOVERY_MAX, || {
            let volume = self.hosts.wait_until_in_sync(SET);
            let mount = self.hosts.mount_point(&volume).ok_or("not mounted")?;
            // The working directory pins the file system, so that no other can be frozen after an unmount.
            let script = "cd \"$0/data\" && fsfreeze -f . || exit 9; cmp \"$1\" \"$2\"; same=$?; fsfreeze -u .; exit $same";
            let images =
                [volume.primary, volume.secondaries[0]].map(|host| self.hosts.image(host, &volume));
            let said = run(Command::new("sh").args(["-c", script]).arg(mount).args(images));
            let is_valid = said.code <= 1 && self.hosts.wait_until_in_sync(SET) == volume;
            is_valid.then_some((said.code, said.out)).ok_or(said.err)
        });
        assert_eq!(compared, (0, String::new()), "copies that are in sync are identical");
        let acknowledged = self.load.acknowledged();
        let checked = wait::until("the database can be checked", RECOVERY_MAX, || {
            match client.check(&acknowledged) {
                Err(why) if why.contains("connection") => Err(why),
                checked => Ok(checked),
            }
        });
        checked.expect("a consistent database")
    }
}

/// A cgroup with 96 MiB of memory. Its processes move to the parent when it is dropped.
struct MemoryGroup(PathBuf);

impl MemoryGroup {
    fn new(host: usize) -> Self {
        let own = fs::read_to_string("/proc/self/cgroup").expect("read the cgroups");
        let (parent, limit) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => ("/sys/fs/cgroup".into(), "memory.max"),
        };
        let name = format!("skiff-test-{}-{host}", std::process::id());
        let group = Self(Path::new(&parent).join(name));
        fs::create_dir(&group.0).expect("create a cgroup");
        fs::write(group.0.join(limit), "96M").expect("limit its memory");
        group
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        // A thread that already waits for memory under cgroup v1 keeps waiting for this group's after it has moved.
        fs::write(self.0.join("memory.limit_in_bytes"), "-1").unwrap_or_default();
        for pid in fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default().lines() {
            fs::write(self.0.with_file_name("cgroup.procs"), pid).unwrap_or_default();
        }
        fs::remove_dir(&self.0).unwrap_or_default();
    }
}
