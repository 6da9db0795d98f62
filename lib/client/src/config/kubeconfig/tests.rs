//! Tests of parsing typical and invalid kubeconfig files.

use super::*;

const ONE: &str = "
apiVersion: v1
kind: Config
current-context: dev
clusters:
- name: dev
  cluster: {server: 'https://10.0.0.1:6443', insecure-skip-tls-verify: true}
- name: path
  cluster: {server: 'https://10.0.0.2:6443', certificate-authority: nowhere/ca.crt}
users:
- name: me
  user: {token: \" secret\\n\"}
- name: plugin
  user: {exec: {command: 'false'}}
- name: half
  user: {client-certificate-data: YQ==}
contexts:
- name: dev
  context: {cluster: dev, user: me, namespace: shop}
- name: plugin
  context: {cluster: dev, user: plugin}
- name: half
  context: {cluster: dev, user: half}
- name: path
  context: {cluster: path, user: me}
- name: lost
  context: {cluster: gone, user: me}
";

const TWO: &str = "
current-context: other
clusters:
- name: dev
  cluster: {server: 'https://10.9.9.9:6443'}
contexts:
- name: other
  context: {cluster: dev}
";

fn sample() -> Kubeconfig {
    Kubeconfig::parse(ONE, Path::new("/etc/skiff/config")).unwrap()
}

#[test]
fn the_current_context_selects_the_server_and_user() {
    let config = sample().client_config(None).unwrap();
    assert_eq!(config.servers, ["https://10.0.0.1:6443".parse().unwrap()]);
    assert_eq!(config.namespace, "shop");
    assert!(matches!(config.trust, Trust::Anything));
    assert_eq!(config.token.unwrap().header().unwrap(), "Bearer secret");
}

#[test]
fn kubeconfig_errors_are_specific() {
    let cases = [
        (
            "nosuch",
            "the kubeconfig has no context \"nosuch\"; it has: dev, plugin, half, path, lost",
        ),
        ("lost", "the kubeconfig has no cluster \"gone\"; it has: dev, path"),
        ("path", "cannot read /etc/skiff/nowhere/ca.crt"),
        (
            "half",
            "user \"half\" in the kubeconfig has a client certificate or key without the other; set both",
        ),
        ("plugin", "the kubeconfig's credential plugin \"false\" failed: exit status: 1"),
    ];
    for (context, expected) in cases {
        let error = sample().client_config(Some(context)).unwrap_err();
        assert_eq!(error.to_string(), expected);
    }
    let unseen = Kubeconfig::parse("contexts: [{name: 'dev '}, {}]", Path::new("config")).unwrap();
    let error = unseen.client_config(Some("dev")).unwrap_err().to_string();
    assert!(error.ends_with(r#"it has: "dev ", """#), "{error}");
    let none = Kubeconfig::default().client_config(None).unwrap_err();
    assert!(matches!(none, ConfigError::NoContext), "{none}");
}

#[test]
fn of_several_files_the_first_wins() {
    let mut merged = sample();
    merged.merge(Kubeconfig::parse(TWO, Path::new("two")).unwrap());
    assert_eq!(merged.client_config(None).unwrap().namespace, "shop");
    let other = merged.client_config(Some("other")).unwrap();
    assert_eq!(other.servers, ["https://10.0.0.1:6443".parse().unwrap()]);
    assert_eq!(other.namespace, "default");
}

#[test]
fn a_token_is_never_shown() {
    let config = sample().client_config(None).unwrap();
    assert!(!format!("{config:?}").contains("secret"));
}

/// Loads a kubeconfig whose cluster entry has the given `extensions`.
fn extended(extensions: &str) -> Result<ClientConfig, ConfigError> {
    let text = format!(
        "
current-context: dev
clusters:
- name: dev
  cluster:
    server: https://a:6443
    tls-server-name: skiff
    insecure-skip-tls-verify: true
    extensions: {extensions}
contexts:
- name: dev
  context: {{cluster: dev}}
"
    );
    Kubeconfig::parse(&text, Path::new("config"))?.client_config(None)
}

#[test]
fn additional_servers_are_read_from_an_extension() {
    let cases = [
        ("none", "[]", "https://a:6443"),
        (
            "two more, and the first once again",
            "[{name: skiff.io/servers, extension: {servers: ['https://b:6443', 'https://a:6443', 'c:1']}}]",
            "https://a:6443 https://b:6443 https://c:1",
        ),
        (
            "those of other programs are passed over",
            "[{name: minikube, extension: {provider: x}}, {name: empty}]",
            "https://a:6443",
        ),
    ];
    for (name, extensions, expected) in cases {
        let servers = extended(extensions).unwrap().servers;
        assert!(servers.iter().all(|s| s.tls_name() == "skiff"), "{name}");
        let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers.join(" "), expected, "{name}");
    }
    let bad = [
        (
            "[{name: skiff.io/servers, extension: {servers: b}}]",
            "extension skiff.io/servers of cluster \"dev\" in the kubeconfig cannot be read; \
             write extension: {servers: [https://HOST:PORT]}",
        ),
        (
            "[{name: skiff.io/servers, extension: {servers: ['ftp://b']}}]",
            "\"ftp://b\" is not a server address: the scheme must be https or http; write \
             https://HOST:PORT",
        ),
    ];
    for (extensions, expected) in bad {
        assert_eq!(extended(extensions).unwrap_err().to_string(), expected);
    }
}

#[test]
fn settings_of_a_user_that_would_have_no_effect_are_refused() {
    for user in ["{as: ann}", "{exec: {command: x, provideClusterInfo: true}}"] {
        let text = format!("users: [{{name: me, user: {user}}}]");
        let config = Kubeconfig::parse(&text, Path::new("config")).unwrap();
        assert!(
            matches!(config.users[0].identity(), Err(ConfigError::Unsupported { .. })),
            "{user}"
        );
    }
}

#[test]
fn null_and_empty_fields_count_as_unset() {
    let empty = [
        "",
        "null",
        "clusters: null\ncontexts: null\ncurrent-context: ''\nusers: null\npreferences: {}",
        "current-context: null\nusers: [{name: nobody, user: null}, {name: other}]",
    ];
    for text in empty {
        let mut merged = Kubeconfig::parse(text, Path::new("empty")).unwrap();
        merged.merge(sample());
        assert_eq!(merged.client_config(None).unwrap().namespace, "shop");
    }
    let text = "
current-context: 2024
clusters:
- name: c
  cluster: {server: a, proxy-url: '', tls-server-name: '', extensions: null, insecure-skip-tls-verify: yes}
users: [{name: u, user: {username: '', tokenFile: '', auth-provider: null, exec: null}}]
base: &base {namespace: shop}
contexts: [{name: 2024, context: {<<: *base, cluster: c, user: u}}]
---
";
    let config = Kubeconfig::parse(text, Path::new("config")).unwrap();
    let config = config.client_config(None).unwrap();
    assert_eq!(config.servers, [Server::at("a", 443)]);
    assert_eq!(config.namespace, "shop");
    assert!(config.token.is_none() && matches!(config.trust, Trust::Anything));
}

#[test]
fn a_file_that_powershell_wrote_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("\u{feff}{}", ONE.replace('\n', "\r\n"));
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [utf16, text.into_bytes()] {
        std::fs::write(&file, bytes).unwrap();
        let config = Kubeconfig::read(&[&file]).unwrap().client_config(None);
        assert_eq!(config.unwrap().namespace, "shop");
    }
}

#[test]
fn a_broken_file_is_refused_with_the_line_or_the_field() {
    let cases = [
        ("users: [{name: a}, {name: a}]", "users: duplicate name \"a\""),
        ("users: []\nusers: []", "line "),
        ("clusters: [{cluster: {server: []}}]", "clusters[0].cluster.server: invalid type"),
    ];
    for (text, expected) in cases {
        let error = Kubeconfig::parse(text, Path::new("config")).unwrap_err();
        let why = std::error::Error::source(&error).unwrap().to_string();
        assert!(why.starts_with(expected), "{why}");
    }
}

#[test]
fn a_proxy_url_applies_to_every_server_of_its_cluster() {
    let with_proxy = |url: &str| {
        extended(&format!(
            "[{{name: skiff.io/servers, extension: {{servers: [b]}}}}]\n    proxy-url: {url}"
        ))
    };
    let config = with_proxy("http://me:secret@proxy:3128").unwrap();
    assert!(!format!("{config:?}").contains("secret"));
    let proxies = config.servers.iter().map(|s| s.proxy().unwrap().to_string());
    assert_eq!(proxies.collect::<Vec<_>>(), ["http://proxy:3128"; 2]);
    let error = with_proxy("ftp://proxy").unwrap_err();
    let why = std::error::Error::source(&error).unwrap().to_string();
    assert!(why.starts_with("proxy-url of cluster \"dev\" has an unsupported scheme"));
}
