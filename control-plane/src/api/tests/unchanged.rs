//! Tests that a write that changes nothing changes no revision: for every kind, and for the objects and statuses that
//! controllers write.

use skiff_api::{Key, Kind, Resource, Scope, Subresource, json, manifest};
use skiff_engine::controllers::controllers;

use super::*;

/// More passes than the controllers need to converge.
const PASSES_MAX: usize = 50;

impl Server {
    /// Runs the controllers until they converge.
    async fn settle(&self) {
        let store = &self.api.store;
        for _ in 0..PASSES_MAX {
            let before = store.state().revision();
            for controller in controllers() {
                for key in (controller.resync)(&store.state()) {
                    let pass =
                        (controller.reconcile)(&store.state(), &key, &mut crate::util::stamper());
                    if !pass.writes.is_empty() {
                        store.propose(pass.writes).await.unwrap();
                    }
                }
            }
            if store.state().revision() == before {
                return;
            }
        }
        panic!("the controllers do not converge");
    }

    async fn apply_every_kind(&self) {
        for document in manifest::parse("", include_str!("every_kind.yaml")).unwrap() {
            let path = match document.known_kind() {
                Some(kind) => path(&Key::new(kind, "shop", document.name().unwrap())),
                None => "/apis/unchanged.test/v1/namespaces/shop/samples/a".to_owned(),
            };
            let answer = self.apply(&path, "fieldManager=test", document.value.to_string()).await;
            assert!(answer.code < 300, "{path}: {}", answer.body);
        }
    }
}

fn path(key: &Key) -> String {
    let info = key.kind.info();
    let root = match info.group {
        "" => "/api/v1".to_owned(),
        group if key.kind.is_custom() => format!("/apis/{group}/v1"),
        _ => format!("/apis/{}", info.api_version()),
    };
    match info.scope {
        Scope::Cluster => format!("{root}/{}/{}", info.plural, key.name),
        Scope::Namespaced => {
            format!("{root}/namespaces/{}/{}/{}", key.namespace, info.plural, key.name)
        }
    }
}

#[tokio::test]
async fn a_write_that_changes_nothing_keeps_the_revision() {
    use Subresource::{Approval, EphemeralContainers, Resize, Scale, Status};
    let server = Server::new().await;
    server.apply_every_kind().await;
    server.settle().await;
    let state = server.api.store.state();
    let can_be_created = |kind: &Kind| match kind.info().group {
        "storage.k8s.io" => *kind == Kind::StorageClass,
        "flowcontrol.apiserver.k8s.io" => false,
        _ => crate::api::derived::Derived::of(*kind).is_none(),
    };
    for kind in Kind::all().filter(can_be_created) {
        assert!(state.list(kind, None).next().is_some(), "every_kind.yaml has no {kind}");
    }

    server.apply_every_kind().await;
    let mut changes = Vec::new();
    let mut compare = |how: &str, was: &Value, is: Answer| {
        if is.body != *was {
            changes.push(format!("{how}\n{was}\n{}", is.body));
        }
    };
    for object in state.objects() {
        let (kind, whole) = (object.kind(), path(object.key()));
        compare("apply", &object.to_value(), server.get(&whole).await);
        let parts = [Status, Scale, Approval, Resize, EphemeralContainers]
            .into_iter()
            .filter(|part| !kind.is_custom() && Resource::from(kind).has(*part));
        for path in parts.map(|part| format!("{whole}/{}", part.path())).chain([whole.clone()]) {
            let read = server.get(&path).await.is(200);
            compare(&path, &read, server.patch(&path, "merge-patch", json!({})).await);
            compare(&path, &read, server.put(&path, read.clone()).await);
            if !kind.is_custom() && read["kind"] != "Scale" {
                // A Go client omits zeros and empty maps.
                let mut encoded = read.clone();
                kind.schema().conform(&mut encoded).unwrap();
                compare(&path, &read, server.put(&path, encoded).await);
            }
        }
    }
    assert!(changes.is_empty(), "{}", changes.join("\n\n"));
    assert_eq!(server.api.store.state().revision(), state.revision());

    // A real change keeps the status as it is, so that its controller does not write again.
    for object in state.objects() {
        let label = json!({"metadata": {"labels": {"new": "label"}}});
        let changed = server.patch(&path(object.key()), "merge-patch", label).await.is(200);
        assert_eq!(json::text(&changed, "/metadata/labels/new"), "label");
        assert_eq!(changed["status"], object.to_value()["status"], "{object:?}");
    }
}
