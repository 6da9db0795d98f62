//! Tests that a new pod starts only after its NetworkPolicies are enforced.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_api::Kind;
use skiff_client::Event;
use skiff_network::rules::Policies;

use super::rig::{Rig, pod};
use crate::runtime::simulated::Images;
use crate::runtime::{Runtime as _, RuntimeOperation};

/// A NetworkPolicy that denies all ingress to pods labeled `app=web`.
fn policies() -> Policies {
    let policy = json!({"metadata": {"namespace": "shop", "name": "p"},
        "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"]}});
    let mut policies = Policies::default();
    policies.apply(Kind::NetworkPolicy, Event::Applied(policy));
    policies
}

fn labelled(name: &str) -> serde_json::Value {
    let mut pod = pod(name, json!([{"name": "a", "image": "shop:1"}]));
    pod["metadata"]["labels"] = json!({"app": name});
    pod
}

impl Rig {
    /// Simulates the rule syncer applying the nftables rules for the pods that the agent has registered.
    fn enforce(&self) {
        let mut policies = policies();
        policies.set_own(self.enforcement.own.borrow().clone());
        let policies = Some(Arc::new(policies));
        self.enforcement.enforced.send_replace(policies);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_starts_once_its_policies_are_enforced() {
    let rig = Rig::new(Images::All);
    rig.enforcement.policies.send_replace(policies().into());
    rig.apply(labelled("web"));
    rig.until("the syncer is told of the pod", || !rig.enforcement.own.borrow().is_empty()).await;
    let sandbox = rig.sim.list().await.unwrap().sandboxes.remove(0);
    let own = rig.enforcement.own.borrow().clone();
    assert_eq!(Some(own["uid-web"].address.into()), sandbox.ip);
    rig.after(Duration::from_secs(2)).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 0, "not before that");
    rig.enforce();
    rig.until_status("web", "Running", |_| true).await;

    // A pod whose sandbox is recreated also waits until its policies are enforced.
    rig.enforcement.enforced.send_replace(None);
    rig.kill_sandbox().await;
    rig.until("a sandbox is made anew", || rig.sim.calls(RuntimeOperation::CreateSandbox) == 2)
        .await;
    rig.after(Duration::from_secs(2)).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1);
    rig.enforce();
    rig.until("it runs again", || rig.sim.calls(RuntimeOperation::StartContainer) == 2).await;
}

#[tokio::test(start_paused = true)]
async fn only_pods_that_a_policy_selects_wait_and_for_as_long_as_it_takes() {
    let rig = Rig::new(Images::All);
    rig.enforcement.policies.send_replace(policies().into());
    rig.apply(labelled("other"));
    rig.apply(labelled("web"));
    rig.until_status("other", "Running", |_| true).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1);
    rig.until_event("NetworkNotReady", "the nftables rules for the pod are not in effect").await;
    rig.after(Duration::from_secs(60)).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 1);
    rig.enforce();
    rig.until_status("web", "Running", |_| true).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_of_a_clone_waits_for_an_egress_policy() {
    let rig = Rig::new(Images::All);
    let mut pod = labelled("web");
    pod["spec"]["priorityClassName"] = skiff_node_contract::compose::CLONE_CLASS.into();
    rig.apply(pod);
    rig.until_event("NetworkNotReady", "no NetworkPolicy limits its egress").await;
    assert_eq!(rig.sim.calls(RuntimeOperation::StartContainer), 0);
}
