//! `skiff clone` and `skiff backup drill`.

use super::copy::{INSTALL_CHART, production};
use super::*;

/// Serves the files of its claim.
const SERVER: &str = "exec busybox httpd -f -p 8080 -h /data";

/// Runs `skiff` with a last argument that has spaces.
fn with_argument(cluster: &Cluster, line: &str, last: &str) -> CommandOutput {
    let mut command = Command::new(skiff::binary());
    command.arg("--kubeconfig").arg(cluster.kubeconfig());
    run(command.args(line.split(' ')).arg(last))
}

fn in_server(cluster: &Cluster, namespace: &str, script: &str) -> CommandOutput {
    cluster.wait_for_pods(namespace, "app=files", 1);
    with_argument(cluster, &format!("exec files-0 -n {namespace} -- sh -c"), script)
}

fn start_server(cluster: &Cluster, namespace: &str) {
    apply(cluster, namespace, &given::stateful_set("files", SERVER, "local", "1Gi")).ok();
    let patient = format!("annotate pvc/data-files-0 -n {namespace} skiff.io/backup-max-pause=2m");
    in_server(cluster, namespace, "echo first >/data/rows").ok();
    cluster.skiff(&patient).ok();
}

fn schedule_on_node(cluster: &Cluster) {
    let password = cluster.file("password", PASSWORD_FILE);
    let line = format!(
        "backup schedule main --to node/n0 --max-pause 2m --suspend --password-file {password}"
    );
    cluster.skiff(&line).ok();
}

#[test]
fn a_clone_has_its_own_data_and_a_drill_checks_a_backup() {
    let world = production();
    let cluster = &world.cluster;
    start_server(cluster, "prod");
    cluster.skiff("clone prod trial").ok();
    in_server(cluster, "trial", "busybox grep first /data/rows && echo changed >/data/rows").ok();
    refuses(cluster.skiff("clone trial prod"), "exists");

    schedule_on_node(cluster);
    let saved = parsed(cluster, "backup now")["backup"].to_string();
    assert!(!saved.contains("trial"), "{saved}");
    with_argument(
        cluster,
        "backup drill prod --every 7d --check",
        "sts/files: busybox grep first /data/rows",
    )
    .ok();
    shows(cluster, "backup drill", "Passed");
}

mod full {
    use skiff_tests::clients;

    use super::*;

    const ORDERS: &str = "select count(*) from orders";
    /// Objects that would compete with the original, repeat its work, or open a way to it.
    const OBJECTS: &str = "tests/tests/suites/hosts_backups/clones.yaml";

    fn database(cluster: &Cluster, namespace: &str) -> Client {
        let client = Client::in_pod(cluster, namespace, "db-0");
        client.wait_until_up();
        client
    }

    fn shop_with_orders(nodes: usize, class: &str) -> World {
        let world = database_hosts(Cluster::server_on(Hosts::new(nodes)), nodes, "n");
        let cluster = &world.cluster;
        create_namespace(cluster, "shop");
        apply(cluster, "shop", &postgres::stateful_set("db", class, "256Mi")).ok();
        database(cluster, "shop")
            .sql("create table orders as select generate_series(1, 1000) id")
            .expect("create the orders");
        schedule_on_node(cluster);
        world
    }

    fn wait_until_gone(cluster: &Cluster, namespace: &str) {
        wait::until("the clone and its data are gone", 3 * PODS_MAX, || {
            let left = cluster.skiff("get namespaces,pv -o json").result()?;
            (!left.contains(namespace)).then_some(()).ok_or(left)
        });
    }

