//! Which objects form an application, and where it is reached.

use serde_json::{Value, json};
use skiff_api::Kind;

use super::{World, key, manifest, merged, workload};
use crate::applications::{self, Traffic};

type Given = (Kind, &'static str, Value);

fn deployment(name: &'static str, metadata: Value) -> Given {
    let pod = json!({"volumes": [{"name": "v", "secret": {"secretName": "keys"}}]});
    (Kind::Deployment, name, merged(workload(name, 2, pod), json!({"metadata": metadata})))
}

fn service(name: &'static str, app: &str) -> Given {
    (Kind::Service, name, json!({"spec": {"selector": {"app": app}, "ports": [{"port": 80}]}}))
}

fn ingress(paths: &[(&str, &str)], tls: &[&str]) -> Given {
    let paths =
        paths.iter().map(|(path, to)| json!({"path": path, "backend": {"service": {"name": to}}}));
    let rule = json!({"host": "a.test", "http": {"paths": paths.into_iter().collect::<Vec<_>>()}});
    (Kind::Ingress, "site", json!({"spec": {"rules": [rule], "tls": [{"hosts": tls}]}}))
}

fn world(objects: Vec<Given>) -> World {
    let all = objects.into_iter().chain([(Kind::Namespace, "d", json!({}))]);
    World::of(
        all.map(|(kind, name, content)| manifest(&key(kind, name), content)),
        Default::default(),
    )
}

fn listed(world: &World) -> String {
    let traffic = |_: &_| Some(Traffic { requests: 3, errors: 1 });
    let found = applications::list(&world.viewer, None, &[], &traffic).items;
    let lines = found.iter().map(|application| {
        let mut words: Vec<_> = application
            .members
            .iter()
            .map(|member| format!("{}/{}", member.kind, member.name))
            .collect();
        words.extend(application.routes.iter().map(|route| route.url.clone()));
        words.extend(application.traffic.map(|traffic| traffic.requests.to_string()));
        format!("{} {}: {}", application.origin, application.name, words.join(" "))
    });
    lines.into_iter().collect::<Vec<_>>().join("; ")
}

#[test]
fn objects_are_grouped_by_mark_owner_selector_and_reference() {
    let plain = |name| deployment(name, json!({}));
    let compose = || json!({"labels": {skiff_engine::policy::release::COMPOSE_PROJECT: "shop"}});
    let helm = || json!({"annotations": {crate::rules::advice::HELM_RELEASE: "shop"}});
    let owned = || json!({"ownerReferences": [{"apiVersion": "a.io/v1", "kind": "Boat", "name": "ark", "uid": "1", "controller": true}]});
    let claim = |name| (Kind::PersistentVolumeClaim, name, json!({}));
    let set = merged(
        workload("db", 1, json!({})),
        json!({"spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}}),
    );
    let autoscaler = json!({"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}}});
    #[rustfmt::skip]
    let cases: Vec<(&str, Vec<Given>, &str)> = vec![
        ("a workload", vec![plain("web"), service("front", "web"), ingress(&[("/", "front")], &["*.test"]), (Kind::Secret, "keys", json!({})), (Kind::HorizontalPodAutoscaler, "h", autoscaler)],
            "Deployment web: Deployment/web HorizontalPodAutoscaler/h Ingress/site Secret/keys Service/front https://a.test 3"),
        ("a shared Ingress", vec![plain("api"), plain("web"), service("a", "api"), service("w", "web"), ingress(&[("/api", "a"), ("@evil.test", "w")], &[])],
            "Deployment api: Deployment/api Ingress/site Service/a http://a.test/api 3; Deployment web: Deployment/web Ingress/site Service/w http://a.test 3"),
        ("a wrong selector", vec![plain("web"), service("web", "wbe")], "Deployment web: Deployment/web Service/web 3"),
        ("a route to nothing", vec![ingress(&[("/", "absent")], &[])], "Ingress site: Ingress/site http://a.test"),
        ("Compose", vec![deployment("a", compose()), deployment("b", compose())], "Compose shop: Deployment/a Deployment/b"),
        ("a removed project", vec![(Kind::PersistentVolumeClaim, "c", json!({"metadata": compose()}))], ""),
        ("Helm", vec![deployment("a", helm()), (Kind::PersistentVolumeClaim, "c", json!({"metadata": helm()}))], "Helm shop: Deployment/a PersistentVolumeClaim/c"),
        ("an operator", vec![deployment("a", owned()), (Kind::Pod, "p", json!({"metadata": owned()}))], "Boat ark: Deployment/a Pod/p"),
        ("a StatefulSet", vec![(Kind::StatefulSet, "db", set), claim("data-db-0"), claim("data-db-old-0")], "StatefulSet db: PersistentVolumeClaim/data-db-0 StatefulSet/db"),
        ("a finished Job", vec![(Kind::Job, "j", json!({"status": {"conditions": [{"type": "Complete", "status": "True"}]}}))], ""),
    ];
    for (name, objects, expected) in cases {
        assert_eq!(listed(&world(objects)), expected, "{name}");
    }
}

#[test]
fn a_user_without_roles_sees_nothing() {
    let mut world = world(vec![deployment("web", json!({}))]);
    world.viewer.groups = [].into();
    assert_eq!(listed(&world), "");
}
