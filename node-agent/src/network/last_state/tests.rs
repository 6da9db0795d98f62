use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use skiff_api::{Kind, Revision};
use skiff_client::Event;

use super::*;

#[tokio::test]
async fn the_catalog_comes_back_whole_but_without_its_revision() {
    let dir = tempfile::tempdir().unwrap();
    let state = LastState::new(dir.path(), "c");
    let meta = json!({"name": "web", "namespace": "d",
        "labels": {"kubernetes.io/service-name": "web"}});
    let service = json!({"metadata": meta,
        "spec": {"clusterIP": "10.43.0.9", "sessionAffinity": "ClientIP", "ports": [{"port": 80}]}});
    let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": [{"port": 8080}],
        "endpoints": [{"addresses": ["10.42.0.2"]}]});
    let node = json!({"metadata": {"name": "n"}, "spec": {"podCIDR": "10.42.0.0/24"},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
    let mut catalog = Catalog::default();
    catalog.apply(Kind::Service, Event::Applied(service));
    catalog.apply(Kind::EndpointSlice, Event::Applied(slice));
    catalog.apply(Kind::Node, Event::Applied(node));
    assert_eq!(catalog.slices().count(), 1);
    catalog.revision = Revision(7);
    let saved = SavedNetwork { settings: Settings::default(), catalog: (&catalog).into() };
    state.network.store(saved).await.unwrap();
    (catalog.synced, catalog.revision) = (true, Revision(0));
    assert_eq!(state.network().await, Some((Settings::default(), catalog)));
}

#[tokio::test]
async fn secrets_are_saved_at_the_end_and_only_the_owner_can_read_them() {
    let dir = tempfile::tempdir().unwrap();
    let state = LastState::new(dir.path(), "c");
    let (shown, seen) = watch::channel(Arc::default());
    state.save_gateway(seen);
    let name = ("d".into(), "s".into());
    let objects = Objects {
        ingresses: vec![skiff_api::typed(&json!({"metadata": {"name": "i"}})).unwrap()],
        classes: vec![skiff_api::typed(&json!({"metadata": {"name": "c"}})).unwrap()],
        secrets: [(Clone::clone(&name), Ok((b"crt".into(), b"key".into())))].into(),
        passwords: [(name, Err("missing".into()))].into(),
        synced: true,
    };
    shown.send_replace(Arc::new(objects.clone()));
    state.finish().await;
    assert_eq!(state.gateway().await, Some(objects));
    let mode = fs::metadata(&state.gateway.path).unwrap().permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);
    state.delete_gateway_file();
    assert_eq!(state.gateway().await, None);
}

#[tokio::test]
async fn a_missing_damaged_or_foreign_file_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastState::new(dir.path(), "ours").network;
    let why = || file.read::<String>().unwrap_err().to_string();
    assert!(why().contains("cannot read the file"));
    file.store("good").await.unwrap();
    let good = fs::read_to_string(&file.path).unwrap();
    for (text, expected) in [
        (String::new(), "damaged"),
        ("\0\0\n\0".into(), "damaged"),
        (good.replace("good\"", "go"), "damaged"),
        (good.replace("good", "mood"), "damaged"),
        (good.replace("\"format\":1", "\"format\":0"), "format 0"),
        (good.replace("ours", "theirs"), "cluster theirs"),
    ] {
        fs::write(&file.path, &text).unwrap();
        assert!(why().contains(expected), "{text}: {}", why());
    }
}

#[tokio::test(start_paused = true)]
async fn constant_change_costs_one_write_a_second_and_no_change_costs_none() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastState::new(dir.path(), "c").network;
    let (shown, seen) = watch::channel(Arc::new(0));
    let (writes, stop) = (AtomicUsize::new(0), CancellationToken::new());
    let saved = |value: &u32| {
        writes.fetch_add(1, Ordering::Relaxed);
        Some(*value)
    };
    let churn = async {
        // The value changes for ten seconds, then stays the same for ten seconds.
        for step in 1..=2000 {
            shown.send_replace(Arc::new(step.min(1000)));
            sleep(Duration::from_millis(10)).await;
        }
        stop.cancel();
    };
    tokio::join!(save_changes(&file, seen, saved, &stop), churn);
    assert!((10..=12).contains(&writes.into_inner()));
    assert_eq!(file.read::<u32>().unwrap(), 1000);
    assert_eq!(pause(1_000_000), Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_taken_back_after_a_failed_write_ends_the_retries() {
    let dir = tempfile::tempdir().unwrap();
    let file = LastState::new(dir.path(), "c").network;
    let (shown, seen) = watch::channel(Arc::new(1));
    let stop = CancellationToken::new();
    let obstacle = file.path.with_extension("tmp");
    let fault = async {
        sleep(PAUSE.1).await;
        fs::create_dir(&obstacle).unwrap();
        for value in [2, 1] {
            shown.send_replace(Arc::new(value));
            sleep(2 * PAUSE.1).await;
        }
        fs::remove_dir(&obstacle).unwrap();
        shown.send_replace(Arc::new(3));
        stop.cancel();
    };
    let saving = save_changes(&file, seen, |value: &u32| Some(*value), &stop);
    tokio::join!(saving, fault);
    assert_eq!(file.read::<u32>().unwrap(), 3);
}
