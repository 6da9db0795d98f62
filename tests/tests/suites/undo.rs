//! The journal, `get --at`, `history`, `undo` and `plan`, through the CLI.

mod forecasts;
mod past;

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use serde_json::{Value, json};
use skiff_tests::cluster::{Cluster, PODS_MAX, items, text};
use skiff_tests::postgres::{self, Client};
use skiff_tests::skiff::{CommandOutput, skiff};
use skiff_tests::{given, wait};

#[track_caller]
fn says(said: &CommandOutput, code: i32, all: &[&str]) {
    let text = format!("{}{}", said.out, said.err);
    assert!(
        said.code == code && all.iter().all(|words| text.contains(words)),
        "expected {code} and {all:?} from {}, got {}:\n{text}",
        said.line,
        said.code
    );
}

/// The objects in a namespace, after the namespace itself.
fn within(namespace: &str, mut objects: Vec<Value>) -> Vec<Value> {
    objects.iter_mut().for_each(|object| object["metadata"]["namespace"] = namespace.into());
    objects.insert(
        0,
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}),
    );
    objects
}

fn object(version: &str, kind: &str, name: &str, field: &str, value: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, field: value})
}

fn secret(password: &str) -> Value {
    object("v1", "Secret", "db", "stringData", json!({"password": password}))
}

fn time(cluster: &Cluster) -> String {
    text(&cluster.api().get("/skiff/v1/journal/time")["time"])
}

fn last_id(cluster: &Cluster) -> Value {
    cluster.api().get("/skiff/v1/journal/commands")["items"][0]["id"].clone()
}

/// What users have specified in a namespace.
fn specs(cluster: &Cluster, namespace: &str) -> BTreeMap<String, Value> {
    let (api, mut all) = (cluster.api(), BTreeMap::new());
    for (group, kind) in [
        ("apis/apps", "deployments"),
        ("api", "services"),
        ("api", "configmaps"),
        ("api", "secrets"),
        ("api", "resourcequotas"),
    ] {
        for object in items(&api.get(&format!("/{group}/v1/namespaces/{namespace}/{kind}")))
            .filter(|object| object["metadata"]["name"] != "kube-root-ca.crt")
        {
            let meta = &object["metadata"];
            all.insert(
                format!("{kind}/{}", meta["name"]),
                json!([
                    object["spec"],
                    object["data"],
                    meta["labels"],
                    meta["annotations"]["kubectl.kubernetes.io/last-applied-configuration"]
                ]),
            );
        }
    }
    all
}

/// Runs random commands, undoes them in reverse, and compares the specs after each undo.
fn undo_random_sequences(seeds: std::ops::Range<u64>) {
    let cluster = Cluster::server();
    for seed in seeds {
        let (namespace, mut hasher, mut earlier) =
            (format!("s{seed}"), DefaultHasher::new(), Vec::new());
        let mut below = |bound: u64| {
            seed.hash(&mut hasher);
            u32::try_from(hasher.finish() % bound).expect("a small number")
        };
        for _ in 0..14 {
            let (name, number) = (["a", "b"][below(2) as usize], below(4));
            let mut app = given::deployment(name, number, given::FOREVER);
            app["spec"]["template"]["spec"]["containers"][0]["env"] = (0..4)
                .filter(|_| below(2) == 0)
                .map(|index| json!({"name": format!("V{index}"), "value": number.to_string()}))
                .collect();
            let service = object(
                "v1",
                "Service",
                name,
                "spec",
                json!({"type": if number == 0 { "NodePort" } else { "ClusterIP" }, "ports": [{"port": 80 + number}]}),
            );
            let quota = object(
                "v1",
                "ResourceQuota",
                "q",
                "spec",
                json!({"hard": {"services": (2 + number).to_string()}}),
            );
            let mut some = vec![
                quota,
                app,
                service,
                given::config_map(name, &format!("k{number}"), "v"),
                secret(&number.to_string()),
            ];
            some.retain(|_| below(4) > 0);
            let file = cluster.manifest(&within(&namespace, some));
            let line = match below(20) {
                0 => format!("delete ns {namespace}"),
                1 | 2 => format!("delete deploy/{name} svc/{name} cm/{name}"),
                3 | 4 => format!("scale deploy/{name} --replicas {number}"),
                5 | 6 => format!("set image deploy/{name} main=app:{number}"),
                7 | 8 => format!("label deploy/{name} svc/{name} l{number}=x"),
                9 => format!("rollout restart deploy/{name}"),
                10 => format!("rollout undo deploy/{name}"),
                11 => format!(
                    "patch cm {name} -p {{\"data\":{{\"k{number}\":null,\"p\":\"{number}\"}}}}"
                ),
                _ => format!("apply -f {file}"),
            };
            let (before, id) = (specs(&cluster, &namespace), last_id(&cluster));
            // A command that fails halfway is undone like any other.
            let said = cluster.skiff(&format!("-n {namespace} {line}"));
            if last_id(&cluster) != id {
                earlier.push((before, said));
            }
        }
        assert!(!earlier.is_empty());
        for (before, command) in earlier.into_iter().rev() {
            let plan = cluster.skiff("undo --yes").ok();
            assert_eq!(specs(&cluster, &namespace), before, "seed {seed}, {command:?}\n{plan}");
        }
        says(&cluster.skiff("undo --yes"), 1, &["no command"]);
    }
}

