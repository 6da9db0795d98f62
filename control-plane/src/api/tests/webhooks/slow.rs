//! Tests of the API server's behavior while a webhook is slow to respond.

use tokio::sync::Semaphore;

use super::*;
use crate::api::HEAVY_CONCURRENCY;

/// The webhook `held` sends one response per permit.
pub(super) static ANSWERS: Semaphore = Semaphore::const_new(0);

/// Waits until the webhook server has received `times` calls. Panics well before the webhook timeout.
async fn until_asked(hooked: &Hooked, times: usize) {
    let mut pace = tokio::time::interval(std::time::Duration::from_millis(10));
    let began = pace.tick().await;
    while hooked.asked.lock().unwrap().len() < times {
        assert!((pace.tick().await - began).as_secs() < 15, "too few calls");
    }
}

#[tokio::test]
async fn reviewed_pods_are_written_at_once_and_only_into_an_open_namespace() {
    let hooked = Hooked::new().await;
    let (server, api) = (&hooked.server, &hooked.server.api);
    let (heard, stop) = (crate::leader::LiveReports::default(), CancellationToken::new());
    let pki =
        crate::identity::pki::Pki::open(tempfile::tempdir().unwrap().path(), &Default::default());
    tokio::spawn(crate::leader::run(
        api.store.clone(),
        api.hub.clone(),
        heard,
        pki.unwrap().into(),
        stop,
    ));
    let more = json!({"rules": rules("CREATE", "pods"), "timeoutSeconds": 30});
    hooked.install("validating", "held", more).await.is(201);
    server.post(DEPLOYMENTS, deployment("d")).await.is(201);
    let pods = || api.store.state().list(Kind::Pod, None).count();
    ANSWERS.add_permits(1);
    until_asked(&hooked, 2).await;
    assert_eq!(pods(), 1, "the first pod does not wait for the second");
    server.delete("/api/v1/namespaces/shop", Value::Null).await.is(200);
    ANSWERS.add_permits(1);
    hooked.until(Kind::ReplicaSet, "observedGeneration").await;
    assert_eq!(pods(), 1, "the second pod comes too late");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_writes_that_wait_for_a_webhook_hold_up_no_others() {
    let hooked = Arc::new(Hooked::new().await);
    let more = json!({"rules": rules("CREATE", "pods"), "timeoutSeconds": 4});
    hooked.install("validating", "hang", more).await.is(201);
    let large = |mut object: Value| {
        object["metadata"]["annotations"] = json!({"a": "x".repeat(65 << 10)});
        object
    };
    let (began, mut waiting) = (std::time::Instant::now(), tokio::task::JoinSet::new());
    for _ in 0..HEAVY_CONCURRENCY {
        let hooked = Arc::clone(&hooked);
        waiting.spawn(async move { hooked.server.post(PODS, large(pod("p"))).await.code });
    }
    until_asked(&hooked, HEAVY_CONCURRENCY).await;
    hooked.server.post(CONFIG_MAPS, large(config_map("a"))).await.is(201);
    let took = began.elapsed();
    assert_eq!(waiting.join_all().await, [500; HEAVY_CONCURRENCY]);
    assert!(took.as_secs() < 4, "it waited for the webhook's time-out");
}
