//! `skiff node add`: copies a binary to a machine with the system's `ssh`, and runs `skiff install` there. The join
//! token travels on standard input, never on a command line, and is revoked afterwards.

mod binary;
mod link;
mod pod_network;

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use futures_util::StreamExt as _;
use serde_json::{Value, json};
use skiff_api::json;
use skiff_api::{Key, Kind, protocol};
use skiff_client::{Client, DeleteOptions, ListOptions, Request};
use skiff_commands::admin::cluster::{is_local, post, standby};
use skiff_commands::admin::{token, upgrade::package::Binary};
use skiff_commands::client::connect::{self, Cluster};
use skiff_commands::output::error::CliError;
use skiff_commands::output::print::{self, quote};
use skiff_commands::output::progress::Meter;
use skiff_util::layout::Role;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::args::config::{self, Settings};
use crate::args::{AddNodeArgs, DaemonFlags};

/// Time limit for the copy and the installation, and the lifetime of the token.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Options that make `ssh` notice a dead machine. The user's options come first, and so take precedence.
const SSH_OPTIONS: [&str; 2] = ["ConnectTimeout=20", "ServerAliveInterval=15"];
/// The exit code of `ssh` for its own errors.
const SSH_FAILED: i32 = 255;
/// Prefixes of the settings that must be the same on all machines.
const CLUSTER_WIDE: [&str; 10] = [
    "address-hook",
    "allow-pod-access-from",
    "audit-",
    "gateway-proxy-protocol",
    "gateway-trusted-proxies",
    "network",
    "oidc-",
    "pod-security",
    "tls-san",
    "virtual-ip",
];

/// Runs `skiff node add`.
pub(crate) async fn run(cluster: &Cluster, args: &AddNodeArgs) -> Result<(), CliError> {
    let role = if args.server_role { Role::Server } else { Role::Agent };
    let binary = binary::choose(args).await?;
    let wanted = json!({"usage": role.to_string(), "ttlSeconds": TIMEOUT.as_secs(),
        "description": format!("skiff node add {}", args.destination)});
    let invitation = post(cluster, protocol::CLUSTER_TOKEN, &wanted).await?;
    let token = json::text(&invitation, "/token");
    let servers = json::texts(&invitation, "/servers").map(str::to_owned).collect();
    let mut client = cluster.client.clone();
    let installed = Box::pin(add(&mut client, role, args, &binary, servers, token)).await;
    let id = token.split('.').next().unwrap_or_default();
    let name = format!("{}{id}", token::PREFIX);
    let secret = Key::new(Kind::Secret, token::NAMESPACE, &name);
    let revoked = client.delete(&secret, &DeleteOptions::default()).await;
    if revoked.is_err() {
        print::warning(&format!("cannot revoke the join token; run `skiff token revoke {id}`"));
    }
    installed?;
    print::line(&format!("{} has joined the cluster", args.destination))?;
    if args.server_role
        && let Ok(status) = client.json(Request::get(protocol::CLUSTER_STATUS)).await
        && let Some(words) = standby(&status)
    {
        print::line(&words)?;
    }
    Box::pin(pod_network::test(&client, args)).await
}

/// Installs the machine. If this machine's server gets another address for that, `client` is replaced.
async fn add(
    client: &mut Client,
    role: Role,
    args: &AddNodeArgs,
    binary: &Binary,
    mut servers: Vec<String>,
    token: &str,
) -> Result<(), CliError> {
    if servers.iter().all(|url| is_local(url)) {
        return Err(CliError::usage(
            "the servers advertise only loopback addresses; run `skiff install server --advertise HOST:6443` first",
        ));
    }
    let nodes = client.list::<Value>(Kind::Node, None, &ListOptions::default()).await?.items;
    if let ([url], [_]) = (servers.as_mut_slice(), nodes.as_slice())
        && let Some(moved) = link::share(args, url, &local_settings(token)).await?
    {
        *url = moved;
        *client = connect::installed()?.client;
    }
    let arguments = arguments(role, args, &servers, local_settings(token));
    install(args, binary, &arguments, token).await
}