    #[test]
    fn a_clone_of_the_shop_has_its_orders_and_never_changes_the_original() {
        let world = shop_with_orders(2, "replicated");
        let cluster = &world.cluster;
        let helm = |line: &str| clients::shell(cluster, "helm-4.3", line).ok();
        helm(&INSTALL_CHART.replace("-n prod", "-n shop"));
        cluster.skiff(&format!("image load {}", given::SHOP)).ok();
        cluster.skiff(&format!("apply -n shop -f manifests/shop -f {OBJECTS} --wait")).ok();
        cluster.skiff("backup now").ok();
        let original = database(cluster, "shop");
        original.sql("insert into orders values (1001)").unwrap();
        let objects = || {
            let all = parsed(
                cluster,
                "get deploy,sts,cronjob,pod,svc,ingress,netpol,cm,secret,pvc -n shop",
            );
            items(&all)
                .map(|object| json!([object["metadata"]["uid"], object["spec"], object["data"]]))
                .collect::<Vec<_>>()
        };
        let before = objects();

        cluster.skiff("clone shop trial --publish").ok();
        let clone = database(cluster, "trial");
        assert_eq!(clone.sql(ORDERS).unwrap(), "1001");
        cluster.wait_for_pods("trial", "app=front", 1);
        for (object, path, expected) in [
            ("ingress/shop", ".spec.rules[0].host", "trial.clone.localhost"),
            ("cronjob/invoices", ".spec.suspend", "true"),
            ("service/files", ".spec.type", "ClusterIP"),
            ("pod/db-0", ".spec.priority", "-1000"),
        ] {
            assert_eq!(field(cluster, &format!("{object} -n trial"), path), expected);
        }
        clone.sql("drop table orders").unwrap();
        helm("helm uninstall shop -n trial --ignore-not-found");
        helm("helm upgrade --install shop ./chart -n trial && helm uninstall shop -n trial");
        cluster.skiff("delete namespace trial").ok();
        wait_until_gone(cluster, "trial");

        cluster.skiff("clone shop earlier --at 0s").ok();
        assert_eq!(database(cluster, "earlier").sql(ORDERS).unwrap(), "1000");
        cluster.skiff("annotate namespace earlier skiff.io/clone-ttl=1s --overwrite").ok();
        wait_until_gone(cluster, "earlier");
        assert_eq!(original.sql(ORDERS).unwrap(), "1001");
        assert_eq!(objects(), before);
    }

    #[test]
    fn a_clone_needs_space_and_never_reaches_the_original() {
        let world = production();
        let cluster = &world.cluster;
        start_server(cluster, "prod");
        cluster.skiff(&format!("apply -n prod -f {OBJECTS}")).ok();
        cluster.skiff("clone prod closed").ok();
        cluster.skiff("clone prod open --allow-egress").ok();
        let fetch = |from: &str, to: &str| {
            in_server(
                cluster,
                from,
                &format!("busybox timeout 5 busybox wget -qO- http://files.{to}:8080/rows"),
            )
            .result()
        };
        for (from, to) in
            [("prod", "prod"), ("closed", "closed"), ("open", "open"), ("open", "closed")]
        {
            wait::until(&format!("{from} reaches {to}"), PODS_MAX, || fetch(from, to));
        }
        for (from, to) in [("closed", "prod"), ("closed", "open"), ("open", "prod")] {
            assert!(fetch(from, to).is_err(), "{from} reaches {to}");
        }
        refuses(cluster.skiff("clone absent new"), "not found");
        refuses(cluster.skiff("clone prod Not_Valid"), "Invalid");

        let volume = field(cluster, "pvc/data-files-0 -n prod", ".spec.volumeName");
        // The next measurement corrects the size, and may come first.
        wait::until("a huge claim is refused", PODS_MAX, || {
            cluster.skiff("delete namespace huge --ignore-not-found").ok();
            cluster
                .skiff(&format!(
                    "annotate pv/{volume} skiff.io/used-bytes={} --overwrite",
                    1_u64 << 50
                ))
                .ok();
            let said = cluster.skiff("clone prod huge").err;
            said.contains("not enough space on node n0").then_some(()).ok_or(said)
        });
        refuses(cluster.skiff("get namespace huge"), "not found");
    }

