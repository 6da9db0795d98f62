//! Measures the pod start rate: a sandbox and a container started through the runtime, compared with the same two
//! creates and starts sent directly to Docker. The two variants alternate within one run, because the speed of a shared
//! machine varies from minute to minute.
//!
//! Usage: `cargo run -p skiff-node-agent --example start_rate -- IMAGE [PODS] [ROUNDS]`. The image must contain
//! `/bin/sleep`. The pause image is required: an earlier pod or this program creates it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bollard::Docker;
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, ListContainersOptionsBuilder, RemoveContainerOptionsBuilder,
    StartContainerOptions,
};
use futures_util::{StreamExt, TryStreamExt, stream};
use skiff_node_agent::runtime::docker::{DockerConfig, DockerRuntime};
use skiff_node_agent::runtime::{
    Container, ContainerSpec, NetworkSpec, PodRef, Runtime, SandboxSpec,
};

type AnyError = Box<dyn std::error::Error>;

const INSTANCE: &str = "skiff-start-rate";

#[tokio::main]
#[expect(clippy::print_stdout, reason = "prints the benchmark results")]
async fn main() -> Result<(), AnyError> {
    let mut args = std::env::args().skip(1);
    let image = args.next().ok_or("usage: start_rate IMAGE [PODS] [ROUNDS]")?;
    let pods = args.next().map_or(Ok(24), |text| text.parse())?;
    let rounds: u32 = args.next().map_or(Ok(3), |text| text.parse())?;
    let in_flight = 2 * std::thread::available_parallelism()?.get();

    let config = DockerConfig { instance: INSTANCE.to_owned(), ..DockerConfig::new("bench") };
    let runtime = DockerRuntime::connect(config)?;
    let network = runtime.prepare(&network_spec()?).await?.name;
    let docker = Docker::connect_with_unix_defaults()?;
    let result = async {
        println!("{pods} pods, {in_flight} starts in flight; pods per second");
        println!("round    raw  skiff  ratio");
        for round in 1..=rounds {
            let raw = raw(&docker, &image, &network, pods, in_flight).await?;
            clean(&docker).await?;
            let skiff = skiff(&runtime, &image, pods, in_flight).await?;
            clean(&docker).await?;
            let rate = |took: Duration| f64::from(pods) / took.as_secs_f64();
            let (raw, skiff) = (rate(raw), rate(skiff));
            println!("{round:>5} {raw:>6.2} {skiff:>6.2} {:>6.2}", skiff / raw);
        }
        Ok::<_, AnyError>(())
    }
    .await;
    clean(&docker).await?;
    docker.remove_network(&network).await?;
    result
}

fn network_spec() -> Result<NetworkSpec, AnyError> {
    Ok(NetworkSpec { subnet: "10.250.0.0/22".parse()?, mtu: 1500 })
}

/// Starts the pods through the runtime and returns the elapsed time.
async fn skiff(
    runtime: &DockerRuntime,
    image: &str,
    pods: u32,
    in_flight: usize,
) -> Result<Duration, AnyError> {
    let begun = Instant::now();
    stream::iter(0..pods)
        .map(|n| async move {
            let uid = format!("{n:08}-uid");
            let pod =
                PodRef { namespace: "b".into(), name: format!("p{n}").into(), uid: uid.into() };
            let sandbox = runtime.run_sandbox(&SandboxSpec::new(pod.clone())).await?;
            let container = Container { pod, name: "c".into(), attempt: 0 };
            let mut spec = ContainerSpec::new(container, sandbox, image);
            spec.entrypoint = Some(vec!["/bin/sleep".into(), "1000".into()]);
            let id = runtime.create_container(&spec).await?;
            runtime.start_container(&id).await
        })
        .buffer_unordered(in_flight)
        .try_collect::<Vec<()>>()
        .await?;
    Ok(begun.elapsed())
}

/// Starts the same two containers per pod directly in Docker, with minimal settings. Returns the elapsed time.
async fn raw(
    docker: &Docker,
    image: &str,
    network: &str,
    pods: u32,
    in_flight: usize,
) -> Result<Duration, AnyError> {
    let begun = Instant::now();
    stream::iter(0..pods)
        .map(|n| async move {
            let sandbox = start(docker, format!("{INSTANCE}-s{n}"), "skiff/pause:1", None, network);
            let sandbox = sandbox.await?;
            let command = Some(vec!["/bin/sleep".to_owned(), "1000".to_owned()]);
            let join = format!("container:{sandbox}");
            start(docker, format!("{INSTANCE}-c{n}"), image, command, &join).await.map(drop)
        })
        .buffer_unordered(in_flight)
        .try_collect::<Vec<()>>()
        .await?;
    Ok(begun.elapsed())
}

async fn start(
    docker: &Docker,
    name: String,
    image: &str,
    entrypoint: Option<Vec<String>>,
    network: &str,
) -> Result<String, bollard::errors::Error> {
    let options = CreateContainerOptionsBuilder::default().name(&name).build();
    let host = HostConfig { network_mode: Some(network.to_owned()), ..HostConfig::default() };
    let body = ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint,
        labels: Some(HashMap::from([("io.skiff.instance".to_owned(), INSTANCE.to_owned())])),
        host_config: Some(host),
        ..ContainerCreateBody::default()
    };
    let created = docker.create_container(Some(options), body).await?.id;
    docker.start_container(&created, None::<StartContainerOptions>).await?;
    Ok(created)
}

/// Removes all containers of this benchmark.
async fn clean(docker: &Docker) -> Result<(), AnyError> {
    let filters = HashMap::from([("label", vec![format!("io.skiff.instance={INSTANCE}")])]);
    let all = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
    for container in docker.list_containers(Some(all)).await? {
        let force = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
        docker.remove_container(&container.id.unwrap_or_default(), Some(force)).await?;
    }
    Ok(())
}
