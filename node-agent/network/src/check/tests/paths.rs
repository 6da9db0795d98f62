//! Tests of the choice between the direct route and VXLAN.

use std::collections::BTreeMap;

use crate::catalog::{Cidr, probe_address};
use crate::check::{CheckedNode, Paths, PeerReplies, TrialReplies};
use crate::routes::{PeerRoute, PeerRoutes, Route};

/// A node and its peers, whose routes follow the list that it publishes.
struct Link {
    paths: Paths,
    peers: PeerRoutes,
    /// The number of trials in the last round.
    trials: usize,
}

impl Link {
    fn new(count: u8, route: Route) -> Self {
        let peers = (0..count).map(|number| {
            let range = Cidr::new([10, 42, number, 0].into(), 24);
            let peer = PeerRoute {
                route,
                range,
                is_automatic: true,
                is_decided_here: true,
                trial: probe_address(range),
            };
            (format!("n{number}").into(), peer)
        });
        Self { paths: Paths::default(), peers: peers.collect(), trials: 0 }
    }

    fn first(&mut self) -> &mut PeerRoute {
        self.peers.get_mut("n0").unwrap()
    }

    /// Runs a round in which these paths work: `b` both, `d` the direct route, `v` VXLAN, `-` neither.
    fn round(&mut self, works: char) {
        let trial = TrialReplies { direct: "bd".contains(works), vxlan: "bv".contains(works) };
        let mut targets = Vec::new();
        let mut checks = BTreeMap::new();
        for (node, peer) in &self.peers {
            let probe = probe_address(peer.range).unwrap();
            targets.push(CheckedNode {
                node: node.clone(),
                probe,
                pods: [probe; 2],
                same_host: false,
            });
            let is_direct = peer.route == Route::Direct;
            let passes = if is_direct { trial.direct } else { trial.vxlan };
            let replies = PeerReplies { small: passes, large: passes, ..PeerReplies::default() };
            checks.insert(node.clone(), replies);
        }
        let trials = self.paths.trials(&self.peers, &targets);
        self.trials = trials.len();
        let trials = trials.into_iter().map(|sent| (sent.node, trial));
        self.paths.record_checks(&self.peers, &checks);
        self.paths.record_trials(&self.peers, &trials.collect());
        let direct = self.paths.direct(&self.peers);
        let follows = |peer: &&mut PeerRoute| peer.is_automatic && peer.is_decided_here;
        for peer in self.peers.values_mut().filter(follows) {
            let is_direct = direct.covers(peer.range);
            peer.route = if is_direct { Route::Direct } else { Route::Vxlan };
        }
    }

    /// The route to the first peer after each round: `D` or `V`.
    fn routes(&mut self, rounds: &str) -> String {
        let route = |works| {
            self.round(works);
            if self.first().route == Route::Direct { 'D' } else { 'V' }
        };
        rounds.chars().map(route).collect()
    }

    fn reached(&mut self) -> Option<String> {
        self.paths.reached(&self.peers, |_| true)
    }
}

#[test]
fn a_route_changes_only_to_one_that_works() {
    use Route::{Direct, Vxlan};
    #[rustfmt::skip]
    let cases = [
        ("a new peer on a plain switch", Vxlan, "bb", "DD"),
        ("its routes come late", Vxlan, "-vb", "VVD"),
        ("a new peer behind a filter", Vxlan, "vvvvv", "VVVVV"),
        ("a new peer without VXLAN", Vxlan, "dd", "DD"),
        ("a new peer that never replies", Vxlan, "-----", "VVVVV"),
        ("a restart without VXLAN", Direct, "ddd", "DDD"),
        ("the filter comes later", Direct, "bvvvv", "DDDVV"),
        ("short losses", Direct, "vvbvvbvv-vb", "DDDDDDDDDDD"),
        ("the peer's agent is down", Direct, "------v-b", "DDDDDDDDD"),
        ("the filter goes", Vxlan, "vvvbbbbbbbbbbbbbbb", "VVVVVVVVVVVVVVVVVD"),
        ("the filter comes and goes", Direct, "vvvbbbbbbbbbbvbbbbbbbbbb", "DDVVVVVVVVVVVVVVVVVVVVVV"),
        ("the filter goes, and VXLAN fails", Vxlan, "vvvdd", "VVVDD"),
        ("an outage ends", Vxlan, "vvv--bb", "VVVVVVV"),
    ];
    for (case, route, rounds, expected) in cases {
        assert_eq!(Link::new(1, route).routes(rounds), expected, "{case}");
    }
}

#[test]
fn a_peer_that_cannot_be_tested_keeps_its_route() {
    for (route, rounds, expected) in
        [(Route::Vxlan, "bbbb", "VVVV"), (Route::Direct, "vvvv", "DDDD")]
    {
        let mut link = Link::new(1, route);
        link.first().trial = None;
        assert_eq!(link.routes(rounds), expected);
    }
}

#[test]
fn the_list_has_older_agents_but_not_the_peers_that_decide_themselves() {
    let mut link = Link::new(5, Route::Direct);
    link.first().is_automatic = false;
    link.peers.get_mut("n3").unwrap().is_decided_here = false;
    let listed = |link: &Link| link.paths.direct(&link.peers).to_string();
    assert_eq!(listed(&link), "10.42.0.0/23,10.42.2.0/24,10.42.4.0/24");
    link.routes("vvv");
    assert_eq!(listed(&link), "10.42.0.0/24");
}

#[test]
fn trials_are_limited_and_end_on_a_plain_switch() {
    let mut link = Link::new(70, Route::Vxlan);
    let trials = [(); 4].map(|()| {
        link.round('b');
        link.trials
    });
    assert_eq!(trials, [32, 32, 6, 0]);
    assert!(link.peers.values().all(|peer| peer.route == Route::Direct));
}

#[test]
fn only_replies_on_the_route_that_stays_are_reported() {
    let direct = Some("Pods reach pods on n0, n1 over a direct route.");
    let vxlan = Some("Pods reach pods on n0, n1 through VXLAN.");
    let cases = [
        ("", None),
        ("-----", None),
        ("b", None),
        ("bb", direct),
        ("vv", None),
        ("vvv", vxlan),
        ("bbvvv", None),
        ("bbvvvv", vxlan),
    ];
    for (rounds, expected) in cases {
        let mut link = Link::new(2, Route::Vxlan);
        link.routes(rounds);
        assert_eq!(link.reached().as_deref(), expected, "{rounds:?}");
    }
    assert_eq!(Link::new(0, Route::Direct).reached(), None);
}
