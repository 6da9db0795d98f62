//! The path of a volume's data to a repository and back: faults on the way, the size of uploads, and memory.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skiff_tests::disk::Disk;

use super::*;

/// A node with one pod, and the directory of its claim.
fn one_volume() -> (World, PathBuf) {
    let mut world = World::without_nodes(Cluster::server_on(Hosts::new(1)), 1);
    world.start_agent(0, &[]);
    let cluster = &world.cluster;
    cluster.wait_for_nodes(1);
    apply(cluster, "default", &given::stateful_set("db", given::FOREVER, "local", "20Gi")).ok();
    cluster.wait_for_pods("default", "app=db", 1);
    let dir = directory(cluster, "data-db-0");
    (world, dir)
}

fn directory(cluster: &Cluster, claim: &str) -> PathBuf {
    let volume = field(cluster, &format!("pvc/{claim}"), ".spec.volumeName");
    cluster.temp_dir().join("n0").join(field(cluster, &format!("pv/{volume}"), ".spec.local.path"))
}

fn write_random(path: &Path, bytes: u64) {
    let mut random = File::open("/dev/urandom").expect("random bytes").take(bytes);
    std::io::copy(&mut random, &mut File::create(path).expect("write the file"))
        .expect("write the file");
}

/// Asserts that the last backup has what is in `dir`.
fn assert_restores(cluster: &Cluster, dir: &Path, copy: &str) {
    cluster.skiff(&format!("backup restore pvc/data-db-0 --as {copy}")).ok();
    run(Command::new("diff").arg("-r").arg(dir).arg(directory(cluster, copy))).ok();
}

/// A number in a process's status file.
fn status(process: Pid, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{}/status", process.as_raw_pid())).ok()?;
    text.split_once(name)?.1.split_whitespace().next()?.parse().ok()
}

fn worker_of(server: Pid) -> Option<Pid> {
    fs::read_dir("/proc")
        .expect("list processes")
        .flatten()
        .filter(|entry| {
            fs::read(entry.path().join("comm")).is_ok_and(|name| name == b"skiff-backup\n")
        })
        .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
        .find(|worker| status(*worker, "PPid:") == server.as_raw_pid().try_into().ok())
}

/// Cuts the first request for each pack. The volume's packs are refused while the flag is set, and are counted.
fn inject_faults(cluster: &Cluster, minio: &Minio) -> Arc<(AtomicBool, AtomicUsize)> {
    let state = Arc::new((AtomicBool::new(true), AtomicUsize::new(0)));
    let shared = Arc::clone(&state);
    let proxy = Proxy::start(&cluster.hosts().own_address(), &minio.address, move |request| {
        let is_large = request.headers.get("content-length").is_some_and(|digits| digits.len() > 6);
        let fault = match request.earlier {
            _ if is_large && shared.0.load(SeqCst) => {
                shared.1.fetch_add(usize::from(request.earlier == 0), SeqCst);
                Fault::Error(500, "InternalError")
            }
            0 if is_large => Fault::CutRequest(1 << 20),
            0 if request.path.contains("/data/") => {
                Fault::CutResponse(if request.call == "get" { 1000 } else { 0 })
            }
            _ => Fault::None,
        };
        (fault, None)
    });
    apply(cluster, "kube-system", &bucket::secret(&proxy.endpoint, minio.keys())).ok();
    state
}

fn a_full_disk_fails_only_the_new_backup(cluster: &Cluster, dir: &Path, disk: &Disk) {
    symlink(disk.path(), cluster.temp_dir().join("n0/repositories")).expect("link the disk");
    cluster.skiff("backup schedule main --to node/n0").ok();
    cluster.skiff("backup now").ok();
    let space = rustix::fs::statvfs(disk.path()).expect("the free space");
    let excess = space.f_bavail * space.f_frsize - (100 << 20);
    run(Command::new("fallocate").arg(format!("-l{excess}")).arg(disk.path().join("other"))).ok();
    write_random(&dir.join("more"), 4 << 20);
    let said = cluster.skiff("backup now");
    assert!(said.code == 2 && format!("{said:?}").contains("not enough disk space"), "{said:?}");
    fs::remove_file(dir.join("more")).expect("remove the file");
    assert_restores(cluster, dir, "from-node");
    let after = disk.after_power_cut();
    check_repository(cluster, &after.path().join("default").display().to_string(), &json!({}));
}

mod full {
    use super::*;

    const PAGE: u64 = 8192;
    /// How much worker, server and agent may grow with the volume: allocators return a pack's 16 MiB with a delay.
    const GROWTH_MAX_KIB: [u64; 3] = [24 << 10, 36 << 10, 8 << 10];

    /// Runs a backup. Returns the bytes that it added to the bucket, and the peak heap of worker, server and agent in KiB.
    fn measure(
        cluster: &Cluster,
        proxy: &AtomicUsize,
        [server, agent]: [Pid; 2],
    ) -> (u64, [u64; 3]) {
        let mut command = Command::new(skiff::binary());
        command.arg("--kubeconfig").arg(cluster.kubeconfig()).args(["backup", "now"]);
        let (started, mut now, mut peaks) =
            (Instant::now(), command.spawn().expect("start skiff"), [0; 3]);
        while now.try_wait().expect("poll skiff").is_none() {
            for (peak, process) in
                peaks.iter_mut().zip([worker_of(server), Some(server), Some(agent)])
            {
                *peak =
                    process.and_then(|process| status(process, "RssAnon:")).unwrap_or(0).max(*peak);
            }
            wait::pause(Duration::from_millis(50));
        }
        assert!(now.wait().expect("wait for skiff").success());
        let uploaded = proxy.swap(0, SeqCst) as u64;
        println!(
            "{uploaded} bytes in {:.1?}; peak KiB of worker, server, agent: {peaks:?}",
            started.elapsed()
        );
        (uploaded, peaks)
    }

