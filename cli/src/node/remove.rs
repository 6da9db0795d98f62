//! `skiff node remove`: deletes a Node, and with it the right of its machine to anything.

use serde_json::Value;
use skiff_api::{Key, Kind};
use skiff_client::{DeleteOptions, ListOptions};

use crate::args::RemoveNodeArgs;
use crate::connect::Cluster;
use crate::error::CliError;
use crate::{json, print, volume};

/// Pods that are named one by one; of more only the number is said.
const NAMED_MAX: usize = 10;

/// Runs the verb.
pub(super) async fn run(cluster: &Cluster, args: &RemoveNodeArgs) -> Result<(), CliError> {
    let name = args.node.strip_prefix("node/").unwrap_or(&args.node);
    let key = Key::cluster(Kind::Node, name);
    let _: Value = cluster.client.get(&key).await?;
    let options = ListOptions::field(format!("spec.nodeName={name}"));
    let mut pods = consequences(&cluster.client.list(Kind::Pod, None, &options).await?.items);

    pods.extend(
        Box::pin(volume::kept_on(cluster, name))
            .await
            .map(|line| format!("  {line}\n")),
    );
    if !args.yes {
        return print::text(&format!(
            "node/{name} would be removed, and its machine locked out.\n{pods}\
             Nothing was changed; --yes does it. To move its pods gently first: skiff drain {name}\n"
        ));
    }
    let _: Value = cluster
        .client
        .delete(&key, &DeleteOptions::default())
        .await?;
    print::text(&format!("node/{name} removed\n{pods}"))?;
    print::note(
        "Its machine is locked out within seconds; `skiff node clean` there removes what is left. With a join token that is still good it could come \
         back: see `skiff token list`.",
    );
    Ok(())
}

/// What becomes of the pods of a node that goes, in some lines.
fn consequences(pods: &[Value]) -> String {
    let is_over = |pod: &&Value| {
        let phase = json::text(pod, "/status/phase");
        !matches!(phase, "Succeeded" | "Failed")
    };
    let running = pods.iter().filter(is_over);
    let (owned, alone): (Vec<&Value>, Vec<&Value>) =
        running.partition(|pod| json::controller(pod).is_some());
    let mut text = String::new();
    if !owned.is_empty() {
        text += &format!("  started elsewhere: {}\n", count(owned.len()));
    }
    if !alone.is_empty() {
        let names = alone.iter().take(NAMED_MAX);
        let names: Vec<String> = names
            .map(|pod| format!("{}/{}", json::namespace(pod), json::name(pod)))
            .collect();
        let more = if alone.len() > names.len() {
            ", …"
        } else {
            ""
        };
        text += &format!(
            "  gone for good, since nothing makes them anew: {} ({}{more})\n",
            count(alone.len()),
            names.join(", ")
        );
    }
    text
}

fn count(pods: usize) -> String {
    match pods {
        1 => "1 pod".to_owned(),
        pods => format!("{pods} pods"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn it_is_said_what_becomes_of_the_pods() {
        let pod = |name: &str, owned: bool, phase: &str| {
            let owners = json!([{"kind": "ReplicaSet", "name": "r", "controller": true}]);
            let owners = if owned { owners } else { json!([]) };
            json!({"metadata": {"namespace": "d", "name": name, "ownerReferences": owners},
                "status": {"phase": phase}})
        };
        let pods = [
            pod("a", true, "Running"),
            pod("b", true, "Pending"),
            pod("solo", false, "Running"),
            pod("done", false, "Succeeded"),
        ];
        assert_eq!(
            consequences(&pods),
            "  started elsewhere: 2 pods\n  \
             gone for good, since nothing makes them anew: 1 pod (d/solo)\n"
        );
        assert_eq!(consequences(&pods[3..]), "");
    }
}
