//! Chooses between the direct route and VXLAN for the peers on this node's link, and records over which route each peer
//! has replied. Pure.
//!
//! A route changes only after the other one has passed a [`Trial`]. A peer that is silent on both keeps its route: its
//! agent may be down, and could not follow a change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::monitor::names;
use super::{CheckedNode, PeerReplies, Trial, TrialReplies};
use crate::catalog::{Cidr, DirectRanges};
use crate::routes::{PeerRoute, PeerRoutes, Route};

/// Consecutive trials that only VXLAN passes before a direct route is given up.
const TRIALS_TO_FALL_BACK: u32 = 2;

/// Consecutive trials that a direct route must pass to replace a working VXLAN route after it has failed: one minute.
const TRIALS_TO_RETURN: u32 = 15;

/// Failed trials after which a new peer's direct route counts as failed. The first may precede the peer's routes.
const TRIALS_TO_SETTLE: u32 = 3;

/// Maximum undecided peers per round. Each costs two small pings.
const UNDECIDED_MAX: usize = 32;

/// The route that this node has chosen for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    /// VXLAN, while the first trials run.
    New { failed: u32 },
    /// The direct route, which has failed its last trials this often while VXLAN passed.
    Direct { failed: u32 },
    /// VXLAN. The direct route has passed its last trials this often.
    Vxlan { passed: u32 },
}

impl Choice {
    const UNTRIED: Self = Self::New { failed: 0 };
    const DIRECT: Self = Self::Direct { failed: 0 };
    const VXLAN: Self = Self::Vxlan { passed: 0 };

    /// The choice for a peer without a history. It keeps the route in use, so that a restart changes nothing.
    fn of(peer: &PeerRoute) -> Self {
        if peer.route == Route::Direct { Self::DIRECT } else { Self::UNTRIED }
    }

    /// `is_silent` is whether the peer's last check on the route in use got no reply.
    const fn after(self, trial: TrialReplies, is_silent: bool) -> Self {
        match (self, trial.direct) {
            (Self::New { .. } | Self::Direct { .. }, true) => Self::DIRECT,
            (Self::New { failed }, false) if failed + 1 < TRIALS_TO_SETTLE => {
                Self::New { failed: failed + 1 }
            }
            (Self::Direct { .. }, false) if !trial.vxlan => Self::DIRECT,
            (Self::Direct { failed }, false) if failed + 1 < TRIALS_TO_FALL_BACK => {
                Self::Direct { failed: failed + 1 }
            }
            (Self::New { .. } | Self::Direct { .. } | Self::Vxlan { .. }, false) => Self::VXLAN,
            (Self::Vxlan { .. }, true) if is_silent && !trial.vxlan => Self::DIRECT,
            (Self::Vxlan { passed }, true) if passed + 1 < TRIALS_TO_RETURN => {
                Self::Vxlan { passed: passed + 1 }
            }
            (Self::Vxlan { .. }, true) => Self::DIRECT,
        }
    }

    const fn is_direct(self) -> bool {
        matches!(self, Self::Direct { .. })
    }

    fn is_decided(self) -> bool {
        self == Self::DIRECT || self == Self::VXLAN
    }
}

/// What a node knows about the routes to its peers, across rounds.
#[derive(Clone, Debug, Default)]
pub struct Paths {
    /// The choices of the pairs that this node decides, by the peer's pod range.
    choices: BTreeMap<Cidr, Choice>,
    /// The peers whose probe did not reply in the last round.
    silent: BTreeSet<Arc<str>>,
    /// The route on which each peer last passed all checks.
    passed: BTreeMap<Arc<str>, Route>,
    /// Whether all peers have passed at one time. A node that joins later does not reset it, or each join would make
    /// every node write its status.
    is_complete: bool,
}

impl Paths {
    /// The choice for a peer, if this node makes it.
    fn choice(&self, peer: &PeerRoute) -> Option<Choice> {
        let known = self.choices.get(&peer.range).copied();
        (peer.is_decided_here && peer.is_automatic).then(|| known.unwrap_or(Choice::of(peer)))
    }

    /// The trials of the peers that wait for their first.
    #[must_use]
    pub fn first_trials(&self, peers: &PeerRoutes) -> Vec<Trial> {
        let untried = peers.iter().filter(|(_, peer)| self.choice(peer) == Some(Choice::UNTRIED));
        let trials = untried.filter_map(|(node, peer)| {
            Some(Trial { node: Arc::clone(node), probe: peer.trial?, is_awaited: true })
        });
        trials.take(UNDECIDED_MAX).collect()
    }

