//! Runs programs in a pod's network namespace, so that their requests take the same path as a pod's.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

use skiff_tests::api::Api;
use skiff_tests::cluster::{Cluster, condition, summary, text};
use skiff_tests::{given, wait};

/// The API path of the pods in namespace `default`.
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
const READY_MAX: Duration = Duration::from_secs(60);

/// An idle pod on a node, in whose network namespace local programs can run.
pub(crate) struct ClientPod {
    pid: String,
}

impl ClientPod {
    /// Creates the pod on node `number` and waits until it is ready.
    pub(crate) fn on(cluster: &Cluster, number: usize) -> Self {
        let mut pod = given::pod(&format!("view-{number}"), given::FOREVER);
        pod["spec"]["nodeName"] = format!("{}-{number}", cluster.prefix).into();
        let api = cluster.api();
        let pod = api.create(PODS, &pod);
        wait_until_ready(&api, &text(&pod["metadata"]["name"]));
        let containers = cluster.containers_of(&pod);
        let container = containers.first().expect("the pod has a container");
        Self { pid: cluster.docker.inspect(container, "{{.State.Pid}}") }
    }

    /// A command that runs `program` in the pod's network namespace.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        let network = format!("--net=/proc/{}/ns/net", self.pid);
        command.args([&network, "--"]).arg(program);
        command
    }
}

/// Waits until a pod is ready, and returns the Unix time of that observation in milliseconds.
pub(crate) fn wait_until_ready(api: &Api, name: &str) -> u64 {
    wait::closely(&format!("{name} is ready"), READY_MAX, || {
        let pod = api.get(&format!("{PODS}/{name}"));
        if condition(&pod, "Ready") == "True" { Ok(()) } else { Err(summary(&pod)) }
    });
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0))
}
