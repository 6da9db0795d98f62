//! Tests of exec, attach, cp, port-forward, proxy and debug through a follower, using the oldest and newest kubectl and
//! `skiff`. Also tests these sessions under faults.

use std::io::{Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use kube::api::{Api, AttachParams};
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::clients::{installed, shell};
use skiff_tests::cluster::{Cluster, PODS_MAX, UP_MAX, text};
use skiff_tests::compatibility::assert_working;
use skiff_tests::given::BUSYBOX;
use skiff_tests::{skiff, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

const CLIENTS: [&str; 3] = ["kubectl-1.27", "kubectl-1.37", "skiff"];
const SESSIONS: usize = 200;
/// The number of stalled sessions, whose clients write continuously and never read.
const STALLED: usize = 8;

struct Scene {
    cluster: Cluster,
    follower: usize,
    node: String,
    pod: String,
    /// Docker's IDs of the pod's containers.
    containers: Vec<String>,
}

#[test]
fn sessions_work_with_every_client() {
    let scene = Scene::new();
    for client in CLIENTS {
        for row in include_str!("../../clients/streams.txt").lines().skip(1) {
            scene.row(client, row);
        }
    }
    scene.row("skiff", "bash late_reader.sh $K $POD");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        timeout(PODS_MAX, kube_rs(&scene.pods(), &scene.pod))
            .await
            .expect("in time")
            .expect("kube-rs works");
    });
}

#[test]
fn run_debug_and_proxy_reach_their_pods() {
    let scene = Scene::new();
    proxy(&scene);
    new_pods(&scene);
}

impl Scene {
    fn new() -> Self {
        let mut cluster = Cluster::servers(3);
        cluster.docker.busybox_image(BUSYBOX);
        let node = format!("{}-1", cluster.prefix);
        cluster.add_agent(&node);
        cluster.skiff("apply -f tests/clients/host.yaml").ok();
        let pod = cluster.wait_for_pods("default", "app=host", 1).remove(0);
        let scene = Self {
            follower: (cluster.leader() + 1) % 3,
            containers: cluster.containers_of(&pod),
            pod: text(&pod["metadata"]["name"]),
            cluster,
            node,
        };
        scene.wait_for_exec();
        scene.row(
            "skiff",
            "mkdir -p tree/a; echo b >tree/a/b; head -c 3000001 /dev/urandom >tree/noise",
        );
        scene
    }

    /// A kube-rs pod client that connects to the follower. Must be called within a Tokio runtime.
    fn pods(&self) -> Pods {
        let kubeconfig =
            kube::config::Kubeconfig::read_from(self.cluster.kubeconfig_of(self.follower));
        let client = kube::Client::try_from(kubeconfig.expect("a kubeconfig"));
        Api::default_namespaced(client.expect("a client"))
    }

    fn wait_for_exec(&self) {
        let line = format!("exec {} -- true", self.pod);
        wait::until("exec works", PODS_MAX, || {
            self.cluster.skiff_at(self.follower, &line).result()
        });
    }

    /// Waits until Docker lists this many commands in the pod's containers.
    fn wait_for_exec_count(&self, expected: usize) {
        let count_in = |id: &String| -> usize {
            self.cluster.docker.inspect(id, "{{len .ExecIDs}}").parse().expect("a number")
        };
        let fact = format!("Docker lists {expected} commands");
        wait::until(&fact, PODS_MAX, || {
            let count: usize = self.containers.iter().map(count_in).sum();
            (count == expected).then_some(()).ok_or(count.to_string())
        });
    }

    /// Runs one case, written as `SHELL COMMAND => EXPECTED OUTPUT`, with the given client.
    fn row(&self, client: &str, row: &str) {
        let (line, words) = row.split_once(" => ").unwrap_or((row, ""));
        let (name, kubeconfig) =
            (client.replace('.', "-"), self.cluster.kubeconfig_of(self.follower));
        let (program, pod, began) = (program(client), &self.pod, Instant::now());
        let line = format!("K={program:?} POD={pod} N={name} KUBECONFIG={kubeconfig:?}; {line}");
        let said = shell(&self.cluster, "python", &line);
        println!("{:.1?} {client}: {row}", began.elapsed());
        let all = format!("{} {}", said.out, said.err).replace('\n', " ");
        assert!(said.code == 0 && all.contains(words), "{said:?}");
    }

    /// Starts `exec -i … cat` with the given client, and waits until `cat` has echoed some input.
    fn cat(&self, client: &str) -> Child {
        let mut child = Command::new(program(client))
            .args(["exec", "-i", &self.pod, "-c", "main", "--", "cat"])
            .env("KUBECONFIG", self.cluster.kubeconfig_of(self.follower))
            .env("HOME", self.cluster.temp_dir())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the client starts");
        child.stdin.as_mut().expect("a pipe").write_all(b"x").expect("write");
        child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("an echo");
        child
    }
}

fn program(client: &str) -> std::path::PathBuf {
    match client {
        "skiff" => skiff::binary(),
        kubectl => installed(kubectl).join("bin/kubectl"),
    }
}

fn new_pods(scene: &Scene) {
    let [old, new, ours] = CLIENTS;
    for client in [old, new] {
        scene.row(
            client,
            "echo 'echo $((6 * 7))!' | $K run $N -i --image=$IMAGE --restart=Never -- sh => 42!",
        );
    }
    scene.row(new, "python terminal.py $K run tty -it --image=$IMAGE --restart=Never -- sh");
    scene.row(ours, "python terminal.py $K debug tty -it --image=$IMAGE -- sh");
    scene.row(
        ours,
        "$K debug tty --copy-to=copy --attach --image=$IMAGE -- cat /proc/1/comm => pause",
    );
    let file = scene.cluster.file("mark", "on the node");
    scene.row(
        ours,
        &format!(
            "$K debug node/{} --attach --image=$IMAGE -- cat /host{file} => on the node",
            scene.node
        ),
    );
}

