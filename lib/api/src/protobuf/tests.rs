use proptest::prelude::*;
use serde_json::json;
use skiff_damage::Cases;

use super::*;
use crate::schema::{Id, Merge, Number, Object, Schema};

/// What kubectl 1.32 sends for `create deployment web --image=nginx --replicas=0 --port=80 -- sleep 1`.
const DEPLOYMENT: &str = "azhzAAoVCgdhcHBzL3YxEgpEZXBsb3ltZW50EsIBCh8KA3dlYhIAGgAiACoAMgA4AEIAWgoKA2FwcBIDd2ViEpABCAAS\
    DAoKCgNhcHASA3dlYhp2ChwKABIAGgAiACoAMgA4AEIAWgoKA2FwcBIDd2ViElYSOAoFbmdpbngSBW5naW54GgVzbGVlcBoBMSoAMgoKABAAGFAiACoAQ\
    gBqAHIAgAEAiAEAkAEAogEAGgAyAEIASgBSAFgAYABoAIIBAIoBAJoBAMIBACICCgAoADgAGgwIABAAGAAgACgAOAAaACIA";
/// The body that kubectl sends for `create service nodeport s --tcp=80:8080 --node-port=30001`.
const SERVICE: &str = "azhzAAoNCgJ2MRIHU2VydmljZRJkChsKAXMSABoAIgAqADIAOABCAFoICgNhcHASAXMSQQodCgc4MC04MDgwEgNUQ1AYUCIHCA\
    AQkD8aACix6gESCAoDYXBwEgFzGgAiCE5vZGVQb3J0OgBCAFIAWgBgAGgAGgIKABoAIgA=";
/// The body that kubectl sends for `create ingress i --rule=a.com/x*=svc:80,tls=t`.
const INGRESS: &str = "azhzAAofChRuZXR3b3JraW5nLms4cy5pby92MRIHSW5ncmVzcxJPChEKAWkSABoAIgAqADIAOABCABI2EgoKBWEuY29tEgF0GigK\
    BWEuY29tEh8KHQobCgIveBINIgsKA3N2YxIECgAQUBoGUHJlZml4GgIKABoAIgA=";

fn recorded(base64: &str) -> Vec<u8> {
    STANDARD.decode(base64).unwrap()
}

#[test]
fn kubectls_protobuf_decodes_to_its_dry_run_output() {
    let cases = [
        (
            DEPLOYMENT,
            json!({"apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"name": "web", "labels": {"app": "web"}},
                "spec": {"replicas": 0, "strategy": {}, "selector": {"matchLabels": {"app": "web"}},
                    "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [
                        {"name": "nginx", "image": "nginx", "command": ["sleep", "1"],
                            "ports": [{"containerPort": 80}], "resources": {}}]}}},
                "status": {}}),
        ),
        (
            SERVICE,
            json!({"apiVersion": "v1", "kind": "Service",
                "metadata": {"name": "s", "labels": {"app": "s"}},
                "spec": {"type": "NodePort", "selector": {"app": "s"}, "ports": [{"name": "80-8080",
                    "protocol": "TCP", "port": 80, "targetPort": 8080, "nodePort": 30001}]},
                "status": {"loadBalancer": {}}}),
        ),
        (
            INGRESS,
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "i"},
                "spec": {"tls": [{"hosts": ["a.com"], "secretName": "t"}], "rules": [{"host": "a.com",
                    "http": {"paths": [{"path": "/x", "pathType": "Prefix", "backend":
                        {"service": {"name": "svc", "port": {"number": 80}}}}]}}]},
                "status": {"loadBalancer": {}}}),
        ),
    ];
    for (body, expected) in cases {
        assert_eq!(decode(&recorded(body)).unwrap(), expected);
    }
}

fn varint(mut number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 0x7f {
        bytes.push(u8::try_from(number & 0x7f).unwrap() | 0x80);
        number >>= 7;
    }
    bytes.push(u8::try_from(number).unwrap());
    bytes
}