/// The arguments of the remote `skiff`: the cluster-wide `settings`, then the user's flags.
fn arguments(
    role: Role,
    args: &AddNodeArgs,
    servers: &[String],
    mut settings: Settings,
) -> Vec<String> {
    let (key, definitions) = match role {
        Role::Server => ("join", DaemonFlags::<true>::definitions()),
        Role::Agent => ("server", DaemonFlags::<false>::definitions()),
    };
    settings.0.retain(|key, _| {
        CLUSTER_WIDE.iter().any(|prefix| key.starts_with(prefix))
            && config::find(&definitions, key).is_some()
    });
    if args.flags.iter().any(|flag| flag == "--no-agent") {
        let server = config::flags_of(Role::Server);
        settings.0.retain(|key, _| config::find(&server, key).is_some());
    }
    settings.set(key, servers.join(","));
    settings.0.retain(|key, _| {
        let name = format!("--{key}");
        let is_given = |flag: &String| flag.split('=').next() == Some(name.as_str());
        !args.flags.iter().any(is_given)
    });
    let mut words = vec!["install".to_owned(), role.to_string()];
    words.push("--token-file=-".to_owned());
    words.extend(settings.to_flags(&definitions));
    words.extend(args.flags.iter().cloned());
    words
}

/// The settings of this machine's services, if its server belongs to the cluster that issued the token.
fn local_settings(token: &str) -> Settings {
    let read = |role: Role| config::read(role, &role.config()).unwrap_or_default();
    let (mut settings, server) = (read(Role::Agent), read(Role::Server));
    let directory = server.get("data-dir").unwrap_or_default();
    let own = std::fs::read_to_string(format!("{directory}/agent.token")).unwrap_or_default();
    // The last part of a token is the hash of the cluster's CA.
    if own.trim().rsplit('.').next() != token.rsplit('.').next() {
        return Settings::default();
    }
    settings.merge(server);
    settings
}

