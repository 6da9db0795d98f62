//! Every page and action of the web UI, in real Chromium.

mod daily;
mod releases;

use std::process::Command;

use serde_json::json;
use skiff_tests::browser::{Browser, ENTER, start_ui};
use skiff_tests::cluster::{Cluster, PODS_MAX, free_address, text};
use skiff_tests::{given, skiff, wait};

/// Would run a script, or at least add an element, wherever it is not escaped.
const HOSTILE: &str = "\"></textarea></pre><img id=injected src=x onerror=alert(1)>";

/// Makes the page's next requests to `path` fail, as Chromium does when an address of the machine changes. Each of
/// `losses` is `request`, or `response` if the server gets the request.
fn lose(browser: &Browser, path: &str, losses: &[&str]) {
    let script = "(path, losses, real) => {
        window.fetch = async (url, options) => {
            const loss = url.startsWith(path) && losses.shift();
            const response = loss !== 'request' && await real(url, options);
            if (loss) throw new TypeError('Failed to fetch');
            return response;
        };
    }";
    browser.evaluate(&format!("({script})('{path}', {losses:?}, fetch)"));
}

fn curl(url: &str, args: &[&str]) -> String {
    skiff::run(
        Command::new("curl").args(["-si", "--noproxy", "*", "--max-time", "5", url]).args(args),
    )
    .out
}

/// Checks that no text has become markup, that no script has failed, and that the page fits a narrow window.
fn inspect(browser: &Browser, name: &str) {
    assert_eq!(browser.evaluate("document.querySelector('#injected')"), json!(null), "{name}");
    assert_eq!(json!(browser.errors()), json!([]), "{name}");
    browser.screenshot(name);
    browser.evaluate("document.documentElement.setAttribute('data-theme', 'dark')");
    browser.screenshot(&format!("{name}-dark"));
    browser.evaluate("document.documentElement.setAttribute('data-theme', 'light')");
    browser.resize(390, 1400);
    browser.screenshot(&format!("{name}-narrow"));
    let overflows = "[document.documentElement, ...document.querySelectorAll('.scroll, aside nav')].some(one => one.scrollWidth > one.clientWidth)";
    assert_eq!(browser.evaluate(overflows), false, "{name}");
    browser.resize(1280, 900);
}

fn tab(browser: &Browser, label: &str) {
    browser.sees(".tabs a", label);
    browser.evaluate(&format!(
        "[...document.querySelectorAll('.tabs a')].find(one => one.text == '{label}').focus()"
    ));
    browser.press(&ENTER.to_string());
    browser.sees(".tabs [aria-current]", label);
}

#[test]
fn requests_need_the_token_and_the_right_host_and_origin() {
    let cluster = Cluster::server();
    let (_ui, origin, code) = start_ui(&cluster.kubeconfig(), cluster.temp_dir());
    let login = |code: &str| curl(&format!("{origin}/login"), &["-d", code]);
    assert!(login("guess").starts_with("HTTP/1.1 401"));
    let accepted = login(&code);
    assert!(accepted.contains("default-src 'self'") && !accepted.contains("cookie"), "{accepted}");
    assert!(login(&code).starts_with("HTTP/1.1 401"), "a code works once");
    let token = &*format!("Authorization: Bearer {}", accepted.lines().next_back().unwrap());
    for (path, headers, status) in [
        ("api/action", [token, &format!("Origin: {origin}")], "200"),
        ("api/action", [token, "Origin: http://127.0.0.1:1"], "403"),
        ("api/action", [token, "Origin: null"], "403"),
        ("api/page", [token, "Host: rebound.example"], "403"),
        ("", [token, "Host: rebound.example"], "403"),
        ("api/page", ["Authorization: Bearer guess", "A: b"], "401"),
        ("api/action", ["A: b", "A: b"], "401"),
        ("api/logs", ["A: b", "A: b"], "401"),
        ("api/terminal", ["A: b", "A: b"], "401"),
    ] {
        let said =
            curl(&format!("{origin}/{path}"), &["-d", "/", "-H", headers[0], "-H", headers[1]]);
        assert!(said.starts_with(&format!("HTTP/1.1 {status}")), "{path} {headers:?}: {said}");
    }
}

struct Scene {
    browser: Browser,
    cluster: Cluster,
    origin: String,
    /// The node without data.
    spare: String,
}

