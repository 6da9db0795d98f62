//! Measures how fast one agent starts pods, compared with calling Docker directly: two creates and two
//! starts per pod, with at most two pods in flight per core.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig, NetworkCreateRequest};
use bollard::query_parameters::{CreateContainerOptions, StartContainerOptions};
use serde_json::json;
use skiff_tests::api::Call;
use skiff_tests::cluster::{Cluster, condition};
use skiff_tests::docker::{DockerCli, INSTANCE_LABEL};
use skiff_tests::wait;
use tokio::sync::Semaphore;

use crate::machine;
use crate::report::Row;

const ROUNDS: usize = 7;
/// The Deployment is scaled from one pod to this many.
const PODS: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(300);
const IMAGE: &str = "skiff-bench/busybox:1";
/// The instance label value for the direct Docker rounds, by which their containers are found and removed.
const RAW: &str = "skiff-bench-raw";

/// Runs the benchmark and returns its result rows.
pub(crate) fn rows() -> Vec<Row> {
    let docker = DockerCli::default();
    docker.busybox_image(IMAGE);
    // Remove the leftovers of an interrupted run.
    docker.remove(&format!("{INSTANCE_LABEL}={RAW}"));
    let (mut skiff, mut raw, mut ratio) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        // Alternate between the two, so that background noise affects both equally.
        let ours = PODS_STARTED / by_skiff().as_secs_f64();
        let theirs = PODS_STARTED / by_docker().as_secs_f64();
        docker.remove(&format!("{INSTANCE_LABEL}={RAW}"));
        skiff.push(ours);
        raw.push(theirs);
        ratio.push(ours / theirs);
    }
    vec![
        Row::new("scale 1 to 50, one agent", "pods/s", &skiff),
        Row::new("the Engine alone, two containers per pod", "pods/s", &raw),
        Row::new("ratio", "", &ratio).at_least(0.85),
    ]
}

/// The number of pods started in a timed round: `PODS` minus the initial one.
const PODS_STARTED: f64 = 49.0;

/// Scales a Deployment from 1 to 50 and waits until all are Ready.
fn by_skiff() -> Duration {
    let cluster = Cluster::with_agents(1);
    let api = cluster.api();
    let container = json!({"name": "main", "image": IMAGE, "command": ["/bin/sleep", "3600"]});
    let spec = json!({"terminationGracePeriodSeconds": 0, "containers": [container]});
    let labels = json!({"app": "many"});
    let deployment = json!({
        "metadata": {"name": "many"},
        "spec": {
            "replicas": 1,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    });
    api.create("/apis/apps/v1/namespaces/default/deployments", &deployment);
    assert_eq!(cluster.wait_for_pods("default", "app=many", 1).len(), 1);

    let began = Instant::now();
    let scale = "/apis/apps/v1/namespaces/default/deployments/many/scale";
    let answer = api.send(&Call::merge(scale, &json!({"spec": {"replicas": PODS}})));
    assert_eq!(answer.status, 200, "{}", answer.text());
    wait::until("50 pods are Ready", TIMEOUT, || {
        let pods = cluster.pods("default", "app=many");
        let ready = pods.iter().filter(|pod| condition(pod, "Ready") == "True").count();
        if ready == PODS { Ok(()) } else { Err(format!("{ready} are Ready")) }
    });
    began.elapsed()
}

/// Times a sandbox and a container for each pod through Docker's API directly.
fn by_docker() -> Duration {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let docker = Docker::connect_with_local_defaults().expect("connect to Docker");
        let network = NetworkCreateRequest {
            // Use a unique name, because Docker may have failed to remove the network of an earlier round.
            name: format!("{RAW}-{}", began_at()),
            labels: Some([(INSTANCE_LABEL.to_owned(), RAW.to_owned())].into()),
            ..NetworkCreateRequest::default()
        };
        let name: Arc<str> = network.name.as_str().into();
        docker.create_network(network).await.expect("create a network");
        let began = Instant::now();
        let in_flight = Arc::new(Semaphore::new(machine::cores() * 2));
        let pods: Vec<_> = (1..PODS)
            .map(|_| {
                let (docker, in_flight) = (docker.clone(), Arc::clone(&in_flight));
                let network = Arc::clone(&name);
                tokio::spawn(async move {
                    let _permit = in_flight.acquire().await.expect("the semaphore is never closed");
                    let sandbox = start(&docker, IMAGE, &network).await;
                    start(&docker, IMAGE, &format!("container:{sandbox}")).await;
                })
            })
            .collect();
        for pod in pods {
            pod.await.expect("Docker starts the containers");
        }
        began.elapsed()
    })
}

/// The current Unix time in milliseconds, which is unique for each round.
fn began_at() -> u128 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.expect("after 1970").as_millis()
}

/// Creates and starts a container, and returns its id.
pub(crate) async fn start(docker: &Docker, image: &str, network: &str) -> String {
    let host_config =
        HostConfig { network_mode: Some(network.to_owned()), ..HostConfig::default() };
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["/bin/sleep".to_owned(), "3600".to_owned()]),
        labels: Some([(INSTANCE_LABEL.to_owned(), RAW.to_owned())].into()),
        host_config: Some(host_config),
        ..ContainerCreateBody::default()
    };
    let options = CreateContainerOptions::default();
    let created = docker.create_container(Some(options), body).await.expect("create");
    let options = StartContainerOptions::default();
    docker.start_container(&created.id, Some(options)).await.expect("start");
    created.id
}