/// Encodes a varint field.
fn number(field: u64, content: i64) -> Vec<u8> {
    [varint(field << 3), varint(content.cast_unsigned())].concat()
}

/// Encodes a length-delimited field whose payload is the concatenation of `content`.
fn parts(field: u64, content: &[&[u8]]) -> Vec<u8> {
    let content = content.concat();
    let length = varint(content.len() as u64);
    [varint(field << 3 | 2), length, content].concat()
}

fn text(field: u64, content: &str) -> Vec<u8> {
    parts(field, &[content.as_bytes()])
}

fn body(version: &str, kind: &str, object: &[&[u8]]) -> Vec<u8> {
    let of = parts(1, &[&text(1, version), &text(2, kind)]);
    [MAGIC, &of, &parts(2, object)].concat()
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn each_type_has_its_form() {
    let time = |field, seconds| parts(field, &[&number(1, seconds), &number(2, 123_456_789)]);
    let named = |name| parts(1, &[&text(1, name)]);
    let pod = |spec: &[u8]| ("v1", "Pod", parts(2, &[spec]));
    let cases = [
        (
            "times have whole seconds, and one that isn't set is absent",
            ("v1", "Pod", parts(1, &[&time(8, 1_795_398_409), &parts(9, &[])])),
            json!({"metadata": {"creationTimestamp": "2026-11-23T01:46:49Z"}}),
        ),
        (
            "the times of leases have microseconds",
            ("coordination.k8s.io/v1", "Lease", parts(2, &[&time(4, 1_795_398_409)])),
            json!({"spec": {"renewTime": "2026-11-23T01:46:49.123456Z"}}),
        ),
        (
            "bytes are base64, and what an entry lacks is empty",
            (
                "v1",
                "Secret",
                [parts(2, &[&text(1, "a"), &text(2, "b\0")]), parts(2, &[&text(1, "c")])].concat(),
            ),
            json!({"data": {"a": "YgA=", "c": ""}}),
        ),
        (
            "a volume's source is in a message of its own, and may be empty",
            pod(&parts(1, &[&text(1, "v"), &parts(2, &[&parts(2, &[])])])),
            json!({"spec": {"volumes": [{"name": "v", "emptyDir": {}}]}}),
        ),
        (
            "quantities are texts, pointers may be zero or negative, texts in lists may be empty",
            pod(&[
                parts(
                    2,
                    &[
                        &text(4, ""),
                        &parts(8, &[&parts(1, &[&text(1, "cpu"), &parts(2, &[&text(1, "100m")])])]),
                    ],
                ),
                number(4, 0),
                number(25, -5),
                number(11, 0),
            ]
            .concat()),
            json!({"spec": {"containers": [{"args": [""], "resources": {"limits": {"cpu": "100m"}}}],
                "terminationGracePeriodSeconds": 0, "priority": -5}}),
        ),
        (
            "a port may be a name",
            (
                "v1",
                "Service",
                parts(2, &[&parts(1, &[&parts(4, &[&number(1, 1), &text(3, "web")])])]),
            ),
            json!({"spec": {"ports": [{"targetPort": "web"}]}}),
        ),
        (
            "a message that comes twice is one, the last text counts, and unknown fields don't",
            (
                "v1",
                "Pod",
                [parts(1, &[&text(1, "a"), &text(3, "d")]), text(99, "?"), named("b")].concat(),
            ),
            json!({"metadata": {"name": "b", "namespace": "d"}}),
        ),
        (
            "managed fields are JSON",
            ("v1", "Pod", parts(1, &[&parts(17, &[&parts(7, &[&text(1, r#"{"f:a": {}}"#)])])])),
            json!({"metadata": {"managedFields": [{"fieldsV1": {"f:a": {}}}]}}),
        ),
        (
            "every group has options for deletions",
            ("apps/v1", "DeleteOptions", [number(1, 0), text(4, "Foreground")].concat()),
            json!({"gracePeriodSeconds": 0, "propagationPolicy": "Foreground"}),
        ),
    ];
    for (name, (version, kind, object), mut expected) in cases {
        expected["apiVersion"] = version.into();
        expected["kind"] = kind.into();
        let found = decode(&body(version, kind, &[&object])).unwrap();
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn damaged_bodies_are_refused_with_a_message() {
    let pod = |object: &[u8]| body("v1", "Pod", &[object]);
    let claims_much = [varint(1 << 3 | 2), varint(u64::MAX)].concat();
    let cases = [
        (b"{}".to_vec(), "the body does not begin with \"k8s\\0\""),
        (MAGIC.to_vec(), "no kind \"\" is registered for version \"\""),
        (body("v1", "Poem", &[]), "no kind \"Poem\" is registered for version \"v1\""),
        (
            [pod(&[]), text(3, "gzip")].concat(),
            "unsupported content type or encoding \"gzip\" in the envelope",
        ),
        (pod(&claims_much), "unexpected end of the protobuf data"),
        (pod(&parts(1, &[&[0x0a, 5, b'a']])), "metadata: unexpected end of the protobuf data"),
        (pod(&[0xff; 11]), "a protobuf varint is longer than 10 bytes"),
        (pod(&[0x02, 0]), "invalid protobuf field number 0"),
        (pod(&[0x0b]), "wrong protobuf wire type 3"),
        (pod(&parts(1, &[&number(1, 7)])), "metadata.name: wrong protobuf wire type 0"),
        (pod(&parts(1, &[&parts(1, &[&[0xff]])])), "metadata.name: string is not valid UTF-8"),
        (
            pod(&parts(1, &[&parts(8, &[&number(1, i64::MAX)])])),
            "metadata.creationTimestamp: the time is out of range",
        ),
    ];
    for (body, expected) in cases {
        assert_eq!(decode(&body).unwrap_err().to_string(), expected);
    }
}

#[test]
fn recursive_types_have_a_depth_limit() {
    let field = Field {
        name: "inner".into(),
        node: Id(0),
        number: Number { outer: 0, own: 1 },
        merge: Merge::Replace,
        default: None,
        is_required: false,
        is_pointer: false,
        retains_keys: false,
    };
    let object = Object { name: "Doll".into(), fields: vec![field].into(), is_atomic: false };
    let schema = Schema::new(vec![Node::Object(object)]);
    let read = |levels: usize| {
        let dolls = (0..levels).fold(Vec::new(), |inner, _| parts(1, &[&inner]));
        let mut room = DecodeLimits { levels: DEPTH_MAX, names: NAMES_MAX };
        message(&dolls, schema.at(Id(0)), 0, &mut room, &mut Map::new())
    };
    assert_eq!(read(DEPTH_MAX - 1), Ok(()));
    assert_eq!(read(DEPTH_MAX).unwrap_err().fault, DecodeFault::Depth);
}

#[test]
fn a_short_body_does_not_fill_the_memory() {
    let resources = parts(2, &[&parts(8, &[])]);
    let pod = |containers: usize| {
        decode(&body("v1", "Pod", &[&parts(2, &[&resources.repeat(containers)])]))
    };
    assert!(pod(10_000).is_ok());
    let said = pod(250_000).unwrap_err().to_string();
    assert!(said.ends_with("too many fields"), "{said}");
}

/// Counts the nodes of a JSON value, including the value itself.
fn size(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(fields) => fields.values().map(size).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

/// The content of the first field with this number.
fn child(message: &[u8], field: u16) -> &[u8] {
    let found = Fields(message).flatten().find(|(number, _)| *number == field);
    found.unwrap().1.bytes().unwrap()
}

#[test]
fn a_damaged_message_is_rejected_or_ends_on_a_field_boundary() {
    // The field numbers that lead to the metadata, a container, a Service's spec and an Ingress path.
    let messages: [(&str, &[u16]); 4] = [
        (DEPLOYMENT, &[1]),
        (DEPLOYMENT, &[2, 3, 2, 2]),
        (SERVICE, &[2]),
        (INGRESS, &[2, 3, 2, 1, 1]),
    ];
    let cases = Cases { count: 400, deep_percent: 5 };
    for (recording, path) in messages {
        let recording = recorded(recording);
        let Envelope { version, kind, object } = Envelope::read(&recording).unwrap();
        let valid = path.iter().fold(object, |outer, field| child(outer, *field));
        cases.bytes(valid, |damaged| {
            // Wrap the damaged bytes in enclosing messages with correct lengths. Otherwise almost every input would
            // fail the length check.
            let wrap = |inner: Vec<u8>, field: &u16| parts((*field).into(), &[&inner]);
            let object = path.iter().rfold(damaged.to_vec(), wrap);
            let Ok(mut value) = decode(&body(version, kind, &[&object])) else {
                return false;
            };
            // The 3 extra JSON values are the object itself, its `apiVersion` and its `kind`.
            assert!(size(&value) <= object.len() + 3);
            // Concatenated messages are merged, so an appended field changes only that field.
            let generation = parts(1, &[&number(7, 9)]);
            value["metadata"]["generation"] = 9.into();
            assert_eq!(decode(&body(version, kind, &[&object, &generation])), Ok(value));
            true
        });
    }
}

proptest! {
    #[test]
    fn decoded_size_is_bounded_by_the_body_size(
        recording in prop::sample::select(vec![DEPLOYMENT, SERVICE, INGRESS]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..8),
        junk in prop::collection::vec(any::<u8>(), 0..64),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut changed = recorded(recording);
        for (place, byte) in changes {
            let place = place.index(changed.len());
            changed[place] = byte;
        }
        let cut = changed[..cut.index(changed.len())].to_vec();
        for body in [changed, cut, body("v1", "Pod", &[&junk])] {
            if let Ok(value) = decode(&body) {
                prop_assert!(size(&value) <= body.len());
            }
        }
    }
}

#[test]
fn two_levels_of_messages_are_inlined() {
    let resources = parts(2, &[&text(1, "apps"), &text(3, "deployments")]);
    let rule = parts(3, &[&text(1, "web"), &parts(2, &[&text(1, "CREATE"), &resources])]);
    let spec = parts(2, &[&parts(2, &[&rule])]);
    let policy = body("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy", &[&spec]);
    let expected = json!([{"resourceNames": ["web"], "operations": ["CREATE"], "apiGroups": ["apps"],
        "resources": ["deployments"]}]);
    assert_eq!(decode(&policy).unwrap()["spec"]["matchConstraints"]["resourceRules"], expected);
}

#[test]
fn the_schema_of_a_definition_has_limits() {
    let decoded = |schema: &[u8]| {
        let version = parts(7, &[&parts(4, &[&parts(1, &[schema])])]);
        let spec = parts(2, &[&version]);
        let kind = "CustomResourceDefinition";
        decode(&body("apiextensions.k8s.io/v1", kind, &[&spec]))
    };
    let nested = |levels| (0..levels).fold(Vec::new(), |inner, _| parts(28, &[&inner]));
    assert!(decoded(&nested(40)).is_ok());
    let infinite = [varint(9 << 3 | 1), f64::INFINITY.to_le_bytes().into()].concat();
    let empty_schemas = parts(25, &[&parts(33, &[])]).repeat(200_000);
    let cases = [
        (nested(1000), DecodeFault::Depth),
        (infinite, DecodeFault::NotFinite),
        (empty_schemas, DecodeFault::Fields),
        (number(29, 1), DecodeFault::WireType(0)),
    ];
    for (schema, expected) in cases {
        assert_eq!(decoded(&schema).unwrap_err().fault, expected);
    }
}
