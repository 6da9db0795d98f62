//! Tests of who may write which data after a release.

use super::*;
use crate::release::writers::Comparison;

/// `NAME=MOUNT,…`, where a mount is `SOURCE:PATH[:ro]`. A source is a host path, `-` for a volume of the pod, or a claim
/// with its `subPath`. A name that ends in `+` shares its data.
fn services(text: &str) -> Vec<Service> {
    let read = |text: &str| {
        let (name, listed) = text.split_once('=').unwrap();
        let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
        for (index, mount) in listed.split_terminator(',').enumerate() {
            let parts: Vec<_> = mount.split(':').collect();
            let (claim, below) = parts[0].split_once('/').unwrap_or((parts[0], ""));
            let (mut volume, below) = match claim {
                "" => (json!({"hostPath": {"path": parts[0]}}), ""),
                "-" => (json!({"emptyDir": {}}), ""),
                _ => (json!({"persistentVolumeClaim": {"claimName": claim}}), below),
            };
            volume["name"] = index.to_string().into();
            mounts.push(json!({"name": volume["name"], "mountPath": parts[1], "subPath": below, "readOnly": parts.len() > 2}));
            volumes.push(volume);
        }
        let annotations =
            if name.ends_with('+') { json!({"skiff.io/exclusive-volumes": ""}) } else { json!({}) };
        let name = name.trim_end_matches('+');
        let container = json!({"image": format!("{name:.1}:1"), "volumeMounts": mounts});
        let pod = json!({"metadata": {"annotations": annotations}, "spec": {"volumes": volumes, "containers": [container]}});
        let objects = vec![workload(Kind::Deployment, name, json!({"template": pod}))];
        Service { name: name.into(), objects, after: Vec::new(), role: Role::Lasting }
    };
    text.split_whitespace().map(read).collect()
}

fn stored(text: &str) -> Vec<Stored> {
    let workloads = services(text).into_iter().flat_map(|service| service.objects);
    workloads.map(|wanted| (wanted.key, wanted.value)).collect()
}

/// The claims `a` and `b` have files, `empty` has none, and `moved` has those of `/old`.
fn basis(services: &str) -> Basis {
    let mut live = stored(services);
    for (name, annotations) in [
        ("a", json!({"compose.skiff.io/volume": "shop_a"})),
        ("b", json!({})),
        ("empty", json!({})),
        ("moved", json!({"compose.skiff.io/moved-from": "/old"})),
    ] {
        let claim = json!({"metadata": {"annotations": annotations}});
        live.push((Key::new(Kind::PersistentVolumeClaim, NAMESPACE, name), claim));
    }
    Basis { namespace: NAMESPACE.into(), live, ..Basis::default() }
}