#[test]
fn every_page_and_action_works() {
    let (mut cluster, gateway) = (Cluster::servers(3), free_address());
    cluster.docker.busybox_image(given::BUSYBOX);
    let [main, spare] = ["main", "spare"].map(|role| format!("{}-{role}", cluster.prefix));
    cluster.add_agent_with(&main, &[&format!("--gateway={gateway}")]);
    cluster.add_agent(&spare);
    cluster.wait_for_nodes(2);
    cluster.skiff(&format!("label node {main} node-restriction.kubernetes.io/gateway=true")).ok();
    let mut web = given::deployment(
        "web",
        2,
        &format!("echo 'hello {HOSTILE}'; exec busybox httpd -f -p 8080 -h /etc"),
    );
    web["metadata"]["annotations"] = json!({"note": HOSTILE});
    let mut db = given::stateful_set("db", given::FOREVER, "local", "64Mi");
    db["spec"]["template"]["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": main});
    let mut objects = vec![
        web,
        db,
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"selector": {"app": "web"}, "ports": [{"port": 8080}]}}),
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "site"}, "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 8080}}}}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "data": {"key": "aHVudGVy"}}),
    ];
    objects.extend((100..160).map(|number| given::config_map(&format!("c{number}"), "a", HOSTILE)));
    cluster.apply(&objects);
    let (_ui, origin, code) = start_ui(&cluster.kubeconfig(), cluster.temp_dir());
    let mut scene = Scene { browser: Browser::start(cluster.temp_dir()), cluster, origin, spare };
    scene.browser.open(&scene.origin);
    scene.browser.sees("#login:not([hidden])", "Log in");
    scene.browser.open(&format!("{}/#login={code}", scene.origin));
    scene.browser.sees("main > :first-child", "All is well.");
    scene.browser.sees("#risks", "skiff alert add");
    assert_eq!(scene.browser.evaluate("location.hash + document.cookie"), "");
    scene.workload();
    scene.actions();
    scene.lists(&main);
    scene.browser.press("ga");
    wait::until("the gateway's chart has traffic", PODS_MAX, || {
        curl(&format!("http://{gateway}/hostname"), &[]);
        let shown = text(&scene.browser.evaluate(
            "[...document.querySelectorAll('.chart svg')].map(one => one.ariaLabel).join()",
        ));
        (shown.contains("Requests") && !shown.contains("Requests, peak 0/s"))
            .then_some(())
            .ok_or(shown)
    });
    scene.appearance();
    scene.outage();
}

impl Scene {
    fn inspect(&self, name: &str) {
        inspect(&self.browser, name);
    }

    fn tab(&self, label: &str) {
        tab(&self.browser, label);
    }

    fn workload(&self) {
        let browser = &self.browser;
        browser.press("gw");
        browser.sees("h1", "Workloads");
        browser.press(&format!("j{ENTER}"));
        browser.sees("#why", "Healthy");
        browser.sees(".chip", HOSTILE);
        browser.sees("td", "ScalingReplicaSet");
        self.inspect("deployment");
        self.tab("Logs");
        browser.open(&text(&browser.evaluate("location.href")));
        for pod in self.cluster.pods("default", "app=web") {
            browser
                .sees(".log", &format!("{}/main hello {HOSTILE}", text(&pod["metadata"]["name"])));
        }
        self.inspect("logs");
        self.tab("Terminal");
        browser.click("web-");
        browser.sees("#terminal", "#");
        lose(browser, "/api/terminal/", &["request", "response"]);
        browser.press(&format!("echo $((6*7))'{HOSTILE}'{ENTER}"));
        browser.sees("#terminal", &format!("42{HOSTILE}"));
        self.inspect("terminal");
        browser.press(&format!("exit 3{ENTER}"));
        browser.sees("#terminal", "exited with code 3");
        browser.click("web-");
        browser.sees("#terminal", "#");
        lose(browser, "/api/terminal/", &["request"; 20]);
        browser.press("x");
        browser.sees("#terminal", "The connection was lost.");
        self.tab("YAML");
        browser.sees("pre", "replicas: 2");
        self.inspect("yaml");
        self.tab("Summary");
    }

    /// Confirms a plan that shows these words. Nothing may have been written before.
    fn confirm(&self, name: &str, words: &str) {
        let last = || self.cluster.api().get("/skiff/v1/journal/commands")["items"][0].clone();
        self.browser.sees(".plan", words);
        self.inspect(name);
        assert!(!text(&last()["program"]).ends_with(name));
        self.browser.click("Confirm");
        self.browser.sees("dialog .result", "Done");
        assert!(text(&last()["program"]).ends_with(name), "{}", last());
        self.browser.click("Close");
    }

