//! Installs Skiff on machines with systemd, sshd and Docker, with the commands in the manual, and removes it again.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use skiff_tests::docker::{DockerCli, INSTANCE_LABEL};
use skiff_tests::hosts::Hosts;
use skiff_tests::machines::Machines;
use skiff_tests::skiff::{self, run, target_dir};
use skiff_tests::{installed, wait};

const LIMIT: Duration = Duration::from_secs(120);
const BUSYBOX: &str = "skiff-test/install:1";
/// Prints the process IDs of both services.
const PIDS: &str = "systemctl show --value -p MainPID skiff-server skiff-agent";

#[test]
fn three_commands_make_a_cluster_that_serves_the_shop() {
    let packages = tempfile::tempdir().unwrap();
    let deb = pack(packages.path());
    let machines = Machines::boot(Hosts::new(3));
    let before = [0, 1, 2].map(|number| footprint(&machines, number));
    std::fs::copy(deb, machines.path(0, "/root/skiff.deb")).unwrap();
    machines.shell(0, "dpkg -i skiff.deb").ok();

    let address = |number| machines.hosts().address(number);
    let commands = [
        "skiff install server --tls-san api.example.com".to_owned(),
        format!("skiff node add root@{} --server-role", address(1)),
        format!(
            "skiff node add admin@{}:22 --server-role --package skiff.deb && rm skiff.deb",
            address(2)
        ),
    ];
    machines.hosts().check_addresses(2);
    let [_, second, third] = commands.map(|command| machines.shell(0, &command).ok());
    assert!(second.contains("on m0 over a direct route."), "{second}");
    assert!(third.contains("on m0, m1 through VXLAN."), "{third}");
    let status = machines.shell(2, "skiff cluster status").ok();
    assert!(status.contains("tolerates one failure"), "{status}");
    let approved = "skiff get nodes -o name -l node-restriction.kubernetes.io/gateway=true";
    assert_eq!(machines.shell(1, approved).ok().lines().count(), 3);
    let inherited = machines.shell(2, "cat /etc/skiff/server.yaml").ok();
    assert!(inherited.contains("api.example.com"), "{inherited}");
    let tokens = machines.shell(0, "skiff token list").ok();
    assert!(!tokens.contains("node add"), "{tokens}");
    machines.shell(1, "skiff doctor").ok();
    let live_restore = machines.docker(1).invoke(&["info", "--format", "{{.LiveRestoreEnabled}}"]);
    assert_eq!(live_restore.ok().trim(), "true");
    // Another hash makes the installed package look like a newer one.
    let renew = "! skiff status | grep -i package || exit; sha256sum </dev/null | cut -c-64 >/usr/share/skiff/sha256
        /var/lib/dpkg/info/skiff.postinst configure 2>&1; skiff doctor";
    let said = machines.shell(0, renew).ok();
    assert_eq!(said.matches("skiff upgrade /usr/bin/skiff").count(), 2, "{said}");
    wait::until("the status names the package", LIMIT, || {
        machines.shell(1, "skiff status -o json | grep PackageUnused").result()
    });
    let add = "skiff user add ci --group system:masters";
    let url = "sed -n 's/^ *server: //p' ci";
    let use_it = format!("{add} >ci; skiff --kubeconfig ci get nodes >&2; {url}; rm ci");
    let written = machines.shell(0, &use_it).ok();
    let is_advertised = |number| written.trim() == format!("https://{}:6443", address(number));
    assert!((0..3).any(is_advertised), "{written}");
    let explicit = format!("{add} --server https://127.0.0.1:6443 >ci; {url}; rm ci");
    let written = machines.shell(0, &explicit).ok();
    assert_eq!(written.trim(), "https://127.0.0.1:6443");

    // An upgrade replaces only the binary, so a service renews the units of an older version.
    let age = "cd /etc/systemd/system; systemctl stop skiff-pods; rm skiff-pods.service
        sed -i '/^OOM/d; s/ skiff-pods.service//' skiff-agent.service; systemctl daemon-reload; systemctl restart skiff-agent";
    machines.shell(1, age).ok();
    let renewed = "systemctl is-active skiff-pods
        [ $(systemctl show skiff-server skiff-agent | grep -cx 'OOMPolicy=continue\\|OOMScoreAdjust=-999') = 4 ]";
    wait::until("the units are current", LIMIT, || machines.shell(1, renewed).result());

    installed::load_image(&machines, "skiff/shop:v1");
    let apply = "skiff apply -f /usr/share/doc/skiff/manifests/shop";
    machines.shell(0, apply).ok();
    for number in 0..3 {
        let curl = format!("curl -sSf -m 5 http://{}", address(number));
        let order = format!("{curl}/; {curl}/cart/ann?item=tea -X POST; {curl}/orders/ann -X POST");
        wait::until("the shop takes an order", LIMIT, || {
            let pods = || machines.shell(0, "skiff get pods -A -o wide").out;
            let ordered = machines.shell((number + 1) % 3, &order).result();
            ordered.map_err(|why| why + &pods())
        });
    }

    std::thread::scope(|scope| {
        for number in 0..3 {
            let machines = &machines;
            scope.spawn(move || machines.shell(number, "skiff uninstall --purge").ok());
        }
    });
    machines.shell(0, "dpkg --purge skiff").ok();
    for (number, before) in before.iter().enumerate() {
        let remove = ["rmi", "skiff/shop:v1"];
        machines.docker(number).invoke(&remove).ok();
        assert_unchanged(&machines, number, before);
    }
}

