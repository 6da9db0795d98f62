use super::*;
use serde_json::json;
use skiff_api::{CustomKind, Scope};
use skiff_damage::Cases;

/// The kinds that each released format added, starting with format 1. Append a row when a format is released, and
/// never change one: servers of that release cannot read any other kind.
const RELEASED: [&str; 12] = [
    "ConfigMap Deployment Event Lease Namespace Node Pod ReplicaSet Secret ServiceAccount",
    "EndpointSlice Endpoints Ingress IngressClass NetworkPolicy Service",
    "",
    "",
    "PriorityClass",
    "CustomResourceDefinition MutatingWebhookConfiguration ValidatingWebhookConfiguration",
    "CertificateSigningRequest ClusterRole ClusterRoleBinding LimitRange Role RoleBinding",
    "ControllerRevision CronJob DaemonSet HorizontalPodAutoscaler Job PersistentVolume \
     PersistentVolumeClaim PodDisruptionBudget PodGroup ReplicationController ResourceQuota \
     StatefulSet StorageClass",
    "APIService CSIDriver CSINode CSIStorageCapacity PodTemplate RuntimeClass \
     ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding VolumeAttachment VolumeAttributesClass",
    "",
    "",
    "FlowSchema IPAddress MutatingAdmissionPolicy MutatingAdmissionPolicyBinding \
     PriorityLevelConfiguration ServiceCIDR",
];

fn command() -> Command {
    let words = CustomKind::new("command.test", "cogs", "Cog", Scope::Namespaced);
    let cog = Kind::custom(&words).unwrap();
    let custom = json!({"apiVersion": "command.test/v1", "kind": "Cog", "metadata": {"name": "c"}});
    let object = Object::from_value(json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "a", "namespace": "shop"}, "data": {"k": "v"}}))
    .unwrap();
    Command {
        term: 3,
        at: Millis(-5),
        writes: vec![
            Write::create(object.clone()),
            Write::create(object.clone())
                .and(Write::unchanged(&object).and(Write::remove(&object))),
            Write::replace(&object.clone().with_revision(Revision(9)), object),
            Write::Delete { expect: Expect::At(Revision(4)), key: Key::cluster(Kind::Node, "n1") },
            Write::create(Object::new(cog, custom, None).unwrap()),
            Write::Delete { expect: Expect::At(Revision(5)), key: Key::new(cog, "shop", "c") },
        ],
    }
}

fn bytes(command: &Command) -> Vec<u8> {
    let mut out = Vec::new();
    command.encode(&mut out);
    out
}

#[test]
fn a_new_kind_makes_a_new_format() {
    let kinds = || Kind::all().map(Kind::info);
    for (format, released) in (1..).zip(RELEASED) {
        let added = kinds().filter(|info| info.since == format);
        let mut names: Vec<_> = added.map(|info| info.name).collect();
        names.sort_unstable();
        assert_eq!(names.join(" "), released, "format {format} is released");
    }
    for info in kinds() {
        assert!((1..=FORMAT).contains(&info.since), "{}", info.name);
    }
}

#[test]
fn commands_round_trip() {
    assert_eq!(Command::decode(&bytes(&command())), Ok(command()));
}

#[test]
fn a_newer_version_is_refused_with_a_message() {
    let mut newer = bytes(&command());
    newer[0] = 3;
    let err = Command::decode(&newer).unwrap_err();
    assert_eq!(
        err.to_string(),
        "the Raft log command has encoding version 3, but this binary supports only up to 2"
    );
}

#[test]
fn no_prefix_of_a_command_is_a_command() {
    let whole = bytes(&command());
    for cut in 0..whole.len() {
        assert!(Command::decode(&whole[..cut]).is_err(), "{cut}");
    }
}

#[test]
fn a_damaged_command_is_rejected_or_encodes_to_the_same_bytes() {
    let cases = Cases { count: 1500, deep_percent: 80 };
    cases.bytes(&bytes(&command()), |damaged| match Command::decode(damaged) {
        Ok(command) => {
            assert_eq!(bytes(&command), damaged);
            assert!(command.size() >= damaged.len());
            true
        }
        Err(CorruptCommand::Damaged(offset)) => {
            assert!(offset <= damaged.len());
            offset > 0
        }
        Err(CorruptCommand::Object(_) | CorruptCommand::Kind(_)) => true,
        Err(CorruptCommand::Version(_)) => false,
    });
}
