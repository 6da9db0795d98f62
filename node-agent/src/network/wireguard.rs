//! The agent's part of `--network wireguard`: keeps the nftables table that drops unencrypted pod traffic in place, and
//! decides on the iptables rule that opens WireGuard's port. The device itself is maintained with the routes.

use skiff_network::routes::wireguard::PORT;
use skiff_network::routes::{Mode, Overlay};
use skiff_network::rules::guard::{self, Guard};
use skiff_util::Chain;
use tokio::time::sleep;

use super::accept::IptablesCall;
use super::forward::RECHECK;
use super::last_state::LastState;
use super::state::{self, NetworkComponent};
use super::{Network, bridge, settings};

/// Maintains the pod bridge. With WireGuard, pods start only once the table is in place. In other modes, removes the
/// table that an earlier agent may have left.
pub(super) async fn guard_and_bridge(network: &Network) {
    if network.mode != Mode::Wireguard {
        tokio::join!(remove_guard(network), bridge::maintain(network));
        return;
    }
    let pods = settings::read(&network.client).await.pod_cidr;
    let mut guard = Guard::new(network.overlay, pods);
    while !ensure(network, &mut guard).await {
        sleep(RECHECK).await;
    }
    let restore = async {
        loop {
            sleep(RECHECK).await;
            ensure(network, &mut guard).await;
        }
    };
    tokio::join!(restore, bridge::maintain(network));
}

/// Adds the table from the saved settings, without waiting for a server. After a reboot the table is gone, and the
/// gateway sends requests to the pods in its saved state.
pub(crate) async fn guard_from_last_state(mode: Mode, overlay: Overlay, last_state: &LastState) {
    if mode != Mode::Wireguard {
        return;
    }
    let saved = last_state.settings().await;
    if let Some(pods) = saved.map(|settings| settings.pod_cidr)
        && let Err(error) = Guard::new(overlay, pods).ensure().await
    {
        tracing::warn!(error = %Chain(&error), "cannot add the rules that drop unencrypted pod traffic");
    }
}

/// Returns whether the table is in place.
async fn ensure(network: &Network, guard: &mut Guard) -> bool {
    let why = guard.ensure().await.err().map(|error| {
        let error = Chain(&error);
        format!("cannot add the rules that drop unencrypted pod traffic: {error}")
    });
    let is_in_place = why.is_none();
    state::set_error(&network.state, NetworkComponent::Guard, why);
    is_in_place
}

/// Retries only if the table is known to exist: an agent that is not root cannot even list tables.
async fn remove_guard(network: &Network) {
    let tables = skiff_network::rules::tables().await.unwrap_or_default();
    if !tables.contains(&guard::name(network.overlay)) {
        return;
    }
    while let Err(error) = guard::remove(network.overlay).await {
        let error = Chain(&error).to_string();
        let why = format!("cannot remove the rules that drop unencrypted pod traffic: {error}");
        state::set_error(&network.state, NetworkComponent::Guard, Some(why));
        sleep(RECHECK).await;
    }
    state::set_error(&network.state, NetworkComponent::Guard, None);
}

/// The iptables commands that open or close WireGuard's port, given the listing of `INPUT`. Unlike VXLAN's, the port
/// can be open to everyone, because WireGuard ignores packets that are not authenticated.
pub(super) fn port_steps(listed: &str, overlay: Overlay, is_open: bool) -> Vec<IptablesCall> {
    let comment = guard::name(overlay);
    let rule =
        format!("INPUT -p udp -m udp --dport {PORT} -m comment --comment {comment} -j ACCEPT");
    let is_rule = |line: &&str| line.trim().strip_prefix("-A ") == Some(rule.as_str());
    let step = |verb: &str| -> IptablesCall {
        std::iter::once(verb).chain(rule.split(' ')).map(str::to_owned).collect()
    };
    match (is_open, listed.lines().filter(is_rule).count()) {
        (true, 0) => vec![step("-I")],
        (true, _) => Vec::new(),
        (false, count) => vec![step("-D"); count],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_open_only_while_the_cluster_uses_wireguard() {
        let rule = |vni: &str| {
            format!(
                "INPUT -p udp -m udp --dport 51871 -m comment --comment skiff-wireguard-{vni} -j ACCEPT"
            )
        };
        let [ours, others] = ["a1b2c3", "000001"].map(|vni| format!("-A {}\n", rule(vni)));
        let cases: [(&str, String, bool, &[&str]); 5] = [
            ("missing", String::new(), true, &["-I"]),
            ("present", ours.clone(), true, &[]),
            ("another cluster's is not ours", others.clone(), true, &["-I"]),
            ("another cluster's stays", others, false, &[]),
            ("duplicates go too", ours.repeat(2), false, &["-D", "-D"]),
        ];
        for (case, listed, is_open, verbs) in cases {
            let steps = port_steps(&listed, Overlay::of("skiff-a1b2c3"), is_open);
            let steps: Vec<_> = steps.iter().map(|step| step.join(" ")).collect();
            let expected = verbs.iter().map(|verb| format!("{verb} {}", rule("a1b2c3")));
            assert_eq!(steps, expected.into_iter().collect::<Vec<_>>(), "{case}");
        }
    }
}