/// The script for the other machine. It reads the token and then the binary from standard input. It is one line,
/// because some login shells cannot quote a line break.
fn script(arguments: &[String], size: u64) -> String {
    let arguments: Vec<String> = arguments.iter().map(|word| quote(word)).collect();
    let arguments = arguments.join(" ");
    [
        r#"fail() { echo "error: $1" >&2; exit 1; }"#,
        r#"sudo=; [ "$(id -u)" = 0 ] || sudo="sudo -n""#,
        r#"$sudo true || fail "$(id -un) cannot use sudo without a password; allow that, or log in as root""#,
        "read -r token",
        // /tmp is often mounted without the right to execute.
        r#"dir=$(mktemp -d "$HOME/.skiff-install.XXXXXX")"#,
        r#"trap 'rm -rf "$dir"' EXIT; trap 'exit 1' HUP INT PIPE TERM"#,
        r#"cat >"$dir/skiff"; chmod 700 "$dir/skiff""#,
        &format!(r#"[ "$(wc -c <"$dir/skiff")" -eq {size} ] || fail "the copy of the binary is incomplete""#),
        &format!(r#"echo "$token" | $sudo "$dir/skiff" {arguments}"#),
    ]
    .join("; ")
}

/// Splits the port off `USER@HOST:PORT` or `USER@[ADDRESS]:PORT`, which `ssh` would take for a host name.
fn split_port(destination: &str) -> Option<(String, u16)> {
    let (login, port) = destination.rsplit_once(':')?;
    // With more colons, it is an IPv6 address or an ssh:// URL.
    if login.contains(':') && (!login.ends_with(']') || login.contains("://")) {
        return None;
    }
    Some((login.replace(['[', ']'], ""), port.parse().ok()?))
}

/// The options of `ssh` that the user has chosen, and the destination.
fn login(args: &AddNodeArgs) -> (Vec<OsString>, String) {
    let mut options: Vec<OsString> = Vec::new();
    let mut destination = args.destination.clone();
    if let Some((host, port)) = split_port(&args.destination) {
        options.extend(["-p".into(), port.to_string().into()]);
        destination = host;
    }
    for option in &args.ssh_option {
        options.extend(["-o".into(), option.into()]);
    }
    if let Some(file) = &args.identity_file {
        options.extend(["-i".into(), file.into()]);
    }
    (options, destination)
}

/// The command that runs a script on the other machine.
fn ssh(args: &AddNodeArgs, script: &str) -> Command {
    let (options, destination) = login(args);
    let mut ssh = Command::new("ssh");
    ssh.args(options);
    ssh.args(SSH_OPTIONS.into_iter().flat_map(|option| ["-o", option]));
    ssh.args(["-T", "--", &destination]);
    ssh.arg(format!("sh -ec {}", quote(script)));
    ssh.kill_on_drop(true);
    ssh
}

/// Runs a script on the other machine, and returns the last line of its output: a login script may print others first.
async fn ask(args: &AddNodeArgs, script: &str) -> Result<String, CliError> {
    let mut ssh = ssh(args, script);
    let child = ssh.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
    let output = child.map_err(no_ssh)?.wait_with_output().await;
    let output = output.map_err(no_ssh)?;
    if output.status.code() == Some(SSH_FAILED) {
        return Err(ssh_failure(args));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    Ok(printed.lines().last().unwrap_or_default().to_owned())
}

fn no_ssh(source: std::io::Error) -> CliError {
    CliError::process("cannot run ssh (Debian: openssh-client)", source)
}

async fn install(
    args: &AddNodeArgs,
    binary: &Binary,
    arguments: &[String],
    token: &str,
) -> Result<(), CliError> {
    let destination = &args.destination;
    let unreadable = CliError::file("read", &binary.given);
    let binary = tokio::fs::File::open(&binary.path).await;
    let binary = binary.map_err(unreadable)?;
    let size = binary.metadata().await.map_err(unreadable)?.len();
    let mut ssh = ssh(args, &script(arguments, size));
    print::note(&format!("Copying skiff to {destination}"));
    let spawned = ssh.stdin(Stdio::piped()).spawn();
    let mut child = spawned.map_err(no_ssh)?;
    let finished = async {
        // If the other side stops reading, its exit code and its message give the cause.
        if let Some(mut input) = child.stdin.take()
            && input.write_all(format!("{token}\n").as_bytes()).await.is_ok()
        {
            let mut pieces = skiff_image::chunks(Box::new(binary.into_std().await));
            let mut meter = Meter::new(Some(size));
            while let Some(Ok(piece)) = pieces.next().await
                && input.write_all(&piece).await.is_ok()
            {
                meter.add(piece.len());
            }
        }
        child.wait().await
    };
    let status = tokio::time::timeout(TIMEOUT, finished).await;
    let status = status.map_err(|late| CliError::process("the installation timed out", late))?;
    match status.map_err(no_ssh)?.code() {
        Some(0) => Ok(()),
        Some(SSH_FAILED) => Err(ssh_failure(args)),
        _ => Err(CliError::Usage(format!(
            "the installation on {destination} failed; fix the cause above, and repeat this command"
        ))),
    }
}

fn ssh_failure(args: &AddNodeArgs) -> CliError {
    let is_under_sudo = std::env::var_os("SUDO_USER").is_some();
    CliError::Usage(ssh_advice(args, is_under_sudo))
}

fn ssh_advice(args: &AddNodeArgs, is_under_sudo: bool) -> String {
    let (options, destination) = login(args);
    let mut words: Vec<_> = is_under_sudo.then(|| "sudo".to_owned()).into_iter().collect();
    words.push("ssh".to_owned());
    words.extend(options.iter().map(|word| quote(&word.to_string_lossy())));
    words.push(quote(&destination));
    let key = if is_under_sudo {
        "Under sudo, ssh has root's keys and settings, and not your agent; name your key"
    } else {
        "Name a key"
    };
    format!(
        "the SSH connection failed; check that `{}` works. {key} with -i FILE, and a port as in USER@HOST:2222",
        words.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_connection_names_the_command_that_was_tried() {
        let cases = [
            ("admin@host", false, "`ssh -i key admin@host` works. Name"),
            ("admin@host:2222", false, "`ssh -p 2222 -i key admin@host`"),
            ("a@[2001:db8::1]:22", false, "`ssh -p 22 -i key a@2001:db8::1`"),
            ("a@2001:db8::1", false, "`ssh -i key a@2001:db8::1`"),
            ("ssh://a@host:22", false, "`ssh -i key ssh://a@host:22`"),
            ("host", true, "`sudo ssh -i key host` works. Under sudo"),
        ];
        for (destination, is_under_sudo, expected) in cases {
            let args = AddNodeArgs {
                destination: destination.to_owned(),
                server_role: false,
                package: None,
                identity_file: Some("key".into()),
                ssh_option: Vec::new(),
                flags: Vec::new(),
            };
            let advice = ssh_advice(&args, is_under_sudo);
            assert!(advice.contains(expected), "{advice}");
        }
    }
}
