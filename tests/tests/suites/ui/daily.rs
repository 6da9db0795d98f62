//! The daily questions, answered with the UI alone: why a site is down, what fills a disk, and how to get yesterday's data.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_tests::browser::{Browser, ENTER, start_ui};
use skiff_tests::cluster::{Cluster, PODS_MAX, free_address, text};
use skiff_tests::{given, wait};

use super::{HOSTILE, curl, inspect, tab};

struct Scene {
    browser: Browser,
    cluster: Cluster,
    gateway: String,
}

/// A Compose project of a site and a database. The site's Service has the wrong port.
fn shop() -> Vec<Value> {
    let mut web = given::deployment(
        "web",
        1,
        &format!("echo 'hello {HOSTILE}'; exec busybox httpd -f -p 8080 -h /etc"),
    );
    let container = &mut web["spec"]["template"]["spec"]["containers"][0];
    container["env"] = json!([{"name": "NOTE", "value": HOSTILE}]);
    container["envFrom"] =
        json!([{"secretRef": {"name": "keys"}}, {"configMapRef": {"name": "settings"}}]);
    container["resources"] = json!({"limits": {"memory": "96Mi"}});
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let paths = ["/".to_owned(), format!("/{HOSTILE}")]
        .map(|path| json!({"path": path, "pathType": "Prefix", "backend": backend}));
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let mut job = given::pod("report", "echo reported")["spec"].take();
    job["restartPolicy"] = json!("Never");
    let mut all = vec![
        given::config_map("settings", "MODE", HOSTILE),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "stringData": {"PASSWORD": "hunter"}}),
        web,
        given::stateful_set("db", given::FOREVER, "local", "256Mi"),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 3000}]}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "site"}, "spec": {"rules": [{"host": "shop.test", "http": {"paths": paths}}]}}),
        json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": {"scaleTargetRef": target, "maxReplicas": 2,
            "metrics": [{"type": "Resource", "resource": {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 90}}}]}}),
        json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "report"}, "spec": {"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": {"spec": job}}}}}),
    ];
    for object in &mut all {
        object["metadata"]["namespace"] = json!("shop");
        // A project's own objects get no fix, because its next release would take that back.
        if object["kind"] != "Service" {
            object["metadata"]["labels"] = json!({"compose.skiff.io/project": "store"});
        }
    }
    all.insert(0, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}));
    all
}

impl Scene {
    fn visit_site(&self, status: &str) {
        wait::until("the site answers", PODS_MAX, || {
            let said =
                curl(&format!("http://{}/hostname", self.gateway), &["-H", "Host: shop.test"]);
            said.starts_with(&format!("HTTP/1.1 {status}")).then_some(()).ok_or(said)
        });
    }

    fn in_database(&self, namespace: &str, command: &str) -> String {
        self.cluster.skiff(&format!("exec -n {namespace} db-0 -- {command}")).ok()
    }

    /// Confirms the open dialog's plan, and checks whether it looks dangerous.
    fn confirm(&self, name: &str, words: &str, is_dangerous: bool) {
        let browser = &self.browser;
        browser.sees(".plan", words);
        inspect(browser, name);
        assert_eq!(
            browser.evaluate("!!document.querySelector('dialog .primary.danger')"),
            is_dangerous,
            "{name}"
        );
        browser.click("Confirm");
        browser.sees("dialog .result", "Done");
    }

    fn edit_text(&self, script: &str) {
        self.browser.sees("dialog[open]", "Show plan");
        self.browser.evaluate(&format!(
            "(area => area.value = {script})(document.querySelector('textarea'))"
        ));
        self.browser.click("Show plan");
    }

    fn repair_the_site(&self) {
        let browser = &self.browser;
        self.visit_site("502");
        browser.sees("#identity", "admin");
        browser.sees("#applications tr:has(.badge.bad)", "http://shop.test");
        browser.sees("main .repair", "Tested on a copy");
        inspect(browser, "daily-down");
        browser.click("store");
        browser.sees("#why", "targetPort");
        assert_eq!(
            browser.evaluate(
                "[...document.querySelectorAll('#why button')].map(one => one.innerText)"
            ),
            json!(["Fix"])
        );
        inspect(browser, "daily-cause");
        browser.click("Fix");
        self.confirm("daily-fix", "8080", false);
        browser.click("Close");
        self.visit_site("200");
        browser.sees("#why", "Healthy");
        browser.click("Applications");
        wait::until("the application's requests are counted", PODS_MAX, || {
            self.visit_site("200");
            let shown = text(
                &browser.evaluate("document.querySelector('[data-label^=Requests]')?.innerText"),
            );
            shown.parse::<u32>().ok().filter(|count| *count > 0).ok_or(shown)
        });
        browser.sees("#applications tr:has(.badge.good)", "busybox:1");
        inspect(browser, "daily-applications");
    }