    #[test]
    fn an_unreadable_volume_fails_a_clone_with_its_cause_and_a_drill_too() {
        let world = production();
        let cluster = &world.cluster;
        start_server(cluster, "prod");
        schedule_on_node(cluster);
        cluster.skiff("backup now").ok();
        // The directories are read after the archive's first megabytes have been sent.
        let script = format!(
            "busybox dd if=/dev/urandom of=/data/a bs=1M count=8 && busybox mkdir -p /data/{}",
            "z/".repeat(220)
        );
        in_server(cluster, "prod", &script).ok();
        let said = cluster.skiff("clone prod trial");
        assert!(said.err.contains("nested"), "{said:?}");
        refuses(said, "node n0 cannot read the volume");

        refuses(cluster.skiff("backup now"), "prod/data-files-0");
        refuses(cluster.skiff("backup drill prod"), "is partial: it lacks claim prod/data-files-0");
    }

    #[test]
    fn a_new_leader_repeats_an_interrupted_drill() {
        const CLONE: &str = "scheduled-drill-prod";
        let mut world = World::without_nodes(Cluster::servers_on(Hosts::new(3)), 1);
        world.start_agent(0, &[]);
        let cluster = &world.cluster;
        create_namespace(cluster, "prod");
        start_server(cluster, "prod");
        schedule_on_node(cluster);
        cluster.skiff("backup now").ok();
        with_argument(cluster, "backup drill prod --every 7d --check", "files-0: cat /data/go")
            .ok();
        cluster.wait_for_pods(CLONE, "app=files", 1);
        let uid = || cluster.skiff(&format!("get ns/{CLONE} -o jsonpath={{.metadata.uid}}"));
        let first = uid().ok();
        cluster.skiff("cluster transfer").ok();
        wait::until("the clone is replaced", PODS_MAX, || {
            let current = uid().result()?;
            (current != first).then_some(()).ok_or(current)
        });
        in_server(cluster, CLONE, "echo >/data/go").ok();
        shows(cluster, "backup drill", "Passed");
        wait_until_gone(cluster, CLONE);
    }

    #[test]
    fn a_drill_fails_on_a_backup_of_a_damaged_database() {
        let world = shop_with_orders(1, "local");
        let cluster = &world.cluster;
        let original = database(cluster, "shop");
        refuses(cluster.skiff("backup drill shop"), "no backup");
        // Afterwards, neither the running database nor its recovery writes the table again.
        original.sql("vacuum freeze analyze orders").unwrap();
        original.sql("checkpoint").unwrap();
        let file = original.sql("select pg_relation_filepath('orders')").unwrap();
        let damage =
            format!("echo damaged | busybox dd of=/data/pg/{file} bs=1 seek=4000 conv=notrunc");
        with_argument(cluster, "exec db-0 -n shop -- sh -c", &damage).ok();
        cluster.skiff("backup now").ok();

        create_namespace(cluster, "drill-shop");
        refuses(cluster.skiff("backup drill shop"), "exists");
        cluster.skiff("delete namespace drill-shop").ok();
        assert_eq!(parsed(cluster, "backup drill shop")["failure"], Value::Null, "the pod starts");

        let check = format!("sts/db: psql -c '{ORDERS}'");
        with_argument(cluster, "backup drill shop --every 7d --timeout 90s --check", &check).ok();
        refuses(cluster.skiff("backup drill shop"), "invalid page");
        shows(cluster, "status -o json", "DrillFailed");
        wait_until_gone(cluster, "drill-shop");

        original.sql("truncate orders").unwrap();
        cluster.skiff("backup now").ok();
        cluster.skiff("backup drill shop").ok();
        wait::until("the finding ends", PODS_MAX, || {
            let status = cluster.skiff("status -o json").out;
            (!status.contains("Drill")).then_some(()).ok_or(status)
        });
        assert_eq!(parsed(cluster, "backup drill shop --remove")["items"], json!([]));
    }
}