#[test]
fn an_undo_is_atomic_and_survives_a_leader_change_and_a_damaged_journal_stops_nothing() {
    let mut cluster = Cluster::servers(3);
    let version = |replicas, mode| {
        [
            given::config_map("settings", "mode", mode),
            given::deployment("web", replicas, given::FOREVER),
        ]
    };
    cluster.apply(&version(1, "old"));
    let (created, then) = (last_id(&cluster), time(&cluster));
    let kubectl = skiff_tests::kubectl::Kubectl::all(&cluster.kubeconfig())
        .into_iter()
        .max_by_key(|kubectl| kubectl.minor)
        .unwrap();
    kubectl.run(&format!("apply -f {}", cluster.manifest(&version(2, "new")))).ok();
    let applied = last_id(&cluster);
    cluster.skiff("label deploy/web team=a").ok();
    cluster.skiff("scale deploy/web --replicas 5").ok();
    let leader = cluster.leader();
    cluster.process(leader).kill();
    cluster.start_server_again(leader);
    cluster.wait_for_server(leader);
    says(
        &cluster.skiff(&format!("undo {applied} --yes")),
        1,
        &[
            "spec.replicas of Deployment default/web has been changed since, by skiff-admin with skiff scale",
        ],
    );
    says(&cluster.skiff("get cm settings -o yaml"), 0, &["mode: new"]);
    says(&cluster.skiff("undo"), 1, &["spec.replicas: 5 -> 2", "use --yes"]);
    cluster.skiff("undo --yes").ok();
    says(
        &cluster.skiff(&format!("undo {applied} --yes")),
        0,
        &["kubectl", "data.mode: \"new\" -> \"old\"", "spec.replicas: 2 -> 1"],
    );
    says(
        &cluster.skiff(&format!("undo {} --yes", last_id(&cluster))),
        0,
        &["spec.replicas: 1 -> 2"],
    );
    says(&cluster.skiff(&format!("undo {created} --yes")), 1, &["metadata.labels.team"]);
    says(&cluster.skiff("history"), 0, &["skiff scale (undone)"]);
    says(
        &cluster.skiff("history deploy/web"),
        0,
        &["skiff scale", "skiff undo", "\n  spec.replicas: 2 -> 5"],
    );
    let past = format!("get cm -o yaml --at {then}");
    (0..3).for_each(|number| says(&cluster.skiff_at(number, &past), 0, &["mode: old"]));
    says(&cluster.skiff("get deploy web --at 1h"), 1, &["not found"]);

    for number in 0..3 {
        let journal = cluster.data_of(number).join("db/journal");
        fs::read_dir(journal)
            .unwrap()
            .for_each(|file| fs::write(file.unwrap().path(), "damaged").unwrap());
    }
    cluster.skiff("delete cm settings").ok();
    says(&cluster.skiff("get cm --at 1h"), 1, &["reaches back only to"]);
    says(&cluster.skiff("undo --yes"), 0, &["create ConfigMap default/settings"]);
}

#[test]
fn an_undo_keeps_to_its_namespace_and_deletes_no_claim_unseen() {
    let cluster = Cluster::server();
    let exists = |what: &str| cluster.skiff(&format!("get {what}")).code == 0;
    cluster.apply(&within("b", Vec::new()));
    cluster.apply(&within("b", vec![secret("b")]));
    cluster.apply(&within("a", vec![given::claim("data", "local", "1Gi")]));
    let id = last_id(&cluster);

    cluster.skiff("undo -n b --yes").ok();
    assert!(exists("pvc/data -n a") && !exists("secret/db -n b"));
    says(&cluster.skiff("undo -n c --yes"), 1, &["in namespace c"]);
    let elsewhere = cluster.skiff(&format!("undo {id} -n b --yes"));
    says(&elsewhere, 1, &["outside namespace b"]);
    for line in ["undo --yes", "undo -n a --yes"] {
        says(&cluster.skiff(line), 1, &[&format!("undo {id} --yes")]);
    }
    assert!(exists("pvc/data -n a"));
    cluster.skiff(&format!("undo {id} -n a --yes")).ok();
    wait::until("the claim is gone", PODS_MAX, || {
        (!exists("pvc/data -n a")).then_some(()).ok_or_else(String::new)
    });

    let both = ["b", "c"].map(|namespace| within(namespace, vec![secret("both")]));
    cluster.apply(&both.concat());
    says(&cluster.skiff("undo -n b --yes"), 1, &["outside namespace b"]);
    assert!(exists("secret/db -n b") && exists("secret/db -n c"));
    let role = object("rbac.authorization.k8s.io/v1", "ClusterRole", "r", "rules", json!([]));
    cluster.apply(&[within("b", vec![secret("role")]), vec![role]].concat());
    says(&cluster.skiff("undo -n b --yes"), 1, &["changed ClusterRole r"]);
}

