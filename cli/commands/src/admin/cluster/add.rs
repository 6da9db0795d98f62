//! `skiff cluster add`: prints the command that starts a new server and joins it to the cluster.

use std::fmt::Write as _;

use serde_json::json;
use skiff_api::protocol;

use super::change::post;
use crate::args::AddArgs;
use crate::client::connect::Cluster;
use crate::json;
use crate::output::error::CliError;
use crate::output::print;
use crate::output::print::quote;

/// Runs `skiff cluster add`.
pub(crate) async fn run(cluster: &Cluster, args: &AddArgs) -> Result<(), CliError> {
    let invitation = post(cluster, protocol::CLUSTER_TOKEN, &json!({})).await?;
    let servers: Vec<&str> = json::texts(&invitation, "/servers").collect();
    if servers.iter().all(|url| is_local(url)) {
        print::warning(
            "the servers advertise only loopback addresses; to let other machines reach them, start them \
                 with --listen 0.0.0.0:6443 and --advertise HOST:PORT",
        );
    }
    let expires = json::text(&invitation, "/expires");
    let command = command(&servers, json::text(&invitation, "/token"), args);
    print::text(&format!(
        "Run this on the new machine before {expires}:\n\n  {command}\n\nThe new server copies the state \
             and votes once the cluster has three servers; see `skiff cluster status`.\n"
    ))
}

/// Whether a server's URL has a loopback address.
pub fn is_local(url: &str) -> bool {
    let host = url.trim_start_matches("https://");
    ["127.", "[::1]", "localhost"].iter().any(|local| host.starts_with(local))
}

fn command(servers: &[&str], token: &str, args: &AddArgs) -> String {
    // Pass the token in an environment variable, because any user of the machine can read a process's arguments.
    let mut command = format!(
        "SKIFF_TOKEN={token} skiff server --data-dir {}",
        quote(&args.data_dir.to_string_lossy())
    );
    // Writing to a String cannot fail.
    if let Some(name) = &args.name {
        _ = write!(command, " --name {}", quote(name));
    }
    if let Some(address) = &args.advertise {
        _ = write!(command, " --advertise {}", quote(address));
    }
    _ = write!(command, " --join {}", quote(&servers.join(",")));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_can_be_pasted_into_a_shell() {
        let mut args = AddArgs { name: None, data_dir: "/var/lib/skiff".into(), advertise: None };
        let servers = ["https://10.0.0.1:6443", "https://10.0.0.2:6443"];
        assert_eq!(
            command(&servers, "id.secret.hash", &args),
            "SKIFF_TOKEN=id.secret.hash skiff server --data-dir /var/lib/skiff --join \
             https://10.0.0.1:6443,https://10.0.0.2:6443"
        );
        args.name = Some("b".into());
        args.data_dir = "/srv/it's here".into();
        args.advertise = Some("[fd00::2]:6443".into());
        assert_eq!(
            command(&servers[..1], "t", &args),
            r"SKIFF_TOKEN=t skiff server --data-dir '/srv/it'\''s here' --name b --advertise '[fd00::2]:6443' --join https://10.0.0.1:6443"
        );
    }

    #[test]
    fn addresses_that_others_cannot_reach_are_noticed() {
        let cases = [
            ("https://127.0.0.1:6443", true),
            ("https://[::1]:6443", true),
            ("https://10.0.0.1:6443", false),
        ];
        for (url, expected) in cases {
            assert_eq!(is_local(url), expected, "{url}");
        }
    }
}
