//! `demo spark`: runs Spark's Pi example in cluster mode, next to the shop. The commands follow Spark's guide "Running
//! Spark on Kubernetes".

use std::process::Command;

use super::cluster::Cluster;
use super::{PODS, title, wait_for_shop};
use crate::shell::{self, Done, TaskError, command, read, say};
use crate::{clients, plan, sudo};

const IMAGE: &str = "skiff-demo/spark:4.3";

/// Installs Spark (500 MB) and builds its image from this machine's Java and Python.
pub(super) fn prepare() -> Done {
    clients::common()?;
    clients::spark()?;
    if plan::is_dry_run() {
        return Ok(());
    }
    let mut make = command("bash", ["xtask/src/demo/spark/image.sh", IMAGE]);
    sudo::run(make.arg(shell::target_dir().join("clients/spark/pyspark")))
}

pub(super) fn show(cluster: &mut Cluster) -> Done {
    title("The shop: services that are peers");
    cluster.show(&["apply", "-f", "manifests/shop"])?;
    wait_for_shop(cluster, PODS)?;

    title(
        "Spark: a driver that creates its own executors, using a ServiceAccount with the edit role",
    );
    cluster.show_kubectl(&["create", "serviceaccount", "spark"])?;
    let binding =
        "create clusterrolebinding spark-role --clusterrole=edit --serviceaccount=default:spark";
    cluster.show_kubectl(&binding.split(' ').collect::<Vec<_>>())?;
    submit(cluster)?;
    cluster.until("the driver has created two executors", &["get", "pods"], |pods| {
        pods.column("STATUS") == ["Running"; 3]
    })?;
    cluster.show(&["get", "pods", "-A", "-o", "wide"])?;
    let executors = cluster.read(&["get", "pods", "-l", "spark-role=executor", "-o", "name"])?;
    cluster.until("the executors have exited with the driver", &["get", "pods"], |pods| {
        pods.column("STATUS") == ["Completed"]
    })?;
    cluster.show(&["history", executors.lines().next().unwrap_or_default()])?;
    let log = cluster.read(&["logs", "spark-pi"])?;
    let result = log.lines().find(|line| line.starts_with("Pi is roughly"));
    result
        .map(say)
        .ok_or_else(|| TaskError::Missing(format!("the driver's log has no result:\n{log}")))
}

fn submit(cluster: &Cluster) -> Done {
    let line = format!(
        "--master k8s://https://{} --deploy-mode cluster --name spark-pi \
         --conf spark.executor.instances=2 \
         --conf spark.kubernetes.container.image={IMAGE} \
         --conf spark.kubernetes.authenticate.driver.serviceAccountName=spark \
         --conf spark.kubernetes.driver.pod.name=spark-pi \
         --conf spark.kubernetes.submission.waitAppCompletion=false \
         local:///opt/spark/examples/src/main/python/pi.py",
        super::cluster::address(0)
    );
    say(&format!("$ spark-submit {line}"));
    let home = shell::target_dir().join("clients/spark/pyspark");
    let mut submit = Command::new(home.join("bin/spark-submit"));
    read(
        submit
            .args(line.split(' '))
            .env("SPARK_HOME", &home)
            .env("KUBECONFIG", cluster.kubeconfig(0)),
    )
    .map(drop)
}