    fn actions(&self) {
        let browser = &self.browser;
        lose(browser, "/api/action", &["response"]);
        browser.click("Scale");
        browser.sees("dialog[open]", "unknown: the response was lost");
        browser.press("\u{e00c}");
        lose(browser, "/api/action", &["request"; 2]);
        browser.click("Scale");
        browser.sees("dialog[open]", "Replicas");
        browser.press(&format!("\u{e013}{ENTER}"));
        self.confirm("scale", "start 1 pod");
        browser.sees(".rollout", "Ready 3 / 3");
        browser.click("Restart");
        self.confirm("restart", "3 now, 3 at the lowest, 3 afterwards");
        browser.sees("tr", "1\t0/0");
        browser.click("Edit");
        let edit = |from: &str, to: &str| {
            browser.sees("dialog[open]", "Show plan");
            self.inspect("editor");
            browser.evaluate(&format!("(area => area.value = area.value.replace('{from}', '{to}'))(document.querySelector('textarea'))"));
            browser.click("Show plan");
        };
        edit("image: skiff-test/busybox:1", "imge: 127.0.0.1:1/absent:1");
        browser.sees("dialog .error", "imge");
        edit("imge", "image");
        self.confirm("edit", "containers[main].image");
        browser.sees("#why", "cannot pull its image");
        self.inspect("why");
        self.tab("History");
        browser.sees("ins", "absent:1");
        self.inspect("changes");
        browser.press("ga");
        browser.sees("main > :first-child", "Image pull failing: Deployment default/web");
        browser.press("gh");
        browser.sees("td", "skiff ui edit");
        self.inspect("history");
        browser.click("Undo");
        self.confirm("undo", "busybox");
        browser.sees("td", "undone");
        browser.click("Machines");
        browser.click(&self.spare);
        browser.click("Drain");
        self.confirm("drain", "spec.unschedulable");
        browser.sees("main", "No pods found");
        browser.click("Fix");
        self.confirm("fix", "spec.unschedulable");
        browser.sees("#why", "Healthy");
        self.cluster.skiff(&format!("cordon {}", self.spare)).ok();
        browser.click("Uncordon");
        self.confirm("uncordon", "spec.unschedulable");
        browser.sees("#why", "Healthy");
        self.inspect("node");
    }

    fn lists(&self, node: &str) {
        let (browser, cluster) = (&self.browser, &self.cluster);
        let password = cluster.file("password", "correct horse battery staple");
        cluster
            .skiff(&format!(
                "backup schedule nightly --to node/{node} --every 24h --password-file {password}"
            ))
            .ok();
        for (section, tab, link, words) in [
            ("Workloads", "StatefulSets", "db", "1 of 1 pods are ready"),
            ("Workloads", "Pods", "db-0", "It is running and ready"),
            ("Services", "", "web", "listen on port"),
            ("Services", "Ingresses", "site", "A gateway serves"),
            ("Data", "", "default/data-db-0", "It is bound"),
            ("Backups", "", "nightly", "Healthy"),
            ("Events", "Warnings", "Pod default/web-", "web-"),
            ("Configuration", "Secrets", "keys", "Healthy"),
        ] {
            browser.click(section);
            browser.sees("h1", section);
            if !tab.is_empty() {
                self.tab(tab);
            }
            browser.sees("main a", link);
            self.inspect(&format!("{section}{tab}"));
            browser.click(link);
            browser.sees("main:has(#why)", words);
        }
        self.tab("YAML");
        browser.sees("pre", "key: (hidden)");
        assert_eq!(browser.evaluate("document.body.innerHTML.includes('aHVudGVy')"), false);
        browser.click("Configuration");
        browser.click("Next");
        browser.sees("tbody tr:first-child", "c150");
        browser.press("fc15");
        browser.sees("tbody tr:last-child", "c159");
        browser.press("7\u{e00c}");
        browser.sees("tbody tr:only-child", "c157");
        browser.click("kube-system");
        browser.sees("main", "No configmaps found");
        browser.open(&format!(
            "{}/object?kind=pods&in=default&name={HOSTILE}&ns={HOSTILE}",
            self.origin
        ));
        browser.sees("aside", "injected");
        self.inspect("hostile-link");
        browser.open(&self.origin);
        browser.sees("main", "Pods ready");
    }

    fn appearance(&self) {
        let browser = &self.browser;
        self.inspect("overview");
        let background = || browser.evaluate("getComputedStyle(document.body).backgroundColor");
        let light = background();
        browser.click("Theme");
        assert_ne!(background(), light);
        browser.click("Theme");
        browser.press("?");
        browser.sees("dialog[open]", "Next and previous row");
        browser.click("Close");
    }

    fn outage(&mut self) {
        let leader = self.cluster.leader();
        self.cluster.process(leader).kill();
        self.browser.sees("main > :first-child", "Quorum at risk");
        self.cluster.process((leader + 1) % 3).kill();
        self.browser.sees("#stale:not([hidden])", "Stale data");
        self.inspect("stale");
        self.cluster.start_server_again(leader);
        self.cluster.start_server_again((leader + 1) % 3);
        self.browser.sees("#app:not(.stale) .tiles > :first-child", "3 / 3");
    }
}
