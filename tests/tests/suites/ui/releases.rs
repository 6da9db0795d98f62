//! The releases of a project in the UI.

mod full {
    use super::super::*;

    #[test]
    fn releases_are_listed_and_rolled_back() {
        let cluster = Cluster::dev(1);
        cluster.docker.busybox_image(given::BUSYBOX);
        let up = |word: &str, migration: &str| {
            let step = json!({"command": ["sh", "-c", migration, HOSTILE]});
            let web = json!({"image": given::BUSYBOX, "command": "sleep 600", "stop_grace_period": "1s",
                "environment": {"WORD": word}, "pre_start": [step]});
            let file = json!({"name": "store", "services": {"web": web}});
            let file = cluster.file("compose.yaml", &file.to_string());
            cluster.skiff(&format!("compose up -f {file}"))
        };
        up("one", "true").ok();
        up("two", "true").ok();
        up("three", "echo \"$$0\"; exit 1").refused();

        let (_ui, origin, code) = start_ui(&cluster.kubeconfig(), cluster.temp_dir());
        let browser = Browser::start(cluster.temp_dir());
        browser.open(&format!("{origin}/#login={code}"));
        browser.sees("#applications", "store");
        browser.click("store");
        browser.sees("header", "Version 2");
        tab(&browser, "Deployments");
        browser.sees("td", "failed at Migrate, taken back");
        browser.evaluate("document.querySelector('details').open = true");
        browser.sees("details pre", HOSTILE);
        inspect(&browser, "releases");
        browser.click("Roll back");
        browser.sees("dialog[open]", "Return store to release 1?");
        inspect(&browser, "releases-rollback");
        browser.click("Confirm");
        browser.sees("dialog .result", "release 1, as release 4");
        let word = cluster.skiff("exec deploy/web -- busybox env").ok();
        assert!(word.contains("WORD=one"), "{word}");

        browser.click("Close");
        tab(&browser, "Variables");
        browser.click("Set variable");
        browser.sees("dialog[open]", "next release");
        browser.evaluate("[['variable', 'TOKEN'], ['value', 'hunter2']].forEach(([name, text]) => document.querySelector(`dialog input[type=text][name=${name}]`).value = text)");
        browser.click("Show plan");
        browser.click("Confirm");
        browser.sees("dialog .result", "Done");
        browser.click("Close");
        browser.sees("td", "with the next release");
        inspect(&browser, "releases-variables");
        assert!(cluster.skiff("env ls -p store --values").ok().contains("hunter2"));
    }
}
