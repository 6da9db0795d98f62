//! One object at a past time, controllers' fields, Helm, erasing, and what new users learn of the past.

use skiff_tests::clients;

use super::*;

fn shows(cluster: &Cluster, line: &str, words: &str) {
    wait::until(&format!("`{line}` shows {words}"), PODS_MAX, || {
        let said = cluster.skiff(line);
        said.out.contains(words).then_some(()).ok_or_else(|| format!("{said:?}"))
    });
}

#[test]
fn an_undo_leaves_replicas_to_the_autoscaler_and_returns_an_object_to_a_time() {
    let cluster = Cluster::server();
    let shell = |line: &str| clients::shell(&cluster, "kubectl-1.37", line).ok();
    let web = || cluster.skiff("get deploy web -o jsonpath={.spec}").ok();
    let before = time(&cluster);
    cluster.apply(&[given::deployment("web", 2, "good"), given::claim("data", "local", "1Gi")]);
    let then = time(&cluster);
    cluster.apply(&[given::deployment("web", 1, "bad")]);
    shell("kubectl --as bob --as-group system:masters autoscale deploy web --min 3 --max 5");
    shows(&cluster, "get deploy web -o yaml", "replicas: 3");
    shell("kubectl delete pods --all");
    let left = "spec.replicas of Deployment default/web is left to HorizontalPodAutoscaler";
    says(&cluster.skiff("undo --yes"), 0, &["Skipped command", left]);
    let good = web();
    assert!(good.contains("good"), "{good}");

    shell("kubectl set env deploy/web ADDED=1");
    let back = format!("undo deploy/web --to {then}");
    says(&cluster.skiff(&back), 1, &["ADDED", left, "use --yes"]);
    cluster.skiff(&format!("{back} --yes")).ok();
    assert_eq!(web(), good);
    says(&cluster.skiff(&back), 0, &["No changes."]);
    says(&cluster.skiff("undo --yes"), 0, &["skiff undo --to"]);
    assert!(web().contains("ADDED"));
    cluster.skiff("delete deploy/web hpa/web").ok();
    says(&cluster.skiff(&format!("{back} --yes")), 0, &["create Deployment"]);
    says(&cluster.skiff(&format!("undo pvc data --to {before} --yes")), 1, &["without --yes"]);
    for line in ["undo deploy/web", "undo 5 --to 1m"] {
        says(&cluster.skiff(line), 1, &["deploy/web --to 10m"]);
    }

    for writer in ["kubectl apply", "$SKIFF_BIN apply", "$SKIFF_BIN replace"] {
        cluster.apply(&[given::deployment("web", 1, "bad")]);
        shell(&format!("$SKIFF_BIN get deploy web -o yaml --at {then} | {writer} -f -"));
        assert!(web().contains("good"), "{writer}");
    }
    let history = cluster.skiff("history deploy/web").ok();
    let mut rows = history.lines().filter(|line| line.starts_with('2'));
    assert!(rows.all(|row| row.contains(" - ") == row.contains("skiff undo")), "{history}");
}

pub(super) fn helm_is_taken_back(client: &str) {
    let cluster = Cluster::server();
    let shell = |line: &str| clients::shell(&cluster, client, line);
    let follow = |advice: &str| {
        says(&cluster.skiff("undo --yes"), 1, &[&format!("`{advice}`")]);
        shell(advice).ok();
    };
    let replicas = || cluster.skiff("get deploy web -n site -o jsonpath={.spec.replicas}").ok();
    shell("helm create web && helm install web ./web -n site --create-namespace").ok();
    follow("helm uninstall web -n site");
    cluster.skiff("undo --yes").ok();
    // Without nodes, this waits in vain.
    let failed = shell("helm upgrade web ./web -n site --set replicaCount=2 --wait --timeout 3s");
    says(&failed, 1, &["UPGRADE FAILED"]);
    shell("helm upgrade web ./web -n site --set replicaCount=3").ok();
    follow("helm rollback web 1 -n site");
    for flag in ["--wait", "--keep-history"] {
        shell(&format!("helm uninstall web -n site {flag}")).ok();
        cluster.skiff("undo --yes -n site").ok();
        says(&shell("helm status web -n site"), 0, &["STATUS: deployed", "REVISION: 4"]);
        assert_eq!(replicas(), "1");
    }
    shell("helm rollback web 3 -n site").ok();
    assert_eq!(replicas(), "3");
}

