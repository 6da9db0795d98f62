//! Tests of image pulls: credentials, unresponsive registries, and the status reported during a pull.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use serde_json::{Value, json};

use super::rig::{Rig, pod};
use crate::runtime::simulated::Images;
use crate::runtime::{Runtime as _, RuntimeOperation};

/// A pull secret for one registry.
fn secret(password: &str) -> Value {
    let auths = json!({"reg.local": {"username": "u", "password": password}});
    let config = json!({ "auths": auths }).to_string();
    json!({"data": {".dockerconfigjson": STANDARD.encode(config)}})
}

fn private_pod(secrets: Value) -> Value {
    let mut pod = pod("web", json!([{"name": "a", "image": "reg.local/web:1"}]));
    pod["spec"]["imagePullSecrets"] = secrets;
    pod
}

#[tokio::test(start_paused = true)]
async fn every_login_that_fits_is_tried() {
    let rig = Rig::new(Images::private("reg.local/web:1", "right"));
    rig.servers.put("secrets/shop/old", secret("wrong"));
    rig.servers.put("secrets/shop/new", secret("right"));
    rig.apply(private_pod(json!([{"name": "old"}, {"name": "gone"}, {"name": "new"}])));
    rig.until_status("web", "Running", |_| true).await;
    assert_eq!(rig.sim.calls(RuntimeOperation::PullImage), 2, "one for each login");
    rig.until_event("FailedToRetrieveImagePullSecret", "(gone)").await;
    rig.until_event("Pulled", "Image size: 1048576 bytes.").await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_names_the_logins_and_no_password() {
    let rig = Rig::new(Images::private("reg.local/web:1", "right"));
    rig.servers.put("secrets/shop/old", secret("wrong"));
    rig.apply(private_pod(json!([{"name": "old"}])));
    let words = "authentication required (with the login for reg.local of secret \"old\")";
    rig.until_event("Failed", words).await;
    assert!(!rig.has_words("wrong"));
}

#[tokio::test(start_paused = true)]
async fn a_pull_that_takes_long_says_how_far_it_is_and_holds_up_nobody_else() {
    let rig = Rig::new(Images::remote(["slow.local/web:1"]));
    rig.sim.hold(RuntimeOperation::PullImage);
    rig.apply(pod("web", json!([{"name": "a", "image": "slow.local/web:1"}])));
    rig.until_event("Pulling", "has not sent anything yet").await;
    rig.after(Duration::from_secs(3600)).await;
    let told = rig.events("Pulling");
    assert!((2..10).contains(&told), "{told} in an hour");
    rig.sim.release(RuntimeOperation::PullImage);
    rig.until_status("web", "Running", |_| true).await;
}

#[tokio::test(start_paused = true)]
async fn the_disk_does_not_fill_while_images_come_and_go() {
    const DISK: u32 = 20;
    let names: Vec<String> = (0..60).map(|number| format!("reg.local/web:{number}")).collect();
    let registry = names.iter().map(|name| (name.clone(), None)).collect();
    let rig = Rig::new(Images::Only { here: [].into(), registry });
    rig.sim.set_disk(DISK);
    let back = "reg.local/web:0".to_owned();
    rig.servers.needed_images.lock().unwrap().insert(back.clone());
    for (number, image) in names.iter().enumerate() {
        let name = format!("pod-{number}");
        rig.apply(pod(&name, json!([{"name": "a", "image": image}])));
        rig.until_status(&name, "Running", |_| true).await;
        let stock = rig.sim.images().await.unwrap();
        let share = stock.images.len() * 100 / DISK as usize;
        assert!(share <= 85, "{share} % after {image}");
        let names = stock.images.iter().flat_map(|image| &image.names);
        assert!(names.into_iter().any(|name| *name == back), "a way back stays");
        rig.delete(&name);
        rig.until("the pod is gone", || !rig.servers.has(&name)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_waits_for_an_image_starts_when_it_is_loaded() {
    let rig = Rig::new(Images::remote([]));
    rig.apply(pod("web", json!([{"name": "a", "image": "web:1"}])));
    // Wait until the pull backoff has grown to several minutes.
    rig.after(Duration::from_secs(1000)).await;
    let tries = rig.sim.calls(RuntimeOperation::PullImage);
    let archive = stream::iter([Ok(Bytes::from_static(b"web:1"))]);
    let loaded = rig.loader.as_ref().unwrap().load(archive.boxed()).await;
    assert_eq!(loaded.unwrap(), ["web:1"]);
    rig.after(Duration::from_secs(2)).await;
    assert_eq!(rig.status("web")["phase"], "Running");
    assert_eq!(rig.sim.calls(RuntimeOperation::PullImage), tries, "nobody was asked for it");
}