#[test]
fn a_definition_returns_with_its_objects_and_their_dependents() {
    let cluster = Cluster::server();
    let spec = json!({"group": "a.example", "scope": "Namespaced", "names": {"kind": "Cog", "plural": "cogs"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]});
    let both = [
        object(
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            "cogs.a.example",
            "spec",
            spec,
        ),
        object("a.example/v1", "Cog", "c", "spec", json!({"teeth": 9})),
    ];
    says(
        &cluster.skiff(&format!("plan -f {}", cluster.manifest(&both))),
        2,
        &["create Cog default/c", "operators"],
    );
    cluster.apply(&both[..1]);
    let defined = last_id(&cluster);
    cluster.apply(&both);
    says(&cluster.skiff(&format!("undo {defined} --yes")), 1, &["contains Cog default/c"]);
    let uid = || cluster.skiff("get cog c -o jsonpath={.metadata.uid}").ok();
    let mut owned = secret("generated");
    owned["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "a.example/v1", "kind": "Cog", "name": "c", "uid": uid()}]);
    cluster.apply(&[owned]);
    cluster.skiff(r#"patch cog c --type merge -p {"status":{"turns":7}}"#).ok();
    let then = time(&cluster);
    cluster.skiff("delete crd cogs.a.example").ok();
    says(&cluster.skiff(&format!("get cog c -o yaml --at {then}")), 0, &["teeth: 9"]);
    says(&cluster.skiff(&format!("get cogs --at {then}")), 0, &["NAME"]);
    says(&cluster.skiff("undo --yes"), 0, &["create Cog default/c", "create Secret default/db"]);
    assert_eq!(
        cluster.skiff("get secret db -o jsonpath={.metadata.ownerReferences[0].uid}").ok(),
        uid()
    );
    says(&cluster.skiff("get cog c -o yaml"), 0, &["turns: 7"]);
    let patch =
        json!([{"op": "add", "path": "/spec/versions/0/subresources", "value": {"status": {}}}]);
    cluster.skiff(&format!("patch crd cogs.a.example --type json -p {patch}")).ok();
    cluster.skiff("delete cog c").ok();
    says(&cluster.skiff("undo --yes"), 0, &["without its status"]);
}

#[test]
fn users_see_and_undo_only_what_their_roles_allow() {
    let cluster = Cluster::server();
    cluster.apply(&within("shop", vec![given::config_map("former-tenant", "a", "b")]));
    let former = time(&cluster);
    cluster.skiff("delete ns shop").ok();
    let (viewer, editor) = {
        cluster.apply(&within(
            "shop",
            vec![secret("old"), given::deployment("web", 1, given::FOREVER)],
        ));
        (cluster.user("vic", "view", "shop"), cluster.user("eda", "edit", "shop"))
    };
    let then = time(&cluster);
    cluster.apply(&within("shop", vec![secret("new")]));
    let rotated = last_id(&cluster);
    cluster.apply(&within("bank", vec![secret("bank")]));
    for (user, line) in [
        (&viewer, format!("get secret db --at {then}")),
        (&viewer, format!("get cm -A --at {then}")),
        (&viewer, format!("get cm --at {former}")),
        (&viewer, "history secret/db --show-secrets".to_owned()),
        (&viewer, "plan --scale deploy/web=2".to_owned()),
        (&editor, "plan --without-node any".to_owned()),
    ] {
        says(&skiff(user, &format!("-n shop {line}")), 1, &["Forbidden"]);
    }
    says(&skiff(&viewer, &format!("-n shop get deploy --at {then}")), 0, &["web"]);
    assert_eq!(skiff(&viewer, "history").ok(), "");
    says(&skiff(&viewer, &format!("undo {rotated} --yes")), 1, &["no command"]);
    says(&skiff(&editor, &format!("undo {} --yes", last_id(&cluster))), 1, &["no command"]);
    let listed = skiff(&editor, "history -o json").ok();
    assert!(
        listed.contains("web") && !listed.contains("bank") && !listed.contains("former"),
        "{listed}"
    );
    says(&skiff(&editor, "-n shop history secret/db --show-secrets"), 0, &["\"b2xk\" -> \"bmV3\""]);
    says(
        &skiff(&editor, &format!("undo {rotated} --yes")),
        0,
        &["data.password: \"(hidden)\" -> \"(hidden)\""],
    );
}

#[test]
fn plans_change_nothing_and_a_deleted_namespace_returns_with_its_rows() {
    let cluster = Cluster::with_agents(2);
    cluster.docker.busybox_image(given::BUSYBOX);
    postgres::import_image(&cluster.docker);
    let shop = |script| {
        within(
            "shop",
            vec![
                given::deployment("web", 2, script),
                postgres::stateful_set("db", "local", "256Mi"),
                given::pod("bare", given::FOREVER),
            ],
        )
    };
    let plan = |line: &str| cluster.skiff(&format!("plan -n shop {line}"));
    let plan_file = |objects: &[Value]| plan(&format!("-f {}", cluster.manifest(objects)));
    says(
        &plan_file(&shop(given::FOREVER)),
        2,
        &["create Namespace shop", "shop/web: start 2 pods", "shop/db: start 1 pod", "cannot know"],
    );
    says(&cluster.skiff("get ns shop"), 1, &["not found"]);
    cluster.apply(&shop(given::FOREVER));
    let database = Client::in_pod(&cluster, "shop", "db-0");
    database.wait_until_up();
    database.sql("create table orders as select generate_series(1, 100) id").unwrap();
    wait::until("the shop is healthy", PODS_MAX, || cluster.skiff("why ns/shop").result());

    let node = cluster.skiff("get pod db-0 -n shop -o jsonpath={.spec.nodeName}").ok();
    says(&plan_file(&shop(given::FOREVER)), 0, &["No changes."]);
    says(
        &plan_file(&shop("sleep 1")),
        2,
        &["containers[main].command", "stop 2 pods", "2 now, 2 at the lowest, 2 afterwards"],
    );
    says(&plan_file(&[given::config_map("Bad_Name", "a", "b")]), 1, &["Bad_Name"]);
    says(&plan("--scale deploy/web=230"), 3, &["Too many pods"]);
    says(&plan(&format!("--drain {node}")), 3, &["shop/db: 1 pod pending"]);
    says(
        &plan(&format!("--without-node {node}")),
        3,
        &["shop/db: 1 now, 0 at the lowest, 0 afterwards"],
    );
    says(&plan("--delete ns/shop"), 2, &["delete StatefulSet shop/db", "moves to the trash"]);

    cluster.skiff("delete ns shop --wait=false").ok();
    says(
        &cluster.skiff("undo --yes"),
        0,
        &["data-db-0 gets its data back", "create Pod shop/bare"],
    );
    // The data must also be found after its claim has had another UID.
    says(
        &cluster.skiff(&format!("undo {} --yes", last_id(&cluster))),
        0,
        &["delete Namespace shop"],
    );
    says(&cluster.skiff("undo --yes"), 0, &["gets its data back"]);
    let policy =
        json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    cluster.skiff(&format!("patch sts db -n shop -p {policy}")).ok();
    database.wait_until_up();
    cluster.skiff("scale sts/db -n shop --replicas 0").ok();
    cluster.skiff("wait pvc/data-db-0 -n shop --for delete --timeout 90s").ok();
    says(&cluster.skiff("undo --yes"), 0, &["gets its data back"]);
    database.wait_until_up();
    let then = time(&cluster);
    cluster.skiff("delete ns shop --wait=false").ok();
    let plan = cluster.skiff(&format!("undo ns/shop --to {then} --yes")).ok();
    assert!(plan.contains("gets its data back") && !plan.contains("trash-"), "{plan}");
    database.wait_until_up();
    assert_eq!(database.sql("select sum(id) from orders").unwrap().trim(), "5050");
    wait::until("the shop is healthy again", PODS_MAX, || cluster.skiff("why ns/shop").result());
}

mod full {
    #[test]
    fn helm_3_is_taken_back() {
        super::past::helm_is_taken_back("helm-3.17");
    }

    #[test]
    fn many_more_sequences_are_restored() {
        super::undo_random_sequences(2..60);
    }

    #[test]
    fn any_sequence_of_commands_undone_in_reverse_restores_every_spec() {
        super::undo_random_sequences(0..2);
    }
}
