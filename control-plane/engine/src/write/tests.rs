use serde_json::json;
use skiff_api::Kind;

use super::*;
use crate::controllers::world::World;

const USER: Subject<'static> = Subject { user: "u", groups: &[] };

/// A user without any rights.
struct Unprivileged;

impl Requester for Unprivileged {
    fn subject(&self) -> Subject<'_> {
        USER
    }

    fn is_limited_by_rbac(&self) -> bool {
        true
    }
}

fn request<'a>(world: &'a World, of: &'a Resource, requester: &'a dyn Requester) -> Request<'a> {
    Request {
        state: &world.state,
        stamp: Stamp::draw(&mut crate::Stamper::new(world.now, 1)),
        requester,
        writer: Writer::Skiff,
        of,
        part: None,
        dry_run: false,
    }
}

fn object(kind: Kind, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = kind.info().api_version().into();
    fields["kind"] = kind.info().name.into();
    fields["metadata"] = json!({"name": name});
    fields
}

#[test]
fn services_get_distinct_addresses_until_the_quota_is_used_up() {
    let mut world = World::new(1);
    let quota = json!({"spec": {"hard": {"services": "2"}}});
    world.create(Kind::ResourceQuota, object(Kind::ResourceQuota, "q", quota)).unwrap();
    let spec = json!({"spec": {"ports": [{"port": 80}]}});
    let [a, b, c] = ["a", "b", "c"]
        .map(|name| world.create(Kind::Service, object(Kind::Service, name, spec.clone())));
    let address =
        |key: Result<Key, String>| world.value(&key.unwrap())["spec"]["clusterIP"].clone();
    let (a, b) = (address(a), address(b));
    assert!(a.is_string() && b.is_string() && a != b, "{a} {b}");
    assert!(c.unwrap_err().contains("exceeded quota: q"));
}

#[test]
fn a_user_cannot_grant_rights_that_they_lack() {
    let (world, of) = (World::new(1), Kind::Role.into());
    let rules = json!({"rules": [{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]});
    let create = |requester| {
        let role = Operation::Create("d", object(Kind::Role, "r", rules.clone()));
        begin(&request(&world, &of, requester), role).err().map(|status| status.code)
    };
    assert_eq!((create(&Unprivileged), create(&USER)), (Some(403), None));
}

#[test]
fn webhooks_are_steps_for_the_caller_and_are_never_skipped() {
    let (mut world, of) = (World::new(1), Kind::ConfigMap.into());
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["configmaps"], "scope": "*"});
    let hook = json!({"name": "a.b.c", "rules": [rule], "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": "https://127.0.0.1:1/"}});
    world.put(object(Kind::MutatingWebhookConfiguration, "m", json!({"webhooks": [hook]})));
    let request = request(&world, &of, &USER);
    let start = || {
        begin(&request, Operation::Create("d", object(Kind::ConfigMap, "c", json!({})))).unwrap()
    };
    assert!(start().without_webhooks().is_err());

    let (mut step, mut seen) = (start(), Vec::new());
    while let WriteProgress::Webhooks(mut call) = step {
        seen.push((call.phase, call.new["data"]["by"].clone()));
        call.new["data"] = json!({"by": format!("{:?}", call.phase)});
        step = call.resume(Vec::new()).unwrap();
    }
    assert_eq!(seen, [(Phase::Mutate, Value::Null), (Phase::Validate, "Mutate".into())]);
    let decision = step.without_webhooks().unwrap().finish(&world.state).unwrap();
    assert_eq!(decision.object.to_value()["data"]["by"], "Mutate");
    assert_eq!(decision.write.unwrap().parts().count(), 2, "the namespace is guarded");
}

#[test]
fn a_policy_may_use_only_parameters_that_its_author_can_read() {
    let world = World::new(1);
    for kind in [Kind::MutatingAdmissionPolicyBinding, Kind::ValidatingAdmissionPolicyBinding] {
        let of = kind.into();
        let request = request(&world, &of, &Unprivileged);
        let refusal = |params: Value| {
            let spec =
                json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": params});
            let create = Operation::Create("", object(kind, "b", json!({"spec": spec})));
            begin(&request, create).err().map(|status| status.code)
        };
        assert_eq!(refusal(Value::Null), None);
        assert_eq!(refusal(json!({"name": "s", "parameterNotFoundAction": "Deny"})), Some(403));
    }
}