    /// The trials of a round with these targets. A working direct route needs none. A silent peer gets one at both ends,
    /// because the result is part of the diagnosis.
    #[must_use]
    pub fn trials(&self, peers: &PeerRoutes, targets: &[CheckedNode]) -> Vec<Trial> {
        let mut undecided = 0..UNDECIDED_MAX;
        let trial = |(node, peer): (&Arc<str>, &PeerRoute)| {
            let probe = peer.trial?;
            let choice = self.choice(peer);
            let is_undecided = choice.is_some_and(|choice| !choice.is_decided());
            let is_awaited =
                self.silent.contains(node) || (is_undecided && undecided.next().is_some());
            let is_due =
                choice == Some(Choice::VXLAN) && targets.iter().any(|target| target.node == *node);
            (is_awaited || is_due).then(|| Trial { node: Arc::clone(node), probe, is_awaited })
        };
        peers.iter().filter_map(trial).collect()
    }

    /// Records the checks of a round. `peers` has the routes that they took.
    pub fn record_checks(&mut self, peers: &PeerRoutes, checks: &BTreeMap<Arc<str>, PeerReplies>) {
        self.silent.clear();
        for (node, replies) in checks {
            let Some(peer) = peers.get(node) else {
                continue;
            };
            if replies.is_silent() {
                self.silent.insert(Arc::clone(node));
            } else if super::diagnose_peer(*replies, peer.route, None).is_none() {
                self.passed.insert(Arc::clone(node), peer.route);
            }
        }
    }

    /// Records the trials of a round.
    pub fn record_trials(&mut self, peers: &PeerRoutes, trials: &BTreeMap<Arc<str>, TrialReplies>) {
        let next = |(node, peer): (&Arc<str>, &PeerRoute)| {
            let choice = self.choice(peer)?;
            // Without the routes of the trial, both pings take the route in use.
            let trial = if peer.trial.is_some() { trials.get(node) } else { None };
            let is_silent = self.silent.contains(node);
            let next = trial.map_or(choice, |trial| choice.after(*trial, is_silent));
            Some((peer.range, next))
        };
        self.choices = peers.iter().filter_map(next).collect();
    }

    /// The list that this node publishes. It includes peers that use the direct route without a test, so that their
    /// route stays when their agent is upgraded.
    #[must_use]
    pub fn direct(&self, peers: &PeerRoutes) -> DirectRanges {
        let is_direct = |peer: &&PeerRoute| {
            let choice = self.choice(peer).unwrap_or(Choice::of(peer));
            peer.is_decided_here && choice.is_direct()
        };
        peers.values().filter(is_direct).map(|peer| peer.range).collect()
    }

    /// Says which peers have passed their checks, and on which route. `None` until all peers that are `expected` to reply
    /// have passed on the route that stays.
    pub fn reached(
        &mut self,
        peers: &PeerRoutes,
        expected: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let is_current = |node: &Arc<str>, route: &mut Route| {
            expected(node) && peers.get(node).is_some_and(|peer| peer.route == *route)
        };
        self.passed.retain(is_current);
        let is_done = |(node, peer): (&Arc<str>, &PeerRoute)| {
            let stays = self.choice(peer).is_none_or(|choice| {
                choice.is_decided() && choice.is_direct() == (peer.route == Route::Direct)
            });
            !expected(node) || (stays && self.passed.contains_key(node))
        };
        self.is_complete =
            !self.passed.is_empty() && (self.is_complete || peers.iter().all(is_done));
        self.is_complete.then(|| self.summary())
    }

    fn summary(&self) -> String {
        let mut by_route: BTreeMap<Route, Vec<&str>> = BTreeMap::new();
        for (node, route) in &self.passed {
            by_route.entry(*route).or_default().push(node);
        }
        let parts: Vec<String> = by_route
            .iter()
            .map(|(route, nodes)| {
                let how = match route {
                    Route::SameHost => "within this machine",
                    Route::Direct => "over a direct route",
                    Route::Vxlan => "through VXLAN",
                    Route::Wireguard => "through WireGuard",
                };
                format!("on {} {how}", names(nodes))
            })
            .collect();
        format!("Pods reach pods {}.", parts.join("; "))
    }
}