    /// The worst case: no two changed pages share a chunk.
    fn change_one_percent(files: &[PathBuf], pages: u64) {
        for file in files {
            let (file, mut page) =
                (File::options().write(true).open(file).expect("open the file"), [0; 8192]);
            for number in (0..pages).step_by(100) {
                File::open("/dev/urandom")
                    .expect("random bytes")
                    .read_exact(&mut page)
                    .expect("a random page");
                file.write_all_at(&page, number * PAGE).expect("write a page");
            }
        }
    }

    #[test]
    fn a_second_backup_uploads_little_and_memory_does_not_grow() {
        let megabytes =
            std::env::var("SKIFF_BACKUP_MB").map_or(10_000, |size| size.parse::<u64>().unwrap());
        let (minio, (mut world, dir), pages) =
            (Minio::start(), one_volume(), megabytes * 100_000 / PAGE);
        let processes = [world.cluster.process(0).pid(), world.cluster.agent("n0").pid()];
        let (cluster, uploaded) = (&world.cluster, Arc::new(AtomicUsize::new(0)));
        schedule(cluster, &minio);
        let counter = Arc::clone(&uploaded);
        let proxy = Proxy::start(&cluster.hosts().own_address(), &minio.address, move |request| {
            counter.fetch_add(request.headers["content-length"].parse().unwrap(), SeqCst);
            (Fault::None, None)
        });
        apply(cluster, "kube-system", &bucket::secret(&proxy.endpoint, minio.keys())).ok();
        let files: Vec<_> = (0..10).map(|number| dir.join(number.to_string())).collect();
        write_random(&files[0], pages * PAGE);
        let (tenth, small) = measure(cluster, &uploaded, processes);
        files[1..].iter().for_each(|file| write_random(file, pages * PAGE));
        let (rest, large) = measure(cluster, &uploaded, processes);
        change_one_percent(&files, pages);
        let ((second, changed), total) =
            (measure(cluster, &uploaded, processes), 10 * pages * PAGE);
        println!("the second backup uploaded {:.2} %", 100.0 * second as f64 / total as f64);
        assert!(tenth + rest > total && (total / 100..=total / 20).contains(&second));
        assert!((0..3).all(|process| small[process] > 0
            && large[process].max(changed[process]) < small[process] + GROWTH_MAX_KIB[process]));
        check_large(cluster, &minio, &dir);
        println!(
            "KiB of server and agent afterwards: {:?}",
            processes.map(|process| status(process, "RssAnon:"))
        );
    }

    /// Restores and checks the backup, without the harness's time limit for a command.
    fn check_large(cluster: &Cluster, minio: &Minio, dir: &Path) {
        // These sort first, and so move the snapshots to the listing's second page.
        for batch in 0..20 {
            minio.request(&format!("/plain/shop/snapshots/0-{batch}-[1-50]"), &["-XPUT", "-dx"]);
        }
        let mut restore = Command::new(skiff::binary());
        restore.arg("--kubeconfig").arg(cluster.kubeconfig()).args([
            "backup",
            "restore",
            "pvc/data-db-0",
            "--as",
            "copy",
        ]);
        assert!(restore.status().expect("run skiff").success());
        assert!(
            Command::new("diff")
                .arg("-r")
                .arg(dir)
                .arg(directory(cluster, "copy"))
                .status()
                .expect("run diff")
                .success()
        );
        let mut restic = Command::new("restic");
        set_keys(&mut restic, &minio.keys());
        restic.args([
            "check",
            "--read-data",
            "--no-cache",
            "--repo",
            &format!("s3:http://{}/plain/shop", minio.address),
        ]);
        assert!(
            restic.env("RESTIC_PASSWORD", "correct horse").status().expect("run restic").success()
        );
    }

    #[test]
    fn faults_between_a_volume_and_its_repository_leave_nothing_behind() {
        // Before the hosts, so that their mount namespaces have it.
        let disk = Disk::new(800);
        let (minio, (mut world, dir)) = (Minio::start(), one_volume());
        let server = world.cluster.process(0).pid();
        let cluster = &world.cluster;
        write_random(&dir.join("rows"), 2 << 20);
        schedule(cluster, &minio);
        let state = inject_faults(cluster, &minio);
        let interrupt = |uploads, action: &dyn Fn()| {
            let said = std::thread::scope(|scope| {
                let now = scope.spawn(|| cluster.skiff("backup now"));
                wait::until("a pack is being retried", PODS_MAX, || {
                    (state.1.load(SeqCst) == uploads).then_some(()).ok_or_else(String::new)
                });
                action();
                now.join().unwrap()
            });
            wait::until("the worker and its lock are gone", PODS_MAX, || {
                let locks = minio.request("/plain?prefix=shop%2Flocks", &[]);
                (worker_of(server).is_none() && !locks.contains("<Key>")).then_some(()).ok_or(locks)
            });
            assert_ne!(said.code, 0, "{said:?}");
            said.out + &said.err
        };
        interrupt(1, &|| drop(cluster.skiff("backup schedule main --remove").ok()));
        cluster
            .skiff(&format!("backup schedule main --to {REPOSITORY} --max-pause 2m --suspend"))
            .ok();
        let said = interrupt(2, &|| {
            kill_process(worker_of(server).unwrap(), Signal::KILL).unwrap();
            state.0.store(false, SeqCst);
        });
        assert!(said.contains("the backup worker failed"), "{said}");
        cluster.skiff("backup now").ok();
        check_bucket(cluster, &minio);
        assert_restores(cluster, &dir, "from-bucket");
        a_full_disk_fails_only_the_new_backup(cluster, &dir, &disk);
    }
}
