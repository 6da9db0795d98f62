//! Tests of how the CLI finds and connects to its cluster: `KUBECONFIG`, the proxy variables and `proxy-url`.

use std::fs;
use std::process::Command;

use skiff_tests::cluster::{Cluster, free_address};
use skiff_tests::forward_proxy::{ForwardProxy, not_exempt};
use skiff_tests::skiff::{CommandOutput, binary, run};

/// Runs `skiff get namespaces` with only the given environment variables.
fn get(variables: &[(&str, &str)]) -> CommandOutput {
    let mut command = Command::new(binary());
    command.env_clear().envs(variables.iter().copied());
    run(command.args(["get", "namespaces"]))
}

#[test]
fn with_kubeconfig_set_no_other_file_is_read() {
    let cluster = Cluster::server();
    let home = cluster.temp_dir().to_str().unwrap();
    fs::create_dir(format!("{home}/.kube")).unwrap();
    fs::copy(cluster.kubeconfig(), format!("{home}/.kube/config")).unwrap();
    let with = |list: &str| get(&[("HOME", home), ("KUBECONFIG", list)]);
    with("").ok();
    let missing = format!("{home}/stagign.yaml:{home}/other.yaml");
    for list in [&missing, "/dev/null", home] {
        let error = with(list).refused();
        assert!(error.contains(list), "{error}");
    }
    let empty = cluster.file("empty", "clusters: null\ncontexts: null\nusers: null\n");
    with(&format!("{missing}::{empty}:{home}/.kube/config")).ok();
}

#[test]
fn the_command_line_uses_a_proxy_and_servers_among_themselves_do_not() {
    let (cluster, proxy) = (Cluster::server(), ForwardProxy::start());
    let (address, url) = (not_exempt(&cluster.address), proxy.url.as_str());
    let admin = fs::read_to_string(cluster.kubeconfig()).unwrap();
    let with_field = |field: &str, value: &str| {
        let mut config: serde_json::Value = serde_yaml::from_str(&admin).unwrap();
        let entry = &mut config["clusters"][0]["cluster"];
        entry["server"] = format!("https://{address}").into();
        entry["tls-server-name"] = "127.0.0.1".into();
        // Remove the list of failover servers.
        entry["extensions"] = serde_json::json!([]);
        entry[field] = value.into();
        cluster.file(field, &config.to_string())
    };
    let (plain, own) = (with_field("other", ""), with_field("proxy-url", url));
    let local = cluster.kubeconfig().display().to_string();
    let cases: [(&str, &[_], bool); 6] = [
        (&plain, &[("HTTPS_PROXY", url)], true),
        (&plain, &[("https_proxy", url), ("no_proxy", "10.0.0.0/8")], true),
        (&plain, &[("HTTPS_PROXY", url), ("NO_PROXY", "a,0.0.0.0/8")], false),
        (&plain, &[("HTTP_PROXY", url)], false),
        (&local, &[("HTTPS_PROXY", url)], false),
        (&own, &[("HTTPS_PROXY", "ftp://unused"), ("NO_PROXY", "*")], true),
    ];
    for (file, variables, is_used) in cases {
        get(&[variables, &[("KUBECONFIG", file)]].concat()).ok();
        let targets = proxy.take_targets();
        assert_eq!(targets.contains(&address), is_used, "{file} {variables:?}");
    }
    let absent = format!("http://{}", free_address());
    let error = get(&[("KUBECONFIG", &plain), ("HTTPS_PROXY", &absent)]).refused();
    assert!(error.contains(&format!("proxy {absent}: Connection refused")), "{error}");

    let token = fs::read_to_string(cluster.data().join("server.token")).unwrap();
    let mut join = Command::new(binary());
    join.env_clear()
        .envs([("HTTPS_PROXY", url), ("HTTP_PROXY", url)])
        .args(["server", "--name", "second", "--listen", &free_address()])
        .args(["--join", &format!("https://{address}"), "--token", token.trim()])
        .arg("--data-dir")
        .arg(cluster.temp_dir().join("second"));
    // The join connects directly and fails only at the server's certificate, which is not valid for 0.0.0.0.
    let error = run(&mut join).refused();
    assert!(error.contains("the certificate of the server"), "{error}");
    assert_eq!(proxy.take_targets(), [""; 0]);
}