/// Each case has a script that causes the problem, the command, a script that repairs it, and the message.
fn refusals(machines: &Machines) {
    let install = "/opt/program install server";
    let cases = [
        ("", format!("sudo -u admin {install}"), "", "with sudo"),
        (
            "",
            format!("unshare -m sh -c 'mount -t tmpfs none /run/systemd; {install}'"),
            "",
            "systemd is not running",
        ),
        (
            "mv /run/docker.sock /run/moved.sock",
            install.to_owned(),
            "mv /run/moved.sock /run/docker.sock",
            "systemctl start docker",
        ),
        ("", format!("{install} --listen 0.0.0.0:22"), "", "port 22 is in use"),
        ("", format!("{install} --data-dir /etc/ssh"), "", "holds other files"),
        (
            "",
            "echo x | /opt/program install agent --server https://127.0.0.1:1 --token-file -"
                .to_owned(),
            "",
            "token is not valid",
        ),
    ];
    let before = footprint(machines, 0);
    for (cause, command, repair, expected) in cases {
        machines.shell(0, cause).ok();
        let said = machines.shell(0, &command).refused();
        assert!(said.contains(expected), "{command}: {said}");
        machines.shell(0, repair).ok();
    }
    let report = machines.shell(0, "/opt/program doctor").ok();
    assert!(report.contains("6443 is free"), "{report}");
    assert_unchanged(machines, 0, &before);
}

/// Starts a server from a shell and an agent from a unit, and runs a pod.
fn start_by_hand(machines: &Machines) {
    machines.download_skiff(0);
    let unit = "[Service]\nExecStart=/usr/local/bin/skiff agent --server https://127.0.0.1:7443 \
                --data-dir /root/state/agent --token-file /root/state/server/agent.token --name old\n\
                Environment=SKIFF_LABEL=a=b\nRestart=always\n[Install]\nWantedBy=multi-user.target\n";
    let file = machines.path(0, "/etc/systemd/system/old-agent.service");
    std::fs::write(file, unit).expect("write the unit");
    let server = "mv skiff /usr/local/bin; mkdir state; cd state; \
                  SKIFF_LISTEN=0.0.0.0:7443 setsid -f skiff server --data-dir server >log 2>&1";
    machines.shell(0, server).ok();
    let pod = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "kept"},
        "spec": {"containers": [{"name": "main", "image": BUSYBOX}]}});
    let script = format!(
        "export KUBECONFIG=state/server/admin.kubeconfig; test -e state/server/agent.token; \
         systemctl enable --now old-agent; echo '{pod}' | skiff apply -f -; \
         skiff wait pod/kept --for condition=Ready --timeout 10s"
    );
    wait::until("the pod runs", LIMIT, || machines.shell(0, &script).result());
}