    fn application(&self) {
        let browser = &self.browser;
        browser.click("store");
        for words in [
            "shop.test",
            "db-0",
            "1 to 2 pods",
            "96Mi",
            "shop/data-db-0",
            "Errors (5xx)",
            "injected",
        ] {
            browser.sees("main", words);
        }
        inspect(browser, "daily-application");
        tab(browser, "Variables");
        browser.sees("tr", "PASSWORD\t\n(hidden)");
        browser.sees("td", HOSTILE);
        assert_eq!(browser.evaluate("document.body.innerHTML.includes('hunter')"), false);
        inspect(browser, "daily-variables");
        self.cluster.apply(&[json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "db", "namespace": "shop"}, "spec": {"selector": {"app": "db"}, "clusterIP": "None"}})]);
        self.cluster.skiff("delete service db -n shop").ok();
        tab(browser, "Deployments");
        browser.sees("td", "skiff delete");
        browser.sees("td", "skiff ui fix");
        inspect(browser, "daily-deployments");
        tab(browser, "Logs");
        browser.sees(".log", HOSTILE);
        inspect(browser, "daily-logs");
        browser.evaluate("URL.createObjectURL = blob => { blob.text().then(text => document.body.append('Saved ' + text)); return 'data:,' }");
        browser.click("Download");
        browser.sees("body", "Saved ");
        assert!(
            text(&browser.evaluate("document.body.lastChild.data"))
                .contains(&format!("/main hello {HOSTILE}"))
        );
        let page = text(&browser.evaluate("location.href"));
        for range in ["until=2001-01-01T00:00", "from=2101-01-01T00:00"] {
            browser.open(&format!("{page}&{range}"));
            browser.sees("main", "Times are in UTC");
            assert_eq!(browser.evaluate("document.querySelector('.log').innerText"), "", "{range}");
        }
    }

    fn clone_the_database(&self, node: &str) {
        let browser = &self.browser;
        self.in_database("shop", "busybox touch /data/yesterday");
        let password = self.cluster.file("password", "correct horse battery staple");
        self.cluster
            .skiff(&format!(
                "backup schedule nightly --to node/{node} --suspend --password-file {password}"
            ))
            .ok();
        tab(browser, "Backups");
        browser.click("Back up now");
        self.confirm("daily-backup", "Runs the schedule now", false);
        browser.click("Close");
        self.in_database("shop", "busybox rm /data/yesterday");
        browser.sees("tr", "Complete");
        inspect(browser, "daily-points");
        browser.click("Clone");
        browser.sees("dialog[open]", "New namespace");
        browser.evaluate(
            "document.querySelector('dialog input[name=new]:not([type=hidden])').value = 'past'",
        );
        browser.press(&ENTER.to_string());
        self.confirm("daily-clone", "isolated namespace", false);
        browser.click("Open past");
        browser.sees("#applications", ".clone.shop.test");
        self.cluster.wait_for_pods("past", "app=db", 1);
        assert_eq!(self.in_database("past", "busybox ls /data").trim(), "yesterday");
        assert_eq!(self.in_database("shop", "busybox ls /data").trim(), "");
        browser.click("All namespaces");
        browser.sees("#applications", "Compose in shop");
        browser.click("Backups");
        browser.sees("tr", "past\tshop");
        browser.sees("tr", "Clone or restore");
        inspect(browser, "daily-backups");
        browser.click("Delete");
        self.confirm("daily-delete", "Namespace past", true);
        browser.click("Close");
        browser.click("Clone or restore");
        browser.sees("tr", "shop/data-db-0");
        inspect(browser, "daily-contents");
        browser.evaluate(
            "[...document.querySelectorAll('button[data-action^=\"/restore\"]')].pop().click()",
        );
        browser.click("Show plan");
        self.confirm("daily-restore", "data-db-0-restored created", false);
        browser.click("Close");
    }

    fn find_what_fills_the_disk(&self) {
        let browser = &self.browser;
        self.in_database("shop", "busybox dd if=/dev/urandom of=/data/big bs=1M count=24");
        self.cluster
            .skiff("exec -n shop deploy/web -- busybox dd if=/dev/urandom of=/big bs=1M count=12")
            .ok();
        browser.click("Machines");
        browser.sees(".machine", "gateway");
        browser.sees("tr", "leader");
        browser.sees(".consumers", "shop/db-0");
        browser.sees(".machine", "Measured");
        inspect(browser, "daily-machines");
        browser.click(&self.cluster.prefix);
        browser.sees(".consumers li", "claim shop/data-db-0\n24");
        browser.sees(".consumers li:has(a[href*=web-])", "\n12");
        inspect(browser, "daily-node");
        browser.click("claim shop/data-db-0");
        browser.sees("h1", "data-db-0");
    }

    fn search(&self, words: &str, hit: &str) {
        self.browser.click("Applications");
        self.browser.sees("main", "Pods ready");
        self.browser.press(&format!("/{words}"));
        self.browser.sees("main a", hit);
        inspect(&self.browser, "daily-search");
        self.browser.click(hit);
    }

    fn secrets_and_jobs(&self) {
        let browser = &self.browser;
        self.search("keys", "Secret shop/keys");
        browser.sees("h1", "keys");
        browser.click("Edit");
        self.edit_text("area.value.replace('PASSWORD: hunter', 'PASSWORD: changed')");
        self.confirm("daily-secret", "Secret shop/keys", false);
        browser.click("Close");
        assert_eq!(
            self.cluster.api().get("/api/v1/namespaces/shop/secrets/keys")["data"],
            json!({"PASSWORD": "Y2hhbmdlZA=="})
        );
        self.search("repo", "CronJob shop/report");
        browser.click("Run now");
        self.confirm("daily-run", "report-manual-", false);
        browser.click("Close");
        browser.sees("tr:has(a[href*=report-manual])", "Complete");
        inspect(browser, "daily-cronjob");
        tab(browser, "Logs");
        browser.sees(".log", "reported");
    }

    fn custom_resources(&self) {
        let browser = &self.browser;
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
            "additionalPrinterColumns": [{"name": "Note", "type": "string", "jsonPath": ".note"}]});
        self.cluster.apply(&[json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "boats.a.test"},
            "spec": {"group": "a.test", "scope": "Namespaced", "names": {"plural": "boats", "kind": "Boat"}, "versions": [version]}})]);
        browser.click("Resources");
        browser.click("Boat");
        browser.click("Create");
        self.edit_text(&format!("area.value + {}", json!(format!("note: '{HOSTILE}'"))));
        self.confirm("daily-create", "Boat default/example", false);
        browser.click("Close");
        browser.sees("td", HOSTILE);
        inspect(browser, "daily-custom");
        browser.click("example");
        browser.sees("h1", "example");
        browser.click("Delete");
        self.confirm("daily-delete-custom", "Deletions among the changes: 1", true);
        browser.click("Close");
        tab(browser, "YAML");
        browser.sees("main", "It does not exist");
    }

    fn trash(&self) {
        let browser = &self.browser;
        let delete = || self.cluster.skiff("delete pvc -n shop data-db-0-restored").ok();
        let in_trash = |action: &str| {
            let button = format!("tr:has([data-label=Purged]) [data-action^='/{action}']");
            browser.sees(&button, "");
            inspect(browser, "daily-data");
            browser.evaluate(&format!("document.querySelector({}).click()", json!(button)));
        };
        delete();
        browser.click("Data");
        in_trash("recover");
        browser.click("Show plan");
        self.confirm("daily-recover", "Gives the claim this data", true);
        browser.click("Close");
        browser.sees("tr:has(a[href*=restored])", "Bound");
        delete();
        in_trash("purge");
        self.confirm("daily-purge", "for good", true);
        browser.click("Close");
    }

    /// Follows every link that a user with `view` is offered, once for each kind of page.
    fn viewer(&self) {
        let browser = &self.browser;
        let (_ui, origin, code) =
            start_ui(&self.cluster.user("vic", "view", "shop"), self.cluster.temp_dir());
        browser.open(&format!("{origin}/#login={code}"));
        browser.sees("#identity", "vic");
        inspect(browser, "daily-viewer");
        let links = "[...document.querySelectorAll('a:not([target])')].map(one => [one.href, one.pathname + ['kind', 'tab'].map(name => new URL(one.href).searchParams.get(name))])";
        let mut seen = BTreeSet::new();
        let mut pending = vec![format!("{origin}/"), format!("{origin}/search?find=e")];
        while let Some(page) = pending.pop() {
            browser.open(&page);
            browser.sees("main h1", "");
            let shown = text(&browser.evaluate("document.body.innerText"));
            let forbidden =
                ["forbidden", "Not available", "All namespaces", "kube-system", "Servers up"];
            assert!(forbidden.iter().all(|word| !shown.contains(word)), "{page}: {shown}");
            assert_eq!(
                browser.evaluate(
                    "document.querySelector('[data-action], [data-terminal], #injected')?.outerHTML"
                ),
                json!(null),
                "{page}"
            );
            for link in browser.evaluate(links).as_array().into_iter().flatten() {
                if seen.insert(text(&link[1])) {
                    pending.push(text(&link[0]));
                }
            }
        }
        assert!(
            seen.contains("/application,logs") && seen.contains("/objectpods,yaml"),
            "{seen:?}"
        );
    }
}

mod full {
    use super::*;

    #[test]
    fn a_site_is_repaired_a_disk_explained_and_a_database_cloned() {
        let mut cluster = Cluster::server();
        let gateway = free_address();
        let node = format!("{}-only", cluster.prefix);
        cluster.docker.busybox_image(given::BUSYBOX);
        cluster.add_agent_with(&node, &[&format!("--gateway={gateway}")]);
        cluster.wait_for_nodes(1);
        cluster
            .skiff(&format!("label node {node} node-restriction.kubernetes.io/gateway=true"))
            .ok();
        cluster.apply(&shop());
        cluster.wait_for_pods("shop", "app=db", 1);
        let (_ui, origin, code) = start_ui(&cluster.kubeconfig(), cluster.temp_dir());
        let browser = Browser::start(cluster.temp_dir());
        browser.open(&format!("{origin}/#login={code}"));
        let scene = Scene { browser, cluster, gateway };
        scene.repair_the_site();
        scene.application();
        scene.clone_the_database(&node);
        scene.find_what_fills_the_disk();
        scene.secrets_and_jobs();
        scene.custom_resources();
        scene.trash();
        scene.viewer();
    }
}
