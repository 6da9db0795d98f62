//! Benchmarks `kubectl cp` throughput and keystroke echo latency through `kubectl exec`, each compared with the
//! equivalent `docker` command.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Pid;
use skiff_tests::clients::installed;
use skiff_tests::cluster::{Cluster, text};
use skiff_tests::given::{self, BUSYBOX};
use skiff_tests::skiff::run;
use skiff_tests::wait;

use crate::machine::resident_mb;
use crate::report::Row;

/// The number of keystrokes whose echo is timed.
const KEYS: usize = 2000;
/// The pause between keystrokes, and between memory samples.
const INTERVAL: Duration = Duration::from_millis(5);

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows(megabytes: u32) -> Vec<Row> {
    let mut cluster = Cluster::with_agents(1);
    cluster.docker.busybox_image(BUSYBOX);
    let pod = given::pod("host", "/bin/busybox --install -s /bin; exec sleep 86400");
    cluster.api().create("/api/v1/namespaces/default/pods", &pod);
    let pod = cluster.wait_for_pods("default", "app=host", 1).remove(0);
    let id = text(&pod["status"]["containerStatuses"][0]["containerID"]).replace("docker://", "");
    let pids = [cluster.server.pid(), cluster.agent(&text(&pod["spec"]["nodeName"])).pid()];
    let shell = |line: &str| {
        let mut command = Command::new("sh");
        command.args(["-c", line]).current_dir(cluster.temp_dir());
        command.env("K", installed("kubectl-1.37/bin/kubectl")).env("ID", &id);
        command.env("KUBECONFIG", cluster.kubeconfig()).env("HOME", cluster.temp_dir());
        command
    };
    let [ours, dockers] =
        ["$K exec -i host -- cat", "docker exec -i $ID cat"].map(|line| echo_p99_ms(shell(line)));
    let mut rows = vec![
        Row::new("echo of a key, p99: kubectl exec", "ms", &[ours]),
        Row::new("echo of a key, p99: docker exec", "ms", &[dockers]),
        Row::new("echo of a key, p99: difference", "ms", &[ours - dockers]).at_most(5.0),
    ];
    let sum =
        run(&mut shell(&format!("head -c {megabytes}MB /dev/urandom | tee sent | sha256sum"))).ok();
    let before = pids.map(resident_mb);
    let mut peaks = before;
    for (way, lines) in [
        ("to the pod", ["$K cp sent host:/a", "docker cp sent $ID:/b"]),
        ("from the pod", ["$K cp host:a a", "docker cp $ID:/b b"]),
    ] {
        let [ours, dockers] = lines.map(|line| {
            // Flush the previous copy to disk first, so that it does not slow down this one.
            run(&mut shell("sync")).ok();
            f64::from(megabytes) / seconds(shell(line), pids, &mut peaks)
        });
        let name = |what| format!("{megabytes} MB {way}: {what}");
        rows.push(Row::new(&name("kubectl cp"), "MB/s", &[ours]));
        rows.push(Row::new(&name("docker cp"), "MB/s", &[dockers]));
        rows.push(Row::new(&name("ratio"), "×", &[ours / dockers]).at_least(0.5));
    }
    assert_eq!(run(&mut shell("sha256sum <a")).ok(), sum, "the copy differs");
    for (at, name) in ["memory growth: server", "memory growth: agent"].into_iter().enumerate() {
        rows.push(Row::new(name, "MB", &[peaks[at] - before[at]]).at_most(5.0));
    }
    rows
}

/// Times a command, and meanwhile records the peak memory of the given processes in `peaks`.
fn seconds(mut command: Command, pids: [Pid; 2], peaks: &mut [f64; 2]) -> f64 {
    let began = Instant::now();
    let copy = std::thread::spawn(move || run(&mut command).ok());
    while !copy.is_finished() {
        *peaks = [0, 1].map(|at| peaks[at].max(resident_mb(pids[at])));
        wait::pause(INTERVAL);
    }
    copy.join().expect("the copy works");
    began.elapsed().as_secs_f64()
}

fn echo_p99_ms(mut command: Command) -> f64 {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the client starts");
    let (mut input, mut output) = child.stdin.take().zip(child.stdout.take()).expect("pipes");
    let echoes = (0..=KEYS).map(move |_| {
        wait::pause(INTERVAL);
        let began = Instant::now();
        input.write_all(b"x").expect("type a key");
        output.read_exact(&mut [0]).expect("read its echo");
        began.elapsed()
    });
    // Discard the first keystroke, which includes session setup.
    let mut times = echoes.into_iter().collect::<Vec<_>>().split_off(1);
    child.wait().expect("the client exits");
    times.sort();
    times[KEYS * 99 / 100].as_secs_f64() * 1000.0
}