#[test]
fn a_flag_overrides_the_environment_which_overrides_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.yaml");
    let said = |text: &str, variable: Option<&str>, flags: &[&str]| {
        std::fs::write(&file, text).unwrap();
        let mut server = Command::new(skiff::binary());
        server.args(["server", "--config"]).arg(&file).args(flags);
        server.envs(variable.map(|value| ("SKIFF_DATA_DIR", value)));
        run(&mut server).refused()
    };
    // No directory can be created there, so the server exits and names the one that it chose.
    let text = "\u{feff}# mine\r\nlisten: 127.0.0.1:0\r\ndata-dir: /dev/null/file\r\n";
    let (variable, flag) = (Some("/dev/null/variable"), ["--data-dir=/dev/null/flag"]);
    let cases = [
        (said(text, None, &[]), "/dev/null/file"),
        (said(text, variable, &[]), "/dev/null/variable"),
        (said(text, variable, &flag), "/dev/null/flag"),
        (said("# nothing\n", None, &[]), "--data-dir"),
        (
            said("log: warn\n\nlisten-on: x\n", None, &flag),
            "server.yaml:3: unknown key \"listen-on\"",
        ),
    ];
    for (said, expected) in cases {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

/// Packs the binary under test with `cargo xtask dist`, checks the tarball, and returns the Debian package.
pub(crate) fn pack(directory: &Path) -> std::path::PathBuf {
    let mut dist = Command::new(target_dir().join("debug/xtask"));
    // The debug binary is large, so compress it quickly.
    dist.envs([("GZIP", "-1"), ("DPKG_DEB_COMPRESSOR_LEVEL", "1")]);
    run(dist.arg("dist").arg(skiff::binary()).arg(directory)).ok();
    let mut check = Command::new("sh");
    check.args(["-ec", "sha256sum -c SHA256SUMS; tar -tf *.tar.gz; ls *.deb"]);
    let listed = run(check.current_dir(directory)).ok();
    for file in ["/bin/skiff\n", "/skiff-install.1.gz\n", "/_skiff\n"] {
        assert!(listed.contains(file), "{file}: {listed}");
    }
    assert_eq!(broken_links(directory), "");
    let package = directory.join(listed.lines().last().expect("a package"));
    let mut field = Command::new("dpkg-deb");
    let size = run(field.arg("--field").arg(&package).arg("Installed-Size")).ok();
    let size_kib: u64 = size.trim().parse().expect("a size");
    assert!(size_kib > 10_000, "{size_kib}");
    package
}

/// The links in the tarball's manual to files that it lacks.
fn broken_links(directory: &Path) -> String {
    let script = r"tar -xf *.tar.gz --wildcards '*/share/doc'; cd */share/doc/skiff
        grep -rEo --include='*.md' '\]\([^)#:]+[)#]' . >links
        sed -E 's,^(.*/)[^/]*:\]\((.*).$,\1\2,' links | while read -r file; do [ -e $file ] || echo $file; done";
    let mut check = Command::new("sh");
    run(check.args(["-ec", script]).current_dir(directory)).ok()
}

/// Everything that Skiff could leave on a machine, one item on each line.
fn footprint(machines: &Machines, number: usize) -> Vec<String> {
    let script = "ip -brief link | cut -d' ' -f1; ip -4 -oneline address | cut -d' ' -f2-7; ip route; ip rule; \
                  nft list tables | grep -i skiff || true; iptables-save | grep -i 'skiff\\|10\\.42\\.' || true; \
                  find /run /dev/shm -iname '*skiff*'; ps -eo comm= | grep 'skiff\\|^exe\\|wireguard' || true; \
                  systemctl list-units --all --plain --no-legend 'skiff*'";
    let docker = machines.docker(number);
    let lists = [
        machines.shell(number, script),
        docker.invoke(&["ps", "--all", "--format", "{{.Names}}"]),
        docker.invoke(&["network", "ls", "--format", "{{.Name}}"]),
        docker.invoke(&["images", "--format", "{{.Repository}}"]),
        docker.invoke(&["volume", "ls", "--quiet"]),
    ];
    let text = lists.map(skiff::CommandOutput::ok).concat();
    let mut items: Vec<String> = text.lines().map(str::to_owned).collect();
    items.extend(machines.changed_files(number));
    items
}

/// Asserts that a machine has nothing new, except in the directories and logs of the system.
fn assert_unchanged(machines: &Machines, number: usize, before: &[String]) {
    let is_of_the_system = |item: &str| {
        let own = ["/etc/docker", "/var/lib/dpkg", "/var/log/dpkg.log", "/var/log/journal"];
        let base = skiff_tests::clients::installed("machine/root");
        own.iter().any(|prefix| item.starts_with(prefix))
            || item.ends_with("/.sudo_as_admin_successful")
            || item.contains("/tmp/systemd-private-")
            || (item.starts_with('/') && base.join(&item[1..]).is_dir() && !item.contains("skiff"))
    };
    wait::until("nothing of Skiff is left", LIMIT, || {
        let mut left = footprint(machines, number);
        left.retain(|item| !before.contains(item) && !is_of_the_system(item));
        if left.is_empty() { Ok(()) } else { Err(format!("m{number}: {left:#?}")) }
    });
}

mod full {
    use super::*;

    #[test]
    fn adding_a_node_fails_until_its_pods_have_a_path() {
        let machines = Machines::boot(Hosts::new(2));
        let foreign = "ip saddr FOREIGN";
        machines.hosts().set_filters(&[foreign, "udp dport 8472"]);
        machines.download_skiff(0);
        machines.shell(0, "./skiff install server --network auto").ok();
        let add = format!("skiff node add admin@{}", machines.hosts().address(1));
        let said = machines.shell(0, &format!("{add} -- --name new")).refused();
        println!("{said}");
        for phrase in ["new has joined, but", "on m0: no replies", "Allow 8472/udp"] {
            assert!(said.contains(phrase), "{said}");
        }
        machines.hosts().set_filters(&[foreign]);
        let said = machines.shell(0, &format!("{add} 2>&1")).ok();
        println!("{said}");
        assert!(said.contains("on m0 through VXLAN."), "{said}");
        wait::until("all is well", LIMIT, || machines.shell(0, "skiff status >&2").result());
    }

    #[test]
    fn wireguard_by_default_and_a_virtual_ip_survive_a_reboot_and_are_purged() {
        let mut machines = Machines::boot(Hosts::new(2));
        let program = skiff_tests::clients::installed("wireguard-go/root/usr/bin/wireguard-go");
        let before = [0, 1].map(|number| {
            std::fs::copy(&program, machines.path(number, "/usr/bin/wireguard-go")).unwrap();
            footprint(&machines, number)
        });
        let second = machines.hosts().address(1);
        let shared = format!("{}.100", second.rsplit_once('.').unwrap().0);
        machines.download_skiff(0);
        // `wireguard-go` alone is too slow for a default. Here it stands in for the kernel's, which `modprobe` claims.
        let script = format!(
            r#"modprobe -n wireguard || {{ ./skiff install server 2>&1 | grep 'is not encrypted'; skiff uninstall --purge; }}
             mkdir /tmp/claims; printf '#!/bin/sh\necho builtin $2\n' >/tmp/claims/modprobe; chmod +x /tmp/claims/modprobe
             PATH=/tmp/claims:$PATH ./skiff install server --virtual-ip {shared}; rm -r skiff /tmp/claims
             skiff node add root@{second}"#
        );
        machines.shell(0, &script).ok();
        let inherited = machines.shell(1, "cat /etc/skiff/agent.yaml").ok();
        assert!(inherited.contains("network: wireguard"), "{inherited}");

        machines.power_off(0);
        machines.power_on(0);
        let check = format!(
            "systemctl is-active skiff-agent; skiff doctor; skiff get nodes --server https://{shared}:6443"
        );
        wait::until("the API answers at the virtual IP", LIMIT, || {
            machines.shell(0, &check).result()
        });
        for (number, before) in before.iter().enumerate() {
            machines.shell(number, "skiff uninstall --purge").ok();
            assert_unchanged(&machines, number, before);
        }
    }

    #[test]
    fn a_refused_install_changes_nothing_and_an_interrupted_one_can_be_repeated() {
        let machines = Machines::boot(Hosts::new(1));
        machines.download_skiff(0);
        machines.shell(0, "mv skiff /opt/program").ok();
        refusals(&machines);

        // Killed after the settings are written, and again while the server starts.
        let install = "/opt/program install server";
        for file in ["/etc/skiff/server.yaml", "/var/lib/skiff"] {
            let script = format!(
                "{install} --name first --label disk=ssd & \
                 timeout 120 sh -c 'until [ -e {file} ]; do sleep 0.01; done'; kill -9 $!; wait"
            );
            machines.shell(0, &script).ok();
        }
        machines.shell(0, install).ok();
        let node = "skiff get nodes -o name -l disk=ssd";
        assert_eq!(machines.shell(0, node).ok().trim(), "node/first");

        let pids = machines.shell(0, PIDS).ok();
        machines.shell(0, "skiff install server").ok();
        assert_eq!(machines.shell(0, PIDS).ok(), pids, "nothing is restarted");

        let edit = "echo '# mine' >>/etc/skiff/agent.yaml; skiff install server --restart-grace 1m";
        machines.shell(0, edit).ok();
        let after = machines.shell(0, PIDS).ok();
        assert_eq!(after.lines().next(), pids.lines().next(), "the server");
        assert_ne!(after, pids, "the agent is restarted");
        let file = machines.shell(0, "cat /etc/skiff/agent.yaml").ok();
        for kept in ["# mine", "disk=ssd", "restart-grace: 1m"] {
            assert!(file.contains(kept), "{file}");
        }

        let broken = "skiff install server --audit-policy-file missing.yaml";
        let said = machines.shell(0, broken).refused();
        assert!(said.contains("/root/missing.yaml"), "{said}");
        assert!(said.contains("previous settings"), "{said}");
        machines.shell(0, node).ok();

        let volume = "mkdir -p /var/lib/skiff-volumes/default/data";
        machines.shell(0, volume).ok();
        let again =
            format!("skiff uninstall 2>&1; test ! -e /usr/local/lib/skiff; {install}; {node}");
        let found = machines.shell(0, &again).ok();
        assert!(found.contains("CA key"), "{found}");
        assert!(found.ends_with("node/first\n"), "{found}");
        let purge = "test -d /var/lib/skiff-volumes; skiff uninstall --purge >&2; find /var/lib -name 'skiff*'";
        assert_eq!(machines.shell(0, purge).ok(), "");
    }

    #[test]
    fn hand_started_processes_are_taken_over_and_an_agent_is_added() {
        DockerCli::default().busybox_image(BUSYBOX);
        let machines = Machines::boot(Hosts::new(2));
        installed::load_image(&machines, BUSYBOX);
        start_by_hand(&machines);
        let state = || {
            let containers = machines.docker(0).containers(&[INSTANCE_LABEL], false);
            let started =
                |id: &String| machines.docker(0).inspect(id, "{{.Id}} {{.State.StartedAt}}");
            let uid = "skiff get pod kept -o jsonpath={.metadata.uid} \
                       --kubeconfig state/server/admin.kubeconfig";
            let started: Vec<String> = containers.iter().map(started).collect();
            (machines.shell(0, uid).ok(), started)
        };
        let before = state();
        assert_eq!(before.1.len(), 1, "the pod's container");

        let own = r#"mkdir -p /etc/docker; echo '{"labels": ["mine=1"]}' >/etc/docker/daemon.json"#;
        machines.shell(0, &format!("{own}; skiff install server")).ok();
        machines.shell(0, "systemctl restart docker").ok();
        let info = ["info", "--format", "{{.LiveRestoreEnabled}} {{.Labels}}"];
        assert_eq!(machines.docker(0).invoke(&info).ok().trim(), "true [mine=1]");
        let checks = "systemctl is-active skiff-server; systemctl is-active skiff-agent; \
                      ! systemctl is-enabled old-agent || exit 1; cat /etc/skiff/*.yaml";
        let files = machines.shell(0, checks).ok();
        for kept in ["/root/state/server", "0.0.0.0:7443", "name: old", "a=b"] {
            assert!(files.contains(kept), "{kept}: {files}");
        }
        assert!(!files.contains("gateway"), "{files}");

        let address = machines.hosts().address(1);
        let foreign = format!(
            r"cp /usr/local/bin/skiff arm; printf '\267' | dd of=arm bs=1 seek=18 conv=notrunc
              skiff node add admin@{address} --package arm"
        );
        let said = machines.shell(0, &foreign).refused();
        assert!(said.contains("is amd64, but arm is for arm64"), "{said}");
        let taken = format!("skiff node add admin@{address} -- --name old");
        let said = machines.shell(0, &taken).refused();
        assert!(said.contains("the agent failed to start"), "{said}");
        let add = format!("skiff node add admin@{address} -- --label 'note=it.s' --name new");
        machines.shell(0, &add).ok();
        let nodes = machines.shell(0, "skiff get nodes -o name").ok();
        assert_eq!(nodes, "node/new\nnode/old\n");
        assert_eq!(state(), before);

        // A unit that was written by hand may have the name of Skiff's own.
        let same_name = format!(
            "cp /usr/local/bin/skiff /opt; skiff uninstall; rm -r /etc/skiff
             printf '[Service]\\nExecStart=/opt/skiff agent --server https://{}:7443 --name new --log warn \
                 --data-dir /var/lib/skiff-agent\\n' >/etc/systemd/system/skiff-agent.service
             systemctl start skiff-agent; /opt/skiff install agent
             systemctl show -p Type skiff-agent; cat /etc/skiff/agent.yaml /etc/skiff/agent.service.old",
            machines.hosts().address(0)
        );
        let found = machines.shell(1, &same_name).ok();
        for kept in ["Type=notify", "log: warn", "ExecStart=/opt/skiff"] {
            assert!(found.contains(kept), "{kept}: {found}");
        }
    }
}