fn proxy(scene: &Scene) {
    let api = scene.cluster.api_of(scene.follower);
    let path =
        |rest: &str| format!("/api/v1/namespaces/default/{}", rest.replace("POD", &scene.pod));
    let cases = [
        (Call::get(&path("services/host:web/proxy/")), 200, "ahoy"),
        (Call::post(&path("pods/POD/proxy/cgi-bin/echo?a=%20"), &json!(7)), 200, "POST a=%20 7"),
        (Call::get(&path("pods/POD:81/proxy/")), 503, "refused"),
        (Call::get(&path("pods/POD/portforward")), 400, "Upgrade request required"),
    ];
    for (call, status, words) in cases {
        let answer = api.send(&call);
        assert!(answer.status == status && answer.text().contains(words), "{call:?}: {answer:?}");
    }
}

type Pods = Api<k8s_openapi::api::core::v1::Pod>;
type Outcome = Result<(), Box<dyn std::error::Error>>;

fn with_input() -> AttachParams {
    AttachParams::default().container("main").stdin(true).stderr(false)
}

async fn kube_rs(pods: &Pods, pod: &str) -> Outcome {
    let mut copy = pods.exec(pod, ["sh", "-c", "cat >/www/copied; exit 5"], &with_input()).await?;
    let mut input = copy.stdin().ok_or("no input")?;
    input.write_all(b"by kube-rs").await?;
    input.shutdown().await?;
    let status = copy.take_status().ok_or("no status")?.await;
    assert_eq!(json!(status)["details"]["causes"][0]["message"], "5");
    let mut forward = pods.portforward(pod, &[9, 81]).await?;
    let mut web = forward.take_stream(81).ok_or("no stream")?;
    web.write_all(b"GET /copied HTTP/1.0\r\n\r\n").await?;
    let mut page = String::new();
    web.read_to_string(&mut page).await?;
    assert!(page.ends_with("by kube-rs"), "{page}");
    let closed = forward.take_error(9).ok_or("no error")?.await;
    assert!(closed.ok_or("no words")?.contains("refused"));
    assert_working("Rust: kube-rs 5.0", &["exec", "copy", "port-forward"]);
    Ok(())
}

/// Checks that sessions keep working alongside stalled ones, and that stalled sessions are cleaned up when their
/// clients die.
async fn crowd(pods: &Pods, scene: &Scene) -> Outcome {
    let began = Instant::now();
    let stalled: Vec<Child> = CLIENTS
        .iter()
        .cycle()
        .take(STALLED)
        .map(|client| {
            let mut child = scene.cat(client);
            let mut input = child.stdin.take().expect("a pipe");
            std::thread::spawn(move || std::io::copy(&mut std::io::repeat(0), &mut input));
            child
        })
        .collect();
    let params = with_input();
    let opening = (STALLED..SESSIONS).map(|_| pods.exec(&scene.pod, ["cat"], &params));
    let mut pipes = Vec::new();
    for mut session in futures_util::future::try_join_all(opening).await? {
        let (mut input, mut output) = session.stdin().zip(session.stdout()).ok_or("no pipes")?;
        input.write_u8(7).await?;
        assert_eq!(output.read_u8().await?, 7);
        pipes.push((session, input, output));
    }
    println!("{:.1?} for {SESSIONS} sessions", began.elapsed());
    scene.row("skiff", &format!("$K exec $POD -- pidof cat | wc -w => {SESSIONS}"));
    scene.row("skiff", "$K exec -i $POD -- cat <tree/noise | cmp - tree/noise");
    scene.wait_for_exec_count(SESSIONS);
    drop(pipes);
    for mut child in stalled {
        child.kill()?;
        child.wait()?;
    }
    // Ask Docker first: containerd 1.6 delays an exec by a second for each of many commands that exit as it starts.
    scene.wait_for_exec_count(0);
    scene.row("skiff", "$K exec $POD -- sh -c '! pidof cat'");
    Ok(())
}

/// Checks that clients exit when the agent or the server stops, and that new sessions work after a restart.
fn losses(scene: &mut Scene) {
    let succeeded = |mut child: Child| {
        wait::until("the client ends", UP_MAX, || {
            child.try_wait().expect("a child").ok_or_else(String::new)
        })
        .success()
    };
    let clients = CLIENTS.map(|client| scene.cat(client));
    scene.cluster.agent(&scene.node).kill();
    assert_eq!(clients.map(succeeded), [false; 3]);
    scene.cluster.add_agent(&scene.node);
    scene.wait_for_exec();
    let clients = CLIENTS.map(|client| scene.cat(client));
    assert!(scene.cluster.process(scene.follower).terminate(UP_MAX).success());
    // Skip the oldest kubectl: it uses SPDY, and treats a closed connection as success.
    assert_eq!(clients.map(succeeded)[1..], [false; 2]);
    scene.cluster.start_server_again(scene.follower);
    scene.cluster.wait_for_server(scene.follower);
    scene.wait_for_exec();
}

mod full {
    use super::*;

    #[test]
    fn sessions_survive_load_and_end_with_their_agent_or_server() {
        let mut scene = Scene::new();
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            timeout(2 * PODS_MAX, crowd(&scene.pods(), &scene))
                .await
                .expect("in time")
                .expect("every session answers");
        });
        losses(&mut scene);
    }
}
