use super::*;

/// Parses `KEY=VALUE` words.
fn settings(words: &str) -> Settings {
    let mut settings = Settings::default();
    for (key, value) in words.split(' ').filter_map(|word| word.split_once('=')) {
        settings.set(key, value);
    }
    settings
}

/// Plans `skiff install ROLE` on a machine with the addresses 10.0.0.2 and 198.51.100.2. `stored` has the server's and
/// the agent's settings. Only directories named `/used…` hold data.
fn planned(role: Role, flags: &str, stored: [&str; 2]) -> String {
    planned_in(None, None, role, flags, stored)
}

fn planned_in(
    private: Option<IpAddr>,
    cluster: Option<JoinNetwork>,
    role: Role,
    flags: &str,
    stored: [&str; 2],
) -> String {
    let request = Request {
        private,
        cluster,
        flags: settings(flags),
        source: |to| {
            let from = if to.starts_with("10.") { "10.0.0.2" } else { "198.51.100.2" };
            let (from, to) = (from.parse().ok()?, to.parse().ok()?);
            Some(Route { from, to })
        },
        has_wireguard: || false,
        has_data: |_, directory| directory.to_string_lossy().starts_with("/used"),
        ..Request::new(role)
    };
    let [server, agent] = stored.map(|words| Existing {
        stored: (!words.is_empty()).then(|| settings(words)),
        ..Existing::default()
    });
    let flags = |service: &Service| service.settings.to_flags(&flags_of(service.role)).join(" ");
    match plan(&request, &Machine { server, agent }) {
        Ok(services) => services.iter().map(flags).collect::<Vec<_>>().join(" | "),
        Err(why) => why,
    }
}

#[test]
fn flags_go_to_the_process_that_has_them() {
    assert_eq!(
        planned(Role::Server, "data-dir=/d name=a label=b=c", ["", ""]),
        "--data-dir=/d --name=a | --data-dir=/var/lib/skiff-agent --gateway --label=b=c --name=a \
         --network=wireguard --server=https://127.0.0.1:6443 --token-file=/d/agent.token"
    );
}

#[test]
fn existing_settings_are_kept() {
    let agent = "data-dir=/used2 server=https://a:1 token-file=/t";
    assert_eq!(
        planned(Role::Server, "log=warn", ["data-dir=/used name=a", agent]),
        "--data-dir=/used --log=warn --name=a | --data-dir=/used2 --log=warn --server=https://a:1 \
         --token-file=/t"
    );
    let without_agent = planned(Role::Server, "", ["data-dir=/used", ""]);
    assert_eq!(without_agent, "--data-dir=/used");
}

#[test]
fn a_node_that_becomes_a_server_gets_a_gateway() {
    let node = "data-dir=/used server=https://a:1 token-file=/t";
    let found = planned(Role::Server, "join=https://a:1 token=t", ["", node]);
    let agent = "| --data-dir=/used --gateway --server=https://a:1 --token-file=/t";
    assert!(found.ends_with(agent), "{found}");
}

#[test]
fn the_agent_uses_the_advertised_address_if_it_is_local() {
    let cases = [
        ("advertise=10.0.0.2", "https://10.0.0.2:6443"),
        ("advertise=203.0.113.9:6443", "https://127.0.0.1:6443"),
        ("listen=10.0.0.2:7000", "https://10.0.0.2:7000"),
        ("join=https://10.0.0.1:6443 token=t", "https://10.0.0.2:6443"),
    ];
    for (flags, url) in cases {
        let found = planned(Role::Server, flags, ["", ""]);
        assert!(found.contains(&format!("--server={url} ")), "{found}");
    }
}

#[test]
fn requests_that_would_lose_a_cluster_are_refused() {
    let (server, node) = ("data-dir=/used", "data-dir=/used2 server=https://a:1");
    let cases = [
        (Role::Server, "data-dir=/new", [server, ""], "has its data in"),
        (Role::Server, "", ["", node], "node of an existing cluster"),
        (Role::Server, "token=t", ["", ""], "needs both --join"),
        (Role::Server, "label=a=b", [server, ""], "flag of the agent"),
        (Role::Server, "oidc-client-id=a", ["", ""], "--oidc-issuer-url"),
        (Role::Agent, "server=https://a:1", ["", ""], "--token-file"),
    ];
    for (role, flags, stored, expected) in cases {
        let found = planned(role, flags, stored);
        assert!(found.contains(expected), "{flags}: {found}");
    }
}

#[test]
fn a_new_machine_prefers_a_private_link_and_encrypts_elsewhere() {
    let cluster = |is_encrypted, meets_externally| {
        let mut network = JoinNetwork::default();
        network.is_encrypted = Some(is_encrypted);
        network.meets_externally = meets_externally;
        network.client = Some([203, 0, 113, 2].into());
        Some(network)
    };
    let private = Some([10, 0, 0, 2].into());
    let join = "join=https://203.0.113.1:6443 token=t";
    let translated = "--advertise=203.0.113.2:6443 --network=wireguard --node-ip=203.0.113.2";
    let cases = [
        ("two links", private, None, "", "--advertise=10.0.0.2:6443"),
        ("one link", None, None, "", "--network=wireguard"),
        ("the user's choice", None, None, "network=auto", "--network=auto"),
        ("behind NAT", private, None, "advertise=203.0.113.2:6443", translated),
        ("joins through NAT", private, cluster(true, true), join, translated),
        (
            "joins on the private link",
            private,
            cluster(false, false),
            "join=https://10.0.0.1:6443 token=t",
            "--advertise=10.0.0.2:6443",
        ),
    ];
    let refusal = planned_in(private, cluster(false, false), Role::Server, join, ["", ""]);
    assert!(refusal.contains("unencrypted"), "{refusal}");
    for (name, private, cluster, flags, expected) in cases {
        let found = planned_in(private, cluster, Role::Server, flags, ["", ""]);
        let is_choice = |flag: &&str| {
            ["--advertise", "--network", "--node-ip"].iter().any(|key| flag.starts_with(key))
        };
        assert_eq!(
            found.split(' ').filter(is_choice).collect::<Vec<_>>().join(" "),
            expected,
            "{name}"
        );
    }
}

#[test]
fn a_new_cluster_is_encrypted_on_a_private_link_too_if_the_kernel_can() {
    let cluster = |is_encrypted| {
        let mut network = JoinNetwork::default();
        network.is_encrypted = is_encrypted;
        Some(network)
    };
    let join = "join=https://10.0.0.1:6443 token=t";
    for (name, cluster, flags, expected) in [
        ("new", None, "", Some("wireguard")),
        ("the user's choice", None, "network=auto", Some("auto")),
        ("routers reach pods", None, "allow-pod-access-from=10.0.0.0/24", None),
        ("running", None, "data-dir=/used", None),
        ("joins a plain one", cluster(Some(false)), join, None),
        ("joins an encrypted one", cluster(Some(true)), join, Some("wireguard")),
        ("its first node", cluster(None), join, Some("wireguard")),
    ] {
        let request = Request {
            private: Some([10, 0, 0, 2].into()),
            cluster,
            flags: settings(flags),
            source: |to| Some(Route { from: [10, 0, 0, 2].into(), to: to.parse().ok()? }),
            has_wireguard: || true,
            has_data: |_, directory| directory.starts_with("/used"),
            ..Request::new(Role::Server)
        };
        let services = plan(&request, &Machine::default()).unwrap();
        assert_eq!(services[1].settings.get("network"), expected, "{name}");
    }
}
