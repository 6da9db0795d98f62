//! Moves a cluster of one machine to a link that it shares with its second. `skiff install` had to choose its address
//! without knowing the other machines, and cannot know a public address behind NAT.

use std::net::{IpAddr, SocketAddr};

use skiff_api::routing::is_public;
use skiff_commands::output::error::CliError;
use skiff_commands::output::print;
use skiff_util::route;

use super::ask;
use crate::admin::install::{self, addresses};
use crate::args::AddNodeArgs;
use crate::args::config::Settings;

/// What the other machine sees of this one.
#[derive(Clone, Copy, Debug)]
struct View {
    /// The source address of the SSH connection.
    source: IpAddr,
    /// Whether the API's port is open at that address.
    reaches_source: bool,
    reaches_advertised: bool,
}

/// Changes this machine's address if the other one needs that, and returns the server's new URL. `local` has this
/// machine's settings.
pub(super) async fn share(
    args: &AddNodeArgs,
    url: &str,
    local: &Settings,
) -> Result<Option<String>, CliError> {
    let advertised =
        url.strip_prefix("https://").and_then(|address| address.parse::<SocketAddr>().ok());
    let Some(advertised) = advertised.filter(|address| is_automatic(local, address.ip())) else {
        return Ok(None);
    };
    let view = look(args, advertised).await?;
    // The administrator's VPN is no reason to leave a link that works.
    let view = view.filter(|view| !view.reaches_advertised || is_on_ethernet(view.source));
    let Some(mut flags) =
        view.and_then(|view| decide(view, advertised, route::is_own(view.source)))
    else {
        return Ok(None);
    };
    if local.has("network") {
        flags.take("network");
    }
    let address = flags.get("advertise").unwrap_or_default().to_owned();
    print::note(&format!(
        "Moving this server from {advertised} to {address}, where {} reaches it",
        args.destination
    ));
    install::reconfigure(flags).await?;
    Ok(Some(format!("https://{address}")))
}

/// Whether this machine is the cluster's server and node, with the address that `skiff install` chooses.
fn is_automatic(local: &Settings, advertised: IpAddr) -> bool {
    let is_default = !local.has("advertise") || addresses::private() == Some(advertised);
    is_default && local.has("server") && !local.has("listen") && !local.has("node-ip")
}

fn is_on_ethernet(address: IpAddr) -> bool {
    let own = skiff_network::floating::own_addresses().unwrap_or_default();
    own.iter().any(|(_, own)| *own == address)
}

/// `None` if the other machine cannot tell.
async fn look(args: &AddNodeArgs, advertised: SocketAddr) -> Result<Option<View>, CliError> {
    let script = format!(
        r#"reaches() {{ timeout 5 bash -c ": </dev/tcp/$1/{}" 2>/dev/null && echo true || echo false; }}; set -- $SSH_CONNECTION; echo "$1" $(reaches "$1") $(reaches {})"#,
        advertised.port(),
        advertised.ip()
    );
    Ok(parse(&ask(args, &script).await?))
}

fn parse(line: &str) -> Option<View> {
    let mut words = line.split(' ');
    Some(View {
        source: IpAddr::V4(words.next()?.parse().ok()?),
        reaches_source: words.next()?.parse().ok()?,
        reaches_advertised: words.next()?.parse().ok()?,
    })
}

/// The flags that move this machine to the source address, if that is the only one that works, or a private one.
fn decide(view: View, advertised: SocketAddr, has_source: bool) -> Option<Settings> {
    let is_private = has_source && !is_public(view.source);
    let is_better = is_private || !view.reaches_advertised;
    if !is_better
        || !view.reaches_source
        || view.source == advertised.ip()
        || view.source.is_loopback()
    {
        return None;
    }
    let mut flags = Settings::default();
    flags.set("advertise", SocketAddr::new(view.source, advertised.port()).to_string());
    if !is_private {
        flags.set("network", "wireguard");
    }
    if !has_source {
        flags.set("node-ip", view.source.to_string());
        flags.set("node-external-ip", view.source.to_string());
    }
    Some(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_moves_only_to_a_better_address_that_works() {
        let cases = [
            ("the same link", "10.0.0.1 true true", true, ""),
            ("SSH over the public link", "198.51.100.1 true true", true, ""),
            ("another private link", "10.1.0.1 true true", true, "advertise"),
            ("no shared private link", "198.51.100.1 true false", true, "advertise network"),
            ("NAT", "198.51.100.1 true false", false, "advertise network node-external-ip node-ip"),
            ("a firewall or a jump host", "198.51.100.1 false false", false, ""),
        ];
        for (name, output, has_source, expected) in cases {
            let flags = decide(parse(output).unwrap(), ([10, 0, 0, 1], 6443).into(), has_source);
            assert_eq!(
                flags.unwrap_or_default().0.into_keys().collect::<Vec<_>>().join(" "),
                expected,
                "{name}"
            );
        }
    }
}