#[test]
fn a_new_user_learns_nothing_of_former_users_and_other_namespaces() {
    let cluster = Cluster::server();
    says(&cluster.skiff("create namespace shop --dry-run=server"), 0, &["dry run"]);
    says(&cluster.skiff("create ns shop"), 0, &["namespace/shop created"]);
    cluster.apply(&within("shop", vec![given::config_map("former", "a", "b")]));
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"},
        "claimRef": {"namespace": "shop", "name": "former", "uid": "gone"}});
    cluster.apply(&[object("v1", "PersistentVolume", "kept", "spec", spec)]);
    cluster.skiff("delete ns shop").ok();
    let second = || time(&cluster).split('.').next().map(str::to_owned);
    let deleted = second();
    wait::until("the next second", PODS_MAX, || {
        (second() != deleted).then_some(()).ok_or_else(String::new)
    });
    let service = |name| {
        object(
            "v1",
            "Service",
            name,
            "spec",
            json!({"type": "LoadBalancer", "ports": [{"port": 7001}]}),
        )
    };
    cluster.apply(&within("bank", vec![service("vault")]));
    cluster.apply(&within("shop", vec![service("web"), given::config_map("pasted", "a", "b")]));
    let read = format!("-n shop get cm --at {}", time(&cluster));
    cluster.skiff("delete cm pasted -n shop").ok();
    let viewer = cluster.user("vic", "view", "shop");
    let editor = cluster.user("eda", "edit", "shop");
    says(&skiff(&viewer, &read), 1, &["Forbidden"]);
    says(&skiff(&editor, &read), 0, &["pasted"]);
    says(&cluster.skiff("-n shop history cm/former"), 0, &["127.0.0.1"]);
    assert_eq!(skiff(&editor, "-n shop history cm/former").ok(), "");
    let volumes = "kubectl get --raw /skiff/v1/volumes?namespace=shop";
    for (user, expected) in [(&cluster.kubeconfig(), true), (&viewer, false)] {
        let line = format!("{volumes} --kubeconfig {}", user.display());
        let listed = clients::shell(&cluster, "kubectl-1.37", &line).ok();
        assert_eq!(listed.contains("former"), expected, "{listed}");
    }
    shows(&cluster, "events -n shop", "a Service in another namespace");
    assert!(!skiff(&viewer, "events -n shop").ok().contains("vault"));
}

mod full {
    use super::*;

    #[test]
    fn helm_gets_advice_that_works_and_an_uninstall_is_undone() {
        helm_is_taken_back("helm-4.3");
    }

    #[test]
    fn a_version_is_erased_on_all_servers_even_one_that_was_down() {
        let mut cluster = Cluster::servers(3);
        let editor = cluster.user("eda", "edit", "default");
        cluster.apply(&[given::config_map("settings", "mode", "old")]);
        let before = time(&cluster);
        cluster.apply(&[given::config_map("settings", "mode", "hunter2")]);
        let erase = format!("history cm/settings --erase {} --yes", last_id(&cluster));
        let then = time(&cluster);
        says(&cluster.skiff(&erase), 1, &["change or delete it first"]);
        cluster.apply(&[given::config_map("settings", "mode", "new")]);
        says(&skiff(&editor, &erase), 1, &["forbidden"]);
        says(&cluster.skiff(erase.trim_end_matches(" --yes")), 1, &["nothing was erased"]);
        let down = if cluster.leader() == 2 { 1 } else { 2 };
        cluster.process(down).kill();
        says(&cluster.skiff(&erase), 1, &["erased from the journal", "NOT erased yet"]);
        says(&cluster.skiff("undo --yes"), 1, &["was erased"]);
        cluster.start_server_again(down);
        cluster.wait_for_server(down);
        wait::until("the server has rewritten a file by itself", PODS_MAX, || {
            let files = fs::read_dir(cluster.data_of(down).join("db/journal"));
            let mut files =
                files.into_iter().flatten().flatten().flat_map(|file| fs::read(file.path()));
            files.find(|bytes| bytes.starts_with(b"skiffj02")).ok_or_else(String::new)
        });
        cluster.skiff(&erase).ok();
        // Without the list, the answers show what the files have.
        cluster.skiff("delete cm skiff-journal-erasures -n kube-system").ok();
        for number in 0..3 {
            let get = |what: &str, time| {
                cluster.skiff_at(number, &format!("get {what} -o yaml --at {time}"))
            };
            says(&get("cm/settings", &then), 1, &["was erased"]);
            says(&get("cm", &then), 0, &["was erased"]);
            says(&get("cm/settings", &before), 0, &["mode: old"]);
        }
        let history = cluster.skiff("history cm/settings").ok();
        assert!(history.contains("(erased)") && !history.contains("hunter2"), "{history}");
    }
}