/// Columns: case name, the services before and after, the circumstances, a part of the refusal. Services whose names
/// begin alike run the same program.
#[rustfmt::skip]
const ROWS: &[(&str, &str, &str, &str, &str)] = &[
    ("unchanged", "db=a:/d", "db=a:/d", "", ""),
    ("another volume", "db=a:/d", "db=new:/d", "", "it would get the claim new there; keep that data, which is the volume with `name: shop_a`, at /d"),
    ("on purpose", "db=a:/d", "db=new:/d", "leave", ""),
    ("after down", "db=a:/d", "db=new:/d", "down", "--leave-data a"),
    ("after down --volumes", "db=gone:/d", "db=new:/d", "down", ""),
    ("another project's claim", "db=theirs:/d", "db=new:/d", "", "--leave-data theirs"),
    ("no files", "db=empty:/d", "db=new:/d", "", ""),
    ("a moved mount", "db=a:/d", "db=a:/e", "", "it would not find it there"),
    ("a VOLUME moves up", "db=a:/pg/data", "db=new:/pg", "", "at /pg/data in the claim a"),
    ("a VOLUME is dropped inside a volume", "db=b:/pg,a:/pg/data", "db=b:/pg", "", "would get the claim b"),
    ("a volume covers the files", "db=a:/pg", "db=a:/pg,new:/pg/data", "", "at /pg/data in the claim a"),
    ("a read-only mount inside", "db=a:/pg", "db=a:/pg,/srv/certs:/pg/certs:ro", "", ""),
    ("another part", "db=a:/d", "db=a/v2:/d", "", "another part"),
    ("the same part, mounted deeper", "db=/srv/pg/data:/pg/data", "db=/srv/pg:/pg", "", ""),
    ("several replicas", "db=a:/d", "db=-:/d", "", "would not find it"),
    ("another host path", "db=/srv/a:/d", "db=/srv/b:/d", "", "--leave-data /srv/a"),
    ("a socket", "web=/var/run/docker.sock:/s,/etc/localtime:/t", "web=", "", ""),
    ("imported", "db=/old/pg:/d", "db=moved/pg:/d", "", ""),
    ("stops sharing", "db=a:/d web=a:/d", "db=a:/d web=", "", ""),
    ("only a reader remains", "db=a:/d web=a:/d:ro", "db= web=a:/d:ro", "", "would not find it"),
    ("a rollback drops a volume", "db=a:/d", "db=", "rollback", ""),
    ("a rollback to another volume", "db=a:/d", "db=b:/d", "rollback", "--force"),
    ("removed", "db=a:/d web=", "web=", "remove", ""),
    ("replaced by something else", "db=a:/d", "web=new:/w", "remove", ""),
    ("renamed", "db=a:/d", "pg=a:/d", "remove", ""),
    ("renamed, and the orphan stays", "db=a:/d", "pg=a:/d", "", "while db still does"),
    ("renamed after down", "db=a:/d", "pg=a:/d", "down", ""),
    ("renamed, with the parent directory", "db=/srv/pg/data:/pg/data", "pg=/srv/pg:/pg", "", "--remove-orphans"),
    ("renamed, with a VOLUME", "db=a:/d", "pg=new:/d", "remove", "but pg would get the claim new"),
    ("renamed, with an unknown VOLUME", "db=a:/d", "database=", "", "but database would not find it"),
    ("one of two new services has it", "db=a:/d", "pg=a:/d cache=new:/d", "remove", ""),
    ("a renamed site that shares", "web+=a:/d", "site+=a:/d", "", ""),
    ("passed on while it is open", "db=a:/d", "db=new:/d old=a:/d", "leave", "`skiff compose stop db`"),
    ("shared in the file", "db=a:/d", "db=a:/d pg=a:/d", "", ""),
    ("shared with a service that is not selected", "db=a:/d", "pg=a:/d", "unwritten", ""),
    ("has shared with the orphan", "db=a:/d web=a:/d", "web=a:/d", "", ""),
    ("another project's writer", "", "pg=theirs:/d", "", "together with Deployment shop/other"),
    ("its host path", "", "pg=/theirs/pg:/d", "", "--share-data /theirs/pg"),
    ("reads beside it", "", "pg=theirs:/d:ro", "", ""),
    ("shares on purpose", "", "pg=theirs:/d", "share", ""),
    ("another has begun during down", "db=theirs:/d", "db=theirs:/d", "down", "--share-data theirs"),
    ("has shared before", "db=theirs:/d", "pg=theirs:/d", "remove", ""),
];

#[test]
fn data_keeps_its_user_and_gets_no_second_writer() {
    let others = stored("other=theirs:/d,/theirs:/e,/var/run/docker.sock:/s");
    for &(case, before, after, circumstance, expected) in ROWS {
        let mut basis = basis(before);
        let mut target = Target { services: services(after), ..Target::default() };
        match circumstance {
            "leave" => target.left_data.push("a".into()),
            "share" => target.shared_data.push("theirs".into()),
            "unwritten" => drop(target.unwritten.insert("db".into())),
            "remove" => target.leaving.push(Key::new(Kind::Deployment, NAMESPACE, "db")),
            "rollback" => target.services[0].objects[0].form = Form::Copy,
            "down" => {
                basis.snapshot = Snapshot::of(&basis.live);
                basis.live.retain(|(key, _)| key.kind != Kind::Deployment);
            }
            _ => {}
        }
        let mut comparison = Comparison::new(&basis, &target);
        comparison.note_empty("empty");
        let checked = comparison
            .check_data()
            .map_err(Refusal::DataLeftBehind)
            .and_then(|()| comparison.check_writers(&others));
        let refusal = checked.err().map(|refusal| refusal.to_string()).unwrap_or_default();
        assert!(
            refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
            "{case}: {refusal}"
        );
    }
}

#[test]
fn a_renamed_service_with_a_new_image_needs_a_restore_point() {
    let basis = basis("db=a:/d web=b:/w");
    for (after, reopened) in [("pg=a:/d", 1), ("database=a:/d", 0)] {
        let target = Target { services: services(after), ..Target::default() };
        assert_eq!(basis.reopened(&target).count(), reopened, "{after}");
        assert_eq!(basis.renamed(&target).into_values().collect::<Vec<_>>(), ["db"]);
    }
}
